//! Distributed locks, elections, queues and other coordination recipes for etcd and Quorate.
//!
//! | need | recipe |
//! |---|---|
//! | mutual exclusion | [`Lock`], [`RwLock`] |
//! | leader election | [`Election`] |
//! | distributing work to consumers | [`Queue`], [`PriorityQueue`], [`ConditionalQueue`] |
//! | waiting for other processes | [`Barrier`], [`DoubleBarrier`] |
//! | atomic read-modify-write | [`stm`], [`Counter`] |
//! | service discovery | [`discovery`] |
//! | change notifications | [`Config`], [`Topic`], [`Follower`] |
//!
//! *Invariants.* Keys and values match the Go client's packages `concurrency`,
//! `experimental/recipes` and `naming/endpoints`, so Rust and Go processes can share a lock, queue
//! or service. A write through a [`Session`] is applied exactly once, or rejected because the
//! session has ended. Every waiting future can be dropped without leaving keys behind.
//!
//! *Absent.* A client for the whole etcd API. `Client::over` can share a channel with such a
//! client.
//!
//! *Contract.* `client/v3/{concurrency,experimental/recipes,naming}` of etcd v3.7.

mod barrier;
mod client;
mod conditional_queue;
mod config;
mod consumer;
mod counter;
pub mod discovery;
mod double_barrier;
mod election;
mod entry;
mod error;
mod follow;
pub mod limits;
mod lock;
mod once;
mod queue;
mod rwlock;
mod session;
pub mod stm;
#[cfg(feature = "tls")]
mod tls;
mod topic;
mod txn;

pub use barrier::Barrier;
pub use client::Client;
pub use conditional_queue::{ConditionalQueue, Release};
pub use config::Config;
pub use consumer::Element;
pub use counter::Counter;
pub use double_barrier::{DoubleBarrier, Inside};
pub use election::{Election, Leader, Leadership, Observer};
pub use entry::Token;
pub use error::{Error, Result};
pub use follow::{Event, Follower, KeyValue, News, value_of};
pub use lock::{Lock, Locked};
pub use queue::{PriorityQueue, Queue};
pub use rwlock::{Reading, RwLock, Writing};
pub use session::Session;
#[cfg(feature = "tls")]
pub use tls::Tls;
pub use topic::{Received, Subscriber, Topic};
pub use txn::{Committed, Condition, Txn};

/// Compiles the code examples in `docs/tasks/recipes.md` as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/tasks/recipes.md")]
struct Page;
