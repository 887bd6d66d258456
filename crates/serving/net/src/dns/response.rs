//! Decides what a name server's response means. hickory decodes the header and each record.
//!
//! *Invariants.* As in Go, only the parts that a lookup needs must be valid: the header, the
//! question and, unless the query is repeated over TCP, the answers.

use hickory_proto::op::{Header, Message, MessageType, ResponseCode};
use hickory_proto::rr::{RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinDecodable as _, BinDecoder};

/// Why a server gave no usable response. The texts are Go's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Failure {
    #[error("i/o timeout")]
    Timeout,
    #[error("server misbehaving")]
    Misbehaving,
    #[error("lame referral")]
    Referral,
    #[error("cannot unmarshal DNS message")]
    Malformed,
    #[error("{0}")]
    Transport(String),
}

/// The response to a query.
pub(super) struct Response {
    pub(super) is_truncated: bool,
    /// The answers of the requested type.
    pub(super) records: Result<Vec<RData>, Failure>,
}

impl Response {
    /// Returns `None` unless `bytes` are a response to `request`.
    pub(super) fn read(bytes: &[u8], request: &Message) -> Option<Self> {
        let mut decoder = BinDecoder::new(bytes);
        let header = Header::read(&mut decoder).ok()?;
        if header.id != request.id || header.message_type != MessageType::Response {
            return None;
        }
        let queries = Message::read_queries(&mut decoder, header.counts.queries.into()).ok()?;
        let records = match header.response_code {
            ResponseCode::NoError => {
                answers(&header, &mut decoder, request.queries.first()?.query_type())
            }
            ResponseCode::NXDomain => Ok(Vec::new()),
            _ => Err(Failure::Misbehaving),
        };
        // Some servers do not repeat a question that they refuse.
        let is_refusal = queries.is_empty() && records == Err(Failure::Misbehaving);
        (is_refusal || queries == request.queries)
            .then_some(Self { is_truncated: header.truncation, records })
    }
}

fn answers(
    header: &Header,
    decoder: &mut BinDecoder<'_>,
    kind: RecordType,
) -> Result<Vec<RData>, Failure> {
    if header.counts.answers == 0 && is_referral(header, decoder) {
        return Err(Failure::Referral);
    }
    let all = (0..header.counts.answers).map(|_| Record::read(decoder).map(|record| record.data));
    let mut all = all.collect::<Result<Vec<_>, _>>().or(Err(Failure::Malformed))?;
    all.retain(|data| data.record_type() == kind);
    Ok(all)
}

/// Whether a response without answers means "ask another server" instead of "no such records".
fn is_referral(header: &Header, decoder: &mut BinDecoder<'_>) -> bool {
    let authorities = (0..header.counts.authorities).map_while(|_| Record::read(decoder).ok());
    let kinds = Vec::from_iter(authorities.map(|record| record.record_type()));
    let is_lame =
        !header.authoritative && !header.recursion_available && header.counts.additionals == 0;
    is_lame || kinds.contains(&RecordType::NS) && !kinds.contains(&RecordType::SOA)
}
