//! A temporary second thread that helps to load a database, at startup and when a snapshot is
//! installed.
//!
//! *Contract.* [`store::Join`].

use std::thread::{self, Builder};

/// Runs both closures in parallel, or one after the other if no thread can be started.
pub(crate) fn run_in_parallel(one: &mut (dyn FnMut() + Send), other: &mut dyn FnMut()) {
    let has_begun = thread::scope(|scope| {
        let begun = Builder::new().name("index_build".into()).spawn_scoped(scope, &mut *one);
        other();
        begun.is_ok()
    });
    if !has_begun {
        one();
    }
}
