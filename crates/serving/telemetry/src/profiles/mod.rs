//! Serves profiles of the running process under `/debug/pprof/`. The endpoints are enabled by
//! `--enable-pprof` or by log level debug.
//!
//! ```text
//!  profile     a CPU profile for `go tool pprof`
//!  flamegraph  a CPU profile as an SVG flame graph
//!  heap        memory in use (`allocs`: all memory allocated), for `go tool pprof`
//!  threads     the state and CPU time of every thread, as text
//!  goroutine   the threads by name, for `go tool pprof` (alias: `threadcreate`)
//! ```
//!
//! *Invariants.* At most one heap profile and one CPU profile are taken at a time. A CPU profile
//! lasts at most `cpu::SECONDS_MAX` seconds.
//!
//! *Absent.* The `block`, `mutex` and `trace` profiles, which need the Go runtime. Requests for
//! them get an error that explains this.
//!
//! *Contract.* `net/http/pprof` of Go 1.26: paths, parameters, headers and texts.

mod cpu;
mod flame;
mod heap;
mod profile;
mod threads;

use grpc::Body;
use grpc::plain::{Query, response};
use http::{HeaderName, HeaderValue, Method, Response, StatusCode, Uri, header};

pub use cpu::Recording;
pub use heap::{begin as begin_heap_profile, heap, heap_possible};

/// The common path prefix of all profiles.
const ROOT: &str = "/debug/pprof/";

const HTML: HeaderValue = HeaderValue::from_static("text/html; charset=utf-8");
const SVG: HeaderValue = HeaderValue::from_static("image/svg+xml");
const OCTETS: HeaderValue = HeaderValue::from_static("application/octet-stream");
/// The header that Go's pprof handlers add to error responses.
const GO_PPROF: HeaderName = HeaderName::from_static("x-go-pprof");

/// The names and descriptions of the profiles on the index page.
const LISTED: [(&str, &str); 7] = [
    ("allocs", "All memory allocations since the start, for go tool pprof."),
    ("cmdline", "The command line of this process, without secrets."),
    ("flamegraph", "A CPU profile as a flame graph. ?seconds=N sets the duration."),
    ("heap", "Memory in use, for go tool pprof. ?debug=1 returns the allocator's raw dump."),
    ("profile", "A CPU profile for go tool pprof. ?seconds=N sets the duration."),
    ("symbol", "Symbol lookup. It is empty, because profiles already contain their symbols."),
    ("threads", "The state and CPU time of every thread."),
];

/// The reason why a profile could not be taken.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// This build cannot take heap profiles. The text gives the remedy.
    #[error("{0}")]
    Unsupported(&'static str),
    /// Another CPU profile is being recorded. The text is Go's.
    #[error("Could not enable CPU profiling: cpu profiling already in use")]
    CpuBusy,
    /// Another heap profile is being taken.
    #[error("Could not enable heap profiling: heap profiling already in use")]
    HeapBusy,
    /// The requested duration of a CPU profile is too long.
    #[error("profile duration exceeds the limit of {} seconds", cpu::SECONDS_MAX)]
    TooLong,
    /// A flame graph was requested, but the profile has no samples.
    #[error("the process used no CPU time during the profile; try again under load")]
    NoSamples,
    /// The CPU profiler failed.
    #[error("the CPU profiler failed: {0}")]
    Profiler(#[from] pprof::Error),
    /// jemalloc could not dump its samples.
    #[error("the allocator's profiler failed: {0}")]
    Allocator(String),
    /// The blocking pool no longer runs tasks.
    #[error("the server is shutting down")]
    Stopping,
}

impl Error {
    /// Converts the error to an HTTP response, and logs it if it is a failure of the server.
    fn respond(&self, log_message: &str) -> Response<Body> {
        let code = match self {
            Self::Unsupported(_) => StatusCode::NOT_IMPLEMENTED,
            Self::TooLong => StatusCode::BAD_REQUEST,
            Self::Stopping => StatusCode::SERVICE_UNAVAILABLE,
            _ => {
                logging::warn(log_message).text("error", self).emit();
                StatusCode::INTERNAL_SERVER_ERROR
            }
        };
        failure(code, &self.to_string())
    }
}

/// Runs `work` on the blocking pool.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    grpc::blocking(work).await.map_err(|_| Error::Stopping)?
}

/// Whether `?debug=N` asks for text instead of the format of `go tool pprof`.
fn is_text(query: &Query) -> bool {
    query.first("debug").is_some_and(|level| level != "0")
}

async fn thread_profile(name: &'static str, is_text: bool) -> Response<Body> {
    // This may read thousands of files in `/proc`, so keep it off the threads that serve
    // connections.
    let read = blocking(move || {
        Ok(if is_text {
            response::text(StatusCode::OK, threads::listing())
        } else {
            attachment(OCTETS, name, threads::profile(name))
        })
    });
    read.await.unwrap_or_else(|error| error.respond("failed to list the threads"))
}

/// Returns whether `path` is a profiling endpoint.
pub fn is_profile(path: &str) -> bool {
    path.starts_with(ROOT) || path == ROOT.trim_end_matches('/')
}

/// Serves a request for a profile.
pub async fn serve(uri: &Uri) -> Response<Body> {
    let Some(name) = uri.path().strip_prefix(ROOT) else {
        return response::redirect(StatusCode::TEMPORARY_REDIRECT, &Method::GET, ROOT);
    };
    let query = Query::of(uri.query());
    let cpu_failed = |error: Error| error.respond("failed to take a CPU profile");
    let heap_failed = |error: Error| error.respond("failed to take a heap profile");
    match name {
        "" => page(&index()),
        "cmdline" => response::text(StatusCode::OK, config::shown_command_line().join("\0")),
        "profile" => cpu::profile(&query).await.unwrap_or_else(cpu_failed),
        "flamegraph" => cpu::flamegraph(&query).await.unwrap_or_else(cpu_failed),
        "heap" => heap::profile("heap", &query).await.unwrap_or_else(heap_failed),
        "allocs" => heap::profile("allocs", &query).await.unwrap_or_else(heap_failed),
        "symbol" => response::text(StatusCode::OK, "num_symbols: 0\n".to_owned()),
        "threads" => thread_profile("threads", true).await,
        "goroutine" => thread_profile("goroutine", is_text(&query)).await,
        "threadcreate" => thread_profile("threadcreate", is_text(&query)).await,
        "block" | "mutex" | "trace" => {
            let text =
                format!("{name}: this profile needs the Go runtime, which Quorate does not use");
            failure(StatusCode::NOT_IMPLEMENTED, &text)
        }
        _ => failure(StatusCode::NOT_FOUND, "Unknown profile"),
    }
}

fn page(html: &str) -> Response<Body> {
    let mut response = response::text(StatusCode::OK, html.to_owned());
    response.headers_mut().insert(header::CONTENT_TYPE, HTML);
    response
}

fn index() -> String {
    let lines: String = LISTED
        .iter()
        .map(|(name, description)| {
            format!("<li><a href=\"{name}\">{name}</a>: {description}</li>\n")
        })
        .collect();
    format!(
        "<html>\n<head>\n<title>{ROOT}</title>\n</head>\n<body>\n{ROOT}\n<ul>\n{lines}</ul>\n\
         </body>\n</html>\n"
    )
}

/// Builds a response that browsers save as a file.
fn attachment(kind: HeaderValue, name: &'static str, bytes: Vec<u8>) -> Response<Body> {
    let mut response = response::text(StatusCode::OK, String::new());
    *response.body_mut() = Body::Plain(bytes.into());
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, kind);
    if let Ok(value) = HeaderValue::from_str(&format!("attachment; filename=\"{name}\"")) {
        headers.insert(header::CONTENT_DISPOSITION, value);
    }
    response
}

fn failure(code: StatusCode, what: &str) -> Response<Body> {
    let mut response = response::error(code, what);
    response.headers_mut().insert(GO_PPROF, HeaderValue::from_static("1"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_links_every_profile() {
        let index = index();
        for (name, _) in LISTED {
            assert!(index.contains(&format!("<a href=\"{name}\">")), "{name}");
        }
        assert!(is_profile("/debug/pprof") && is_profile("/debug/pprof/x"));
        assert!(!is_profile("/debug/pprofx") && !is_profile("/debug"));
    }
}
