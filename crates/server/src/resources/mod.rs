//! What a member can run out of: threads, CPU time, memory, disk space and the lifetime of its
//! certificates. The timers of periodic work are here too.

pub(crate) mod certificates;
pub(crate) mod cpu;
pub(crate) mod disk_space;
pub(crate) mod memory;
pub(crate) mod periodic;
pub(crate) mod pool;
