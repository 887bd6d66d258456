//! Reads the resource usage of this process from `/proc`.

use std::sync::OnceLock;
use std::time::Duration;

use platform::{Stat, read_proc};
use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};

/// A snapshot of the resource usage and the limits of this process.
#[derive(Debug, Clone, Copy, Default)]
#[expect(missing_docs, reason = "fields are named as what they count")]
pub struct Process {
    pub cpu: Duration,
    pub resident_bytes: u64,
    pub virtual_bytes: u64,
    pub virtual_max: u64,
    pub open_files: u64,
    pub files_max: u64,
    /// The start time of the process, in seconds since the Unix epoch.
    pub started: f64,
    /// The bytes received and sent in the process's network namespace, or `None` if they are
    /// unavailable.
    pub network: Option<(u64, u64)>,
}

impl Process {
    /// Reads the current values. A value that cannot be read is 0.
    pub fn now() -> Self {
        let files_max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let virtual_max = getrlimit(Resource::As).current.unwrap_or(u64::MAX);
        let open_files = platform::open_descriptors() as u64;
        let known =
            Self { files_max, open_files, virtual_max, network: network(), ..Self::default() };
        let Some(stat) = Stat::read("self") else { return known };
        let field = |number| stat.field::<u64>(number).unwrap_or(0);
        let ticks = clock_ticks_per_second().max(1);
        let boot = boot_time().unwrap_or(0.0);
        Self {
            cpu: Duration::from_secs_f64((field(14) + field(15)) as f64 / ticks as f64),
            virtual_bytes: field(23),
            resident_bytes: field(24) * page_size() as u64,
            started: boot + field(22) as f64 / ticks as f64,
            ..known
        }
    }
}

/// The time of the boot, as it was first computed. Alerts take a new start time for a restart, so
/// neither rounding nor a step of the clock may change it.
fn boot_time() -> Option<f64> {
    static BOOT: OnceLock<f64> = OnceLock::new();
    if let Some(boot) = BOOT.get() {
        return Some(*boot);
    }
    let uptime = read_proc("uptime").ok()?;
    let uptime: f64 = uptime.split_whitespace().next()?.parse().ok()?;
    Some(*BOOT.get_or_init(|| platform::clock::since_epoch().as_secs_f64() - uptime))
}

/// Returns the bytes received and sent in the network namespace, including the traffic of other
/// processes in it.
fn network() -> Option<(u64, u64)> {
    let text = read_proc("self/net/netstat").ok()?;
    let mut lines = text.lines().filter_map(|line| line.strip_prefix("IpExt: "));
    let (names, values) = (lines.next()?, lines.next()?);
    let find = |wanted: &str| {
        let mut pairs = names.split_whitespace().zip(values.split_whitespace());
        pairs.find(|(name, _)| *name == wanted)?.1.parse().ok()
    };
    Some((find("InOctets")?, find("OutOctets")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_time_is_constant() {
        let started = Process::now().started;
        assert!(started > 1e9, "{started}");
        for _ in 0..10 {
            assert_eq!(Process::now().started.to_bits(), started.to_bits());
        }
    }
}
