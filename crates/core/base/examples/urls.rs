//! Parses NUL-terminated member URLs from stdin and prints one line for each: `ok TEXT HOST SOCKET`
//! or `no REASON`, with quoted values. The comparison tests run this program to check the URL
//! parser against etcd's.

#![allow(clippy::print_stdout, reason = "a tool")]

use std::io::{self, Read as _};

use base::go::quote;
use base::url::Url;

fn main() -> io::Result<()> {
    let mut texts = String::new();
    io::stdin().read_to_string(&mut texts)?;
    let quote = |text: &str| quote(text.as_bytes());
    for text in texts.split_terminator('\0') {
        match Url::parse(text) {
            Ok(url) => {
                let (host, socket) = (quote(url.authority()), quote(&url.socket_path()));
                println!("ok {} {host} {socket}", quote(&url.to_string()));
            }
            Err(error) => println!("no {}", quote(&error.to_string())),
        }
    }
    Ok(())
}
