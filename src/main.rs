//! The one binary: dispatches to the server or to a tool, by its own name and its first word.

mod gateway;
mod grpc_proxy;
mod proxy;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

/// Can profile which code allocates memory (decision 014).
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The program that the process runs.
#[derive(Debug, PartialEq, Eq)]
enum Product {
    Server,
    Ctl,
    Utl,
    Bench,
    Gateway,
    GrpcProxy,
}

fn main() -> ExitCode {
    let mut words = std::env::args_os();
    let name = words.next().unwrap_or_default();
    let words: Vec<OsString> = words.collect();
    let (product, words) = choose(&name, words);
    abort_on_panic();
    match product {
        Product::Ctl if std::env::var_os("ETCDCTL_API").is_some_and(|api| api == "2") => {
            ctl2::main(words.into_iter(), ctl::has_command)
        }
        Product::Ctl => ctl::main(words.into_iter()),
        Product::Utl => utl::main(words.into_iter()),
        Product::Bench => bench::main(words.into_iter()),
        Product::Gateway => match gateway::read(words.into_iter()) {
            Ok(settings) => proxies::tcpproxy::run(&settings),
            Err(code) => code,
        },
        Product::GrpcProxy => match grpc_proxy::read(words.into_iter()) {
            Ok(settings) => proxies::grpcproxy::run(&settings),
            Err(code) => code,
        },
        Product::Server => server::main(words),
    }
}

/// Makes a panic on any thread abort the process, so that a tool never waits for a task that is
/// gone. The server and the proxies replace this hook when they start their log.
fn abort_on_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        print(info);
        std::process::abort();
    }));
}

/// What the name and the first word choose, and the words that are left.
fn choose(name: &OsString, mut words: Vec<OsString>) -> (Product, Vec<OsString>) {
    let name = Path::new(name).file_name().unwrap_or_default();
    let tools = [
        (Product::Ctl, "etcdctl", "ctl"),
        (Product::Utl, "etcdutl", "utl"),
        (Product::Bench, "benchmark", "bench"),
    ];
    let is_tool = tools.iter().any(|(_, tool, _)| name == *tool);
    for (product, tool, word) in tools {
        if name == tool {
            return (product, words);
        }
        if !is_tool && words.first().is_some_and(|first| first == word) {
            words.remove(0);
            return (product, words);
        }
    }
    match words.first().and_then(|first| first.to_str()) {
        Some("gateway") => (Product::Gateway, words),
        Some("grpc-proxy") => (Product::GrpcProxy, words),
        _ => (Product::Server, words),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_and_first_word_choose_the_product() {
        for (name, word, product, left) in [
            ("quorate", "ctl", Product::Ctl, 0),
            ("/usr/bin/etcdctl", "get", Product::Ctl, 1),
            ("quorate", "utl", Product::Utl, 0),
            ("/usr/bin/etcdutl", "defrag", Product::Utl, 1),
            ("etcdutl", "ctl", Product::Utl, 1),
            ("quorate", "bench", Product::Bench, 0),
            ("./benchmark", "put", Product::Bench, 1),
            ("etcd", "gateway", Product::Gateway, 1),
            ("quorate", "grpc-proxy", Product::GrpcProxy, 1),
            ("etcd", "--name=a", Product::Server, 1),
            ("/opt/quorate", "--name=ctl", Product::Server, 1),
        ] {
            let (chosen, words) = choose(&name.into(), vec![word.into()]);
            assert_eq!((chosen, words.len()), (product, left), "{name} {word}");
        }
    }
}
