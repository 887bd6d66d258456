//! Holds a lock until Enter is pressed.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod common;

use quorate_recipes::{Error, Lock, Result};

#[tokio::main(flavor = "current_thread")]
async fn main() -> std::process::ExitCode {
    common::end(run().await)
}

async fn run() -> Result<()> {
    let (session, words) = common::session("lock NAME", 1..=1).await?;
    let locked = Lock::new(&session, &words[0]).lock().await?;
    println!("locked, token {}", locked.token().number);
    let mut lines = common::lines();
    tokio::select! {
        _ = lines.recv() => locked.unlock().await?,
        () = session.lost() => return Err(Error::Lost),
    }
    println!("unlocked");
    session.close().await;
    Ok(())
}
