//! The locks and atomics that threads share, in a form that tests can schedule.
//!
//! *Invariants.* Release builds never have the feature `interleave`. Without it, these are
//! `parking_lot`'s locks and the standard atomics, and [`gap`] does nothing.
//!
//! *Absent.* The tests, which are in `tests/interleave`. With the feature, only they can run.

use base::mutant::{Mutant, is_on};

#[cfg(not(feature = "interleave"))]
pub(crate) use {
    parking_lot::{Mutex, MutexGuard, RwLock},
    std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering},
};

#[cfg(feature = "interleave")]
pub(crate) use {
    scheduled::{Mutex, RwLock},
    shuttle::sync::MutexGuard,
    shuttle::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering},
};

/// If `mutant` is enabled, releases and retakes a lock between two steps that must be atomic.
/// Several deliberate bugs use this.
#[inline(always)]
pub(crate) fn gap<'a, T>(
    mutant: Mutant,
    lock: &'a Mutex<T>,
    held: MutexGuard<'a, T>,
) -> MutexGuard<'a, T> {
    if !is_on(mutant) {
        return held;
    }
    drop(held);
    lock.lock()
}

#[cfg(feature = "interleave")]
mod scheduled {
    use std::sync::PoisonError;

    use shuttle::sync::{MutexGuard, RwLockReadGuard, RwLockWriteGuard};

    /// A `shuttle` mutex with `parking_lot`'s interface, which ignores poisoning.
    #[derive(Debug, Default)]
    pub(crate) struct Mutex<T>(shuttle::sync::Mutex<T>);

    impl<T> Mutex<T> {
        pub(crate) fn new(value: T) -> Self {
            Self(shuttle::sync::Mutex::new(value))
        }

        pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
            self.0.lock().unwrap_or_else(PoisonError::into_inner)
        }
    }

    /// A `shuttle` read-write lock with `parking_lot`'s interface.
    #[derive(Debug, Default)]
    pub(crate) struct RwLock<T>(shuttle::sync::RwLock<T>);

    impl<T> RwLock<T> {
        pub(crate) fn new(value: T) -> Self {
            Self(shuttle::sync::RwLock::new(value))
        }

        pub(crate) fn read(&self) -> RwLockReadGuard<'_, T> {
            self.0.read().unwrap_or_else(PoisonError::into_inner)
        }

        pub(crate) fn write(&self) -> RwLockWriteGuard<'_, T> {
            self.0.write().unwrap_or_else(PoisonError::into_inner)
        }
    }
}
