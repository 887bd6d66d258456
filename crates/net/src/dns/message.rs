//! Encodes DNS queries and parses their responses.

use std::cmp::Reverse;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, QCLASS, QTYPE, RCODE, TYPE};

use super::Srv;

/// The maximum id of records in a response. No cluster has this many members.
pub(super) const RECORDS_MAX: usize = 256;

/// The size of a DNS header, and the minimum size of a question or record.
const HEADER_BYTES: usize = 12;
const ITEM_BYTES_MIN: usize = 5;

/// The parsed response of a DNS server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Response {
    Records(Records),
    /// The name does not exist, or has no records of the requested type.
    Nothing,
    /// The response was truncated, so the query must be repeated over TCP.
    Truncated,
    /// The DNS server reported an error.
    Failed,
    /// The response cannot be parsed, or has too many records.
    Malformed,
}

/// The records of a response. Only the list of the requested type is filled.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Records {
    /// SRV records, in the order in which they should be tried.
    pub(super) services: Vec<Srv>,
    /// The host names of an IP address.
    pub(super) names: Vec<String>,
    /// The IP addresses of a host.
    pub(super) addresses: Vec<IpAddr>,
}

/// A DNS query for one type of record of one name.
#[derive(Debug, Clone)]
pub(super) struct Question {
    name: Name<'static>,
    kind: TYPE,
}

impl Question {
    /// A query for SRV records. Returns `None` if `name` is not a valid DNS name.
    pub(super) fn services(name: &str) -> Option<Self> {
        Self::new(name, TYPE::SRV)
    }

    /// A reverse query for the host names of `address`.
    pub(super) fn pointer(address: IpAddr) -> Option<Self> {
        Self::new(&pointer(address), TYPE::PTR)
    }

    /// A query for the IPv4 or the IPv6 addresses of a host.
    pub(super) fn addresses(name: &str, is_ipv4: bool) -> Option<Self> {
        Self::new(name, if is_ipv4 { TYPE::A } else { TYPE::AAAA })
    }

    fn new(name: &str, kind: TYPE) -> Option<Self> {
        let name = Name::new(name).ok()?.into_owned();
        (!name.get_labels().is_empty()).then_some(Self { name, kind })
    }

    fn question(&self) -> simple_dns::Question<'_> {
        let (kind, class) = (QTYPE::TYPE(self.kind), QCLASS::CLASS(CLASS::IN));
        simple_dns::Question::new(self.name.clone(), kind, class, false)
    }

    fn is(&self, asked: &simple_dns::Question<'_>) -> bool {
        let own = self.question();
        // DNS names are compared case-insensitively.
        (&asked.qname, asked.qtype, asked.qclass) == (&own.qname, own.qtype, own.qclass)
    }

    /// Encodes the query with the given ID.
    pub(super) fn message(&self, id: u16) -> Vec<u8> {
        let mut packet = Packet::new_query(id);
        packet.set_flags(PacketFlag::RECURSION_DESIRED);
        packet.questions.push(self.question());
        // Encoding cannot fail: the name was validated, and no other field can be too long.
        packet.build_bytes_vec().unwrap_or_default()
    }

    /// Parses a response. Returns `None` if the response belongs to another query.
    pub(super) fn read(&self, id: u16, bytes: &[u8]) -> Option<Response> {
        let header = bytes.first_chunk::<HEADER_BYTES>()?;
        let word = |at: usize| u16::from_be_bytes([header[at], header[at + 1]]);
        let flags = PacketFlag::from_bits_truncate(word(2));
        if word(0) != id || !flags.contains(PacketFlag::RESPONSE) {
            return None;
        }
        if flags.contains(PacketFlag::TRUNCATION) {
            return Some(Response::Truncated);
        }
        // Check the header's record counts before the parser allocates memory for them.
        let item_count: usize = [4, 6, 8, 10].iter().map(|at| usize::from(word(*at))).sum();
        if item_count.saturating_mul(ITEM_BYTES_MIN) > bytes.len() - HEADER_BYTES {
            return Some(Response::Malformed);
        }
        let Ok(packet) = Packet::parse(bytes) else { return Some(Response::Malformed) };
        match packet.questions.as_slice() {
            [asked] if self.is(asked) => {}
            // Some servers omit the question from an error response.
            [] if packet.rcode() != RCODE::NoError => {}
            _ => return None,
        }
        Some(match packet.rcode() {
            RCODE::NoError => self.records(&packet),
            RCODE::NameError => Response::Nothing,
            _ => Response::Failed,
        })
    }

    /// Extracts the records of the requested type, including those under an alias. Records with an
    /// invalid host name are skipped; if no other record remains, the response is malformed.
    fn records(&self, packet: &Packet<'_>) -> Response {
        let (mut found, mut has_records) = (Records::default(), false);
        for answer in &packet.answers {
            match (&answer.rdata, self.kind) {
                (RData::SRV(srv), TYPE::SRV) => {
                    let (priority, weight, port) = (srv.priority, srv.weight, srv.port);
                    let service =
                        host(&srv.target).map(|host| Srv { priority, weight, port, host });
                    found.services.extend(service);
                }
                (RData::PTR(pointer), TYPE::PTR) => found.names.extend(host(&pointer.0)),
                (RData::A(v4), TYPE::A | TYPE::AAAA) => {
                    found.addresses.push(Ipv4Addr::from(v4.address).into())
                }
                (RData::AAAA(v6), TYPE::A | TYPE::AAAA) => {
                    found.addresses.push(Ipv6Addr::from(v6.address).into())
                }
                _ => continue,
            }
            has_records = true;
        }
        let rank = |srv: &Srv| (srv.priority, Reverse(srv.weight), srv.host.clone(), srv.port);
        found.services.sort_by_cached_key(rank);
        match found.services.len() + found.names.len() + found.addresses.len() {
            0 if !has_records => Response::Nothing,
            1..=RECORDS_MAX => Response::Records(found),
            _ => Response::Malformed,
        }
    }
}

/// The name for a reverse lookup, such as `1.0.0.127.in-addr.arpa`.
pub(super) fn pointer(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => {
            let [a, b, c, d] = address.octets();
            format!("{d}.{c}.{b}.{a}.in-addr.arpa")
        }
        IpAddr::V6(address) => {
            let halves = address.octets().into_iter().rev().flat_map(|b| [b & 15, b >> 4]);
            let digits: String = halves.map(|half| format!("{half:x}.")).collect();
            format!("{digits}ip6.arpa")
        }
    }
}

/// Converts a DNS name to a host name. Returns `None` if the name has invalid characters, or is the
/// root name, which means that the service is not available.
fn host(name: &Name<'_>) -> Option<String> {
    let label = |label: &simple_dns::Label<'_>| {
        let bytes = label.as_ref();
        let is_known = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        let text = std::str::from_utf8(bytes).ok().filter(|_| bytes.iter().all(is_known));
        text.map(str::to_owned)
    };
    let labels = name.get_labels().iter().map(label).collect::<Option<Vec<_>>>()?;
    (!labels.is_empty()).then(|| labels.join("."))
}
