//! Starts and stops the members under test, and reads their resource use.
//!
//! *Invariants.* Members listen on loopback and keep their data in a temporary directory.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

/// How long a server may take to become healthy.
const READY_MAX: Duration = Duration::from_secs(30);
/// How long a server may take to stop.
const STOP_MAX: Duration = Duration::from_secs(10);
/// The ports for members. They are below the ephemeral range, where an outgoing connection could
/// take a member's port before it listens, and below the ports of `compat/`.
const PORTS: Range<u16> = 10_000..12_000;
/// Clock ticks a second in `/proc/PID/stat`; fixed at 100 on Linux.
const TICKS_PER_SECOND: f64 = 100.0;
/// The unit of `/sys/dev/block/*/stat`, regardless of the disk's real sector size.
const SECTOR_BYTES: f64 = 512.0;

/// A running cluster of one or more members.
pub(super) struct Server {
    /// The command that started each member, for restarts.
    commands: Vec<Command>,
    members: Vec<Child>,
    /// The client endpoints of all members, separated by commas.
    pub(super) endpoint: String,
    pub(super) directory: tempfile::TempDir,
}

impl Server {
    pub(super) fn start(binary: &Path, members: usize) -> Result<Self> {
        Self::start_on(binary, members, tempfile::tempdir()?, &[])
    }

    /// Starts members on the data in `directory`, with additional `flags`.
    pub(super) fn start_on(
        binary: &Path,
        members: usize,
        directory: tempfile::TempDir,
        flags: &[&str],
    ) -> Result<Self> {
        let ports = free_ports(2 * members)?;
        let ports: Vec<_> = ports.chunks_exact(2).map(|pair| (pair[0], pair[1])).collect();
        let url = |port: u16| format!("http://127.0.0.1:{port}");
        let initial: Vec<_> = ports
            .iter()
            .enumerate()
            .map(|(at, (_, peer))| format!("m{at}={}", url(*peer)))
            .collect();
        let initial = initial.join(",");
        let endpoints: Vec<_> =
            ports.iter().map(|(client, _)| format!("127.0.0.1:{client}")).collect();
        let endpoint = endpoints.join(",");
        let mut server = Self { commands: Vec::new(), members: Vec::new(), endpoint, directory };
        for (at, (client, peer)) in ports.iter().enumerate() {
            let path = |name: &str| server.directory.path().join(format!("{name}{at}"));
            let log = std::fs::File::create(path("log"))?;
            let mut command = Command::new(binary);
            command
                .arg(format!("--name=m{at}"))
                .arg(format!("--data-dir={}", path("data").display()))
                .arg(format!("--listen-client-urls={}", url(*client)))
                .arg(format!("--advertise-client-urls={}", url(*client)))
                .arg(format!("--listen-peer-urls={}", url(*peer)))
                .arg(format!("--initial-advertise-peer-urls={}", url(*peer)))
                .arg(format!("--initial-cluster={initial}"))
                .args(["--log-level=error", "--quota-backend-bytes=8000000000"])
                .args(flags)
                .stdin(Stdio::null())
                .stdout(log.try_clone()?)
                .stderr(log);
            let child =
                command.spawn().with_context(|| format!("starting {}", binary.display()))?;
            server.members.push(child);
            server.commands.push(command);
        }
        if let Err(error) = server.wait_until_healthy() {
            (0..members).try_for_each(|member| server.kill(member))?;
            return Err(error.context(format!("starting {}", binary.display())));
        }
        Ok(server)
    }

    fn wait_until_healthy(&mut self) -> Result<()> {
        let started = Instant::now();
        for (waited_for, endpoint) in self.endpoint.split(',').enumerate() {
            while !healthy(endpoint) {
                let has_ended = |member: &mut Child| matches!(member.try_wait(), Ok(Some(_)));
                let (at, what) = match self.members.iter_mut().position(has_ended) {
                    Some(at) => (at, "has exited"),
                    None if started.elapsed() > READY_MAX => (waited_for, "is not healthy"),
                    None => {
                        std::thread::sleep(Duration::from_millis(50));
                        continue;
                    }
                };
                let log = std::fs::read_to_string(self.directory.path().join(format!("log{at}")))?;
                bail!("m{at} {what}: {}", log.lines().last().unwrap_or("its log is empty"));
            }
        }
        Ok(())
    }

    /// Kills a member with SIGKILL.
    pub(super) fn kill(&mut self, member: usize) -> Result<()> {
        self.members[member].kill()?;
        self.members[member].wait()?;
        Ok(())
    }

    /// Restarts a member that was killed.
    pub(super) fn restart(&mut self, member: usize) -> Result<()> {
        self.members[member] = self.commands[member].spawn()?;
        Ok(())
    }

    /// Sums a figure over the processes of all members.
    fn sum(&self, of: impl Fn(u32) -> Result<f64>) -> Result<f64> {
        self.members.iter().map(|member| of(member.id())).sum()
    }

    /// CPU seconds that the processes have used.
    pub(super) fn cpu_seconds(&self) -> Result<f64> {
        self.sum(|process| {
            let text = std::fs::read_to_string(format!("/proc/{process}/stat"))?;
            let fields: Vec<&str> =
                text.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
            let ticks = |at: usize| -> Result<f64> {
                Ok(fields.get(at).context("/proc/PID/stat has too few fields")?.parse::<f64>()?)
            };
            Ok((ticks(11)? + ticks(12)?) / TICKS_PER_SECOND)
        })
    }

    /// The sum of the members' peak resident memory, in MiB.
    pub(super) fn peak_mib(&self) -> Result<f64> {
        self.memory_mib("VmHWM:")
    }

    /// The bytes that any process has written to the data directory's disk; 0 for a RAM file
    /// system. The per-process counter is unusable, because it counts a whole page cache folio for
    /// each small write.
    pub(super) fn written_bytes(&self) -> Result<f64> {
        let device = std::fs::metadata(self.directory.path())?.dev();
        let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
        let Ok(text) = std::fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat"))
        else {
            return Ok(0.0);
        };
        let sectors =
            text.split_whitespace().nth(6).context("the disk's stat file has too few fields")?;
        Ok(sectors.parse::<f64>()? * SECTOR_BYTES)
    }

    /// Sums the field `name` of the members' `/proc/PID/status`, in MiB.
    pub(super) fn memory_mib(&self, name: &str) -> Result<f64> {
        self.sum(|process| {
            let text = std::fs::read_to_string(format!("/proc/{process}/status"))?;
            let line = text
                .lines()
                .find(|line| line.starts_with(name))
                .context("the field is missing from /proc/PID/status")?;
            let kib: f64 =
                line.split_whitespace().nth(1).context("the status field has no value")?.parse()?;
            Ok(kib / 1024.0)
        })
    }

    /// Resets the peak to the current resident memory (proc_pid_clear_refs(5)).
    pub(super) fn forget_peak(&self) -> Result<()> {
        for member in &self.members {
            std::fs::write(format!("/proc/{}/clear_refs", member.id()), "5")?;
        }
        Ok(())
    }

    /// Kills the members and deletes their data. An etcd leader that is stopped together with its
    /// followers would wait seconds for a successor.
    pub(super) fn discard(mut self) -> Result<()> {
        (0..self.members.len()).try_for_each(|member| self.kill(member))
    }

    /// Stops the members, and returns their data directory.
    pub(super) fn stop(mut self) -> Result<tempfile::TempDir> {
        for member in &self.members {
            Command::new("kill").arg(member.id().to_string()).status()?;
        }
        let asked = Instant::now();
        for member in &mut self.members {
            while member.try_wait()?.is_none() {
                if asked.elapsed() > STOP_MAX {
                    member.kill()?;
                }
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        Ok(self.directory)
    }
}

fn healthy(endpoint: &str) -> bool {
    fetch(endpoint, "/health").is_ok_and(|response| response.contains("\"health\":\"true\""))
}

/// Sends a GET request to a member, and returns the response including its headers.
pub(super) fn fetch(endpoint: &str, path: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(endpoint)?;
    stream.set_read_timeout(Some(Duration::from_secs(2)))?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: m0\r\nConnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

/// Returns `count` distinct unused ports.
fn free_ports(count: usize) -> Result<Vec<u16>> {
    let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    let ports: Vec<_> = PORTS.filter(is_free).take(count).collect();
    ensure!(ports.len() == count, "fewer than {count} of the ports {PORTS:?} are free");
    Ok(ports)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_ends_is_reported_with_its_last_line() {
        // The test binary rejects the member's flags and exits.
        let error = Server::start(&std::env::current_exe().unwrap(), 1).err().unwrap();
        let cause = error.root_cause().to_string();
        assert!(cause.starts_with("m0 has exited: ") && cause.contains("name"), "{cause}");
    }
}
