//! The wire format of a [`PeerFrame`]: a header, and a body in bincode 2's standard format as wincode writes it.
//!
//! ```text
//!   major u8 | type u8 | version u16 LE | length u32 LE | body (length bytes)
//! ```
//! A new field requires a new version of its type; both are read for one release. Another major number means that two
//! nodes cannot communicate. Unknown types and versions are skipped and counted, so that a newer peer may send more.

mod copy_notes;
mod interest;
mod message;
mod origin;
mod overtaking;
mod retained;

use std::sync::Arc;

use bytes::Bytes;
use outpost_model::{Hlc, Message, NodeId, TopicFilter, topic};
use wincode::config::Configuration;
use wincode::{SchemaRead, SchemaWrite};

use self::message::{MessageBody, message, message_body};
use crate::frame::{
    EVENT_SHARES_MAX, EventTarget, GroupNote, Hello, PeerFrame, PreviousStore, RetainedEntry,
    StateEntry,
};

/// First byte of each frame.
pub const MAJOR: u8 = 1;
/// Bytes before the body.
pub const HEADER_BYTES: usize = 8;
/// Longest body. Lower: large messages and shadows do not reach other nodes; higher: a peer can occupy that much
/// memory per lane.
pub const BODY_BYTES_MAX: usize = 4 << 20;
/// User properties in a message; MQTT clients rarely send ten.
pub const USER_PROPERTIES_MAX: usize = 1024;

const VERSION: u16 = 1;
/// Interest and events that name share groups.
const VERSION_SHARED: u16 = 2;
/// Events with a part of a session.
const VERSION_SESSION: u16 = 3;
const CONFIG: WireConfig = Configuration::default().with_varint_encoding();
type WireConfig = Configuration<
    true,
    { 4 << 20 },
    wincode::len::BincodeLen,
    wincode::int_encoding::LittleEndian,
    wincode::int_encoding::VarInt,
>;

/// An invalid frame.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// An unknown major version.
    #[error("the frame has major version {0}, this node supports {MAJOR}")]
    Major(u8),
    /// Longer than [`BODY_BYTES_MAX`].
    #[error("the frame has {0} bytes, more than {BODY_BYTES_MAX}")]
    TooLarge(usize),
    /// The body does not follow the format.
    #[error("the body of a frame of type {kind} cannot be read: {why}")]
    Body { kind: u8, why: String },
    /// The body is well-formed but has an invalid value.
    #[error("a frame of type {kind} has an invalid {field}")]
    Invalid { kind: u8, field: &'static str },
}

/// The header of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// Frame type.
    pub kind: u8,
    /// Version of the body.
    pub version: u16,
    /// Length of the body.
    pub length: usize,
}

const HELLO: u8 = 1;
const INTEREST_ALL: u8 = 2;
const INTEREST_ADD: u8 = 3;
const INTEREST_REMOVE: u8 = 4;
const INTEREST_CHECK: u8 = 50;
const INTEREST_STORED: u8 = 51;
const INTEREST_VERSIONS: u8 = 52;
const INTEREST_FILTERS: u8 = 53;
const SHADOW_TOPICS: u8 = 54;
const EVENT: u8 = 5;
const EVENT_ACK: u8 = 6;
const RETAINED: u8 = 7;
const SHADOW: u8 = 8;
const RETAINED_SEEN: u8 = 9;
const STATE_HELLO: u8 = 10;
const STATE: u8 = 11;
const STATE_SEEN: u8 = 12;
const BARRIER: u8 = 13;
const BARRIER_PASSED: u8 = 14;
const EARLIER: u8 = 15;
const FORMER_STORE: u8 = 55;
/// A revocation list, handled by the link.
pub const EVICTION: u8 = 30;
/// These three are handled by the link.
pub const PROCESS: u8 = 16;
pub const DUPLICATE: u8 = 17;
pub const PROTOCOL: u8 = 22;
const CLOCK: u8 = 18;
const STATE_COMPLETE: u8 = 70;
const MOVE_DELAYED: u8 = 71;
const GAPS: u8 = 73;
const SHARES_SUBSCRIPTIONS: u8 = 72;
const SHARES_BACKLOGS: u8 = 74;
const GROUP_WAITING: u8 = 75;
const GROUP_ROOM: u8 = 76;
const GROUP_OVERSIZED: u8 = 77;
const GROUP_ROOM_FOR: u8 = 78;
const TOPIC_CURSORS: u8 = 24;
/// Has the versions and bodies of [`EVENT`].
const EVENT_AHEAD: u8 = 25;
const AHEAD_ACK: u8 = 26;
const REGISTRY: u8 = 40;
const RULE_ROLES: u8 = 80;
const QUERY: u8 = 41;
const FIRMWARE: u8 = 42;
const HEALTH: u8 = 90;
const KEYED: u8 = 81;

#[derive(SchemaWrite, SchemaRead)]
struct HelloBody {
    store_id: u64,
    your_store_id: u64,
    events_seen: u64,
    retained_seen: u64,
}

#[derive(SchemaWrite, SchemaRead)]
struct EarlierBody {
    node: u64,
    store_id: u64,
    events: u64,
    stamp: u64,
}

#[derive(SchemaWrite, SchemaRead)]
struct EventBody<'a> {
    seq: u64,
    message: MessageBody<'a>,
}

#[derive(SchemaWrite, SchemaRead)]
struct SharedEventBody<'a> {
    event: EventBody<'a>,
    groups: Vec<&'a str>,
    hops: u8,
}

#[derive(SchemaWrite, SchemaRead)]
struct SessionEventBody<'a> {
    event: EventBody<'a>,
    session: &'a [u8],
}

#[derive(SchemaWrite, SchemaRead)]
struct StateBody<'a> {
    change_seq: u64,
    key: &'a str,
    stamp: u64,
    node: u64,
    value: Option<&'a [u8]>,
}

#[derive(SchemaWrite, SchemaRead)]
struct RetainedBody<'a> {
    change_seq: u64,
    topic: &'a str,
    stamp: u64,
    node: u64,
    message: Option<MessageBody<'a>>,
}

/// Encodes a frame with its header.
///
/// # Errors
/// [`FrameError::TooLarge`] when the body exceeds [`BODY_BYTES_MAX`].
pub fn encode(frame: &PeerFrame) -> Result<Bytes, FrameError> {
    match frame {
        PeerFrame::Hello(hello) => {
            let &Hello { store_id, your_store_id, events_seen, retained_seen } = hello;
            written(HELLO, &HelloBody { store_id, your_store_id, events_seen, retained_seen })
        }
        PeerFrame::PreviousStore(earlier) => {
            let &PreviousStore { node: NodeId(node), store_id, events, stamp: Hlc(stamp) } =
                earlier;
            written(EARLIER, &EarlierBody { node, store_id, events, stamp })
        }
        &PeerFrame::FormerStore { store_id, events_seen } => {
            written(FORMER_STORE, &(store_id, events_seen))
        }
        &PeerFrame::Clock { ms, ages_ms } => written(CLOCK, &(ms, ages_ms)),
        PeerFrame::InterestAll(all) => interest::written_list(INTEREST_ALL, all),
        PeerFrame::InterestAdd(more) => interest::written_list(INTEREST_ADD, more),
        PeerFrame::InterestRemove(gone) => {
            written(INTEREST_REMOVE, &gone.iter().map(String::as_str).collect::<Vec<&str>>())
        }
        PeerFrame::InterestSync(sync) => interest::written_sync(sync),
        PeerFrame::Event { seq, message, target } => {
            written_event(EVENT, *seq, message, target.as_deref())
        }
        PeerFrame::EventAhead { seq, message, target } => {
            written_event(EVENT_AHEAD, *seq, message, target.as_deref())
        }
        PeerFrame::AheadAck { count } => written(AHEAD_ACK, count),
        PeerFrame::TopicCursors(cursors) => overtaking::written_cursors(cursors),
        PeerFrame::EventAck { seq } => written(EVENT_ACK, seq),
        PeerFrame::Retained { change_seq, entry } => {
            let origin = entry.message.as_deref().and_then(origin::value_of);
            let message = entry.message.as_deref().map(|it| message_body(it, origin.as_deref()));
            let stamp = entry.stamp.0;
            let node = entry.node.0;
            written(
                RETAINED,
                &RetainedBody {
                    change_seq: *change_seq,
                    topic: &entry.topic,
                    stamp,
                    node,
                    message,
                },
            )
        }
        PeerFrame::RetainedNote(note) => retained::encode(note),
        PeerFrame::RetainedSeen { change_seq } => written(RETAINED_SEEN, change_seq),
        PeerFrame::StateHello { change_seq } => written(STATE_HELLO, change_seq),
        PeerFrame::State { change_seq, entry } => {
            let StateEntry { key, stamp, node, value } = entry;
            let change_seq = *change_seq;
            let stamp = stamp.0;
            let node = node.0;
            written(STATE, &StateBody { change_seq, key, stamp, node, value: value.as_deref() })
        }
        PeerFrame::StateSeen { change_seq } => written(STATE_SEEN, change_seq),
        PeerFrame::StateComplete => raw(STATE_COMPLETE, &[]),
        PeerFrame::MoveDelayed => raw(MOVE_DELAYED, &[]),
        PeerFrame::Gaps(gaps) => written(GAPS, &(gaps.first, gaps.last, gaps.end)),
        PeerFrame::SharesSubscriptions => raw(SHARES_SUBSCRIPTIONS, &[]),
        PeerFrame::SharesBacklogs { is_stalled } => written(SHARES_BACKLOGS, is_stalled),
        PeerFrame::Group(GroupNote::Waiting { group, has_member }) => {
            written(GROUP_WAITING, &(group.as_str(), *has_member))
        }
        PeerFrame::Group(GroupNote::Room { group, count }) => {
            written(GROUP_ROOM, &(group.as_str(), *count))
        }
        PeerFrame::Group(GroupNote::Oversized { group, bytes }) => {
            written(GROUP_OVERSIZED, &(group.as_str(), *bytes))
        }
        PeerFrame::Group(GroupNote::RoomFor { group, bytes_max, count }) => {
            written(GROUP_ROOM_FOR, &(group.as_str(), *bytes_max, *count))
        }
        PeerFrame::Barrier { number } => written(BARRIER, number),
        PeerFrame::BarrierPassed { number } => written(BARRIER_PASSED, number),
        PeerFrame::CopyNote(note) => copy_notes::encode(note),
        PeerFrame::Shadow(bytes) => raw(SHADOW, bytes),
        PeerFrame::Registry(bytes) => raw(REGISTRY, bytes),
        PeerFrame::RuleRoles(bytes) => raw(RULE_ROLES, bytes),
        PeerFrame::Query(bytes) => raw(QUERY, bytes),
        PeerFrame::Firmware(bytes) => raw(FIRMWARE, bytes),
        PeerFrame::Health(bytes) => raw(HEALTH, bytes),
        PeerFrame::Keyed(bytes) => raw(KEYED, bytes),
    }
}

/// Whether an encoded frame is an event with the number 0, which its origin does not keep.
pub fn is_transient(frame: &[u8]) -> bool {
    frame.get(1) == Some(&EVENT) && frame.get(HEADER_BYTES) == Some(&0)
}

/// Splits an encoded frame into header and body.
pub fn split(frame: &Bytes) -> Result<(Header, Bytes), FrameError> {
    let invalid = FrameError::Invalid { kind: 0, field: "length" };
    let header = decode_header(*frame.first_chunk().ok_or(invalid.clone())?)?;
    let body = frame.slice(HEADER_BYTES..);
    if body.len() == header.length { Ok((header, body)) } else { Err(invalid) }
}

/// Decodes a header.
///
/// # Errors
/// For another major version or a body above the limit: the stream cannot be read any further.
pub fn decode_header(bytes: [u8; HEADER_BYTES]) -> Result<Header, FrameError> {
    let [major, kind, v0, v1, length @ ..] = bytes;
    let length = u32::from_le_bytes(length) as usize;
    if major != MAJOR {
        return Err(FrameError::Major(major));
    }
    if length > BODY_BYTES_MAX {
        return Err(FrameError::TooLarge(length));
    }
    Ok(Header { kind, version: u16::from_le_bytes([v0, v1]), length })
}

/// Decodes a body; the payload shares its bytes. `None` for a newer type or version.
///
/// # Errors
/// [`FrameError`] for a malformed body, or an invalid topic, filter or value.
pub fn decode_body(header: Header, body: &Bytes) -> Result<Option<PeerFrame>, FrameError> {
    let kind = header.kind;
    match (header.version, kind) {
        (_, EVENT_AHEAD) => return overtaking::event(header, body),
        (VERSION_SHARED, _) => return shared_body(kind, body),
        (VERSION_SESSION, EVENT) => return session_event(kind, body).map(Some),
        _ => {}
    }
    if header.version != VERSION {
        return Ok(None);
    }
    Ok(Some(match kind {
        HELLO => {
            let HelloBody { store_id, your_store_id, events_seen, retained_seen } =
                read(kind, body)?;
            PeerFrame::Hello(Hello { store_id, your_store_id, events_seen, retained_seen })
        }
        EARLIER => {
            let EarlierBody { node, store_id, events, stamp } = read(kind, body)?;
            let node = NodeId(node);
            let stamp = Hlc(stamp);
            PeerFrame::PreviousStore(PreviousStore { node, store_id, events, stamp })
        }
        FORMER_STORE => {
            let (store_id, events_seen) = read(kind, body)?;
            PeerFrame::FormerStore { store_id, events_seen }
        }
        INTEREST_ALL => PeerFrame::InterestAll(interest::list(kind, body)?),
        INTEREST_ADD => PeerFrame::InterestAdd(interest::list(kind, body)?),
        INTEREST_REMOVE => {
            let gone: Vec<&str> = read(kind, body)?;
            PeerFrame::InterestRemove(gone.into_iter().map(str::to_owned).collect())
        }
        INTEREST_CHECK..=SHADOW_TOPICS => PeerFrame::InterestSync(interest::sync(kind, body)?),
        EVENT => {
            let EventBody { seq, message: written } = read(kind, body)?;
            let message = Arc::new(message(kind, body, written)?);
            PeerFrame::Event { seq, message, target: None }
        }
        CLOCK => {
            let (ms, ages_ms) = read(kind, body)?;
            PeerFrame::Clock { ms, ages_ms }
        }
        EVENT_ACK => PeerFrame::EventAck { seq: read(kind, body)? },
        AHEAD_ACK => PeerFrame::AheadAck { count: read(kind, body)? },
        TOPIC_CURSORS => overtaking::cursors(body)?,
        RETAINED => retained(kind, body)?,
        retained::REMOVALS..=retained::FIRST_WRITE => retained::frame(kind, body)?,
        RETAINED_SEEN => PeerFrame::RetainedSeen { change_seq: read(kind, body)? },
        STATE_HELLO => PeerFrame::StateHello { change_seq: read(kind, body)? },
        STATE => state(kind, body)?,
        STATE_SEEN => PeerFrame::StateSeen { change_seq: read(kind, body)? },
        STATE_COMPLETE => PeerFrame::StateComplete,
        MOVE_DELAYED => PeerFrame::MoveDelayed,
        GAPS => {
            let (first, last, end) = read(kind, body)?;
            PeerFrame::Gaps(crate::receipts::Gaps { first, last, end })
        }
        SHARES_SUBSCRIPTIONS => PeerFrame::SharesSubscriptions,
        SHARES_BACKLOGS => PeerFrame::SharesBacklogs { is_stalled: read(kind, body)? },
        GROUP_WAITING => {
            let (group, has_member): (&str, _) = read(kind, body)?;
            PeerFrame::Group(GroupNote::Waiting { group: group.to_owned(), has_member })
        }
        GROUP_ROOM => {
            let (group, count): (&str, _) = read(kind, body)?;
            PeerFrame::Group(GroupNote::Room { group: group.to_owned(), count })
        }
        GROUP_OVERSIZED => {
            let (group, bytes): (&str, _) = read(kind, body)?;
            PeerFrame::Group(GroupNote::Oversized { group: group.to_owned(), bytes })
        }
        GROUP_ROOM_FOR => {
            let (group, bytes_max, count): (&str, _, _) = read(kind, body)?;
            PeerFrame::Group(GroupNote::RoomFor { group: group.to_owned(), bytes_max, count })
        }
        BARRIER => PeerFrame::Barrier { number: read(kind, body)? },
        BARRIER_PASSED => PeerFrame::BarrierPassed { number: read(kind, body)? },
        copy_notes::COPY_NOTE => return Ok(copy_notes::decode(body)?.map(PeerFrame::CopyNote)),
        SHADOW => PeerFrame::Shadow(body.clone()),
        REGISTRY => PeerFrame::Registry(body.clone()),
        RULE_ROLES => PeerFrame::RuleRoles(body.clone()),
        QUERY => PeerFrame::Query(body.clone()),
        FIRMWARE => PeerFrame::Firmware(body.clone()),
        HEALTH => PeerFrame::Health(body.clone()),
        KEYED => PeerFrame::Keyed(body.clone()),
        _ => return Ok(None),
    }))
}

/// Encodes a value without a header, for protocols with their own.
///
/// # Errors
/// The value exceeds the size limit.
pub fn write_plain<T: SchemaWrite<WireConfig, Src = T>>(value: &T) -> Result<Vec<u8>, FrameError> {
    wincode::config::serialize(value, CONFIG)
        .map_err(|error| FrameError::Body { kind: 0, why: error.to_string() })
}

/// Decodes the output of [`write_plain`]; nothing may follow.
///
/// # Errors
/// The bytes are malformed.
pub fn read_plain<'a, T: SchemaRead<'a, WireConfig, Dst = T>>(
    bytes: &'a [u8],
) -> Result<T, FrameError> {
    read(0, bytes)
}

fn written<T: SchemaWrite<WireConfig, Src = T>>(kind: u8, body: &T) -> Result<Bytes, FrameError> {
    written_as(kind, VERSION, body)
}

fn written_as<T: SchemaWrite<WireConfig, Src = T>>(
    kind: u8,
    version: u16,
    body: &T,
) -> Result<Bytes, FrameError> {
    let failed = |error: wincode::WriteError| FrameError::Body { kind, why: error.to_string() };
    let size = wincode::config::serialized_size(body, CONFIG).map_err(failed)? as usize;
    let mut bytes = header_bytes(kind, version, size)?;
    wincode::config::serialize_into(&mut bytes, body, CONFIG).map_err(failed)?;
    Ok(bytes.into())
}

/// Puts a header before a body.
///
/// # Errors
/// The body exceeds [`BODY_BYTES_MAX`].
pub fn raw(kind: u8, body: &[u8]) -> Result<Bytes, FrameError> {
    let mut bytes = header_bytes(kind, VERSION, body.len())?;
    bytes.extend_from_slice(body);
    Ok(bytes.into())
}

fn header_bytes(kind: u8, version: u16, length: usize) -> Result<Vec<u8>, FrameError> {
    if length > BODY_BYTES_MAX {
        return Err(FrameError::TooLarge(length));
    }
    let mut bytes = Vec::with_capacity(HEADER_BYTES + length);
    bytes.extend_from_slice(&[MAJOR, kind]);
    bytes.extend_from_slice(&version.to_le_bytes());
    bytes.extend_from_slice(&(length as u32).to_le_bytes());
    Ok(bytes)
}

fn written_event(
    kind: u8,
    seq: u64,
    message: &Message,
    target: Option<&EventTarget>,
) -> Result<Bytes, FrameError> {
    let origin = origin::value_of(message);
    let event = EventBody { seq, message: message_body(message, origin.as_deref()) };
    let Some(target) = target else { return written(kind, &event) };
    if let Some(session) = &target.session {
        return written_as(kind, VERSION_SESSION, &SessionEventBody { event, session });
    }
    let groups = target.groups.iter().map(String::as_str).collect();
    written_as(kind, VERSION_SHARED, &SharedEventBody { event, groups, hops: target.hops })
}

fn read<'a, T: SchemaRead<'a, WireConfig, Dst = T>>(
    kind: u8,
    body: &'a [u8],
) -> Result<T, FrameError> {
    wincode::config::deserialize_exact(body, CONFIG)
        .map_err(|error| FrameError::Body { kind, why: error.to_string() })
}

fn shared_body(kind: u8, body: &Bytes) -> Result<Option<PeerFrame>, FrameError> {
    let invalid = |field| FrameError::Invalid { kind, field };
    Ok(Some(match kind {
        INTEREST_ALL => PeerFrame::InterestAll(interest::shared_list(kind, body)?),
        INTEREST_ADD => PeerFrame::InterestAdd(interest::shared_list(kind, body)?),
        EVENT => {
            let SharedEventBody { event, groups, hops } = read(kind, body)?;
            let is_group = |name: &&str| {
                TopicFilter::new(*name).is_ok_and(|filter| filter.share_group().is_some())
            };
            if groups.len() > EVENT_SHARES_MAX || !groups.iter().all(is_group) {
                return Err(invalid("share group"));
            }
            let groups = groups.into_iter().map(str::to_owned).collect();
            PeerFrame::Event {
                seq: event.seq,
                message: Arc::new(message(kind, body, event.message)?),
                target: Some(Arc::new(EventTarget { groups, hops, session: None })),
            }
        }
        _ => return Ok(None),
    }))
}

fn session_event(kind: u8, body: &Bytes) -> Result<PeerFrame, FrameError> {
    let SessionEventBody { event, session } = read(kind, body)?;
    let session = Some(body.slice_ref(session));
    let message = Arc::new(message(kind, body, event.message)?);
    let target = Some(Arc::new(EventTarget { session, ..EventTarget::default() }));
    Ok(PeerFrame::Event { seq: event.seq, message, target })
}

fn state(kind: u8, body: &Bytes) -> Result<PeerFrame, FrameError> {
    let StateBody { change_seq, key, stamp, node, value } = read(kind, body)?;
    let value = value.map(Bytes::copy_from_slice);
    let key = key.to_owned();
    let stamp = Hlc(stamp);
    let node = NodeId(node);
    Ok(PeerFrame::State { change_seq, entry: StateEntry { key, stamp, node, value } })
}

fn retained(kind: u8, body: &Bytes) -> Result<PeerFrame, FrameError> {
    let RetainedBody { change_seq, topic: name, stamp, node, message: written } = read(kind, body)?;
    topic::check_name(name).map_err(|_| FrameError::Invalid { kind, field: "topic" })?;
    let message = written.map(|written| message(kind, body, written)).transpose()?;
    if message.as_ref().is_some_and(|message| message.topic != name) {
        return Err(FrameError::Invalid { kind, field: "topic of the message" });
    }
    let stamp = Hlc(stamp);
    let node = NodeId(node);
    Ok(PeerFrame::Retained {
        change_seq,
        entry: RetainedEntry {
            topic: name.to_owned(),
            stamp,
            node,
            message: message.map(Arc::new),
        },
    })
}

#[cfg(test)]
mod tests;
