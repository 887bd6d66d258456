//! Registers an address until Enter is pressed. Without an address, prints the service's instances.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod common;

use quorate_recipes::Result;
use quorate_recipes::discovery::{Instance, Watcher, register};

#[tokio::main(flavor = "current_thread")]
async fn main() -> std::process::ExitCode {
    common::end(run().await)
}

async fn run() -> Result<()> {
    let (session, words) = common::session("service NAME [HOST:PORT]", 1..=2).await?;
    if let Some(address) = words.get(1) {
        let registration = register(&session, &words[0], &Instance::new(address)).await?;
        println!("registered");
        common::lines().recv().await;
        registration.withdraw().await?;
        session.close().await;
        return Ok(());
    }
    let mut watcher = Watcher::new(session.client(), &words[0]);
    loop {
        let instances = watcher.next().await?;
        let addresses: Vec<_> = instances.values().map(|one| one.address.as_str()).collect();
        println!("[{}]", addresses.join(" "));
    }
}
