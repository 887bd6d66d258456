//! A server that answers puts and gets immediately and stores nothing. It shows the cost of the
//! connection handling alone, and `cargo xtask bench` measures it next to real members.
//!
//! It accepts a member's flags, but uses only `--listen-client-urls=http://IP:PORT`.

use std::time::Duration;

use bytes::Bytes;
use grpc::connection::{Dialect, Limits, Opened, http1, http2, open};
use grpc::wire::Encoding;
use grpc::{Body, EncodedResponse, Request, success};
use http::Response;
use http_body_util::Full;
use net::{Executors, Stream};

use proto::etcdserverpb::{PutResponse, RangeResponse, ResponseHeader};
use proto::mvccpb::KeyValue;
use tokio::net::TcpStream;

const URLS: &str = "--listen-client-urls=http://";
const LIMITS: Limits = Limits {
    streams_max: u32::MAX,
    keepalive: (Duration::from_hours(2), Duration::from_secs(20)),
    dialect: Dialect::GrpcGo { ping_interval_min: Duration::from_secs(5) },
};

fn header() -> Option<ResponseHeader> {
    Some(ResponseHeader { cluster_id: 1, member_id: 1, revision: 2, raft_term: 2 })
}

async fn respond(mut request: Request) -> Response<Body> {
    request.body.drain().await;
    let response = if request.head.path.ends_with("/Range") {
        let value = Bytes::from_static(&[b'v'; 256]);
        let row = KeyValue { key: Bytes::from_static(b"k"), value, ..KeyValue::default() };
        let response = RangeResponse { header: header(), kvs: vec![row], more: false, count: 1 };
        EncodedResponse::of(&response)
    } else {
        EncodedResponse::of(&PutResponse { header: header(), prev_kv: None })
    };
    success(response.into_body(), Encoding::Identity)
}

async fn serve(stream: std::net::TcpStream) {
    let stopping = std::future::pending::<()>();
    let Ok(stream) = TcpStream::from_std(stream) else { return };
    match open(Stream::Tcp(stream)).await {
        Ok(Opened::Http2(stream, first)) => {
            http2::serve(stream, &first, &LIMITS, respond, stopping, &drop).await;
        }
        Ok(Opened::Http1(stream)) => {
            let healthy = |_| async { Response::new(Full::from("{\"health\":\"true\"}")) };
            http1::serve(stream, healthy, stopping).await;
        }
        Err(_) => {}
    }
}

fn main() -> std::io::Result<()> {
    let address = std::env::args().find_map(|word| word.strip_prefix(URLS).map(str::to_owned));
    let address = address.unwrap_or_else(|| "127.0.0.1:2379".to_owned());
    let listener = std::net::TcpListener::bind(address)?;
    let executors = Executors::start(std::thread::available_parallelism()?.get())?;
    for stream in listener.incoming().filter_map(Result::ok) {
        stream.set_nonblocking(true)?;
        stream.set_nodelay(true)?;
        executors.next().spawn(serve(stream));
    }
    Ok(())
}
