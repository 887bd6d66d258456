//! Lists the threads of the process, from `/proc`.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use platform::Stat;
use rustix::param::clock_ticks_per_second;

use super::profile::{Builder, Symbol};

/// The maximum number of threads that are listed.
const THREADS_MAX: usize = 4_096;

/// Returns the threads by their IDs.
fn all() -> BTreeMap<u64, Stat> {
    let ids = platform::thread_ids().unwrap_or_default().into_iter().take(THREADS_MAX);
    ids.filter_map(|id| Some((id, Stat::read(format!("self/task/{id}"))?))).collect()
}

/// Returns a profile for `go tool pprof` that counts the threads by name.
pub(super) fn profile(kind: &'static str) -> Vec<u8> {
    let kind = (kind, "count");
    let mut builder = Builder::new(SystemTime::now(), Duration::ZERO, &[kind]).period(kind, 1);
    for Stat { name, .. } in all().into_values() {
        let symbol = Symbol { system_name: name.clone(), name, file: String::new(), line: 0 };
        builder.add(&[vec![symbol]], vec![1], None);
    }
    builder.finish()
}

/// Returns the number of threads, followed by one line for each thread.
pub(super) fn listing() -> String {
    let threads = all();
    let mut text = format!("threads: total {}\n", threads.len());
    let ticks = clock_ticks_per_second().max(1) as f64;
    for (number, stat) in threads {
        let (name, state) = (&stat.name, stat.field(3).unwrap_or('?'));
        let [user, system] = [14, 15].map(|field| stat.field(field).unwrap_or(0.0) / ticks);
        // This is the kernel function in which the thread waits, unless it is running.
        let waits = platform::read_proc(&format!("self/task/{number}/wchan")).unwrap_or_default();
        let waits = if waits.is_empty() || waits == "0" { "-" } else { &waits };
        text.push_str(&format!(
            "{number} {state} user {user:.2}s system {system:.2}s in {waits}: {name}\n"
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_is_listed_whatever_its_name_is() {
        let listing = std::thread::Builder::new().name("lane (0) x".to_owned()).spawn(listing);
        let listing = listing.expect("a thread").join().expect("no panic");
        let own = listing.lines().find(|line| line.ends_with(": lane (0) x"));
        assert!(own.is_some_and(|line| line.contains(" R user 0.")), "{listing}");
    }
}
