//! `snapshot save`: downloads a member's database to a file or a pipe.
//!
//! *Invariants.* The target file appears only when it is complete, synced and matches its trailing
//! SHA-256 digest. Until then the data is in `FILE.part`, which only one process uses at a time and
//! which is never resumed. A download to a pipe is not repeated once the pipe has received a byte.
//!
//! *Absent.* Resuming a download. A member streams its current state, so a second snapshot would
//! differ from the first. After a broken stream the download restarts.
//!
//! *Contract.* `client/v3/snapshot/v3_snapshot.go` of etcd v3.7.

mod catch_up;
mod part;
mod pipe;
mod prefix;

use std::fs::File;
use std::io::{Seek as _, Write as _};
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use base::go;
use cli::command::{Call, Command, Group};
use cli::failure::{self, Failure, Outcome, bad_args};
use cli::flag::Flag;
use cli::output::{print_line, report};
use proto::etcdserverpb as pb;
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use tonic::Status;

use super::client::{Client, RequestError};
use super::global::{self, Settings, log};
use super::snapshot_legacy::{RESTORE, STATUS};
use catch_up::Freshness;
use cli::bar::{Bar, Unit};
use part::Part;

/// The length of the SHA-256 digest that ends a snapshot.
const DIGEST_BYTES: usize = 32;
// The length of the database before the digest is a multiple of this size.
const SECTOR_BYTES: u64 = 512;

/// The maximum number of download attempts.
const ATTEMPTS_MAX: usize = 5;
/// The delay before a broken download restarts.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

const PREFIX: Flag =
    Flag::text("prefix", "", "Save only the keys with this prefix, without history or users");
const CONSISTENCY: Flag = Flag::text(
    "consistency",
    "l",
    "l (linearizable) needs a quorum; s (serializable) does not, but may lack writes",
)
.one_of(&["l", "s"]);

pub(crate) static SNAPSHOT: Command = Command {
    name: "snapshot",
    short: "Back up the database of a member",
    group: Group::Maintenance,
    commands: &[&SAVE, &RESTORE, &STATUS],
    ..Command::EMPTY
};

static SAVE: Command = Command {
    name: "save",
    usage: "<filename>",
    short: "Download a member's database to a file",
    long: "Download a consistent copy of a member's database to a file.\n\n\
           --endpoints must name exactly one member. The file appears only after its checksum\n\
           has been verified. Restore it with \"{utl} snapshot restore\".\n\n\
           The member first catches up with the cluster. If it has no quorum, the file is saved,\n\
           but may lack writes, so the exit code is 1 unless you pass --consistency s. Under the\n\
           name etcdctl, that is only a warning unless you pass --consistency l.\n\n\
           With the filename - or a pipe, the snapshot is streamed, and messages go to stderr.\n\
           The stream is complete only if the command succeeds.\n\n\
           With --prefix, the file has only the current keys with that prefix, with their\n\
           revisions and leases, and founds a new cluster. The source may be Quorate, etcd or\n\
           kine. --endpoints may then name several members, and --command-timeout applies to\n\
           each request. The file's directory needs room for twice the snapshot.",
    example: "{tool} snapshot save backup.db\n\
              {tool} snapshot save backup.db --endpoints https://10.0.0.2:2379 --cacert ca.pem\n\
              {tool} snapshot save - | gzip >backup.db.gz\n\
              {tool} snapshot save --prefix /team-a/ team-a.db",
    flags: &[PREFIX, CONSISTENCY],
    run: Some(|call| Box::pin(run(call))),
    ..Command::EMPTY
};

async fn run(call: &mut Call) -> Outcome {
    let [name] = call.exactly("snapshot save expects one argument <filename>")?;
    let path = PathBuf::from(std::ffi::OsString::from_vec(name.clone()));
    let is_serializable =
        crate::get::is_serializable(&call.values, call.values.text(CONSISTENCY.name))?;
    if call.values.changed(PREFIX.name) {
        if is_serializable {
            return Err(bad_args("--prefix needs a quorum; use `export --consistency s` instead"));
        }
        return prefix::save(call, &path).await;
    }
    let settings = global::settings(call)?;
    let [endpoint] = settings.endpoints.as_slice() else {
        let list = settings.endpoints.join(" ");
        let reason =
            format!("snapshot must be requested to one selected node, not multiple [{list}]");
        return Err(interrupted(reason));
    };
    let pipe = pipe::open(&path)?;
    // A download has no timeout unless `--command-timeout` is set explicitly.
    let timeout = call.values.changed("command-timeout").then_some(settings.command_timeout);
    // A member without a quorum must leave time for the download.
    let wait = catch_up::WAIT_MAX.min(timeout.unwrap_or(Duration::MAX) / 2);
    let source = Source {
        settings: &settings,
        endpoint,
        deadline: timeout.map(|timeout| Instant::now() + timeout),
        catch_up: (!is_serializable).then_some(wait),
    };
    let download = match &pipe {
        Some(pipe) => source.fetch(&Sink::new(pipe, &path, false)?).await?,
        None => source.save(&path).await?,
    };
    let mut text = format!("Snapshot saved at {}", path.display());
    if !download.version.is_empty() {
        text += &format!("\nServer version {}", download.version);
    }
    match pipe {
        Some(_) => report(text),
        None => print_line(text)?,
    }
    // kubespray's recovery runs etcdctl against a member without a quorum.
    download.freshness.judge(!cli::tool::is_etcd_link() || call.values.changed(CONSISTENCY.name))
}

fn interrupted(reason: impl std::fmt::Display) -> Failure {
    Failure::new(failure::INTERRUPTED, reason)
}

/// Opens the partial file for a snapshot at `path`.
fn open_part(path: &Path) -> Outcome<Part> {
    let mut part_path = path.as_os_str().to_owned();
    part_path.push(".part");
    Part::open(part_path.into()).map_err(interrupted)
}

/// Renames `part` to `path`, and syncs the directory, so that the rename survives a crash.
fn publish(part: &Part, path: &Path) -> Outcome {
    let (shown, shown_part) = (path.display(), part.path.display());
    part.rename(path).map_err(|error| {
        let error = format!("rename {shown_part} {shown}: {}", go::error_text(&error));
        interrupted(format!("could not rename {shown_part} to {shown} ({error})"))
    })?;
    File::open(directory_of(path))
        .and_then(|directory| directory.sync_all())
        .map_err(|e| interrupted(format!("could not fsync directory: {}", go::error_text(&e))))
}

fn directory_of(path: &Path) -> &Path {
    let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty());
    directory.unwrap_or(Path::new("."))
}

/// The member that sends the snapshot.
struct Source<'a> {
    settings: &'a Settings,
    endpoint: &'a str,
    deadline: Option<Instant>,
    /// How long the member may take to catch up, if it must.
    catch_up: Option<Duration>,
}

impl Source<'_> {
    /// Saves a snapshot to `path` by way of `path.part`.
    async fn save(&self, path: &Path) -> Outcome<Download> {
        let part = open_part(path)?;
        log("info", "created temporary db file", &[("path", &part.path.display().to_string())]);
        let download = self.fetch(&Sink::new(&part.file, &part.path, true)?).await?;
        publish(&part, path)?;
        log("info", "saved", &[("path", &path.display().to_string())]);
        Ok(download)
    }

    /// Downloads the snapshot, and syncs it.
    async fn fetch(&self, sink: &Sink<'_>) -> Outcome<Download> {
        let (start, bar) =
            (Instant::now(), Bar::delayed("Downloading the snapshot", 0, Unit::Bytes));
        let download = self.repeat(sink, &bar).await;
        bar.finish();
        let download = download?;
        pipe::sync(&sink.file).map_err(|e| {
            interrupted(format!("could not fsync snapshot: {}", go::error_text(&e)))
        })?;
        let fields = [
            ("endpoint", self.endpoint),
            ("size", &go::human_bytes(download.bytes)),
            ("took", &go::format_duration(start.elapsed())),
            ("etcd-version", &download.version),
        ];
        log("info", "fetched snapshot", &fields);
        Ok(download)
    }

    /// Restarts the download from the beginning if the stream breaks. The member does not keep a
    /// snapshot, so the missing part cannot be requested.
    async fn repeat(&self, sink: &Sink<'_>, bar: &Bar) -> Outcome<Download> {
        let mut attempt = 1;
        loop {
            let client =
                Client::connect_to(self.settings, &self.settings.endpoints, self.deadline).await?;
            if attempt == 1 {
                bar.suspend(|| log("info", "fetching snapshot", &[("endpoint", self.endpoint)]));
            }
            let freshness = match self.catch_up {
                Some(wait) => catch_up::run(&client, wait).await,
                None => Freshness::Unchecked,
            };
            let error = match download(&client, freshness, sink, bar).await {
                Err(Broken::Stream { error, begun })
                    if error.is_transient()
                        && attempt < ATTEMPTS_MAX
                        && (sink.can_rewind || !begun) =>
                {
                    error.to_string()
                }
                Err(Broken::Stream { error, begun: true }) => {
                    return Err(interrupted(format!("could not write snapshot: {error}")));
                }
                // As in etcdctl, an error before the first chunk keeps its gRPC prefix.
                Err(Broken::Stream { error, .. }) => return Err(interrupted(error.raw())),
                Err(Broken::Failed(failure)) => return Err(failure),
                Ok(download) => return Ok(download),
            };
            attempt += 1;
            let fields = [("error", error.as_str()), ("attempt", &attempt.to_string())];
            bar.suspend(|| log("warn", "the snapshot stream broke, beginning again", &fields));
            bar.restart();
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// The partial file or the pipe that receives a download.
struct Sink<'a> {
    file: Arc<File>,
    path: &'a Path,
    can_rewind: bool,
}

impl<'a> Sink<'a> {
    fn new(file: &File, path: &'a Path, can_rewind: bool) -> Outcome<Self> {
        let file = file.try_clone().map_err(|error| not_written(path, &error))?;
        Ok(Sink { file: Arc::new(file), path, can_rewind })
    }

    /// Empties a partial file.
    fn reset(&self) -> Outcome {
        if !self.can_rewind {
            return Ok(());
        }
        let emptied = self.file.set_len(0).and_then(|()| (&*self.file).rewind());
        emptied.map_err(|error| not_written(self.path, &error))
    }

    /// Writes on another thread, so that a slow reader does not hold up the connection's pings.
    async fn write(&self, piece: bytes::Bytes) -> Outcome {
        let file = Arc::clone(&self.file);
        let written = spawn_blocking(move || (&*file).write_all(&piece)).await;
        written.map_err(interrupted)?.map_err(|error| not_written(self.path, &error))
    }
}

fn not_written(path: &Path, error: &std::io::Error) -> Failure {
    let (path, error) = (path.display(), go::error_text(error));
    interrupted(format!("could not write snapshot: write {path}: {error}"))
}

struct Download {
    bytes: u64,
    version: String,
    freshness: Freshness,
}

/// The reason why a download attempt failed.
enum Broken {
    /// The stream could not be opened or ended early. `begun` is true if any data arrived.
    Stream { error: RequestError, begun: bool },
    /// A failure that a retry cannot fix.
    Failed(Failure),
}

async fn download(
    client: &Client,
    freshness: Freshness,
    sink: &Sink<'_>,
    bar: &Bar,
) -> Result<Download, Broken> {
    let failed = |reason: String| Broken::Failed(interrupted(reason));
    sink.reset().map_err(Broken::Failed)?;
    let mut stream = client
        .stream(&rpc::maintenance::SNAPSHOT, &pb::SnapshotRequest {})
        .await
        .map_err(|error| Broken::Stream { error, begun: false })?;
    let mut download = Download { bytes: 0, version: String::new(), freshness };
    let mut digest = Digest::new();
    let mut remaining = 0;
    loop {
        let piece = client.next(&mut stream).await;
        // If the member rejects the request, the error arrives instead of the first chunk.
        let begun = download.bytes > 0;
        let Some(piece) = piece.map_err(|error| Broken::Stream { error, begun })? else {
            break;
        };
        if !piece.version.is_empty() {
            download.version = piece.version;
        }
        sink.write(piece.blob.clone()).await.map_err(Broken::Failed)?;
        digest.add(&piece.blob);
        download.bytes += piece.blob.len() as u64;
        remaining = piece.remaining_bytes;
        bar.add(piece.blob.len() as u64);
        bar.set_total(download.bytes + remaining);
    }
    let bytes = download.bytes;
    if remaining > 0 {
        let error = Status::unavailable(format!("the stream ended {remaining} bytes early")).into();
        return Err(Broken::Stream { error, begun: true });
    }
    if bytes % SECTOR_BYTES != DIGEST_BYTES as u64 {
        return Err(failed(format!("sha256 checksum not found [bytes: {bytes}]")));
    }
    digest.check().map_err(failed)?;
    Ok(download)
}

/// Verifies a snapshot against its trailing digest while the data arrives.
struct Digest {
    hash: Context,
    /// The last `DIGEST_BYTES` bytes received. They are not hashed yet, because they may be the
    /// digest.
    tail: Vec<u8>,
}

impl Digest {
    fn new() -> Self {
        Self { hash: Context::new(&SHA256), tail: Vec::new() }
    }

    fn add(&mut self, bytes: &[u8]) {
        if bytes.len() >= DIGEST_BYTES {
            let (body, end) = bytes.split_at(bytes.len() - DIGEST_BYTES);
            self.hash.update(&self.tail);
            self.hash.update(body);
            self.tail.clear();
            self.tail.extend_from_slice(end);
        } else {
            self.tail.extend_from_slice(bytes);
            let surplus = self.tail.len().saturating_sub(DIGEST_BYTES);
            self.hash.update(&self.tail[..surplus]);
            self.tail.drain(..surplus);
        }
    }

    fn check(self) -> Result<(), String> {
        let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let found = self.hash.finish();
        if found.as_ref() == self.tail {
            return Ok(());
        }
        let (expected, found) = (hex(&self.tail), hex(found.as_ref()));
        Err(format!("the snapshot is damaged: expected sha256 {expected}, got {found}"))
    }
}

#[cfg(test)]
mod tests {
    use sha2::{Digest as _, Sha256};

    use super::*;

    #[test]
    fn a_digest_is_found_however_the_snapshot_is_cut() {
        let mut complete: Vec<u8> = (0..1000_u32).map(|n| n as u8).collect();
        let digest = Sha256::digest(&complete);
        complete.extend_from_slice(&digest);
        for piece in [1, 7, 31, 32, 33, 500, 2000] {
            let read = |bytes: &[u8]| {
                let mut digest = Digest::new();
                bytes.chunks(piece).for_each(|chunk| digest.add(chunk));
                digest.check()
            };
            assert_eq!(read(&complete), Ok(()), "{piece}");
            for at in [0, 999, 1000, 1031] {
                let mut damaged = complete.clone();
                damaged[at] ^= 1;
                assert!(read(&damaged).is_err(), "{piece} {at}");
            }
        }
    }
}
