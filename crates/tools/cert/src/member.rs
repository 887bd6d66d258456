//! Parses the argument that describes a member: `NAME=HOST[:PORT[:PEER_PORT]][,HOST...]`.

use std::net::{IpAddr, Ipv6Addr};
use std::num::NonZeroU16;

use cli::failure::{Outcome, bad_args};

use crate::authority::{Identity, MEMBER_NAME};
use crate::directory::check_name;

const CLIENT_PORT: u16 = 2379;

/// Every member's certificate has these hosts, for tunnels and for clusters on one machine.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The limits of DNS.
const LABEL_BYTES_MAX: usize = 63;
const HOST_BYTES_MAX: usize = 253;

/// A member that gets a certificate.
pub(crate) struct Member {
    pub(crate) name: String,
    /// The hosts of the certificate. The member advertises the first.
    hosts: Vec<String>,
    pub(crate) client_port: u16,
    pub(crate) peer_port: u16,
}

impl Member {
    pub(crate) fn parse(word: &str) -> Outcome<Self> {
        let invalid = |remedy: &str| bad_args(format!("invalid member {word:?}; {remedy}"));
        let (name, rest) =
            word.split_once('=').ok_or_else(|| invalid("write NAME=HOST, as in m1=10.0.0.1"))?;
        check_name(name)?;
        if rest.contains('=') {
            return Err(invalid("separate members with blanks"));
        }
        if rest.contains('/') {
            return Err(invalid("write a host instead of a URL, as in m1=10.0.0.1"));
        }
        let mut parts = rest.split(',');
        let (advertised, ports) = split_host(parts.next().unwrap_or_default());
        let (client_port, peer_port) = parse_ports(ports).ok_or_else(|| {
            invalid("write HOST:PORT or HOST:PORT:PEER_PORT, with ports from 1 to 65535")
        })?;
        let mut hosts = Vec::new();
        for given in [advertised].into_iter().chain(parts).chain(LOOPBACK) {
            let host = parse_host(given, !hosts.is_empty()).ok_or_else(|| {
                invalid(&format!("replace {given:?} with the member's host name or IP address"))
            })?;
            if !hosts.contains(&host) {
                hosts.push(host);
            }
        }
        Ok(Self { name: name.to_owned(), hosts, client_port, peer_port })
    }

    pub(crate) fn identity(&self) -> Identity {
        let (unit, hosts) = (Some(self.name.clone()), self.hosts.clone());
        Identity { common_name: MEMBER_NAME.to_owned(), unit, hosts }
    }

    /// The URL at which others reach `port`.
    pub(crate) fn url(&self, port: u16) -> String {
        match &self.hosts[0] {
            host if host.contains(':') => format!("https://[{host}]:{port}"),
            host => format!("https://{host}:{port}"),
        }
    }

    /// The URL at which the member listens. etcd accepts no host name there except `localhost`.
    pub(crate) fn listen_url(&self, port: u16) -> String {
        let is_address = self.hosts[0] == "localhost" || self.hosts[0].parse::<IpAddr>().is_ok();
        if is_address { self.url(port) } else { format!("https://0.0.0.0:{port}") }
    }
}

/// Splits an address before the colon of its first port.
fn split_host(address: &str) -> (&str, &str) {
    let colon = address.find(':').filter(|_| address.parse::<Ipv6Addr>().is_err());
    address.split_at(address.find(']').map(|at| at + 1).or(colon).unwrap_or(address.len()))
}

fn parse_ports(text: &str) -> Option<(u16, u16)> {
    let port = |text: &str| text.parse().ok().map(NonZeroU16::get);
    match text.split(':').collect::<Vec<_>>()[..] {
        [""] => Some((CLIENT_PORT, CLIENT_PORT + 1)),
        ["", client] => Some((port(client)?, port(client)?.checked_add(1)?)),
        ["", client, peer] => Some((port(client)?, port(peer)?)),
        _ => None,
    }
}

/// Returns the normal form of an IP address or a host name.
fn parse_host(host: &str, may_be_wildcard: bool) -> Option<String> {
    let bare = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
    if let Ok(address) = bare.parse::<IpAddr>() {
        return (!address.is_unspecified()).then(|| address.to_canonical().to_string());
    }
    let host = host.strip_suffix('.').unwrap_or(host);
    let labels = host.strip_prefix("*.").filter(|_| may_be_wildcard).unwrap_or(host);
    let is_label = |label: &str| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && label.trim_matches('-') == label
            && label.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it))
    };
    // A number as the last label is most likely a mistyped address, and rustls rejects it.
    let ends_in_number = labels.rsplit('.').next()?.chars().all(|it| it.is_ascii_digit());
    (host.len() <= HOST_BYTES_MAX && labels.split('.').all(is_label) && !ends_in_number)
        .then(|| host.to_ascii_lowercase())
}
