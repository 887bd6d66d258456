//! `--memory-mlock`: keeps the member's memory from being swapped out.
//!
//! etcd locks only its memory-mapped database. Quorate reads pages into the heap, so it locks all
//! memory of the process, each page on first use.

use rustix::process::{Resource, getrlimit};

/// The number of the capability that allows locking unlimited memory.
const CAP_IPC_LOCK: u32 = 14;

/// Locks the current and future memory of the process. The error names the missing privilege.
pub fn lock() -> Result<(), String> {
    // With a finite limit, `mlockall` may succeed and a later allocation may abort the process.
    let limit = getrlimit(Resource::Memlock).current;
    let may_lock = platform::read_proc("self/status").is_ok_and(|text| may_lock(&text));
    if let (Some(limit), false) = (limit, may_lock) {
        return Err(format!(
            "--memory-mlock: the limit of locked memory is {limit} bytes: set it to unlimited \
             (systemd: LimitMEMLOCK=infinity), or give the process CAP_IPC_LOCK"
        ));
    }
    platform::lock_memory()
        .map_err(|error| format!("--memory-mlock: the memory cannot be locked: {error}"))
}

/// Whether the text of `/proc/self/status` shows the capability `CAP_IPC_LOCK`.
fn may_lock(status: &str) -> bool {
    let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let effective = effective.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    effective.is_some_and(|mask| mask >> CAP_IPC_LOCK & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_capability_is_one_bit() {
        assert!(may_lock("Name:\tx\nCapEff:\t0000000000004000\n"));
        assert!(!may_lock("CapEff:\t00000000a80425fb\nCapBnd:\t0000000000004000\n"));
        assert!(!may_lock("CapEff:\t0000000000000000\n"));
        assert!(!may_lock("nonsense"));
    }
}
