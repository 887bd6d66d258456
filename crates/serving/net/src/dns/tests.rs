//! Tests the resolver against mock servers that respond correctly, incorrectly or not at all.

use std::net::SocketAddr;
use std::time::Duration;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, ResponseCode};
use hickory_proto::rr::Record;
use hickory_proto::rr::rdata::{A, CNAME, PTR, SRV};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UdpSocket};

use super::*;

const NAME: &str = "_etcd-server._tcp.example.com";

fn dns_name(text: &str) -> Name {
    Name::from_labels(text.split_terminator('.').map(str::as_bytes)).expect("a name")
}

pub(super) fn srv(priority: u16, port: u16, host: &str) -> RData {
    RData::SRV(SRV::new(priority, 0, port, dns_name(host)))
}

pub(super) fn query(id: u16, name: &str, kind: RecordType) -> Vec<u8> {
    let mut message = Message::new(id, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(dns_name(name), kind)).to_vec().expect("a message")
}

/// Builds the reply to the query `asked` with these records.
pub(super) fn reply(asked: &[u8], records: Vec<RData>, set: impl FnOnce(&mut Message)) -> Vec<u8> {
    let mut reply = Message::from_vec(asked).expect("a question");
    reply.metadata.message_type = MessageType::Response;
    reply.metadata.recursion_available = true;
    let name = reply.queries[0].name().clone();
    reply.add_answers(records.into_iter().map(|data| Record::from_rdata(name.clone(), 60, data)));
    set(&mut reply);
    reply.to_vec().expect("a message")
}

fn resolver(servers: &[SocketAddr]) -> Resolver {
    Resolver::new(Settings {
        servers: servers.to_vec(),
        timeout: Duration::from_millis(300),
        attempts: 1,
        ..Settings::default()
    })
}

/// Starts a mock server that answers each query with the datagrams that `responses` returns.
async fn server(responses: impl Fn(&[u8]) -> Vec<Vec<u8>> + Send + 'static) -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let address = socket.local_addr().expect("an address");
    tokio::spawn(async move {
        let mut buffer = [0; 512];
        while let Ok((received, from)) = socket.recv_from(&mut buffer).await {
            for response in responses(&buffer[..received]) {
                drop(socket.send_to(&response, from).await);
            }
        }
    });
    address
}

fn hosts(found: Result<Vec<Srv>, LookupError>) -> Vec<String> {
    let found = found.expect("records");
    found.into_iter().map(|srv| format!("{}:{}", srv.host, srv.port)).collect()
}

#[tokio::test]
async fn records_come_in_the_order_of_their_priority_through_an_alias() {
    let server = server(|asked| {
        let alias = RData::CNAME(CNAME(dns_name("other.example.com")));
        let records =
            vec![alias, srv(20, 1, "b.example.com"), srv(10, 2, "c.example.com"), srv(10, 2, "a")];
        vec![reply(asked, records, |_| {})]
    });
    let found = resolver(&[server.await]).srv(NAME).await;
    assert_eq!(hosts(found), ["a:2", "c.example.com:2", "b.example.com:1"]);
}

#[tokio::test]
async fn responses_to_other_questions_are_ignored() {
    let server = server(|asked| {
        let right = reply(asked, vec![srv(1, 1, "right")], |_| {});
        let mut forged = reply(asked, vec![srv(1, 1, "forged")], |_| {});
        forged[0] ^= 1;
        let number = u16::from_be_bytes([asked[0], asked[1]]);
        let other = reply(
            &query(number, "_etcd-server._tcp.example.org", RecordType::SRV),
            vec![srv(1, 1, "other")],
            |_| {},
        );
        vec![forged, other, asked.to_vec(), Vec::new(), right]
    });
    assert_eq!(hosts(resolver(&[server.await]).srv(NAME).await), ["right:1"]);
}

#[tokio::test]
async fn a_truncated_response_is_requested_by_tcp() {
    let tcp = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = tcp.local_addr().expect("an address");
    let udp = UdpSocket::bind(address).await.expect("the same port");
    tokio::spawn(async move {
        let mut buffer = [0; 512];
        let (received, from) = udp.recv_from(&mut buffer).await.expect("a question");
        let cut = |reply: &mut Message| reply.metadata.truncation = true;
        let cut = reply(&buffer[..received], vec![srv(1, 1, "cut")], cut);
        // The datagram ends inside the answer.
        udp.send_to(&cut[..received], from).await.expect("sent");
        let (mut stream, _) = tcp.accept().await.expect("a connection");
        let length = stream.read_u16().await.expect("a length");
        let mut asked = vec![0; usize::from(length)];
        stream.read_exact(&mut asked).await.expect("a question");
        let hosts: Vec<String> = (0..100).map(|at| format!("member{at}.example.com")).collect();
        let full = reply(&asked, hosts.iter().map(|host| srv(1, 1, host)).collect(), |_| {});
        stream.write_u16(u16::try_from(full.len()).expect("short")).await.expect("sent");
        stream.write_all(&full).await.expect("sent");
    });
    assert_eq!(hosts(resolver(&[address]).srv(NAME).await).len(), 100);
}

#[tokio::test]
async fn a_server_that_fails_or_is_silent_is_followed_by_the_next() {
    let failing = |asked: &[u8]| {
        let failed = |reply: &mut Message| reply.metadata.response_code = ResponseCode::ServFail;
        vec![reply(asked, Vec::new(), failed)]
    };
    let failing = server(failing).await;
    let silent = server(|_| Vec::new()).await;
    let nonsense = server(|asked| {
        let mut nonsense = reply(asked, vec![srv(1, 1, "a")], |_| {});
        nonsense.truncate(asked.len());
        vec![nonsense]
    });
    let lame = server(|asked| {
        vec![reply(asked, Vec::new(), |reply| {
            (reply.metadata.recursion_available, reply.edns) = (false, None);
        })]
    });
    let (nonsense, lame) = (nonsense.await, lame.await);
    let right = server(|asked| vec![reply(asked, vec![srv(1, 1, "right")], |_| {})]).await;
    let found = resolver(&[failing, silent, nonsense, lame, right]).srv(NAME).await;
    assert_eq!(hosts(found), ["right:1"]);
    for (server, reason) in [
        (failing, "server misbehaving"),
        (silent, "i/o timeout"),
        (nonsense, "cannot unmarshal DNS message"),
        (lame, "lame referral"),
    ] {
        let refused = resolver(&[server]).srv(NAME).await.expect_err(reason);
        assert_eq!(refused.to_string(), format!("lookup {NAME} on {server}: {reason}"));
    }
}

#[tokio::test]
async fn a_lost_datagram_is_sent_again() {
    let is_first = std::cell::Cell::new(true);
    let lossy = server(move |asked| match is_first.replace(false) {
        true => Vec::new(),
        false => vec![reply(asked, vec![srv(1, 1, "right")], |_| {})],
    });
    let settings = Settings { timeout: Duration::from_secs(30), ..resolver(&[lossy.await]).0 };
    assert_eq!(hosts(Resolver::new(settings).srv(NAME).await), ["right:1"]);
}

#[test]
fn invalid_records_after_the_answers_do_not_matter() {
    let (asked, records) = (query(1, NAME, RecordType::SRV), vec![srv(1, 1, "right")]);
    let request = Message::from_vec(&asked).expect("a question");
    let two_options = reply(&asked, records.clone(), |reply| {
        reply.add_additionals([&Edns::new(); 2].map(Record::from));
    });
    for bytes in [&two_options[..], &two_options[..two_options.len() - 15]] {
        assert!(Message::from_vec(bytes).is_err());
        let response = response::Response::read(bytes, &request).expect("a response");
        assert_eq!(response.records.as_ref(), Ok(&records));
    }
}

#[tokio::test]
async fn a_name_without_records_is_no_such_host() {
    let unknown = server(|asked| {
        let unknown = |reply: &mut Message| reply.metadata.response_code = ResponseCode::NXDomain;
        vec![reply(asked, Vec::new(), unknown)]
    });
    let empty = server(|asked| vec![reply(asked, Vec::new(), |_| {})]);
    for server in [unknown.await, empty.await] {
        let refused = resolver(&[server]).srv(NAME).await.expect_err("nothing");
        assert_eq!(refused.to_string(), format!("lookup {NAME} on {server}: no such host"));
    }
}

#[tokio::test]
async fn hosts_that_no_url_can_have_are_left_out() {
    let mixed = server(|asked| {
        vec![reply(asked, vec![srv(1, 1, "a b"), srv(1, 1, ""), srv(1, 2, "right")], |_| {})]
    });
    assert_eq!(hosts(resolver(&[mixed.await]).srv(NAME).await), ["right:2"]);
    let odd = server(|asked| vec![reply(asked, vec![srv(1, 1, "a/b"), srv(1, 1, "")], |_| {})]);
    assert!(resolver(&[odd.await]).srv(NAME).await.is_err());
}

#[tokio::test]
async fn the_names_of_an_address_are_those_of_the_server_that_answers_this_question() {
    let server = server(|asked| {
        let name = |host| RData::PTR(PTR(dns_name(host)));
        let number = u16::from_be_bytes([asked[0], asked[1]]);
        let other = reply(
            &query(number, "4.2.1.10.in-addr.arpa", RecordType::PTR),
            vec![name("other")],
            |_| {},
        );
        let right = reply(asked, vec![name("a b"), name("m1.example.com"), name("m1")], |_| {});
        vec![other, right]
    });
    let address = "10.1.2.3".parse().expect("an address");
    let found = resolver(&[server.await]).names_of(address).await;
    assert_eq!(found, Ok(vec!["m1.example.com".to_owned(), "m1".to_owned()]));
}

#[tokio::test]
async fn a_search_domain_whose_server_fails_is_followed_by_the_next() {
    let server = server(|asked| {
        let question = Message::from_vec(asked).expect("a question").queries.remove(0);
        let is_ipv4 = question.query_type() == RecordType::A;
        let (records, code) = match question.name().to_string().trim_end_matches('.') {
            "host.broken.example" => (Vec::new(), ResponseCode::ServFail),
            "host.good.example" if is_ipv4 => {
                (vec![RData::A(A::new(192, 0, 2, 1))], ResponseCode::NoError)
            }
            _ => (Vec::new(), ResponseCode::NXDomain),
        };
        vec![reply(asked, records, |reply| reply.metadata.response_code = code)]
    });
    let search = vec!["broken.example".to_owned(), "good.example".to_owned()];
    let servers = vec![server.await];
    let (timeout, attempts) = (Duration::from_millis(300), 1);
    let settings = Settings { servers, search, timeout, attempts, ..Settings::default() };
    let resolver = Resolver::new(settings);
    assert_eq!(resolver.addresses("host").await, Ok(vec!["192.0.2.1".parse().expect("valid")]));
    let failed = resolver.addresses("other.broken.example.").await.expect_err("no such host");
    assert!(failed.is_missing, "{failed}");
    let failed = resolver.addresses("host.broken.example.").await.expect_err("it fails");
    assert!(!failed.is_missing, "{failed}");
}

#[tokio::test]
async fn a_closed_port_is_reported_without_a_timeout() {
    // A connected socket reserves the port, but refuses datagrams from other senders.
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let closed = socket.local_addr().expect("an address");
    socket.connect(closed).await.expect("connected");
    let error = resolver(&[closed]).srv(NAME).await.expect_err("nothing listens");
    assert_eq!(error.reason, "connection refused");
}

#[tokio::test]
async fn lookups_that_are_cancelled_before_the_timeout_get_past_silent_servers() {
    let silent = server(|_| Vec::new()).await;
    let ipv4_only = server(|asked| {
        let kind = Message::from_vec(asked).expect("a question").queries[0].query_type();
        let response = reply(asked, vec![RData::A(A::new(192, 0, 2, 1))], |_| {});
        if kind == RecordType::A { vec![response] } else { Vec::new() }
    });
    let (servers, limit) = (vec![silent, ipv4_only.await], Duration::from_millis(1_500));
    let resolver = Resolver::new(Settings { servers, timeout: 2 * limit, ..Settings::default() });
    let lookup = || timeout(limit, resolver.addresses("host."));
    assert!(lookup().await.is_err(), "the first server was not given its timeout");
    for _ in 0..20 {
        if let Ok(found) = lookup().await {
            return assert_eq!(found, Ok(vec![IpAddr::from([192, 0, 2, 1])]));
        }
    }
    panic!("every lookup waited for the silent servers again");
}

#[tokio::test]
async fn a_response_to_a_cancelled_lookup_ends_the_silence() {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let (servers, limit) =
        (vec![socket.local_addr().expect("an address")], Duration::from_secs(30));
    let resolver = Resolver::new(Settings { servers, timeout: limit, ..Settings::default() });
    let mut buffer = [0; 512];
    let (len, from) = tokio::select! {
        found = resolver.srv(NAME) => panic!("{found:?} without a response"),
        received = socket.recv_from(&mut buffer) => received.expect("a question"),
    };
    socket.send_to(&reply(&buffer[..len], Vec::new(), |_| {}), from).await.expect("sent");
    let recovered = async {
        while resolver.times_left(RecordType::SRV).ne([limit]) {
            tokio::task::yield_now().await;
        }
    };
    timeout(limit, recovered).await.expect("the server has its full timeout again");
}

#[test]
fn a_hosts_file_is_parsed() {
    let hosts = "127.0.0.1 localhost # a b\n::1 ip6\n\nbad m2\n127.0.0.1\tm1.example. m1\n#x\n";
    let found: Vec<_> = host::entries(hosts).map(|(ip, name)| format!("{ip} {name}")).collect();
    assert_eq!(found, ["127.0.0.1 localhost", "::1 ip6", "127.0.0.1 m1.example", "127.0.0.1 m1"]);
}

#[test]
fn only_valid_names_are_queried() {
    for name in ["", "-a", "a-.b", "a b", "a..b", &"a".repeat(64)] {
        assert_eq!(resolver(&[]).candidates(name), [], "{name}");
    }
    for name in [NAME, "app_m1_1", "m-1.example."] {
        assert_eq!(resolver(&[]).candidates(name), [dns_name(name)]);
    }
}

#[test]
fn callers_share_a_lookup_only_until_it_has_finished() {
    let [first, second, other] = ["a.test:1", "a.test:1", "b.test:1"].map(host::join_lookup);
    first.set(Ok(Vec::new())).expect("it has no result yet");
    assert!(second.initialized() && !other.initialized());
    assert!(!host::join_lookup("a.test:1").initialized());
}
