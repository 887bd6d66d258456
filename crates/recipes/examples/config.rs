//! Watches a number in a key. An invalid value is reported, and the last valid value stays in use.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod common;

use quorate_recipes::{Config, Result};

fn parse(value: Option<&[u8]>) -> std::result::Result<u32, String> {
    let text = String::from_utf8_lossy(value.unwrap_or(b"1"));
    text.trim().parse().map_err(|_| format!("{text:?} is not a number"))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> std::process::ExitCode {
    common::end(run().await)
}

async fn run() -> Result<()> {
    let (client, words) = common::arguments("config KEY", 1..=1)?;
    let mut config = Config::follow(&client, &words[0], parse).await?;
    loop {
        println!("{} {}", config.get(), config.fault().unwrap_or_default());
        config.changed().await;
    }
}
