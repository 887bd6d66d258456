//! Handles v2 API requests in the log of etcd before 3.6.
//!
//! Those versions published member names, client URLs and the cluster version by writing to
//! internal keys of the v2 store. etcd 3.7 panics if it has to apply such an entry. Quorate applies
//! it and then takes a snapshot, so that etcd 3.7 can take over the directory at once.
//!
//! *Absent.* Writes to v2 user keys. One sent by another member is rejected, so that it is not
//! silently lost. Writes that are in the log at startup are migrated first (`v2::Old`).
//!
//! *Contract.* `v2ToV3Request` in `server/etcdserver/apply_v2.go` of etcd v3.6.

use base::MemberId;
use bytes::Bytes;
use proto::etcdserverpb::{InternalRaftRequest, Request};
use proto::membershippb::{Attributes, ClusterMemberAttrSetRequest, ClusterVersionSetRequest};
use proto::raftpb::{Entry, EntryType};
use serde::Deserialize;

use crate::decoded::BadEntry;
use crate::mvcc::row::bodies;
use crate::v2::clean;
use crate::version::Version;

/// The protobuf tags of a v2 request's first two fields. No v3 request has the second tag.
const ID: u8 = 1 << 3;
const METHOD: u8 = (2 << 3) | 2;

/// The field of `InternalRaftRequest` in which Quorate logs its own v2 API requests.
const V2: u64 = 10_000;

/// The fields of `InternalRaftRequest` that also change the v2 store in etcd 3.5: the cluster
/// version and a member's attributes.
const CLUSTER_VERSION_SET: u64 = 1300;
const CLUSTER_MEMBER_ATTR_SET: u64 = 1301;

/// The maximum length of a protobuf varint.
const VARINT_BYTES_MAX: usize = 10;

const VERSION_PATH: &[u8] = b"/0/version";

/// A member's attributes in the v2 store.
#[derive(Default, Deserialize)]
#[serde(default)]
struct MemberAttributes {
    name: String,
    #[serde(rename = "clientURLs")]
    client_urls: Option<Vec<String>>,
}

/// Translates a v2 request to the equivalent v3 request. Returns `None` for other entries.
pub(crate) fn translated(data: &Bytes) -> Option<Result<InternalRaftRequest, BadEntry>> {
    is_legacy(data).then(|| translate(data.clone()))
}

/// Decodes a v2 request. Returns `None` for other entries.
pub(crate) fn request(data: &Bytes) -> Option<Result<Request, BadEntry>> {
    is_legacy(data).then(|| read(data.clone()))
}

/// Decodes a v2 or v3 request that sets member attributes or the cluster version, as a v3 request.
pub(crate) fn cluster_request(data: &Bytes) -> Option<InternalRaftRequest> {
    if let Some(request) = translated(data) {
        return request.ok();
    }
    is_cluster_request(data).then(|| proto::decode(data.clone()).ok()).flatten()
}

/// Whether a v3 request sets member attributes or the cluster version.
pub(crate) fn is_cluster_request(data: &[u8]) -> bool {
    let fields = [CLUSTER_VERSION_SET, CLUSTER_MEMBER_ATTR_SET];
    fields.iter().any(|field| bodies(data, *field).next().is_some())
}

/// Whether an entry publishes a member's name and client URLs.
pub fn is_publication(entry: &Entry) -> bool {
    let data = entry.data.as_ref().filter(|_| entry.r#type() == EntryType::EntryNormal);
    data.and_then(cluster_request).is_some_and(|it| it.cluster_member_attr_set.is_some())
}

/// Whether an entry is a request of the v2 API, which only an etcd before 3.6 proposes.
pub fn is_legacy_entry(entry: &Entry) -> bool {
    entry.r#type() == EntryType::EntryNormal && is_legacy(entry.data())
}

/// Whether an entry changes v2 user keys. Neither Quorate nor etcd after 3.5 applies such entries.
pub fn is_of_users(entry: &Entry) -> bool {
    let data = entry.data.clone().unwrap_or_default();
    let request = match entry.r#type() {
        EntryType::EntryNormal => request(&data).and_then(Result::ok),
        _ => None,
    };
    request.is_some_and(|request| {
        let changes = matches!(request.method(), "PUT" | "POST" | "DELETE");
        changes && !clean(request.path()).starts_with(b"/0/")
    })
}

/// Whether an entry holds a native request, which only Quorate understands.
pub fn is_native(entry: &Entry) -> bool {
    entry.r#type() == EntryType::EntryNormal && bodies(entry.data(), V2).next().is_some()
}

fn read(data: Bytes) -> Result<Request, BadEntry> {
    proto::decode(data).map_err(|error| BadEntry::V2Request(error.to_string()))
}

fn is_legacy(data: &[u8]) -> bool {
    let mut rest = data;
    if let Some(number) = rest.strip_prefix(&[ID]) {
        let Some(end) = number.iter().take(VARINT_BYTES_MAX).position(|byte| byte & 0x80 == 0)
        else {
            return false;
        };
        rest = &number[end + 1..];
    }
    rest.first() == Some(&METHOD)
}

/// Translates a v2 request. A no-op keeps only its ID. The error is a message for the operator.
fn translate(data: Bytes) -> Result<InternalRaftRequest, BadEntry> {
    let request = read(data)?;
    let (method, path) = (request.method(), request.path());
    let mut same = InternalRaftRequest { id: request.id(), ..Default::default() };
    match method {
        "PUT" if path == VERSION_PATH => {
            let ver = String::from_utf8_lossy(request.val()).into_owned();
            let ver = Version::parse(&ver).map_or(ver, |version| at_least_3(version).to_string());
            same.cluster_version_set = Some(ClusterVersionSetRequest { ver });
        }
        "PUT" if member_of(path).is_some() => {
            let attributes: MemberAttributes = serde_json::from_slice(request.val())
                .map_err(|error| BadEntry::Attributes(path.to_vec(), error.to_string()))?;
            same.cluster_member_attr_set = Some(ClusterMemberAttrSetRequest {
                member_id: member_of(path).unwrap_or(MemberId::NONE).0,
                member_attributes: Some(Attributes {
                    name: attributes.name,
                    client_urls: attributes.client_urls.unwrap_or_default(),
                }),
            });
        }
        // SYNC made keys expire and the others are logged reads. None has an effect here.
        "SYNC" | "GET" | "QGET" => {}
        _ => {
            return Err(BadEntry::V2Write { method: method.to_owned(), path: path.to_vec() });
        }
    }
    Ok(same)
}

/// Raises a cluster version below 3.0 to 3.0, the only version that could follow 2.3.
pub(crate) fn at_least_3(version: Version) -> Version {
    let first = Version::new(3, 0);
    if version.pair() < first.pair() { first } else { version }
}

/// Extracts the member ID from a v2 path of the form `/0/members/ID/attributes`.
pub(crate) fn member_of(path: &[u8]) -> Option<MemberId> {
    let id = path.strip_prefix(b"/0/members/")?.strip_suffix(b"/attributes")?;
    crate::schema::read_member(id)
}

#[cfg(test)]
mod tests {
    use super::{is_legacy, translate};
    use prost::Message as _;
    use proto::etcdserverpb::{InternalRaftRequest, PutRequest, Request, RequestHeader};

    fn request(method: &str, path: &str, val: &str) -> Vec<u8> {
        let request = Request {
            id: Some(u64::MAX),
            method: Some(method.to_owned()),
            path: Some(path.to_owned().into()),
            val: Some(val.to_owned().into()),
            ..Default::default()
        };
        request.encode_to_vec()
    }

    #[test]
    fn requests_of_v2_and_v3_are_distinguished() {
        assert!(is_legacy(&request("PUT", "/0/version", "3.5.0")));
        let header = Some(RequestHeader { id: 7, ..Default::default() });
        let put = Some(PutRequest { key: "k".into(), ..Default::default() });
        for id in [0, 1, u64::MAX] {
            let request = InternalRaftRequest {
                id,
                header: header.clone(),
                put: put.clone(),
                ..Default::default()
            };
            assert!(!is_legacy(&request.encode_to_vec()));
        }
        for data in
            [&b""[..], b"\x08", b"\x08\xff", b"\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff"]
        {
            assert!(!is_legacy(data), "{data:?}");
        }
    }

    #[test]
    fn members_and_versions_are_translated_and_keys_of_users_refused() {
        let same = |method, path, val| translate(request(method, path, val).into());
        let translated = same(
            "PUT",
            "/0/members/8e9e05c52164694d/attributes",
            r#"{"name":"m1","clientURLs":["http://a"]}"#,
        )
        .unwrap();
        let attributes = translated.cluster_member_attr_set.unwrap();
        assert_eq!(attributes.member_id, 0x8e9e_05c5_2164_694d);
        assert_eq!(attributes.member_attributes.unwrap().client_urls, ["http://a"]);
        let translated = same("PUT", "/0/version", "3.5.0").unwrap();
        assert_eq!(translated.cluster_version_set.unwrap().ver, "3.5.0");
        assert_eq!(same("SYNC", "", "").unwrap().id, u64::MAX);
        for (method, path) in
            [("PUT", "/1/mine"), ("DELETE", "/0/members/1"), ("PUT", "/0/members/x/attributes")]
        {
            assert!(same(method, path, "{}").unwrap_err().to_string().contains(path));
        }
        let line = same("PU\nT", "/1/a\nb", "").unwrap_err().to_string();
        assert!(line.starts_with(r#"PU\nT "/1/a\nb" by the v2 API"#), "{line}");
    }
}
