//! Heap profiles of allocated memory and of memory in use.
//!
//! Once profiling is enabled, jemalloc records the stack of about one allocation per
//! [`SAMPLE_BYTES`] bytes; earlier allocations are not recorded. jemalloc dumps the samples as text
//! into a temporary file, and this module converts them to the format of `go tool pprof`. The
//! converter of `jemalloc_pprof` would leave out the memory that has been freed.
//!
//! Only builds with the feature `jemalloc`, such as the published binaries, have these profiles.
//!
//! *Invariants.* The reported numbers are scaled from the samples to estimate all allocations. Only
//! one profile is taken at a time.
//!
//! *Absent.* Delta profiles with `?seconds=N`. Use `go tool pprof -base` with two profiles instead.
//!
//! *Contract.* The "heap_v2" format of `prof_dump` in jemalloc 5, and the four sample types of
//! Go's heap profile.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use grpc::Body;
use grpc::plain::{Query, response};
use http::{Response, StatusCode};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::profile::{Builder, Kind, Symbol};
use super::{Error, OCTETS, attachment, blocking};

const UNSUPPORTED: &str = "this build has no allocator that records heap profiles; use a binary \
                           built with `cargo xtask dist`";

/// The average number of allocated bytes between two samples, the same as in Go.
const SAMPLE_BYTES: f64 = 524_288.0;

/// The name prefixes of the functions through which jemalloc is entered. A tail call removes their
/// frames, so the list also has `do_rallocx`, to which `realloc` jumps.
const ALLOCATOR: [&str; 4] =
    ["_rjem_", "do_rallocx", "<tikv_jemallocator::", "tikv_jemallocator::"];

/// The maximum number of frames that jemalloc's own functions occupy at the top of a stack.
const ALLOCATOR_FRAMES_MAX: usize = 16;

/// The name prefixes of Rust functions that only forward an allocation. Reported stacks start at
/// their caller.
const FORWARDING: [&str; 4] = ["<alloc::", "__rust_", "__rustc", "alloc::"];

/// The types and units of the values in each sample.
const KINDS: [Kind; 4] = [
    ("alloc_objects", "count"),
    ("alloc_space", "bytes"),
    ("inuse_objects", "count"),
    ("inuse_space", "bytes"),
];

/// Allows one heap profile at a time, because resolving symbols needs a lot of memory.
static PERMIT: Semaphore = Semaphore::const_new(1);

/// Starts sampling allocations, if the allocator supports it.
pub fn begin() {
    #[cfg(feature = "jemalloc")]
    if let Err(error) = tikv_jemalloc_ctl::profiling::prof_active::write(true) {
        logging::warn("failed to enable heap profiling").text("error", &error).emit();
    }
}

/// Serves a heap profile for `go tool pprof`, or jemalloc's raw text with `?debug=1`. `name` is
/// `heap` or `allocs`, and selects the sample type that pprof shows by default.
pub(super) async fn profile(name: &'static str, query: &Query) -> Result<Response<Body>, Error> {
    heap_possible()?;
    let is_text = super::is_text(query);
    let permit = try_start()?;
    blocking(move || {
        // The blocking task holds the permit, because it keeps running if the client disconnects.
        let _permit = permit;
        let text = dump()?;
        Ok(if is_text {
            response::text(StatusCode::OK, text)
        } else {
            attachment(OCTETS, name, encode(name, &parse(&text)))
        })
    })
    .await
}

/// Checks that this build can take heap profiles.
pub fn heap_possible() -> Result<(), Error> {
    #[cfg(feature = "jemalloc")]
    if jemalloc_pprof::PROF_CTL.is_some() {
        return Ok(());
    }
    Err(Error::Unsupported(UNSUPPORTED))
}

/// Returns a profile of the memory in use, in the format of `go tool pprof`.
pub fn heap() -> Result<Vec<u8>, Error> {
    heap_possible()?;
    let _permit = try_start()?;
    Ok(encode("heap", &parse(&dump()?)))
}

fn try_start() -> Result<SemaphorePermit<'static>, Error> {
    PERMIT.try_acquire().map_err(|_| Error::HeapBusy)
}

/// Returns jemalloc's samples as text.
#[cfg(feature = "jemalloc")]
fn dump() -> Result<String, Error> {
    use std::io::Read as _;

    /// The maximum size of a dump, enough for about half a million stacks.
    const DUMP_BYTES_MAX: u64 = 256 << 20;

    let failed = |error: &dyn std::fmt::Display| Error::Allocator(error.to_string());
    let control = jemalloc_pprof::PROF_CTL.as_ref().ok_or(Error::Unsupported(UNSUPPORTED))?;
    let file = control.try_lock().map_err(|_| Error::HeapBusy)?.dump().map_err(|it| failed(&it))?;
    let mut bytes = Vec::new();
    let length = file.take(DUMP_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(|it| failed(&it))?;
    if length as u64 > DUMP_BYTES_MAX {
        return Err(failed(&format!("its dump exceeds {DUMP_BYTES_MAX} bytes")));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(not(feature = "jemalloc"))]
fn dump() -> Result<String, Error> {
    Err(Error::Unsupported(UNSUPPORTED))
}

/// A number of sampled allocations and their total size.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Amount {
    objects: u64,
    bytes: u64,
}

/// A sampled stack, innermost return address first, with its live and its cumulative allocations.
#[derive(Debug, PartialEq, Eq)]
struct Trace {
    stack: Vec<usize>,
    held: Amount,
    allocated: Amount,
}

/// Parses the stacks of a jemalloc dump with their totals (`t*`). Skips the per-thread counts and
/// the list of mapped libraries.
fn parse(text: &str) -> Vec<Trace> {
    let mut traces: Vec<Trace> = Vec::new();
    for line in text.lines().take_while(|line| !line.starts_with("MAPPED_LIBRARIES")) {
        if let Some(addresses) = line.strip_prefix('@') {
            let stack = addresses.split_whitespace().filter_map(|address| {
                usize::from_str_radix(address.trim_start_matches("0x"), 16).ok()
            });
            let (held, allocated) = <(Amount, Amount)>::default();
            traces.push(Trace { stack: stack.collect(), held, allocated });
        } else if let Some(sums) = line.trim_start().strip_prefix("t*:")
            && let (Some(trace), Some((held, allocated))) =
                (traces.last_mut(), sums.split_once('['))
        {
            trace.held = amount(held);
            trace.allocated = amount(allocated.trim_end_matches(']'));
        }
    }
    traces
}

/// Parses `objects: bytes`. An invalid number counts as zero.
fn amount(text: &str) -> Amount {
    let (objects, bytes) = text.split_once(':').unwrap_or_default();
    let number = |text: &str| text.trim().parse().unwrap_or_default();
    Amount { objects: number(objects), bytes: number(bytes) }
}

impl Amount {
    /// Scales the samples to an estimate of all objects and bytes. Larger allocations are more
    /// likely to be sampled, so they are scaled up less.
    fn estimate_total(self) -> [i64; 2] {
        if self.objects == 0 || self.bytes == 0 {
            return [0, 0];
        }
        let mean = self.bytes as f64 / self.objects as f64;
        let scale = 1.0 / (1.0 - (-mean / SAMPLE_BYTES).exp());
        [(self.objects as f64 * scale) as i64, (self.bytes as f64 * scale) as i64]
    }
}

fn encode(name: &str, traces: &[Trace]) -> Vec<u8> {
    let shown = if name == "allocs" { "alloc_space" } else { "inuse_space" };
    let mut builder = Builder::new(SystemTime::now(), Duration::ZERO, &KINDS)
        .period(("space", "bytes"), SAMPLE_BYTES as i64)
        .default_kind(shown);
    let mut symbols: BTreeMap<usize, Vec<Symbol>> = BTreeMap::new();
    for trace in traces {
        let named = |&address| symbols.entry(address).or_insert_with(|| resolve(address)).clone();
        let stack = from_caller(trace.stack.iter().map(named).collect());
        let values = [trace.allocated.estimate_total(), trace.held.estimate_total()].concat();
        builder.add(&stack, values, None);
    }
    // Free the cached debug information, which is many times the normal memory usage.
    backtrace::clear_symbol_cache();
    builder.finish()
}

/// Removes the allocator's frames, so that the stack starts at the code that requested the memory.
fn from_caller(mut stack: Vec<Vec<Symbol>>) -> Vec<Vec<Symbol>> {
    let is_allocator = |symbol: &Symbol| is_among(symbol, &ALLOCATOR);
    let mut top = stack.iter().take(ALLOCATOR_FRAMES_MAX);
    if let Some(last) = top.rposition(|frame| frame.iter().any(is_allocator)) {
        // The allocator's entry may be inlined into its caller, so only a part of that frame goes.
        stack.drain(..last);
        let entry = stack[0].iter().rposition(is_allocator).unwrap_or_default();
        stack[0].drain(..=entry);
    }
    let is_forwarding = |symbol: &Symbol| is_among(symbol, &FORWARDING);
    let mut callers: Vec<_> =
        stack.into_iter().skip_while(|frame| frame.iter().all(is_forwarding)).collect();
    if let Some(first) = callers.first_mut() {
        let inlined = first.iter().take_while(|symbol| is_forwarding(symbol)).count();
        first.drain(..inlined);
    }
    callers
}

fn is_among(symbol: &Symbol, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| symbol.name.starts_with(prefix))
}

/// Resolves a return address to its functions. It looks up the preceding byte, which is part of the
/// call instruction.
fn resolve(address: usize) -> Vec<Symbol> {
    let mut found = Vec::new();
    backtrace::resolve(std::ptr::without_provenance_mut(address.saturating_sub(1)), |symbol| {
        let name = symbol.name();
        found.push(Symbol {
            // The `#` flag omits the hash that the compiler appends to a symbol name.
            name: name.as_ref().map(|name| format!("{name:#}")).unwrap_or_default(),
            system_name: name.and_then(|name| name.as_str().map(str::to_owned)).unwrap_or_default(),
            file: symbol
                .filename()
                .map(|file| file.to_string_lossy().into_owned())
                .unwrap_or_default(),
            line: symbol.lineno().unwrap_or_default(),
        });
    });
    if found.is_empty() {
        let name = format!("{address:#x}");
        found.push(Symbol { system_name: name.clone(), name, file: String::new(), line: 0 });
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    const DUMPED: &str = "heap_v2/524288\n  t*: 3: 1100000 [4: 1200000]\n  t0: 3: 1100000 [4: 1200000]\n\
                          @ 0x55a0 0x55b1 0x1\n  t*: 1: 1048576 [2: 1148576]\n  t3: 1: 1048576 [2: 1148576]\n\
                          @ 0x77\n  t*: 2: 51424 [2: 51424]\nMAPPED_LIBRARIES:\n@ 0x99\n  t*: 9: 9 [9: 9]\n";

    #[test]
    fn a_concurrent_profile_is_rejected() {
        let first = try_start().unwrap();
        let refused = try_start().unwrap_err().to_string();
        assert_eq!(refused, "Could not enable heap profiling: heap profiling already in use");
        drop(first);
        drop(try_start().unwrap());
    }

    #[test]
    fn stacks_and_their_sums_are_read() {
        let amount = |objects, bytes| Amount { objects, bytes };
        let expected = [
            Trace {
                stack: vec![0x55a0, 0x55b1, 1],
                held: amount(1, 1_048_576),
                allocated: amount(2, 1_148_576),
            },
            Trace { stack: vec![0x77], held: amount(2, 51_424), allocated: amount(2, 51_424) },
        ];
        assert_eq!(parse(DUMPED), expected);
        for bad in ["", "@", "t*: 1: 2 [3: 4]", "@ zz\nt*: x [", "@ 0x1\nt*: 1"] {
            assert!(parse(bad).iter().all(|trace| trace.held == Amount::default()), "{bad}");
        }
    }

    #[test]
    fn a_stack_begins_with_the_caller_of_the_allocation() {
        let frame = |names: &[&str]| -> Vec<Symbol> {
            let symbol = |name: &&str| Symbol {
                name: (*name).to_owned(),
                system_name: (*name).to_owned(),
                file: String::new(),
                line: 1,
            };
            names.iter().map(symbol).collect()
        };
        let stack = vec![
            frame(&["prof_backtrace", "prof_alloc_prep"]),
            frame(&["imalloc", "_rjem_malloc"]),
            frame(&["__rust_alloc"]),
            frame(&["alloc::raw_vec::grow"]),
            frame(&["alloc::vec::Vec::push", "store::index::put"]),
            frame(&["alloc::boxed::call"]),
            frame(&["main"]),
        ];
        let begun = from_caller(stack);
        let expected =
            [frame(&["store::index::put"]), frame(&["alloc::boxed::call"]), frame(&["main"])];
        assert_eq!(begun, expected);
        let realloc = "<tikv_jemallocator::Jemalloc as core::alloc::global::GlobalAlloc>::realloc";
        let inner =
            [frame(&["_rjem_je_prof_tctx_create"]), frame(&["prof_alloc_prep", "do_rallocx"])];
        for outer in [
            vec![frame(&[realloc, "__rustc::__rust_realloc", "alloc::alloc::realloc", "grow"])],
            vec![
                frame(&["ralloc"]),
                frame(&[realloc, "__rustc::__rust_realloc"]),
                frame(&["grow"]),
            ],
            vec![frame(&["alloc::raw_vec::finish_grow"]), frame(&["grow"])],
        ] {
            assert_eq!(from_caller([&inner[..], &outer].concat()), [frame(&["grow"])]);
        }
        assert_eq!(from_caller(vec![frame(&["alloc::only"])]), Vec::<Vec<Symbol>>::new());
    }

    #[test]
    fn a_small_sample_stands_for_more_than_a_large_one() {
        let [objects, bytes] = Amount { objects: 1, bytes: 1024 }.estimate_total();
        // About one in 512 allocations of this size is sampled.
        assert!((500..530).contains(&objects) && (500 << 10..530 << 10).contains(&bytes));
        let [objects, bytes] = Amount { objects: 1, bytes: 64 << 20 }.estimate_total();
        assert_eq!((objects, bytes), (1, 64 << 20));
        assert_eq!(Amount::default().estimate_total(), [0, 0]);
    }
}
