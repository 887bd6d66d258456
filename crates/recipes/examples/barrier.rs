//! Holds, releases, or waits for a barrier.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod common;

use quorate_recipes::{Barrier, Error, Result};

#[tokio::main(flavor = "current_thread")]
async fn main() -> std::process::ExitCode {
    common::end(run().await)
}

async fn run() -> Result<()> {
    let (client, words) = common::arguments("barrier NAME hold|release|wait", 2..=2)?;
    let barrier = Barrier::new(&client, &words[0]);
    match words[1].as_str() {
        "hold" => barrier.hold().await?,
        "release" => barrier.release().await?,
        "wait" => barrier.wait().await?,
        other => return Err(Error::Invalid(format!("{other:?} is not hold, release or wait"))),
    }
    println!("{}: done", words[1]);
    Ok(())
}
