//! Puts elements into a queue, or takes some out once a condition has released them.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod common;

use quorate_recipes::{ConditionalQueue, Error, Release, Result};

#[tokio::main(flavor = "current_thread")]
async fn main() -> std::process::ExitCode {
    common::end(run().await)
}

async fn run() -> Result<()> {
    let usage = "conditional_queue NAME count=N|absent=KEY|signal=KEY \
                 put VALUE... | take COUNT | release";
    let (session, words) = common::session(usage, 3..=usize::MAX).await?;
    let condition = match words[1].split_once('=') {
        Some(("count", count)) => Release::Count(common::number(count)?),
        Some(("absent", key)) => Release::Absent(key.to_owned()),
        Some(("signal", key)) => Release::Signal(key.to_owned()),
        _ => return Err(Error::Invalid(format!("usage: {usage}"))),
    };
    let queue = ConditionalQueue::new(&session, &words[0], condition)?;
    match (words[2].as_str(), &words[3..]) {
        ("put", values) => {
            for value in values {
                queue.put(value).await?;
            }
        }
        ("take", [count]) => {
            for _ in 0..common::number(count)? {
                let element = queue.take().await?;
                println!("{}", String::from_utf8_lossy(element.value()));
                element.done().await?;
            }
        }
        ("release", []) => queue.release().await?,
        _ => return Err(Error::Invalid(format!("usage: {usage}"))),
    }
    session.close().await;
    Ok(())
}
