//! Publishes a message. Without a message, subscribes and prints each published message.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod common;

use quorate_recipes::{Received, Result, Topic};

#[tokio::main(flavor = "current_thread")]
async fn main() -> std::process::ExitCode {
    common::end(run().await)
}

async fn run() -> Result<()> {
    let (session, words) = common::session("topic NAME [MESSAGE]", 1..=2).await?;
    if let Some(message) = words.get(1) {
        Topic::new(&session, &words[0]).publish(message).await?;
        session.close().await;
        return Ok(());
    }
    let mut subscriber = Topic::subscribe(session.client(), &words[0]).await?;
    println!("listening");
    loop {
        match subscriber.next().await? {
            Received::Message(message, _) => println!("{}", String::from_utf8_lossy(&message)),
            Received::Missed => println!("(some were missed)"),
        }
    }
}
