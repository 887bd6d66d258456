//! Adds to a counter, and prints it.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod common;

use quorate_recipes::{Counter, Result};

#[tokio::main(flavor = "current_thread")]
async fn main() -> std::process::ExitCode {
    common::end(run().await)
}

async fn run() -> Result<()> {
    let (session, words) = common::session("counter KEY [NUMBER]", 1..=2).await?;
    let more = words.get(1).map_or(Ok(1), |word| common::number(word))?;
    println!("{}", Counter::new(&session, &words[0]).add(more).await?);
    session.close().await;
    Ok(())
}
