//! Decodes untrusted messages without overflowing the stack.
//!
//! prost's recursion limit is disabled (see [`crate::check_nesting`]). prost recurses into message
//! fields, and also into protobuf groups, which it skips even in unknown fields. A request or file
//! consisting only of `{` bytes, each of which opens a group, would therefore crash the process. So
//! [`decode`] first scans the bytes iteratively. A [`Shape`] tells the scan which fields are nested
//! messages and which are plain values.
//!
//! *Invariants.* The scan visits every field that the decoder visits, and may continue where the
//! decoder would fail. It rejects only nesting beyond [`LEVELS_MAX`] or [`GROUPS_MAX`], which no
//! legitimate program produces.

use bytes::Buf;
use prost::Message;
use prost::encoding::decode_varint;
use thiserror::Error;

use crate::quorate::v1 as quorate;
use crate::{
    DepthError, authpb, etcdserverpb, health, leasepb, membershippb, mvccpb, next_field, raftpb,
    snappb, v3electionpb, v3lockpb, walpb,
};

/// The maximum nesting depth of messages. Each nested transaction adds two levels.
pub const LEVELS_MAX: usize = 1_100;

/// The maximum nesting depth of protobuf groups. No etcd message contains a group.
pub const GROUPS_MAX: usize = 100;

const START_GROUP: u64 = 3;
const END_GROUP: u64 = 4;

/// Lists the fields of a message type that are themselves messages.
#[derive(Debug)]
pub struct Shape {
    nested: &'static [(u64, &'static Shape)],
}

/// A message type that is decoded from untrusted bytes, received from the network or read from
/// disk.
pub trait Shaped: Message + Default {
    /// The fields of this message type that are themselves messages.
    const SHAPE: &'static Shape;
}

/// The error for bytes that cannot be decoded as the expected message.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// The message is nested so deeply that decoding could overflow the stack.
    #[error(transparent)]
    Depth(#[from] DepthError),
    /// The bytes are not valid protobuf for this message type.
    #[error(transparent)]
    Malformed(#[from] prost::DecodeError),
}

/// Decodes a message. The stack usage is bounded for any input.
pub fn decode<M: Shaped>(encoded: impl Buf + AsRef<[u8]>) -> Result<M, DecodeError> {
    check_depth::<M>(encoded.as_ref())?;
    Ok(M::decode(encoded)?)
}

/// Checks that decoding `encoded` as an `M` cannot overflow the stack. Malformed bytes pass this
/// check, and the decoder reports them.
pub fn check_depth<M: Shaped>(encoded: &[u8]) -> Result<(), DepthError> {
    check_shape(encoded, M::SHAPE)
}

fn check_shape(encoded: &[u8], shape: &'static Shape) -> Result<(), DepthError> {
    // An entry with a transaction has four levels.
    let mut open = Vec::with_capacity(4);
    open.push((encoded, shape));
    while let Some((rest, Shape { nested })) = open.last_mut() {
        let mut ahead = *rest;
        // The wire type is in the first byte of a tag.
        if ahead.first().is_some_and(|byte| u64::from(byte & 7) == START_GROUP)
            && let Ok(tag) = decode_varint(&mut ahead)
        {
            *rest = ahead;
            if !skip_group(tag >> 3, rest)? {
                open.pop();
            }
            continue;
        }
        let Some((number, body)) = next_field(rest) else {
            open.pop();
            continue;
        };
        let shape = nested.iter().find(|(known, _)| *known == number).map(|(_, shape)| *shape);
        if let (Some(shape), Some(body)) = (shape, body) {
            if open.len() == LEVELS_MAX {
                return Err(DepthError { max: LEVELS_MAX });
            }
            open.push((body, shape));
        }
    }
    Ok(())
}

/// Skips the rest of an opened protobuf group, including nested groups. Returns false if the group
/// is malformed.
fn skip_group(number: u64, rest: &mut &[u8]) -> Result<bool, DepthError> {
    let mut open = vec![number];
    while let Some(number) = open.last() {
        let mut ahead = *rest;
        let Ok(tag) = decode_varint(&mut ahead) else { return Ok(false) };
        match tag & 7 {
            START_GROUP if open.len() == GROUPS_MAX => {
                return Err(DepthError { max: GROUPS_MAX });
            }
            START_GROUP => open.push(tag >> 3),
            END_GROUP if tag >> 3 == *number => drop(open.pop()),
            END_GROUP => return Ok(false),
            _ => {
                if next_field(rest).is_none() {
                    return Ok(false);
                }
                continue;
            }
        }
        *rest = ahead;
    }
    Ok(true)
}

static FLAT: Shape = Shape { nested: &[] };

macro_rules! shapes {
    ($($static:ident $package:ident::$message:ident: $($number:literal $inner:ident)*;)*) => {
        $(
            static $static: Shape = Shape { nested: &[$(($number, &$inner)),*] };

            impl Shaped for $package::$message {
                const SHAPE: &'static Shape = &$static;
            }
        )*

        #[cfg(test)]
        const SHAPED: &[(&str, &str, &Shape)] =
            &[$((stringify!($package), stringify!($message), &$static)),*];
    };
}

macro_rules! flat {
    ($($package:ident: $($message:ident)*;)*) => {
        $($(impl Shaped for $package::$message {
            const SHAPE: &'static Shape = &FLAT;
        })*)*

        #[cfg(test)]
        const FLAT_MESSAGES: &[(&str, &str)] =
            &[$($((stringify!($package), stringify!($message))),*),*];
    };
}

flat! {
    etcdserverpb:
        AlarmMember AlarmRequest AuthDisableRequest AuthEnableRequest AuthRoleAddRequest
        AuthRoleDeleteRequest AuthRoleGetRequest AuthRoleListRequest AuthRoleRevokePermissionRequest
        AuthStatusRequest AuthUserChangePasswordRequest AuthUserDeleteRequest AuthUserGetRequest
        AuthUserGrantRoleRequest AuthUserListRequest AuthUserRevokeRoleRequest AuthenticateRequest
        CompactionRequest DefragmentRequest DeleteRangeRequest DowngradeRequest HashKvRequest
        HashRequest LeaseGrantRequest LeaseKeepAliveRequest LeaseLeasesRequest LeaseRevokeRequest
        LeaseTimeToLiveRequest MemberAddRequest MemberListRequest MemberPromoteRequest
        MemberRemoveRequest MemberUpdateRequest Metadata MoveLeaderRequest PutRequest RangeRequest
        Request SnapshotRequest StatusRequest;
    health: HealthCheckRequest HealthListRequest;
    leasepb: Lease;
    mvccpb: KeyValue;
    quorate: FindRequest HistoryRequest ListRequest OverviewRequest TopRequest UsageRequest;
    raftpb: ConfChange ConfState HardState;
    snappb: Snapshot;
    v3electionpb: CampaignRequest LeaderKey LeaderRequest;
    v3lockpb: LockRequest UnlockRequest;
}

shapes! {
    INTERNAL etcdserverpb::InternalRaftRequest:
        3 FLAT 4 FLAT 5 FLAT 6 TXN 7 FLAT 8 FLAT 9 FLAT 10 FLAT 11 CHECKPOINTS 100 FLAT 1000 FLAT
        1011 FLAT 1012 FLAT 1013 FLAT 1100 USER_ADD 1101 FLAT 1102 FLAT 1103 FLAT 1104 FLAT
        1105 FLAT 1106 FLAT 1107 FLAT 1200 FLAT 1201 FLAT 1202 FLAT 1203 PERMISSION 1204 FLAT
        1300 FLAT 1301 ATTRIBUTES 1302 FLAT 9900 FLAT 10000 FLAT;
    TXN etcdserverpb::TxnRequest: 1 FLAT 2 OP 3 OP;
    OP etcdserverpb::RequestOp: 1 FLAT 2 FLAT 3 FLAT 4 TXN;
    WATCH etcdserverpb::WatchRequest: 1 FLAT 2 FLAT 3 FLAT;
    CHECKPOINTS etcdserverpb::LeaseCheckpointRequest: 1 FLAT;
    USER_ADD etcdserverpb::AuthUserAddRequest: 3 FLAT;
    PERMISSION etcdserverpb::AuthRoleGrantPermissionRequest: 2 FLAT;
    ATTRIBUTES membershippb::ClusterMemberAttrSetRequest: 2 FLAT;
    LEASE leasepb::LeaseInternalRequest: 1 FLAT;
    RECORD walpb::Snapshot: 3 FLAT;
    SNAPSHOT raftpb::Snapshot: 2 SNAPSHOT_METADATA;
    SNAPSHOT_METADATA raftpb::SnapshotMetadata: 1 FLAT;
    PROCLAIM v3electionpb::ProclaimRequest: 1 FLAT;
    RESIGN v3electionpb::ResignRequest: 1 FLAT;
    USER authpb::User: 4 FLAT;
    ROLE authpb::Role: 2 FLAT;
    EVENT mvccpb::Event: 2 FLAT 3 FLAT;
    CHANGE raftpb::ConfChangeV2: 2 FLAT;
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use prost::encoding::encode_varint;

    use super::*;
    use crate::etcdserverpb::{InternalRaftRequest, PutRequest, TxnRequest, WatchRequest};

    const SOURCES: [(&str, &str); 12] = [
        ("etcdserverpb", include_str!("generated/etcdserverpb.rs")),
        ("health", include_str!("generated/grpc.health.v1.rs")),
        ("leasepb", include_str!("generated/leasepb.rs")),
        ("membershippb", include_str!("generated/membershippb.rs")),
        ("mvccpb", include_str!("generated/mvccpb.rs")),
        ("quorate", include_str!("generated/quorate.v1.rs")),
        ("raftpb", include_str!("generated/raftpb.rs")),
        ("snappb", include_str!("generated/snappb.rs")),
        ("walpb", include_str!("generated/walpb.rs")),
        ("authpb", include_str!("generated/authpb.rs")),
        ("v3electionpb", include_str!("generated/v3electionpb.rs")),
        ("v3lockpb", include_str!("generated/v3lockpb.rs")),
    ];

    /// Extracts the numbers and types of a message's message-typed fields from the generated code.
    fn nested_in(package: &str, message: &str) -> Vec<(u64, String)> {
        let (_, source) = SOURCES.iter().find(|(name, _)| *name == package).expect(package);
        if source.contains(&format!("pub struct {message} {{}}")) {
            return Vec::new();
        }
        let head = format!("pub struct {message} {{\n");
        let body = source.split_once(&head).expect(message).1;
        let body = body.split("\n}").next().unwrap_or_default();
        let oneof = body.split_once("oneof = \"").and_then(|(_, rest)| rest.split('"').next());
        // prost puts the variants of a oneof in a separate module.
        let variants = oneof.and_then(|path| {
            let (module, name) = path.split_once("::")?;
            let module = source.split_once(&format!("pub mod {module} {{"))?.1;
            module.split_once(&format!("pub enum {name} {{"))?.1.split("\n    }").next()
        });
        let mut found = Vec::new();
        for part in [Some(body), variants].into_iter().flatten() {
            for field in part.split("#[prost(message").skip(1) {
                let tag = field.split_once("tag = \"").expect("a tag").1;
                let number = tag.split('"').next().expect("a number").parse().expect("a number");
                let kind = field.split_once('\n').expect("its type").1;
                let kind = kind.split("#[").next().unwrap_or_default();
                let words = kind.split(|c: char| !c.is_alphanumeric() && c != '_');
                let known = ["Option", "Vec"];
                let mut named = words.filter(|word| word.starts_with(char::is_uppercase));
                // In a oneof the variant name precedes the type, so take the last capitalized word.
                let kind = named.rfind(|word| !known.contains(word));
                found.push((number, kind.expect("a type").to_owned()));
            }
        }
        found.sort();
        found
    }

    #[test]
    fn shapes_match_the_generated_code() {
        let shape_of = |name: &str| SHAPED.iter().find(|(_, known, _)| *known == name);
        for (package, message) in FLAT_MESSAGES {
            assert_eq!(nested_in(package, message), [], "{message}");
        }
        for (package, message, shape) in SHAPED {
            let expected = nested_in(package, message);
            assert!(!expected.is_empty());
            let mut fields: Vec<_> = shape.nested.iter().collect();
            fields.sort_by_key(|(number, _)| *number);
            assert_eq!(fields.len(), expected.len(), "{message}");
            for ((number, inner), (expected, kind)) in fields.into_iter().zip(expected) {
                assert_eq!(*number, expected, "{message}");
                match shape_of(&kind) {
                    Some((_, _, shape)) => {
                        assert!(std::ptr::eq(*inner, *shape), "{message} {kind}")
                    }
                    None => assert!(inner.nested.is_empty(), "{message} {kind}"),
                }
            }
        }
        let names: BTreeSet<_> = SHAPED.iter().map(|(package, name, _)| (package, name)).collect();
        assert_eq!(names.len(), SHAPED.len());
    }

    #[test]
    fn fields_that_are_not_listed_are_flat() {
        // The shapes above mark these nested messages as FLAT, so they must contain no messages.
        for (package, message) in [
            ("etcdserverpb", "Compare"),
            ("etcdserverpb", "LeaseCheckpoint"),
            ("etcdserverpb", "RequestHeader"),
            ("etcdserverpb", "InternalAuthenticateRequest"),
            ("etcdserverpb", "AuthUserChangePasswordRequest"),
            ("etcdserverpb", "WatchCreateRequest"),
            ("membershippb", "Attributes"),
            ("membershippb", "DowngradeInfoSetRequest"),
            ("authpb", "Permission"),
            ("authpb", "UserAddOptions"),
            ("raftpb", "ConfChangeSingle"),
        ] {
            assert_eq!(nested_in(package, message), [], "{message}");
        }
    }

    fn inside(field: u64, body: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        encode_varint(field << 3 | 2, &mut bytes);
        encode_varint(body.len() as u64, &mut bytes);
        bytes.extend_from_slice(body);
        bytes
    }

    #[test]
    fn deeply_nested_groups_are_rejected_in_any_field() {
        let groups = vec![b'{'; 1 << 20];
        let refused = |depth: Result<(), DepthError>| depth == Err(DepthError { max: GROUPS_MAX });
        assert!(refused(check_depth::<PutRequest>(&groups)));
        assert!(refused(check_depth::<PutRequest>(&[&[0x0a, 1, b'k'][..], &groups].concat())));
        let put_op = inside(2, &inside(2, &groups));
        assert!(refused(check_depth::<TxnRequest>(&put_op)));
        let nested = inside(3, &inside(4, &inside(1, &groups)));
        assert!(refused(check_depth::<TxnRequest>(&nested)));
        assert!(refused(check_depth::<WatchRequest>(&inside(1, &groups))));
        assert!(refused(check_depth::<InternalRaftRequest>(&inside(6, &put_op))));
        assert!(refused(check_depth::<raftpb::Snapshot>(&inside(2, &inside(1, &groups)))));
        // A malformed nested message must not hide the fields after it from the scan.
        let hidden = [&inside(2, &[0xff])[..], &put_op].concat();
        assert!(refused(check_depth::<TxnRequest>(&hidden)));
        // The value of a put may contain any bytes, and a well-formed group is skipped.
        let put = [inside(2, &groups), vec![0x7b, 0x08, 1, 0x7c], inside(1, b"k")].concat();
        let put: PutRequest = decode(&put[..]).expect("a put");
        assert_eq!((put.key.len(), put.value.len()), (1, 1 << 20));
    }

    #[test]
    fn the_bounds_are_exact() {
        let groups = |count: usize| [vec![b'{'; count], vec![b'|'; count]].concat();
        assert_eq!(decode(&groups(GROUPS_MAX)[..]), Ok(PutRequest::default()));
        let refused = DecodeError::Depth(DepthError { max: GROUPS_MAX });
        assert_eq!(decode::<PutRequest>(&groups(GROUPS_MAX + 1)[..]), Err(refused));
        // Transactions are at odd levels, and operations at even levels.
        let levels = |count: usize| {
            (1..count)
                .rev()
                .fold(Vec::new(), |inner, level| inside(if level % 2 == 1 { 2 } else { 4 }, &inner))
        };
        assert!(decode::<TxnRequest>(&levels(LEVELS_MAX)[..]).is_ok());
        let refused = Err(DepthError { max: LEVELS_MAX });
        assert_eq!(check_depth::<TxnRequest>(&levels(LEVELS_MAX + 1)), refused);
    }
}
