//! Simulated connections between members. They use the real peer codec, and split its bytes.
//!
//! ```text
//!  message ─► (lost, repeated, held back) ─► AppEncoder / MessageEncoder ─► bytes
//!  bytes ─► (delayed; a broken connection loses what is under way) ─► decoder ─► message
//! ```
//!
//! *Invariants.* 1. As with TCP, the bytes of a stream arrive in order unless the connection
//! breaks. Only whole messages are lost, repeated or reordered, before they are encoded; a
//! reordered message travels on the pipeline. 2. After a break, both ends start afresh.
//!
//! *Absent.* The HTTP around the streams, and probing: `peer`'s own tests.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{MemberId, Moment, Rng};
use bytes::BytesMut;
use peer::codec::{AppDecoder, AppEncoder, MessageDecoder, MessageEncoder};
use prost::Message as _;
use proto::raftpb::{Message, MessageType};

/// The channel that carries a message between two members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Channel {
    /// The stream for append messages.
    App,
    /// The stream for all other messages.
    Message,
    /// A separate request for a single message, like rafthttp's pipeline.
    Post,
}

/// One direction between two members.
struct Link {
    /// The connection's sequence number. Packets of an earlier connection are dropped.
    connection: u64,
    app_encoder: AppEncoder,
    app_decoder: AppDecoder,
    message_decoder: MessageDecoder,
    /// When the last bytes of each stream arrive.
    arrives: [Moment; 2],
    /// Until when the bandwidth is taken by earlier entries and snapshots.
    busy_until: Moment,
}

impl Link {
    fn new(from: MemberId, to: MemberId, connection: u64) -> Self {
        Self {
            connection,
            app_encoder: AppEncoder::new(),
            app_decoder: AppDecoder::new(to, from),
            message_decoder: MessageDecoder::new(),
            arrives: [Moment::default(); 2],
            busy_until: Moment::default(),
        }
    }
}

/// Encoded bytes in transit.
#[derive(Debug, Clone)]
pub(crate) struct Packet {
    /// The channel that carries the packet.
    pub(crate) channel: Channel,
    connection: u64,
    bytes: BytesMut,
}

/// The connections between all members.
#[derive(Default)]
pub(crate) struct Links {
    links: BTreeMap<(MemberId, MemberId), Link>,
    connections: u64,
}

impl Links {
    fn link(&mut self, from: MemberId, to: MemberId) -> &mut Link {
        let connections = &mut self.connections;
        self.links.entry((from, to)).or_insert_with(|| {
            *connections += 1;
            Link::new(from, to, *connections)
        })
    }

    /// Takes a link's bandwidth for `time` after all earlier transfers, and returns the end.
    pub(crate) fn occupy(
        &mut self,
        from: MemberId,
        to: MemberId,
        now: Moment,
        time: Duration,
    ) -> Moment {
        let link = self.link(from, to);
        link.busy_until = link.busy_until.max(now) + time;
        link.busy_until
    }

    /// Frees a link's bandwidth.
    pub(crate) fn vacate(&mut self, from: MemberId, to: MemberId) {
        self.link(from, to).busy_until = Moment::default();
    }

    /// Until when a member is sending entries or snapshots.
    pub(crate) fn busy_until(&self, from: MemberId) -> Moment {
        let own = self.links.range((from, MemberId(0))..=(from, MemberId(u64::MAX)));
        own.map(|(_, link)| link.busy_until).max().unwrap_or_default()
    }

    /// Encodes a message. It arrives at `earliest`, but not before earlier messages of its stream.
    pub(crate) fn send(
        &mut self,
        from: MemberId,
        to: MemberId,
        message: &Message,
        earliest: Moment,
    ) -> (Moment, Packet) {
        let link = self.link(from, to);
        let mut bytes = BytesMut::new();
        let channel = match message.r#type() {
            MessageType::MsgApp => {
                link.app_encoder.encode(message, &mut bytes);
                Channel::App
            }
            _ => {
                MessageEncoder.encode(message, &mut bytes);
                Channel::Message
            }
        };
        let last = &mut link.arrives[channel as usize];
        *last = earliest.max(*last);
        (*last, Packet { channel, connection: link.connection, bytes })
    }

    /// Encodes a message for the pipeline, where it may be reordered with other messages.
    pub(crate) fn send_apart(
        &mut self,
        from: MemberId,
        to: MemberId,
        message: &Message,
        arrives: Moment,
    ) -> (Moment, Packet) {
        let connection = self.link(from, to).connection;
        let mut bytes = BytesMut::new();
        message.encode_raw(&mut bytes);
        (arrives, Packet { channel: Channel::Post, connection, bytes })
    }

    /// Decodes a packet, split at a random point. Returns nothing if the connection has broken.
    ///
    /// # Panics
    /// If the packet cannot be decoded.
    pub(crate) fn arrive(
        &mut self,
        from: MemberId,
        to: MemberId,
        packet: &Packet,
        rng: &mut Rng,
    ) -> Vec<Message> {
        let mut messages = Vec::new();
        let Some(link) = self.links.get_mut(&(from, to)) else { return messages };
        if link.connection != packet.connection {
            return messages;
        }
        if packet.channel == Channel::Post {
            let decoded = peer::codec::decode(packet.bytes.clone().freeze());
            let message = decoded
                .unwrap_or_else(|error| panic!("{from} sent {to} an invalid message: {error}"));
            messages.push(message);
            return messages;
        }
        let cut = rng.below(packet.bytes.len() as u64 + 1);
        let (head, tail) = packet.bytes.split_at(usize::try_from(cut).unwrap_or(0));
        for mut piece in [head, tail] {
            loop {
                let decoded = match packet.channel {
                    Channel::App => link.app_decoder.decode(&mut piece),
                    Channel::Message | Channel::Post => link.message_decoder.decode(&mut piece),
                };
                match decoded {
                    Ok(Some(message)) => messages.push(message),
                    Ok(None) => break,
                    Err(error) => panic!("{from} sent {to} an invalid message: {error}"),
                }
            }
        }
        messages
    }

    /// Breaks the connection in both directions.
    pub(crate) fn reset(&mut self, one: MemberId, other: MemberId) {
        self.links.remove(&(one, other));
        self.links.remove(&(other, one));
    }

    /// Breaks all connections of a member.
    pub(crate) fn reset_all(&mut self, member: MemberId) {
        self.links.retain(|(from, to), _| *from != member && *to != member);
    }
}
