//! `cargo xtask bench`: measures several servers under the same load, alternating within one run.
//!
//! ```text
//!  loads ─► each round, each contestant: a new server ─► figures ─┬─► report: tables, as evidence
//!  floor ─► the lower bounds of this machine ─────────────────────┘└─► plot: ratios, as a picture
//! ```
//!
//! Only ratios within one round are meaningful, because absolute figures are noisy on a shared
//! machine. Servers run one at a time on loopback, and every load has a fixed size.
//!
//! *Absent.* Instructions, which repeat exactly on any machine: `cargo xtask count`.

mod backup;
mod floor;
mod go_client;
mod kubernetes;
mod loads;
mod memory;
mod plot;
mod report;
mod server;
mod sizes;
mod snapshot;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use loads::{LOADS, Load};
use report::{Report, median_of};
use server::{Server, fetch};
use sizes::Sizes;

/// The path of the generated plot, relative to the workspace root.
const PLOT: &str = "target/bench.svg";

/// A server binary to measure, and its name in the report.
#[derive(Debug, PartialEq, Eq)]
struct Contestant {
    name: String,
    binary: PathBuf,
}

/// The paths of a load generator and a client that accept the arguments of etcd's tools.
#[derive(Clone)]
struct Tools {
    benchmark: PathBuf,
    etcdctl: PathBuf,
}

/// The command-line options of a benchmark run.
#[derive(Debug, PartialEq, Eq)]
struct Options {
    /// The cluster sizes to measure.
    members: Vec<usize>,
    rounds: usize,
    loads: Vec<&'static Load>,
    /// The servers to compare. If empty, etcd and Quorate are compared.
    contestants: Vec<Contestant>,
}

impl Options {
    fn read(words: &[&str]) -> Result<Options> {
        let mut options = Options {
            members: vec![1],
            rounds: 3,
            loads: LOADS.iter().collect(),
            contestants: Vec::new(),
        };
        let mut words = words.iter();
        while let Some(&word) = words.next() {
            let mut value = || words.next().with_context(|| format!("{word} needs a value"));
            match word {
                "--members" => {
                    let sizes = value()?.split(',').map(str::parse).collect::<Result<_, _>>();
                    options.members = sizes.context("--members")?;
                }
                "--rounds" => options.rounds = value()?.parse().context("--rounds")?,
                "--loads" => {
                    options.loads = value()?.split(',').map(loads::named).collect::<Result<_>>()?;
                }
                _ => {
                    let named = word.split_once('=').filter(|_| !word.starts_with('-'));
                    let (name, binary) = named
                        .with_context(|| format!("{word} is neither a flag nor NAME=BINARY"))?;
                    options
                        .contestants
                        .push(Contestant { name: name.into(), binary: binary.into() });
                }
            }
        }
        let has_members = options.members.iter().all(|members| *members > 0);
        ensure!(options.rounds > 0 && has_members, "--rounds and --members must be at least 1");
        Ok(options)
    }
}

/// Runs the benchmark that the arguments select, and prints the tables as evidence.
pub(crate) fn run(root: &Path, words: &[&str]) -> Result<()> {
    let beside_etcd: fn(&Tools, &[Contestant]) -> Result<String> = match words {
        ["memory"] => memory::run,
        ["snapshot"] => snapshot::run,
        ["backup"] => backup::run,
        ["go-client", rounds] => {
            let rounds = rounds.parse().context("the number of rounds")?;
            let bin = build_etcd(root)?;
            let contestants = etcd_and_ours(root, &bin);
            print_evidence(&go_client::run(&etcd_tools(&bin), &contestants, rounds)?);
            return Ok(());
        }
        ["kubernetes"] => {
            let links = tempfile::tempdir()?;
            let contestants = etcd_and_ours(root, &build_etcd(root)?);
            print_evidence(&kubernetes::run(&own_tools(root, links.path())?, &contestants)?);
            return Ok(());
        }
        _ => return run_loads(root, Options::read(words)?),
    };
    let bin = build_etcd(root)?;
    print_evidence(&beside_etcd(&etcd_tools(&bin), &etcd_and_ours(root, &bin))?);
    Ok(())
}

fn run_loads(root: &Path, mut options: Options) -> Result<()> {
    if options.contestants.is_empty() {
        options.contestants = etcd_and_ours(root, &build_etcd(root)?).into();
    }
    for Contestant { name, binary } in &options.contestants {
        ensure!(
            binary.is_file(),
            "{name}: {} does not exist; `cargo xtask dist` builds Quorate",
            binary.display()
        );
    }
    let links = tempfile::tempdir()?;
    let tools = own_tools(root, links.path())?;
    // The baseline server is not a cluster, so skip it when cluster sizes are compared.
    let has_sizes = options.members.len() > 1;
    let floor = if has_sizes { None } else { Some(floor::build(root)?) };
    let (mut report, mut sizes) = (Report::default(), Sizes::default());
    for load in &options.loads {
        let floor = floor.as_ref().filter(|_| load.has_floor);
        let servers: Vec<&Contestant> = options.contestants.iter().chain(floor).collect();
        for &members in &options.members {
            let mut figures = vec![Vec::new(); servers.len()];
            for _ in 0..options.rounds {
                for (server, figures) in servers.iter().zip(&mut figures) {
                    figures.push(loads::measure(&tools, server, members, load)?);
                }
            }
            for (server, figures) in servers.iter().zip(&figures).filter(|_| has_sizes) {
                let costs = figures.iter().map(|figures| figures[report::CPU]).collect();
                sizes.add(&server.name, load.title, median_of(costs));
            }
            let names = servers.iter().map(|server| server.name.as_str());
            let size = if has_sizes { format!(", members: {members}") } else { String::new() };
            let title = format!("{}{size}", load.title);
            report.add(&title, names.zip(figures).collect(), options.contestants.len());
        }
    }
    print_evidence(&(report.tables() + &sizes.tables(&options.members)));
    print_evidence(&floor::disk_and_memory()?);
    let path = root.join(PLOT);
    std::fs::write(&path, plot::draw(report.ratios()))
        .with_context(|| path.display().to_string())?;
    println!("plot of the ratios: {PLOT}");
    Ok(())
}

/// Prints tables as evidence lines, followed by an empty line.
fn print_evidence(tables: &str) {
    for line in tables.lines().chain([""]) {
        println!("evidence: {line}");
    }
}

/// Builds real etcd and its tools, and returns their folder.
fn build_etcd(root: &Path) -> Result<PathBuf> {
    let bin = root.join("compat/bin");
    std::fs::create_dir_all(&bin)?;
    let built = Command::new("go")
        .args(["build", "-o", "bin/", "./cmd/etcd", "./cmd/etcdctl", "./cmd/benchmark"])
        .current_dir(root.join("compat"))
        .status()
        .context("Go is needed to build real etcd")?;
    ensure!(built.success(), "building real etcd failed");
    Ok(bin)
}

fn etcd_tools(bin: &Path) -> Tools {
    Tools { benchmark: bin.join("benchmark"), etcdctl: bin.join("etcdctl") }
}

fn etcd_and_ours(root: &Path, bin: &Path) -> [Contestant; 2] {
    [
        Contestant { name: "etcd".to_owned(), binary: bin.join("etcd") },
        Contestant { name: "quorate".to_owned(), binary: root.join("target/dist/quorate") },
    ]
}

/// Creates links to our binary, which selects the tool by the link's name. Our load generator takes
/// less CPU away from the servers than etcd's.
fn own_tools(root: &Path, links: &Path) -> Result<Tools> {
    let built =
        ["dist", "release"].map(|profile| root.join("target").join(profile).join("quorate"));
    let Some(binary) = built.iter().find(|binary| binary.is_file()) else {
        bail!("no quorate binary for the load; run `cargo xtask dist` or `cargo build --release`");
    };
    let link = |name: &str| -> Result<PathBuf> {
        let link = links.join(name);
        std::os::unix::fs::symlink(binary, &link)?;
        Ok(link)
    };
    Ok(Tools { benchmark: link("benchmark")?, etcdctl: link("etcdctl")? })
}

fn benchmark(tools: &Tools, endpoint: &str, arguments: &str) -> Result<String> {
    let output = Command::new(&tools.benchmark)
        .arg(format!("--endpoints={endpoint}"))
        .args(arguments.split_whitespace())
        .output()
        .context("running the load generator")?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned()
        + &String::from_utf8_lossy(&output.stderr))
}

/// Returns the number after the last occurrence of `before`.
fn number_after(output: &str, before: &str) -> Option<f64> {
    let at = output.rfind(before)? + before.len();
    output[at..].split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_choose_what_is_measured() {
        let words = ["--members", "3,5", "--loads", "put,get", "old=a/quorate", "new=b/quorate"];
        let options = Options::read(&words).expect("good words");
        assert_eq!((options.members, options.rounds), (vec![3, 5], 3));
        let loads: Vec<&str> = options.loads.iter().map(|load| load.name).collect();
        assert_eq!(loads, ["put", "get"]);
        let second = Contestant { name: "new".to_owned(), binary: "b/quorate".into() };
        assert_eq!(options.contestants[1], second);
        for words in [
            &["--rounds"][..],
            &["--rounds", "0"],
            &["--members", "3,0"],
            &["--members", ""],
            &["--loads", "x"],
            &["3"],
            &["--x=1"],
        ] {
            assert!(Options::read(words).is_err(), "{words:?}");
        }
    }

    #[test]
    fn the_last_number_counts() {
        let output = "  99% in 0.2 secs.\n  99% in 0.0031 secs.\n  99.9% in 0.5 secs.\n";
        assert_eq!(number_after(output, " 99% in "), Some(0.0031));
        assert_eq!(number_after(output, " 99.9% in "), Some(0.5));
        assert_eq!(number_after(output, "Requests/sec:"), None);
    }
}
