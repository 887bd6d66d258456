//! Feeds almost valid input to decoders. Used only by tests.
//!
//! A property builds an input from random choices ([`Unstructured`]), usually a valid input with a
//! few [`mutate`]d bytes, and checks the decoder's result. [`fuzz`] repeats the property for a
//! fixed time and prints the counts. The test fails on a panic, on an input that takes longer than
//! [`HANG`], and on memory growth beyond [`MEMORY_BYTES_MAX`]. It also fails if no input is
//! accepted or none is rejected, because the property then covers only half of the decoder.
//!
//! Environment variables:
//!
//! * `FUZZ_SECONDS`: how long each property is tried; a fraction is allowed. Default: 0.15.
//! * `FUZZ_ALL=1`: randomized tests run all of their cases instead of a subset ([`few_or`]).
//! * `FUZZ_SEED`: the seed for all inputs. Default: a different one in each run.
//! * `ARBTEST_SEED=0x…`: runs only the input that a failure printed. Name the test too, as in
//!   `ARBTEST_SEED=0x… cargo test -p storage --test it fuzz_decoders::wal`.
//! * `FUZZ_TRACE=1`: prints the seed of each input before it runs. This helps with failures that
//!   print nothing, such as a stack overflow or a killed process.
//!
//! To count memory, this crate sets the global allocator of each test binary that uses it.
//!
//! *Absent.* Coverage guidance. A property must build inputs that reach deep into the decoder.

mod cores;
mod mutate;

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex, Once, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

pub use arbtest::arbitrary::{Result, Unstructured};
use base::Rng;

pub use base::cases::{few_or, quick_or};
pub use cores::on_all_cores;
pub use mutate::{int, mutate, mutate_text, pieces};

/// Whether a decoder accepted or rejected an input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The decoder returned a value.
    Taken,
    /// The decoder returned an error.
    Refused,
}

impl Verdict {
    /// Converts a decoder's result to a verdict.
    pub fn of<T, E>(result: &std::result::Result<T, E>) -> Self {
        if result.is_ok() { Self::Taken } else { Self::Refused }
    }
}

/// An input that runs for this long counts as a hang, even on a busy machine.
pub const HANG: Duration = Duration::from_secs(20);

/// The most memory that a property's thread may hold at once. No property needs more than a few
/// MiB. Other threads do not count, because they run other tests.
pub const MEMORY_BYTES_MAX: u64 = 256 << 20;

/// How long each property runs if `FUZZ_SECONDS` is not set.
const SECONDS_DEFAULT: f64 = 0.15;

/// After this many inputs, some must have been accepted and some rejected.
const JUDGED_FROM: u64 = 500;

/// The numbers of random bytes that an input may be built from.
const SIZES: [u32; 6] = [64, 128, 256, 512, 2_048, 8_192];

/// The seed and the start time of the running input.
type Current = Mutex<Option<(u64, Instant)>>;

/// Runs a property on random inputs until the time is up.
///
/// # Panics
///
/// If the property panics. The seed of the input is printed first.
pub fn fuzz(name: &str, property: impl FnMut(&mut Unstructured<'_>) -> Result<Verdict>) {
    fuzz_at_least(0, name, property);
}

/// Like [`fuzz`], but goes on past the time until `inputs_min` inputs have a verdict.
#[expect(clippy::print_stdout, reason = "the output is evidence, shown with --nocapture")]
fn fuzz_at_least(
    inputs_min: u64,
    name: &str,
    mut property: impl FnMut(&mut Unstructured<'_>) -> Result<Verdict>,
) {
    if std::env::var_os("ARBTEST_SEED").is_some() {
        arbtest::arbtest(|u| property(u).map(drop)).run();
        return;
    }
    let (start, seconds, seed) = (Instant::now(), seconds(), seed());
    let trace = std::env::var_os("FUZZ_TRACE").is_some();
    let current = Arc::new(Current::default());
    watch(name, &current);
    let mut rng = Rng::new(seed);
    let (mut taken, mut refused) = (0_u64, 0_u64);
    let memory = allocation_counter::measure(|| {
        while start.elapsed().as_secs_f64() < seconds || taken + refused < inputs_min {
            let input = rng.next_u64() << 32 | u64::from(*rng.pick(&SIZES));
            if trace {
                println!("{name}: 0x{input:016x}");
            }
            *current.lock().unwrap_or_else(PoisonError::into_inner) = Some((input, Instant::now()));
            let mut verdict = None;
            let tried = catch_unwind(AssertUnwindSafe(|| {
                // An input that runs out of random bytes is not a failure.
                let once = |u: &mut Unstructured<'_>| {
                    verdict = property(u).ok();
                    Ok(())
                };
                arbtest::arbtest(once).seed(input).run();
            }));
            if let Err(panic) = tried {
                println!("{name}: found with FUZZ_SEED={seed}");
                resume_unwind(panic);
            }
            match verdict {
                Some(Verdict::Taken) => taken += 1,
                Some(Verdict::Refused) => refused += 1,
                None => {}
            }
        }
    });
    drop(current);
    let (count, took) = (taken + refused, start.elapsed().as_secs_f64());
    println!(
        "evidence: {name}: {count} inputs in {took:.1} s, {:.0} per second; {taken} accepted, \
         {refused} rejected; seed {seed}",
        count as f64 / took
    );
    assert!(memory.bytes_max < MEMORY_BYTES_MAX, "{name}: {} bytes were held", memory.bytes_max);
    let one_sided = count >= JUDGED_FROM && (taken == 0 || refused == 0);
    assert!(!one_sided, "{name}: one-sided test: {taken} inputs accepted, {refused} rejected");
}

fn seconds() -> f64 {
    let given = std::env::var("FUZZ_SECONDS").ok();
    given.map_or(SECONDS_DEFAULT, |text| text.parse().expect("FUZZ_SECONDS must be a number"))
}

fn seed() -> u64 {
    match std::env::var("FUZZ_SEED") {
        Ok(text) => text.parse().expect("FUZZ_SEED must be a number"),
        Err(_) => SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |since| since.as_secs() * 1_000_000 + u64::from(since.subsec_micros())),
    }
}

/// Registers a property with the watchdog thread. The watchdog aborts the process if an input
/// hangs, because an endless loop cannot be stopped in any other way.
fn watch(name: &str, current: &Arc<Current>) {
    static WATCHED: Mutex<Vec<(String, Weak<Current>)>> = Mutex::new(Vec::new());
    static WATCHER: Once = Once::new();
    let watched = || WATCHED.lock().unwrap_or_else(PoisonError::into_inner);
    watched().push((name.to_owned(), Arc::downgrade(current)));
    WATCHER.call_once(|| {
        thread::spawn(move || {
            loop {
                watched().retain(|(name, current)| is_running(name, current));
                thread::sleep(Duration::from_millis(200));
            }
        });
    });
}

/// Returns false if the property has finished. Aborts the process if the property hangs.
#[expect(clippy::print_stderr, reason = "the process aborts next")]
fn is_running(name: &str, current: &Weak<Current>) -> bool {
    let Some(current) = current.upgrade() else { return false };
    let tried = *current.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some((input, since)) = tried
        && since.elapsed() > HANG
    {
        eprintln!("{name}: an input hangs\n    Seed: 0x{input:016x}");
        std::process::abort();
    }
    true
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;

    use super::*;

    #[test]
    fn a_panic_is_passed_on() {
        let found = catch_unwind(|| {
            // One input in 256 panics, so the chance that none of these does is negligible.
            fuzz_at_least(10_000, "panic", |u| {
                assert!(u.arbitrary::<u8>()? != 7, "found");
                Ok(Verdict::Taken)
            });
        });
        assert!(found.is_err());
    }

    #[test]
    fn a_property_that_sees_one_half_fails() {
        let one_sided = || fuzz_at_least(JUDGED_FROM, "half", |_| Ok(Verdict::Refused));
        assert!(catch_unwind(one_sided).is_err());
    }

    #[test]
    fn memory_that_is_only_reserved_is_seen() {
        let found = catch_unwind(|| {
            fuzz_at_least(1, "memory", |u| {
                let reserved: Vec<u8> = Vec::with_capacity(2 * MEMORY_BYTES_MAX as usize);
                assert!(black_box(reserved).is_empty());
                Ok(if u.arbitrary()? { Verdict::Taken } else { Verdict::Refused })
            });
        });
        assert!(found.is_err_and(is_about_memory));
    }

    #[test]
    fn a_leak_is_seen() {
        let mut held = Vec::new();
        let found = catch_unwind(AssertUnwindSafe(|| {
            fuzz_at_least(4, "leak", |u| {
                if held.len() < 4 {
                    held.push(black_box(Vec::<u8>::with_capacity(MEMORY_BYTES_MAX as usize / 3)));
                }
                Ok(if u.arbitrary()? { Verdict::Taken } else { Verdict::Refused })
            });
        }));
        assert!(found.is_err_and(is_about_memory));
    }

    #[test]
    fn the_memory_of_another_test_is_not_counted() {
        let other = || drop(black_box(Vec::<u8>::with_capacity(4 * MEMORY_BYTES_MAX as usize)));
        fuzz_at_least(1, "neighbour", |u| {
            thread::spawn(other).join().unwrap();
            Ok(if u.arbitrary()? { Verdict::Taken } else { Verdict::Refused })
        });
    }

    fn is_about_memory(panic: Box<dyn std::any::Any + Send>) -> bool {
        panic.downcast::<String>().is_ok_and(|text| text.ends_with("bytes were held"))
    }
}
