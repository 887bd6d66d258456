//! A small object store in memory that speaks enough of S3, Google Cloud Storage and Azure, and
//! fails as a test prescribes. Its only bucket is `b`.

use std::collections::{BTreeMap, VecDeque};
use std::ffi::OsString;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use backup::BucketError;

use crate::http::Policy;
use crate::remote::Remote;
use crate::{Access, Location};

/// It is valid Base64, as Azure requires.
pub(super) const SECRET: &str = "c2VjcmV0LW9mLXRoZS1tb2Nr";

const DATE: &str = "Tue, 14 Nov 2023 22:13:20 GMT";

/// The number of objects on one page of a listing of S3 and Google Cloud Storage.
const PAGE: usize = 2;

/// What happens to one request.
#[derive(Clone)]
pub(super) enum Fault {
    None,
    /// Sends this status, these header lines and this body.
    Respond(u16, &'static str, String),
    /// Sends at most this many bytes of the response's body, and closes the connection.
    Cut(usize),
    /// Like `Cut`, and then changes the object.
    CutAndChange(usize),
    /// Sends at most this many bytes of the entire response, and keeps the connection open.
    Stall(usize),
    /// Transfers both bodies in pieces of 64 KiB, with this pause after each.
    Slow(Duration),
    /// Sends the response's body byte by byte, with this pause after each.
    Trickle(Duration),
}

pub(super) fn error(status: u16, code: &str, message: &str) -> Fault {
    let body = format!("<Error><Code>{code}</Code>\n<Message>{message}</Message></Error>");
    Fault::Respond(status, "", format!("<?xml version=\"1.0\"?>\n{body}"))
}

#[derive(Debug, Clone, Default)]
pub(super) struct Request {
    pub(super) method: String,
    pub(super) key: String,
    pub(super) query: BTreeMap<String, String>,
    pub(super) headers: BTreeMap<String, String>,
    pub(super) len: usize,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) objects: BTreeMap<String, Vec<u8>>,
    pub(super) parts: BTreeMap<u32, Vec<u8>>,
    /// One for each of the next requests.
    pub(super) faults: VecDeque<Fault>,
    pub(super) requests: Vec<Request>,
    pub(super) connections: usize,
}

pub(super) struct Mock {
    pub(super) address: SocketAddr,
    state: Arc<Mutex<State>>,
}

/// Like a member's policy, but no timeout can end a request on a busy machine.
pub(super) fn patient() -> Policy {
    let long = Duration::from_secs(120);
    Policy {
        retry_window: long,
        connect_timeout: long,
        put_silence: long,
        silence: long,
        ..Policy::of(Access::Member)
    }
}

/// Opens `url` with exactly these variables.
pub(super) fn open(
    url: &str,
    policy: Policy,
    variables: &[(&str, impl Into<OsString> + Clone)],
) -> Result<Remote, BucketError> {
    let location = Location::parse(url).unwrap();
    let variables = variables.iter().map(|(name, value)| (name.into(), value.clone().into()));
    Remote::open(&location, location.service.unwrap(), policy, &variables.collect::<Vec<_>>())
}

pub(super) const S3_KEYS: [(&str, &str); 2] =
    [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", SECRET)];

impl Mock {
    pub(super) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mock = Self { address: listener.local_addr().unwrap(), state: Arc::default() };
        let state = Arc::clone(&mock.state);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let state = Arc::clone(&state);
                state.lock().unwrap().connections += 1;
                thread::spawn(move || serve(&stream, &state));
            }
        });
        mock
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Sets the faults, and forgets the earlier requests.
    pub(super) fn script(&self, faults: impl IntoIterator<Item = Fault>) {
        let mut state = self.state();
        state.faults = faults.into_iter().collect();
        state.requests.clear();
    }

    pub(super) fn methods(&self) -> Vec<String> {
        self.state().requests.iter().map(|request| request.method.clone()).collect()
    }

    /// The location with the prefix `p`.
    pub(super) fn url(&self, scheme: &str) -> String {
        format!("{scheme}://b/p?endpoint=http://{}", self.address)
    }

    pub(super) fn s3(&self, policy: Policy) -> Remote {
        open(&self.url("s3"), policy, &S3_KEYS).unwrap()
    }
}

fn serve(mut stream: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut reader = BufReader::new(stream);
    while let Some(request) = read_head(&mut reader)? {
        let fault = state.lock().unwrap().faults.pop_front().unwrap_or(Fault::None);
        let pause = if let Fault::Slow(pause) = fault { pause } else { Duration::ZERO };
        let mut content = vec![0; request.len];
        for piece in content.chunks_mut(64 << 10) {
            reader.read_exact(piece)?;
            thread::sleep(pause);
        }
        let mut state = state.lock().unwrap();
        state.requests.push(request.clone());
        let (status, headers, body) = match &fault {
            Fault::Respond(status, headers, body) => {
                (*status, (*headers).to_owned(), body.clone().into_bytes())
            }
            _ => state.respond(&request, content),
        };
        if matches!(fault, Fault::CutAndChange(_)) {
            state.objects.get_mut(&request.key).unwrap().reverse();
        }
        drop(state);
        let head =
            format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n{headers}\r\n", body.len());
        if let Fault::Trickle(pause) = fault {
            stream.write_all(head.as_bytes())?;
            return body
                .chunks(1)
                .try_for_each(|it| stream.write_all(it).map(|()| thread::sleep(pause)));
        }
        let len = match fault {
            Fault::Cut(len) | Fault::CutAndChange(len) => head.len() + len,
            Fault::Stall(len) => len,
            _ => usize::MAX,
        };
        let response = [head.as_bytes(), &body].concat();
        for piece in response[..len.min(response.len())].chunks(64 << 10) {
            stream.write_all(piece)?;
            thread::sleep(pause);
        }
        if matches!(fault, Fault::Cut(_) | Fault::CutAndChange(_)) {
            break;
        }
    }
    Ok(())
}

fn read_head(reader: &mut impl BufRead) -> io::Result<Option<Request>> {
    let decode = |text: &str| base::percent::decode_valid(text).unwrap();
    let mut lines = reader.lines();
    let Some(first) = lines.next().transpose()? else { return Ok(None) };
    let [method, target, _] = first.split(' ').collect::<Vec<_>>()[..] else { panic!("{first}") };
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let key = decode(path.strip_prefix("/b").unwrap_or(path).trim_start_matches('/'));
    let mut request = Request { method: method.to_owned(), key, ..Request::default() };
    for pair in query.replace('+', " ").split('&') {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        request.query.insert(name.to_owned(), decode(value));
    }
    while let Some((name, value)) = lines.next().transpose()?.unwrap_or_default().split_once(": ") {
        request.headers.insert(name.to_owned(), value.to_owned());
    }
    assert!(request.headers.contains_key("host"));
    assert!(!request.headers.contains_key("transfer-encoding"));
    request.len = request.headers.get("content-length").map_or(0, |len| len.parse().unwrap());
    Ok(Some(request))
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('\u{1}', "&#x1;")
}

impl State {
    fn respond(&mut self, request: &Request, content: Vec<u8>) -> (u16, String, Vec<u8>) {
        let has = |name| request.query.contains_key(name);
        let key = request.key.clone();
        let mut body = String::new();
        match request.method.as_str() {
            "GET" if has("list-type") || has("comp") => body = self.list(request),
            "GET" => return self.get(request),
            "PUT" if has("partNumber") => {
                self.parts.insert(request.query["partNumber"].parse().unwrap(), content);
            }
            "PUT" => drop(self.objects.insert(key, content)),
            "POST" if has("uploads") => body = "<R><UploadId>u</UploadId></R>".to_owned(),
            "POST" if has("uploadId") => {
                let parts: Vec<_> = std::mem::take(&mut self.parts).into_values().collect();
                self.objects.insert(key, parts.concat());
                body = "<R><ETag>e</ETag></R>".to_owned();
            }
            "POST" => {
                let keys = String::from_utf8(content).unwrap();
                self.objects.retain(|key, _| !keys.contains(&format!(">{}<", escape(key))));
                body = "<DeleteResult><Deleted><Key>k</Key></Deleted></DeleteResult>".to_owned();
            }
            "DELETE" if has("uploadId") => self.parts.clear(),
            "DELETE" if self.objects.remove(&key).is_some() => {}
            _ => return not_found(),
        }
        (200, "etag: \"e\"\r\n".to_owned(), body.into_bytes())
    }

    fn get(&self, request: &Request) -> (u16, String, Vec<u8>) {
        let Some(object) = self.objects.get(&request.key) else { return not_found() };
        let mut hasher = DefaultHasher::new();
        object.hash(&mut hasher);
        let headers = format!("etag: \"{}\"\r\nlast-modified: {DATE}\r\n", hasher.finish());
        let Some(range) = request.headers.get("range") else {
            return (200, headers, object.clone());
        };
        let start: usize = range.trim_matches(|c: char| !c.is_ascii_digit()).parse().unwrap();
        let (len, last) = (object.len(), object.len() - 1);
        let headers = format!("{headers}content-range: bytes {start}-{last}/{len}\r\n");
        (206, headers, object[start..].to_vec())
    }

    fn list(&self, request: &Request) -> String {
        let prefix = request.query.get("prefix").cloned().unwrap_or_default();
        let objects = self.objects.iter().filter(|(key, _)| key.starts_with(&prefix));
        let objects: Vec<_> = objects.map(|(key, bytes)| (escape(key), bytes.len())).collect();
        let mut xml = String::new();
        if request.query.contains_key("comp") {
            for (key, len) in objects {
                xml += &format!(
                    "<Blob><Name>{key}</Name><Properties><Last-Modified>{DATE}</Last-Modified>\
                     <Content-Length>{len}</Content-Length><Content-Type>x</Content-Type>\
                     </Properties></Blob>"
                );
            }
            return format!("<EnumerationResults><Blobs>{xml}</Blobs></EnumerationResults>");
        }
        let start = request.query.get("continuation-token").map_or(0, |at| at.parse().unwrap());
        for (key, len) in objects.iter().skip(start).take(PAGE) {
            xml += &format!(
                "<Contents><Key>{key}</Key><Size>{len}</Size>\
                 <LastModified>2023-11-14T22:13:20Z</LastModified></Contents>"
            );
        }
        if start + PAGE < objects.len() {
            xml += &format!("<NextContinuationToken>{}</NextContinuationToken>", start + PAGE);
        }
        format!("<ListBucketResult>{xml}</ListBucketResult>")
    }
}

fn not_found() -> (u16, String, Vec<u8>) {
    (404, String::new(), b"<Error><Code>NoSuchKey</Code></Error>".to_vec())
}
