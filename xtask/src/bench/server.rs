//! Members under load: their processes, what these take, and their end.
//!
//! *Invariants.* They listen on loopback, and their data lies in a temporary directory.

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
/// Below the ports that the kernel gives to connections, one of which could take the port of a
/// member that does not listen yet; and below those of `compat/`.
const PORTS: Range<u16> = 10_000..12_000;
/// Clock ticks a second in `/proc/PID/stat`; fixed at 100 on Linux.
const TICKS_PER_SECOND: f64 = 100.0;
/// The unit of a disk's counters, whatever its own sectors are.
const SECTOR_BYTES: f64 = 512.0;

/// One member, or several that are a cluster.
pub(super) struct Server {
    /// What starts each of them, and started it last.
    commands: Vec<Command>,
    members: Vec<Child>,
    /// Of all members, with commas between them.
    pub(super) endpoint: String,
    pub(super) directory: tempfile::TempDir,
}

impl Server {
    pub(super) fn start(binary: &Path, members: usize) -> Result<Self> {
        Self::start_on(binary, members, tempfile::tempdir()?, &[])
    }

    /// Starts members on what earlier ones left, with these flags, too.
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
                    Some(at) => (at, "has ended"),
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

    /// Kills a member as a lost machine does.
    pub(super) fn kill(&mut self, member: usize) -> Result<()> {
        self.members[member].kill()?;
        self.members[member].wait()?;
        Ok(())
    }

    /// Starts a member again that was killed.
    pub(super) fn restart(&mut self, member: usize) -> Result<()> {
        self.members[member] = self.commands[member].spawn()?;
        Ok(())
    }

    /// A figure of every member's process, added up.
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
                Ok(fields.get(at).context("a short stat line")?.parse::<f64>()?)
            };
            Ok((ticks(11)? + ticks(12)?) / TICKS_PER_SECOND)
        })
    }

    /// The most memory that was ever resident, in MiB.
    pub(super) fn peak_mib(&self) -> Result<f64> {
        self.memory_mib("VmHWM:")
    }

    /// Bytes that were written to the disk of the directories, by whomever; none where it is
    /// memory. What the kernel counts for a process is no measure: a large folio of the page cache
    /// counts as a whole for each small write to it.
    pub(super) fn written_bytes(&self) -> Result<f64> {
        let device = std::fs::metadata(self.directory.path())?.dev();
        let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
        let Ok(text) = std::fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat"))
        else {
            return Ok(0.0);
        };
        let sectors = text.split_whitespace().nth(6).context("a short line of a disk")?;
        Ok(sectors.parse::<f64>()? * SECTOR_BYTES)
    }

    /// A line of the processes' status, in MiB.
    pub(super) fn memory_mib(&self, name: &str) -> Result<f64> {
        self.sum(|process| {
            let text = std::fs::read_to_string(format!("/proc/{process}/status"))?;
            let line =
                text.lines().find(|line| line.starts_with(name)).context("no such figure")?;
            let kib: f64 = line.split_whitespace().nth(1).context("no figure")?.parse()?;
            Ok(kib / 1024.0)
        })
    }

    /// Sets the peak back to what is resident now (proc_pid_clear_refs(5)).
    pub(super) fn forget_peak(&self) -> Result<()> {
        for member in &self.members {
            std::fs::write(format!("/proc/{}/clear_refs", member.id()), "5")?;
        }
        Ok(())
    }

    /// Ends the members, and returns their directory.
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

/// A member's response to a GET, with its head.
pub(super) fn fetch(endpoint: &str, path: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(endpoint)?;
    stream.set_read_timeout(Some(Duration::from_secs(2)))?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: m0\r\nConnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

/// So many different ports on which nobody listens.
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
        // It knows none of the flags.
        let error = Server::start(&std::env::current_exe().unwrap(), 1).err().unwrap();
        let cause = error.root_cause().to_string();
        assert!(cause.starts_with("m0 has ended: ") && cause.contains("name"), "{cause}");
    }
}
