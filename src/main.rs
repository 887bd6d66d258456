//! The binary: runs the server or a tool, depending on its file name and its first argument.

mod gateway;
mod grpc_proxy;
mod proxy;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

/// The allocator, which can profile heap allocations (decision 014).
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The program that the process runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Product {
    Server,
    Ctl,
    Utl,
    Console,
    Backup,
    Cert,
    Bench,
    Preflight,
    Gateway,
    GrpcProxy,
}

/// The first argument that selects each program, and etcd's name for it if it is a separate binary.
const PROGRAMS: [(Product, &str, Option<&str>); 9] = [
    (Product::Ctl, "ctl", Some("etcdctl")),
    (Product::Utl, "utl", Some("etcdutl")),
    (Product::Console, "console", None),
    (Product::Backup, "backup", None),
    (Product::Cert, "cert", None),
    (Product::Bench, "bench", Some("benchmark")),
    (Product::Preflight, "preflight", None),
    (Product::Gateway, "gateway", None),
    (Product::GrpcProxy, "grpc-proxy", None),
];

/// The commands of `utl` that `ctl` does not have.
const UTL_COMMANDS: [&str; 6] =
    ["hashkv", "inspect", "migrate", "native-exit", "rescue", "v2-to-v3"];

/// Common flags of `ctl` that the server does not have.
const CTL_FLAGS: [&str; 7] =
    ["--endpoints", "--user", "--cacert", "--cert", "--key", "--write-out", "-w"];

/// The variable in which the image `quorate` names its volume.
const IMAGE_DIR: &str = "QUORATE_IMAGE_DIR";

fn main() -> ExitCode {
    if let Err(error) = cli::signals::install_defaults() {
        cli::output::report(format!("Error: cannot handle signals: {error}"));
        return ExitCode::FAILURE;
    }
    let mut words = std::env::args_os();
    let path = words.next().unwrap_or_default();
    let name = Path::new(&path).file_name().unwrap_or_default().to_string_lossy();
    let words = Vec::from_iter(words);
    if is_for_etcds_image(&name, &words)
        && let Err(error) = enter_image_directory()
    {
        cli::output::report(format!("Error: {IMAGE_DIR}: {error}; name a directory"));
        return ExitCode::FAILURE;
    }
    let (product, called_as, words) = choose(&name, words);
    cli::tool::set_name(called_as);
    abort_on_panic();
    match product {
        Product::Ctl if std::env::var_os("ETCDCTL_API").is_some_and(|api| api == "2") => {
            ctl2::main(words.into_iter(), ctl::has_command)
        }
        Product::Ctl => ctl::main(words.into_iter()),
        Product::Utl => utl::main(words.into_iter()),
        Product::Console => console_command::main(words.into_iter()),
        Product::Backup => backup_command::main(words.into_iter()),
        Product::Cert => cert::main(words.into_iter()),
        Product::Bench => bench::main(words.into_iter()),
        Product::Preflight => preflight::main(words.into_iter()),
        Product::Gateway => match gateway::read(words.into_iter()) {
            Ok(settings) => {
                let code = proxies::tcpproxy::run(&settings);
                proxy::report_busy_port("listen-addr", &settings.listen_addr);
                code
            }
            Err(code) => code,
        },
        Product::GrpcProxy => match grpc_proxy::read(words.into_iter()) {
            Ok(settings) => {
                let code = proxies::grpcproxy::run(&settings);
                proxy::report_busy_port("listen-addr", &settings.listen_addr);
                proxy::report_busy_port("metrics-addr", &settings.metrics_addr);
                code
            }
            Err(code) => code,
        },
        Product::Server => {
            if let [first, topic, ..] = &words[..]
                && first == "help"
            {
                let topic = topic.to_string_lossy();
                let all = || format!("Hint: \"{name} help\" lists all commands.");
                let hint = hint(&name, &topic).unwrap_or_else(all);
                cli::output::report(format!("Error: unknown help topic {topic:?}\n{hint}"));
                return ExitCode::FAILURE;
            }
            let hint = words.first().and_then(|word| hint(&name, word.to_str()?));
            let code = quorate_server::main(words);
            if let Some(hint) = hint {
                cli::output::report(hint);
            }
            code
        }
    }
}

/// Makes a panic on any thread abort the process, so that a tool never waits for a task that has
/// died. The server and the proxies replace this hook when they start their log.
fn abort_on_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        print(info);
        std::process::abort();
    }));
}

/// Whether the arguments begin with the program, as those for etcd's image do. That image has no
/// entry point.
fn is_for_etcds_image(name: &str, words: &[OsString]) -> bool {
    let is_etcd = |word: &OsString| word == "etcd" || word == "/usr/local/bin/etcd";
    name != "etcd" && words.first().is_some_and(is_etcd)
}

/// Gives a command for etcd's image the writable working directory that it expects, unless the
/// container has chosen one. Other commands stay in `/`, where their relative paths begin.
fn enter_image_directory() -> std::io::Result<()> {
    match std::env::var_os(IMAGE_DIR).filter(|directory| !directory.is_empty()) {
        Some(directory) if std::env::current_dir()? == Path::new("/") => {
            std::env::set_current_dir(directory)
        }
        _ => Ok(()),
    }
}

/// Selects the program by the binary's file name and its first argument. Also returns the name for
/// the program's usage lines, and its arguments.
fn choose(name: &str, mut words: Vec<OsString>) -> (Product, String, Vec<OsString>) {
    if let Some((product, ..)) = PROGRAMS.iter().find(|(_, _, link)| *link == Some(name)) {
        return (*product, name.to_owned(), words);
    }
    if is_for_etcds_image(name, &words) {
        return choose("etcd", words.split_off(1));
    }
    match words.first().and_then(|first| first.to_str()) {
        Some("version") => words[0] = "--version".into(),
        Some("help") => {
            let topic = words.get(1).map_or("help".into(), |topic| topic.to_string_lossy());
            if PROGRAMS.iter().any(|(_, word, _)| *word == topic) {
                // `help ctl put` means `ctl put --help`.
                words.remove(0);
                words.push("--help".into());
            } else if matches!(&*topic, "help" | "version") || topic.starts_with('-') {
                words = vec!["--help".into()];
            }
        }
        _ => {}
    }
    match PROGRAMS.iter().find(|(_, word, _)| words.first().is_some_and(|first| first == word)) {
        Some((product, word, link))
            if link.is_some() || matches!(product, Product::Backup | Product::Cert) =>
        {
            (*product, format!("{name} {word}"), words.split_off(1))
        }
        // The other programs parse their own name as a command.
        Some((product, ..)) => (*product, name.to_owned(), words),
        None => (Product::Server, name.to_owned(), words),
    }
}

/// The line that suggests the right form after the server has rejected `word`, its first argument.
fn hint(name: &str, word: &str) -> Option<String> {
    let is_similar = |known: &str| cli::help::distance(word.as_bytes(), known.as_bytes()) <= 1;
    let form = if word.starts_with('-') {
        let flag = CTL_FLAGS.iter().find(|flag| word.split('=').next() == Some(**flag))?;
        format!("ctl {flag} ...")
    } else if matches!(word, "start" | "serve" | "server" | "run") {
        return Some(format!("Hint: to start a member, run \"{name}\" without \"{word}\"."));
    } else if UTL_COMMANDS.contains(&word) {
        format!("utl {word}")
    } else if ctl::has_command(word) {
        format!("ctl {word}")
    } else {
        let by_link = PROGRAMS.iter().find(|(_, _, link)| *link == Some(word));
        let similar = || PROGRAMS.iter().find(|(_, known, _)| is_similar(known));
        by_link.or_else(similar)?.1.to_owned()
    };
    Some(format!("Hint: did you mean \"{name} {form}\"? \"{name} help\" lists all commands."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_flag_and_a_start_command_get_a_hint() {
        let hint = |word| hint("quorate", word);
        assert!(hint("--user=a:secret").unwrap().contains("\"quorate ctl --user ...\""));
        assert!(hint("serve").unwrap().contains("without \"serve\""));
        assert_eq!(hint("--cert-file"), None);
    }

    #[test]
    fn name_and_first_word_choose_the_product() {
        for (name, line, product, expected) in [
            ("quorate", "ctl", Product::Ctl, "quorate ctl |"),
            ("etcdctl", "get", Product::Ctl, "etcdctl | get"),
            ("etcdctl", "help get", Product::Ctl, "etcdctl | help get"),
            ("etcdctl", "version", Product::Ctl, "etcdctl | version"),
            ("quorate", "utl", Product::Utl, "quorate utl |"),
            ("etcdutl", "defrag", Product::Utl, "etcdutl | defrag"),
            ("etcdutl", "ctl", Product::Utl, "etcdutl | ctl"),
            ("quorate", "backup list", Product::Backup, "quorate backup | list"),
            ("quorate", "help console", Product::Console, "quorate | console --help"),
            ("quorate", "bench", Product::Bench, "quorate bench |"),
            ("benchmark", "put", Product::Bench, "benchmark | put"),
            ("quorate", "preflight d", Product::Preflight, "quorate | preflight d"),
            ("etcd", "gateway", Product::Gateway, "etcd | gateway"),
            ("quorate", "grpc-proxy", Product::GrpcProxy, "quorate | grpc-proxy"),
            ("etcd", "--name=a", Product::Server, "etcd | --name=a"),
            ("quorate", "etcd --name=a", Product::Server, "etcd | --name=a"),
            ("quorate", "/usr/local/bin/etcd gateway", Product::Gateway, "etcd | gateway"),
            ("etcd", "etcd", Product::Server, "etcd | etcd"),
            ("quorate", "--name=ctl", Product::Server, "quorate | --name=ctl"),
            ("quorate", "version", Product::Server, "quorate | --version"),
            ("quorate", "help", Product::Server, "quorate | --help"),
            ("quorate", "help version", Product::Server, "quorate | --help"),
            ("quorate", "help --name", Product::Server, "quorate | --help"),
            ("quorate", "help nope", Product::Server, "quorate | help nope"),
            ("quorate", "help ctl put", Product::Ctl, "quorate ctl | put --help"),
            ("quorate", "help gateway", Product::Gateway, "quorate | gateway --help"),
        ] {
            let (chosen, called_as, words) =
                choose(name, line.split(' ').map(Into::into).collect());
            let words: String = words.iter().map(|word| format!(" {}", word.display())).collect();
            assert_eq!((chosen, &*format!("{called_as} |{words}")), (product, expected));
        }
    }
}
