//! Puts an element into a queue with priorities, or takes some out and prints them.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod common;

use quorate_recipes::{Error, PriorityQueue, Result};

#[tokio::main(flavor = "current_thread")]
async fn main() -> std::process::ExitCode {
    common::end(run().await)
}

async fn run() -> Result<()> {
    let usage = "priority_queue NAME put PRIORITY VALUE | take COUNT";
    let (session, words) = common::session(usage, 3..=4).await?;
    let queue = PriorityQueue::new(&session, &words[0]);
    match (words[1].as_str(), words.get(3)) {
        ("put", Some(value)) => queue.put(value, common::number(&words[2])?).await?,
        ("take", None) => {
            for _ in 0..common::number(&words[2])? {
                let element = queue.take().await?;
                println!("{}", String::from_utf8_lossy(element.value()));
                element.done().await?;
            }
        }
        _ => return Err(Error::Invalid(format!("usage: {usage}"))),
    }
    session.close().await;
    Ok(())
}
