//! Atomically moves an amount from one key to another, even if other clients change them too.
#![allow(clippy::print_stdout, clippy::print_stderr)]

mod common;

use quorate_recipes::Result;
use quorate_recipes::stm::{self, Isolation, Transaction};

async fn balance(tx: &Transaction, key: &str) -> Result<i64> {
    let value = tx.get(key).await?;
    value.map_or(Ok(0), |value| common::number(&String::from_utf8_lossy(&value)))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> std::process::ExitCode {
    common::end(run().await)
}

async fn run() -> Result<()> {
    let (session, words) = common::session("transfer FROM TO AMOUNT", 3..=3).await?;
    let (from, to, amount) = (&words[0], &words[1], common::number::<i64>(&words[2])?);
    let left = stm::run(&session, Isolation::SerializableSnapshot, |tx| async move {
        let (left, more) = (balance(&tx, from).await? - amount, balance(&tx, to).await? + amount);
        tx.put(from, left.to_string());
        tx.put(to, more.to_string());
        Result::Ok(left)
    })
    .await?;
    println!("{left} left in {from}");
    session.close().await;
    Ok(())
}
