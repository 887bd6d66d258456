//! Holds a read-write lock until Enter is pressed.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod common;

use quorate_recipes::{Error, Result, RwLock};

#[tokio::main(flavor = "current_thread")]
async fn main() -> std::process::ExitCode {
    common::end(run().await)
}

async fn run() -> Result<()> {
    let (session, words) = common::session("rwlock NAME read|write", 2..=2).await?;
    let lock = RwLock::new(&session, &words[0]);
    match words[1].as_str() {
        "read" => {
            let reading = lock.read().await?;
            println!("reading");
            common::lines().recv().await;
            reading.unlock().await?;
        }
        "write" => {
            let writing = lock.write().await?;
            println!("writing");
            common::lines().recv().await;
            writing.unlock().await?;
        }
        other => return Err(Error::Invalid(format!("{other:?} is neither read nor write"))),
    }
    println!("unlocked");
    session.close().await;
    Ok(())
}
