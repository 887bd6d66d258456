//! Distributed locks, elections, queues and other coordination recipes for etcd and Quorate.
//!
//! Start with [`Client`] and [`Session`]. `docs/tasks/recipes.md` has an example of each recipe.
//!
//! *Absent.* Code of its own. This is the public name of the crate `recipes`, whose types it
//! shares.

/// Compiles the code examples in `docs/tasks/recipes.md` as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/tasks/recipes.md")]
struct Page;

#[doc(inline)]
pub use recipes::*;
