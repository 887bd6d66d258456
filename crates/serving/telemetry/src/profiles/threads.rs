//! Lists the threads of the process, from `/proc`.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use rustix::param::clock_ticks_per_second;

use super::profile::{Builder, Symbol};

/// The maximum number of threads that are listed.
const THREADS_MAX: usize = 4_096;

/// The name, state and CPU time of a thread.
#[derive(Debug, PartialEq, Eq)]
struct Thread {
    name: String,
    /// The scheduler state: `R` is running, `S` is sleeping, `D` is waiting for I/O.
    state: char,
    /// The CPU time in user mode and, below, in kernel mode, in clock ticks.
    user: u64,
    system: u64,
}

/// Parses a thread's `stat` file from `/proc`.
fn read(stat: &str) -> Option<Thread> {
    // The name may itself contain parentheses, so split at the last one.
    let (head, tail) = stat.rsplit_once(')')?;
    let name = head.split_once('(')?.1.to_owned();
    let fields: Vec<&str> = tail.split_whitespace().collect();
    // proc(5) numbers the fields from 1, and the first field after the name is number 3.
    let field = |number: usize| fields.get(number - 3).copied();
    Some(Thread {
        name,
        state: field(3)?.chars().next()?,
        user: field(14)?.parse().ok()?,
        system: field(15)?.parse().ok()?,
    })
}

/// Returns the threads by their IDs, each with the kernel function in which it waits.
fn all() -> BTreeMap<u64, (Thread, String)> {
    let mut threads = BTreeMap::new();
    for number in platform::thread_ids().unwrap_or_default().into_iter().take(THREADS_MAX) {
        let read_file = |file: &str| {
            platform::read_proc(&format!("self/task/{number}/{file}")).unwrap_or_default()
        };
        if let Some(thread) = read(&read_file("stat")) {
            // `wchan` names the kernel function in which the thread waits. It is `0` or empty for a
            // running thread.
            threads.insert(number, (thread, read_file("wchan")));
        }
    }
    threads
}

/// Returns a profile for `go tool pprof` that counts the threads by name.
pub(super) fn profile(kind: &'static str) -> Vec<u8> {
    let kind = (kind, "count");
    let mut builder = Builder::new(SystemTime::now(), Duration::ZERO, &[kind]).period(kind, 1);
    for (Thread { name, .. }, _) in all().into_values() {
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
    for (number, (thread, waits)) in threads {
        let Thread { name, state, user, system } = thread;
        let (user, system) = (user as f64 / ticks, system as f64 / ticks);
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
    fn threads_are_read_whatever_their_names_are() {
        let stat = "77 (lane (0) x) S 1 2 3 4 5 6 7 8 9 10 55 66 0 0 20 0";
        let thread = Thread { name: "lane (0) x".to_owned(), state: 'S', user: 55, system: 66 };
        assert_eq!(read(stat), Some(thread));
        assert_eq!(read("nonsense"), None);
    }

    #[test]
    fn this_thread_is_listed() {
        let listing = std::thread::Builder::new().name("named-one".to_owned()).spawn(listing);
        let listing = listing.expect("a thread").join().expect("no panic");
        assert!(listing.contains(": named-one\n"), "{listing}");
    }
}
