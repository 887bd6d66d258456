//! Tests `Server::start` and the handle that it returns.

use std::time::Duration;

use base::url::Url;
use proto::etcdserverpb::{MemberListRequest, MemberListResponse, RangeRequest};
use quorate_server::{Capacities, Config, ServeError, Server};

use super::{Client, Member, TIMEOUT, config};

async fn value(client: &Client) -> Vec<u8> {
    let request = RangeRequest { key: "k".into(), ..RangeRequest::default() };
    client.range(&request).await.unwrap().kvs[0].value.to_vec()
}

#[tokio::test]
async fn servers_in_one_process_are_independent() {
    let [first, second] = [(); 2].map(|()| Member::start(Capacities::default(), 0));
    first.connect().await.put("k", b"first".to_vec()).await;
    second.connect().await.put("k", b"second".to_vec()).await;
    assert_eq!(value(&first.connect().await).await, b"first");
    assert_eq!(first.handle.stop(), Ok(()));
    assert_eq!(value(&second.connect().await).await, b"second");
}

#[tokio::test]
async fn a_stopped_server_has_released_its_directory_and_its_sockets() {
    let directory = tempfile::tempdir().unwrap();
    let first = Server::start(config(directory.path())).unwrap();
    first.wait_ready(TIMEOUT).unwrap();
    let address = first.client_addresses()[0].clone();
    Client::connect(&address).await.put("k", b"kept".to_vec()).await;

    let other = tempfile::tempdir().unwrap();
    let mut same_port = config(other.path());
    same_port.listen_client_urls = vec![Url::parse(&format!("http://{address}")).unwrap()];
    let refused = Server::start(same_port).unwrap_err().to_string();
    assert!(refused.contains("already in use"), "{refused}");

    assert_eq!(first.stop(), Ok(()));
    let second = Server::start(config(directory.path())).unwrap();
    second.wait_ready(TIMEOUT).unwrap();
    assert_eq!(value(&Client::connect(&second.client_addresses()[0]).await).await, b"kept");
}

/// The client runs on the thread that the drop blocks, and the request timeout is 105 s, so a drop
/// that waits for the client counts as hung.
#[test]
fn dropping_a_server_does_not_wait_for_its_clients() {
    let (done, finished) = std::sync::mpsc::channel();
    let work = async move {
        let directory = tempfile::tempdir().unwrap();
        let config = Config { election_timeout_ms: 50_000, ..config(directory.path()) };
        let member = Server::start(config).unwrap();
        member.wait_ready(TIMEOUT).unwrap();
        let client = Client::connect(&member.client_addresses()[0]).await;
        client.put("k", b"v".to_vec()).await;
        drop(member);
        done.send(()).unwrap();
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    std::thread::spawn(move || runtime.block_on(work));
    finished.recv_timeout(TIMEOUT / 2).unwrap();
}

#[tokio::test]
async fn the_member_list_has_the_port_that_was_bound() {
    let member = Member::start(Capacities::default(), 0);
    let client = member.connect().await;
    let list: MemberListResponse =
        client.call("MemberList", &MemberListRequest { linearizable: true }).await.unwrap();
    assert_eq!(list.members[0].client_ur_ls, [format!("http://{}", member.address())]);
}

#[test]
fn an_invalid_configuration_is_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let mut config = config(directory.path());
    config.heartbeat_interval_ms = 0;
    let refused = Server::start(config).unwrap_err();
    assert_eq!(refused.to_string(), "--heartbeat-interval must be >0 (set to 0ms)");
}

#[test]
fn a_member_without_a_quorum_starts_and_stops_but_is_not_ready() {
    let directory = tempfile::tempdir().unwrap();
    // The other member has a port on which nothing listens.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut config = config(directory.path());
    config.initial_cluster += &format!(",other=http://{}", silent.local_addr().unwrap());
    drop(silent);
    let member = Server::start(config).unwrap();
    assert_eq!(member.wait_ready(Duration::from_millis(10)), Err(ServeError::NotReady));
    assert_eq!(member.stop(), Ok(()));
}
