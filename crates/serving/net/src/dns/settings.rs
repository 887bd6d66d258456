//! Reads `/etc/resolv.conf`.
//!
//! *Contract.* resolv.conf(5) and Go's `net/dnsconfig_unix.go`, with glibc's bounds on options.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::path::Path;
use std::time::Duration;

/// The configuration of the system's resolver.
pub const RESOLV_CONF: &str = "/etc/resolv.conf";

/// Limits on the values that are read from `resolv.conf`.
const SERVERS_MAX: usize = 3;
const SEARCH_MAX: usize = 256;
const NDOTS_MAX: usize = 15;
const TIMEOUT_SECONDS_MAX: u64 = 30;
const ATTEMPTS_MAX: u64 = 5;
const FILE_BYTES_MAX: usize = 64 << 10;

const PORT: u16 = 53;

/// The DNS servers to query, and the options of the resolver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The servers, in the order in which they are queried.
    pub servers: Vec<SocketAddr>,
    /// The search domains, which are appended to short names.
    pub search: Vec<String>,
    /// A name with at least this many dots is first tried without a search domain.
    pub ndots: usize,
    /// The timeout for one response from one server.
    pub timeout: Duration,
    /// How many times each server is tried.
    pub attempts: u32,
    /// Whether queries use TCP from the start.
    pub is_tcp_only: bool,
}

impl Default for Settings {
    /// The defaults of resolv.conf: a server on this machine.
    fn default() -> Self {
        Self {
            servers: vec![(Ipv4Addr::LOCALHOST, PORT).into(), (Ipv6Addr::LOCALHOST, PORT).into()],
            search: Vec::new(),
            ndots: 1,
            timeout: Duration::from_secs(5),
            attempts: 2,
            is_tcp_only: false,
        }
    }
}

impl Settings {
    /// Reads a file in the format of [`RESOLV_CONF`]. If the file is missing, the defaults apply.
    /// The default search domain is the domain of this machine's name.
    pub fn read(path: impl AsRef<Path>) -> Self {
        let bytes = std::fs::read(path).unwrap_or_default();
        let bytes = &bytes[..bytes.len().min(FILE_BYTES_MAX)];
        let mut settings = Self::parse(&String::from_utf8_lossy(bytes));
        if settings.search.is_empty() {
            let system = rustix::system::uname();
            settings.search = domains(system.nodename().to_string_lossy().splitn(2, '.').skip(1));
        }
        settings
    }

    /// Parses the text of a `resolv.conf`. Like other resolvers, it skips invalid lines.
    pub fn parse(text: &str) -> Self {
        let mut settings = Self::default();
        let mut servers = Vec::new();
        for line in text.lines().filter(|line| !line.starts_with(['#', ';'])) {
            let mut words = line.split_whitespace();
            match words.next() {
                Some("nameserver") => {
                    servers.extend(words.next().and_then(server));
                }
                // The last `domain` or `search` line wins.
                Some("domain") => settings.search = domains(words.take(1)),
                Some("search") => settings.search = domains(words),
                Some("options") => words.for_each(|word| settings.set(word)),
                _ => {}
            }
        }
        servers.truncate(SERVERS_MAX);
        if !servers.is_empty() {
            settings.servers = servers;
        }
        settings
    }

    fn set(&mut self, option: &str) {
        self.is_tcp_only |= matches!(option, "use-vc" | "usevc" | "tcp");
        let Some((name, value)) = option.split_once(':') else { return };
        let Ok(value) = value.parse::<u64>() else { return };
        match name {
            "ndots" => self.ndots = usize::try_from(value).unwrap_or(NDOTS_MAX).min(NDOTS_MAX),
            "timeout" => self.timeout = Duration::from_secs(value.clamp(1, TIMEOUT_SECONDS_MAX)),
            "attempts" => {
                self.attempts = u32::try_from(value.clamp(1, ATTEMPTS_MAX)).unwrap_or(1);
            }
            _ => {}
        }
    }

    /// Returns the full names to query for `name`, in order.
    pub(super) fn candidates(&self, name: &str) -> Vec<String> {
        if let Some(absolute) = name.strip_suffix('.') {
            return vec![absolute.to_owned()];
        }
        let longer = self.search.iter().map(|domain| format!("{name}.{domain}"));
        let mut names: Vec<String> = longer.collect();
        let has_enough_dots = name.matches('.').count() >= self.ndots;
        names.insert(if has_enough_dots { 0 } else { names.len() }, name.to_owned());
        names
    }
}

/// Parses a server's address. A link-local address names its interface after a percent sign.
fn server(word: &str) -> Option<SocketAddr> {
    let Some((address, zone)) = word.split_once('%') else {
        // The unspecified address means this machine, which responds from its loopback address.
        let address = match word.parse::<IpAddr>().ok()?.to_canonical() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
            address => address,
        };
        return Some((address, PORT).into());
    };
    let index = zone.parse().ok().or_else(|| platform::interface_index(zone));
    Some(SocketAddrV6::new(address.parse().ok()?, PORT, 0, index?).into())
}

fn domains<'a>(words: impl Iterator<Item = &'a str>) -> Vec<String> {
    let named = words.map(|word| word.trim_end_matches('.')).filter(|word| !word.is_empty());
    named.take(SEARCH_MAX).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolv_conf_is_parsed() {
        let text = "# by hand\nnameserver 10.0.0.1\nnameserver ::1\n;nameserver 10.0.0.9\n\
                    nameserver nonsense\nnameserver 10.0.0.2\nnameserver 10.0.0.3\n\
                    domain first.example\nsearch a.example. b.example\n\
                    options ndots:2 timeout:1 attempts:99 rotate edns0\n";
        let settings = Settings::parse(text);
        let servers: Vec<_> = settings.servers.iter().map(ToString::to_string).collect();
        assert_eq!(servers, ["10.0.0.1:53", "[::1]:53", "10.0.0.2:53"]);
        assert_eq!(settings.search, ["a.example", "b.example"]);
        assert_eq!((settings.ndots, settings.attempts), (2, 5));
        assert_eq!(settings.timeout, Duration::from_secs(1));
    }

    #[test]
    fn a_server_may_hold_on_one_interface() {
        let text = "nameserver fe80::1%lo\nnameserver fe80::2%7\nnameserver fe80::3%none-such\n";
        let servers = Settings::parse(text).servers;
        assert_eq!(servers, ["[fe80::1%1]:53", "[fe80::2%7]:53"].map(|text| text.parse().unwrap()));
    }

    #[test]
    fn without_a_file_this_machine_is_asked() {
        assert_eq!(Settings::read("/nonexistent").servers, Settings::default().servers);
        assert_eq!(Settings::parse(""), Settings::default());
    }

    #[test]
    fn short_names_are_completed_first_and_long_ones_last() {
        let settings =
            Settings { search: vec!["x.org".to_owned()], ndots: 2, ..Settings::default() };
        assert_eq!(settings.candidates("a.b"), ["a.b.x.org", "a.b"]);
        assert_eq!(settings.candidates("a.b.c"), ["a.b.c", "a.b.c.x.org"]);
        assert_eq!(settings.candidates("a."), ["a"]);
    }
}
