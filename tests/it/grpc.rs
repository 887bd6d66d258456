//! Tests the API with a third-party gRPC client: error texts, status codes and long responses.

use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, RangeRequest, RangeResponse,
    SnapshotRequest, WatchCancelRequest, WatchCreateRequest, WatchRequest,
};
use rpc::kv::{PUT, RANGE, RANGE_STREAM};
use sha2::{Digest, Sha256};
use tempfile::TempDir;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::client::Grpc;
use tonic::codec::CompressionEncoding;
use tonic::transport::Channel;
use tonic::{Code, Request};
use tonic_prost::ProstCodec;

use crate::process::Server;

struct Fixture {
    _directory: TempDir,
    _server: Server,
    channel: Channel,
    client: rpc::Client,
}

async fn fixture() -> Fixture {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path(), &["--max-request-bytes=1000000"]);
    let channel =
        Channel::from_shared(format!("http://{}", server.client)).unwrap().connect().await.unwrap();
    let client = rpc::Client::new(channel.clone());
    Fixture { _directory: directory, _server: server, channel, client }
}

fn put(key: impl Into<Vec<u8>>, value: Vec<u8>) -> PutRequest {
    PutRequest { key: key.into().into(), value: value.into(), ..PutRequest::default() }
}

fn all() -> RangeRequest {
    RangeRequest { key: vec![0].into(), range_end: vec![0].into(), ..RangeRequest::default() }
}

#[tokio::test]
async fn sizes_are_bounded_in_etcds_words() {
    let fixture = fixture().await;
    let client = &fixture.client;
    let refused = client.unary(&PUT, &put("a", vec![0; 1_000_000])).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    assert_eq!(refused.message(), "etcdserver: request is too large");
    let refused = client.unary(&PUT, &put("a", vec![0; 2_000_000])).await.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted);
    let expected = "grpc: received message larger than max (2000007 vs. 1524288)";
    assert_eq!(refused.message(), expected);
    let refused = client.unary(&RANGE, &RangeRequest::default()).await.unwrap_err();
    assert_eq!(refused.message(), "etcdserver: key is not provided");
}

#[tokio::test]
async fn a_long_range_is_complete_plain_and_compressed() {
    let fixture = fixture().await;
    let client = fixture.client.clone().with_response_bytes_max(usize::MAX);
    // Write more than the server buffers at once, in rows of uneven sizes.
    let sizes: Vec<usize> = (0..40).map(|number| (number * 37_123) % 400_000 + number).collect();
    let mut rng = base::Rng::new(1);
    for (number, size) in sizes.iter().enumerate() {
        // Make some values random, so that the compressed response also has several chunks.
        let mut value = vec![b'x'; *size];
        if number % 7 == 1 {
            value.fill_with(|| rng.next_u64() as u8);
        }
        let put = put(format!("k{number:03}"), value);
        client.unary(&PUT, &put).await.unwrap();
    }
    let mut zipped = Grpc::new(fixture.channel.clone())
        .max_decoding_message_size(usize::MAX)
        .send_compressed(CompressionEncoding::Gzip)
        .accept_compressed(CompressionEncoding::Gzip);
    for limit in [0, 30] {
        let request = RangeRequest { limit, ..all() };
        let plain = client.unary(&RANGE, &request).await.unwrap();
        let expected = if limit == 0 { &sizes[..] } else { &sizes[..30] };
        let lengths: Vec<_> = plain.kvs.iter().map(|kv| kv.value.len()).collect();
        assert_eq!(lengths, expected);
        assert_eq!((plain.count, plain.more), (40, limit != 0));
        assert_eq!(plain.header.unwrap().revision, 41);
        let codec = ProstCodec::<RangeRequest, RangeResponse>::default();
        let path = RANGE.path().parse().unwrap();
        zipped.ready().await.unwrap();
        let unzipped = zipped.unary(Request::new(request.clone()), path, codec).await.unwrap();
        assert_eq!(unzipped.into_inner(), plain);

        let mut stream = client.server_streaming(&RANGE_STREAM, &request).await.unwrap();
        let (mut kvs, mut last) = (Vec::new(), None);
        while let Some(part) = stream.message().await.unwrap() {
            let part = part.range_response.unwrap();
            kvs.extend(part.kvs.clone());
            last = Some(part);
        }
        assert_eq!(kvs, plain.kvs);
        let last = last.unwrap();
        assert_eq!((last.count, last.more, last.header), (plain.count, plain.more, plain.header));
    }
}

#[tokio::test]
async fn streams_respond_and_end() {
    let fixture = fixture().await;
    let client = &fixture.client;
    let (send, requests) = mpsc::channel(4);
    let ask = |union| WatchRequest { request_union: Some(union) };
    let create = WatchCreateRequest { key: "a".into(), ..WatchCreateRequest::default() };
    send.send(ask(RequestUnion::CreateRequest(create))).await.unwrap();
    let requests = ReceiverStream::new(requests);
    let mut responses = client.streaming(&rpc::watch::WATCH, requests).await.unwrap();
    let created = responses.message().await.unwrap().unwrap();
    assert!(created.created && !created.canceled);
    client.unary(&PUT, &put("a", b"1".to_vec())).await.unwrap();
    let event = responses.message().await.unwrap().unwrap();
    assert_eq!(event.events[0].kv.as_ref().unwrap().value, "1");
    send.send(ask(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 0 }))).await.unwrap();
    assert!(responses.message().await.unwrap().unwrap().canceled);

    let grant = LeaseGrantRequest { ttl: 60, id: 7 };
    assert_eq!(client.unary(&rpc::lease::LEASE_GRANT, &grant).await.unwrap().ttl, 60);
    let alive = tokio_stream::iter([7, 8].map(|id| LeaseKeepAliveRequest { id }));
    let mut responses = client.streaming(&rpc::lease::LEASE_KEEP_ALIVE, alive).await.unwrap();
    assert_eq!(responses.message().await.unwrap().unwrap().ttl, 60);
    assert_eq!(responses.message().await.unwrap().unwrap().ttl, 0, "an unknown lease");
    assert_eq!(responses.message().await.unwrap(), None, "the end of the requests ends the stream");
}

#[tokio::test]
async fn a_snapshot_ends_with_its_digest() {
    let fixture = fixture().await;
    let client = &fixture.client;
    client.unary(&PUT, &put("a", vec![1; 100_000])).await.unwrap();
    let snapshot = client.server_streaming(&rpc::maintenance::SNAPSHOT, &SnapshotRequest {});
    let mut parts = snapshot.await.unwrap();
    let (mut digest, mut total, mut last) = (Sha256::new(), 0, None);
    while let Some(part) = parts.message().await.unwrap() {
        assert_eq!((part.version.as_str(), part.header), ("3.7.0", None));
        if let Some(blob) = last.replace(part.blob) {
            assert!(blob.len() <= 32_768);
            total += blob.len();
            digest.update(&blob);
        }
    }
    assert_eq!(total % 4096, 0);
    assert_eq!(last.unwrap()[..], digest.finalize()[..]);
}

#[tokio::test]
async fn headers_are_read_as_etcd_does() {
    let fixture = fixture().await;
    let client = fixture
        .client
        .clone()
        .with_metadata("hasleader", "true".parse().unwrap())
        .with_metadata("client-api-version", "3.7".parse().unwrap())
        .with_metadata("token", "whatever".parse().unwrap())
        .with_metadata("grpc-timeout", "5S".parse().unwrap());
    client.unary(&PUT, &put("a", Vec::new())).await.unwrap();
    let mut client = Grpc::new(fixture.channel.clone());
    for (path, expected) in [
        ("/etcdserverpb.KV/Nothing", "unknown method Nothing for service etcdserverpb.KV"),
        ("/nothing.Service/Range", "unknown service nothing.Service"),
    ] {
        client.ready().await.unwrap();
        let codec = ProstCodec::<RangeRequest, RangeRequest>::default();
        let refused = client.unary(Request::new(all()), path.parse().unwrap(), codec).await;
        let refused = refused.unwrap_err();
        assert_eq!((refused.code(), refused.message()), (Code::Unimplemented, expected));
    }
}
