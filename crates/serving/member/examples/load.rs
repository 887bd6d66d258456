//! Measures the cost of a request without gRPC, on three members in one process.
//!
//! `cargo run --release -p member --example load -- get|put [CLIENTS] [REQUESTS] [BESIDE]`
//!
//! BESIDE is the CPU time in microseconds that a client spends on each request. It simulates HTTP
//! handling, which competes with the members for the CPU.

#![expect(clippy::expect_used, clippy::print_stdout, reason = "a tool for developers")]

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use member::{Beginning, Member, MemberConfig, Network, Observer};
use net::{Dialled, Executors, Url};
use peer::{BoxFuture, Dial, Transport};
use platform::clock::SystemClock;
use proto::etcdserverpb::{InternalRaftRequest, PutRequest};
use storage::datadir::DataDir;
use storage::{bolt, disk, wal};
use tokio::net::{TcpListener, TcpStream};
use worker::Saved;
use worker::bootstrap::{FileOptions, InitialMember};

const MEMBERS: usize = 3;

struct Silent;

impl Observer for Silent {
    fn wal_synced(&self, _: Duration) {}
    fn database_committed(&self, _: Duration) {}
    fn applied(&self, _: &store::Applied, _: &proto::raftpb::Entry, _: Duration) {}
    fn snapshot_saved(&self, _: Saved) {}
    fn compaction_finished(&self, _: i64, _: Duration) {}
    fn wal_repaired(&self, _: &str) {}
    fn meta_page_damaged(&self, _: &str) {}
}

struct PlainDial;

impl Dial for PlainDial {
    fn dial<'a>(&'a self, url: &'a Url, _: Duration) -> BoxFuture<'a, io::Result<Dialled>> {
        Box::pin(async move {
            let stream = TcpStream::connect(url.authority()).await?;
            stream.set_nodelay(true)?;
            Ok(Dialled { stream: net::Stream::Tcp(stream), forwarder: None })
        })
    }
}

async fn serve(stream: TcpStream, transport: Transport) {
    stream.set_nodelay(true).expect("a socket");
    let io = TokioIo::new(net::Timeouts::of_writes(Duration::from_secs(5)).apply(stream));
    let service = service_fn(move |request| {
        let transport = transport.clone();
        async move { Ok::<_, Infallible>(transport.serve(request).await) }
    });
    drop(http1::Builder::new().serve_connection(io, service).await);
}

fn config(dir: PathBuf, name: &str, members: &[InitialMember], network: Network) -> MemberConfig {
    MemberConfig {
        dir: DataDir::new(dir),
        beginning: Beginning::Found { members: members.to_vec(), token: "load".to_owned() },
        force_new_cluster: false,
        listed_urls: None,
        are_peers_confirmed: false,
        first_request_id: 0,
        network: Some(network),
        files: FileOptions {
            wal: wal::Options { segment_bytes: 64 << 20, sync: true },
            database: bolt::Options::default(),
        },
        node: node::NodeConfig {
            member: base::MemberId::NONE,
            attributes: proto::membershippb::Attributes {
                name: name.to_owned(),
                client_urls: vec!["http://127.0.0.1:1".to_owned()],
            },
            heartbeat: Duration::from_millis(100),
            election_ticks: 10,
            pre_vote: true,
            auto_move_leader: true,
            replica: false,
            snapshot_count: 10_000,
            snapshot_catchup_entries: 5_000,
            bounds: node::Bounds::default(),
            commit_pace: node::CommitPace::default(),
            server_version: base::etcd::LINE,
            seed: 0,
        },
        store: store::StoreOptions {
            quota_bytes: None,
            compaction_batch_limit: 1_000,
            ..<_>::default()
        },
        leader_priority: node::Priority::default(),
        max_request_bytes: 1 << 20,
        compaction_sleep_interval: None,
        max_wals: 5,
        max_snapshots: 5,
    }
}

/// Starts the members, each with a thread for its peer connections, and waits until they are ready.
fn start(root: &Path) -> (Vec<Member>, Vec<Executors>) {
    let threads: Vec<_> =
        (0..MEMBERS).map(|_| Executors::start_named("pump", 1).expect("a thread")).collect();
    let bind = |peers: &Executors| {
        peers.next().handle().block_on(TcpListener::bind("127.0.0.1:0")).expect("a free port")
    };
    let ports: Vec<_> = threads.iter().map(bind).collect();
    let founder = |(number, port): (usize, &TcpListener)| InitialMember {
        name: format!("m{number}"),
        peer_urls: vec![format!("http://{}", port.local_addr().expect("bound"))],
    };
    let founders: Vec<_> = ports.iter().enumerate().map(founder).collect();
    let clock = Arc::new(SystemClock::start());
    let mut members = Vec::new();
    for ((own, port), peers) in founders.iter().zip(ports).zip(&threads) {
        let runtime = peers.next().handle().clone();
        let network = Network {
            urls: vec![Url::parse(&own.peer_urls[0]).expect("valid")],
            dial: Arc::new(PlainDial),
            timeouts: peer::ConnectionTimeouts::default(),
            runtime: runtime.clone(),
            known: Vec::new(),
        };
        let config = config(root.join(&own.name), &own.name, &founders, network);
        let disk: Arc<dyn disk::Disk> = Arc::new(disk::Real);
        let member =
            Member::start(config, disk, clock.clone(), Arc::new(Silent)).expect("a member");
        let transport = member.transport().expect("a network").clone();
        peers.next().spawn(async move {
            while let Ok((stream, _)) = port.accept().await {
                drop(runtime.spawn(serve(stream, transport.clone())));
            }
        });
        members.push(member);
    }
    threads[0].next().handle().block_on(async {
        for member in &members {
            member.published().await;
            member.read_index().await.expect("a leader");
        }
    });
    (members, threads)
}

async fn request(member: &Member, is_put: bool, number: usize) {
    if !is_put {
        return member.read_index().await.expect("an index");
    }
    let key = format!("{number:08}").into_bytes().into();
    let put = PutRequest { key, value: vec![7; 256].into(), ..PutRequest::default() };
    let request = InternalRaftRequest { put: Some(put), ..InternalRaftRequest::default() };
    drop(member.propose(request).await.expect("applied"));
}

/// Sends all requests, and returns how long each took.
fn load(members: &[Member], is_put: bool, sizes: [usize; 3]) -> Vec<Duration> {
    let [clients, requests, beside] = sizes;
    let beside = Duration::from_micros(beside as u64);
    let executors: Vec<_> =
        members.iter().map(|_| Executors::start_named("client", 2).expect("threads")).collect();
    let (left, (done, all)) = (Arc::new(AtomicUsize::new(requests)), mpsc::channel());
    for (member, executors) in members.iter().zip(&executors).cycle().take(clients) {
        let (member, left, done) = (member.clone(), Arc::clone(&left), done.clone());
        executors.next().spawn(async move {
            let mut times = Vec::new();
            let next = |left: usize| left.checked_sub(1);
            while let Ok(number) = left.try_update(Ordering::Relaxed, Ordering::Relaxed, next) {
                let begun = Instant::now();
                request(&member, is_put, number).await;
                times.push(begun.elapsed());
                let begun = Instant::now();
                while begun.elapsed() < beside {
                    std::hint::spin_loop();
                }
                tokio::task::yield_now().await;
            }
            done.send(times).expect("a receiver");
        });
    }
    drop(done);
    let mut times: Vec<_> = all.iter().flatten().collect();
    times.sort_unstable();
    times
}

/// The CPU microseconds, context switches and write system calls of each thread, by thread name.
fn threads() -> BTreeMap<String, [f64; 3]> {
    let mut threads = BTreeMap::new();
    for task in std::fs::read_dir("/proc/self/task").expect("Linux").flatten() {
        let read = |file| std::fs::read_to_string(task.path().join(file)).unwrap_or_default();
        let number = |text: Option<&str>| {
            text.and_then(|text| text.trim().parse::<f64>().ok()).unwrap_or_default()
        };
        let field =
            |file, name| number(read(file).lines().find_map(|line| line.strip_prefix(name)));
        let cpu = number(read("schedstat").split(' ').next()) / 1e3;
        let figures = [cpu, field("status", "voluntary_ctxt_switches:"), field("io", "syscw:")];
        let name = read("comm").trim().to_owned();
        if name.is_empty() {
            // The thread has exited in the meantime.
            continue;
        }
        let sum: &mut [f64; 3] = threads.entry(name).or_default();
        sum.iter_mut().zip(figures).for_each(|(sum, figure)| *sum += figure);
    }
    threads
}

fn main() {
    let mut words = std::env::args().skip(1);
    let is_put = words.next().as_deref() == Some("put");
    let sizes = [256, 100_000, 0]
        .map(|default| words.next().map_or(default, |word| word.parse().expect("a number")));
    let root = std::env::temp_dir().join(format!("load-{}", std::process::id()));
    let (members, _peers) = start(&root);
    let before = threads();
    let begun = Instant::now();
    let times = load(&members, is_put, sizes);
    let rate = times.len() as f64 / begun.elapsed().as_secs_f64();
    let at = |percent: usize| times[times.len() * percent / 100].as_secs_f64() * 1e3;
    println!("{rate:.0} requests/s, p50 {:.2} ms, p99 {:.2} ms", at(50), at(99));
    println!("per request, all members:   CPU us    waits   writes");
    for (name, after) in threads() {
        let before = before.get(&name).copied().unwrap_or_default();
        let each = |figure: usize| (after[figure] - before[figure]) / times.len() as f64;
        if each(0) > 0.01 {
            println!("{name:24} {:9.2} {:8.3} {:8.3}", each(0), each(1), each(2));
        }
    }
    drop(std::fs::remove_dir_all(root));
}
