//! Enters a double barrier with other processes, and leaves once Enter is pressed in each of them.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod common;

use quorate_recipes::{DoubleBarrier, Result};

#[tokio::main(flavor = "current_thread")]
async fn main() -> std::process::ExitCode {
    common::end(run().await)
}

async fn run() -> Result<()> {
    let (session, words) = common::session("double_barrier NAME COUNT", 2..=2).await?;
    let barrier = DoubleBarrier::new(&session, &words[0], common::number(&words[1])?)?;
    let inside = barrier.enter().await?;
    println!("all are here");
    common::lines().recv().await;
    inside.leave().await?;
    println!("all have left");
    session.close().await;
    Ok(())
}
