//! Campaigns with a value and proclaims each input line. Without a value, prints the leaders.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod common;

use quorate_recipes::{Election, Error, Result};

#[tokio::main(flavor = "current_thread")]
async fn main() -> std::process::ExitCode {
    common::end(run().await)
}

async fn run() -> Result<()> {
    let (session, words) = common::session("election NAME [VALUE]", 1..=2).await?;
    let Some(value) = words.get(1) else {
        let mut observer = Election::observe(session.client(), &words[0]);
        loop {
            println!("{}", String::from_utf8_lossy(&observer.next().await?.value));
        }
    };
    let leadership = Election::new(&session, &words[0]).campaign(value).await?;
    println!("elected");
    let mut lines = common::lines();
    loop {
        let line = tokio::select! {
            line = lines.recv() => line,
            () = session.lost() => return Err(Error::Lost),
        };
        let Some(line) = line else { break };
        leadership.proclaim(&line).await?;
        println!("proclaimed");
    }
    leadership.resign().await?;
    println!("resigned");
    session.close().await;
    Ok(())
}
