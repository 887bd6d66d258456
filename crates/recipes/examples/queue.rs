//! Puts elements into a queue, or takes some out and prints them.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod common;

use quorate_recipes::{Error, Queue, Result};

#[tokio::main(flavor = "current_thread")]
async fn main() -> std::process::ExitCode {
    common::end(run().await)
}

async fn run() -> Result<()> {
    let usage = "queue NAME put VALUE... | take COUNT";
    let (session, words) = common::session(usage, 3..=usize::MAX).await?;
    let queue = Queue::new(&session, &words[0]);
    match words[1].as_str() {
        "put" => {
            for value in &words[2..] {
                queue.put(value).await?;
            }
        }
        "take" => {
            for _ in 0..common::number(&words[2])? {
                let element = queue.take().await?;
                println!("{}", String::from_utf8_lossy(element.value()));
                element.done().await?;
            }
        }
        other => return Err(Error::Invalid(format!("{other:?} is neither put nor take"))),
    }
    session.close().await;
    Ok(())
}
