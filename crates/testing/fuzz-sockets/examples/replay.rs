//! Runs the fuzz targets without libFuzzer, on an ordinary build.
//!
//! Without arguments, as in CI, it sends every seed and then the same mutations on every run. With
//! `TARGET FILE...` it sends those files, such as libFuzzer's findings, and prints the responses.

#![allow(clippy::print_stdout, clippy::print_stderr)]

use std::sync::Mutex;

use base::Rng;
use fuzz_sockets::Target;

/// The number of mutated seeds that are sent to each target.
const MUTATIONS: usize = 200;

/// The longest piece that a mutation moves or removes.
const PIECE_BYTES_MAX: u64 = 24;

const TARGETS: [(&str, Target, &str); 4] = [
    ("grpc", Target::Grpc, include_str!("../seeds/grpc.txt")),
    ("gateway", Target::Gateway, include_str!("../seeds/gateway.txt")),
    ("v2", Target::V2, include_str!("../seeds/v2.txt")),
    ("peer", Target::Peer, include_str!("../seeds/peer.txt")),
];

/// The input that is being sent, for the panic hook.
static CURRENT: Mutex<Vec<u8>> = Mutex::new(Vec::new());

fn main() {
    // The member survives a panic in a connection's task, but the fuzzer must report it.
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        print(info);
        if let Ok(input) = CURRENT.lock() {
            eprintln!("input: {}", input.escape_ascii());
        }
        std::process::abort();
    }));
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let Some((name, files)) = arguments.split_first() else {
        return TARGETS.into_iter().for_each(|(name, target, seeds)| replay(name, target, seeds));
    };
    let known = TARGETS.iter().find(|(known, ..)| known == name);
    let (_, target, _) = known.expect("the target is grpc, gateway, v2 or peer");
    for file in files {
        let input = std::fs::read(file).expect("a readable file");
        println!("{file}: {}", send(*target, &input).escape_ascii());
    }
}

fn send(target: Target, input: &[u8]) -> Vec<u8> {
    input.clone_into(&mut CURRENT.lock().expect("a panic aborts the process"));
    fuzz_sockets::run(target, input)
}

fn replay(name: &str, target: Target, seeds: &str) {
    let seeds = seeds.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let seeds: Vec<&[u8]> = seeds.map(str::as_bytes).collect();
    let mut rng = Rng::new(1);
    let mutated: Vec<Vec<u8>> = (0..MUTATIONS).map(|_| mutate(&mut rng, &seeds)).collect();
    let inputs = seeds.iter().copied().chain(mutated.iter().map(Vec::as_slice));
    let answered = inputs.filter(|input| !send(target, input).is_empty()).count();
    println!("{name}: {} seeds and {MUTATIONS} mutations, {answered} answered", seeds.len());
    assert!(answered > 0, "the inputs do not reach the member");
}

/// Changes a seed in one to three places.
fn mutate(rng: &mut Rng, seeds: &[&[u8]]) -> Vec<u8> {
    let piece = |rng: &mut Rng, length: usize| {
        let start = rng.below(length as u64 + 1) as usize;
        start..length.min(start + 1 + rng.below(PIECE_BYTES_MAX) as usize)
    };
    let mut input = rng.pick(seeds).to_vec();
    for _ in 0..=rng.below(3) {
        let (range, other) = (piece(rng, input.len()), *rng.pick(seeds));
        let (removed, inserted) = match rng.below(3) {
            0 => (range, Vec::new()),
            1 => (range.start..range.start, other[piece(rng, other.len())].to_vec()),
            _ => (range.start..range.end.min(range.start + 1), vec![rng.next_u64() as u8]),
        };
        input.splice(removed, inserted);
    }
    input
}
