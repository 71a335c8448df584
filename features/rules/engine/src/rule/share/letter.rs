//! An entry of a feed on its way to the runner. The runner reads all entries as those of other nodes, by the job's time, so that
//! the state means the same at each keeper.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minicbor::bytes::ByteSlice;
use minicbor::{Decode, Encode};
use outpost_actors::record;
use outpost_actors::shard::FeedEntry;
use outpost_keyed::{Accepted, Waiting, decode, encode};
use outpost_model::node_time::{Observed, Stamp, whole_ms};
use outpost_model::{NodeId, Time, topic};

/// Dates of two members within this count as equal, so that each runner puts a message into the same window.
const EQUAL_MS: u64 = 2_000;

#[derive(Debug, Encode, Decode)]
struct Letter<'a> {
    /// As [`record::encode_message`] writes it.
    #[b(0)]
    message: &'a ByteSlice,
    #[b(1)]
    client_id: Option<&'a str>,
    #[b(2)]
    user: Option<&'a str>,
    #[b(3)]
    lineage: &'a ByteSlice,
    #[n(4)]
    remote: Option<SocketAddr>,
    /// The leaf that has accepted the message.
    #[n(5)]
    source: Option<u64>,
    #[n(6)]
    wall_ms: u64,
    #[n(7)]
    is_time_uncertain: bool,
    /// The arrival in the sender's feed, as a date and as a stamp.
    #[n(8)]
    arrived_ms: u64,
    #[n(9)]
    arrived: Stamp,
}

/// The clocks of the runner.
#[derive(Debug, Clone, Copy)]
pub(super) struct Clocks {
    /// Its stamp and its observed time are the job's time.
    pub job: Time,
    pub stamp: Stamp,
    /// The lead of the sender's stamps, if it is known.
    pub ahead_ms: Option<i64>,
}

/// An entry that `is_skipped` has no body, and only moves the marks.
pub(super) fn seal(entry: &FeedEntry, is_skipped: bool, time: Time) -> Accepted {
    let arrived_ms = entry.arrived_ms.unwrap_or(entry.wall_ms).min(time.date.unix_ms());
    let age_ms = time.date.unix_ms() - arrived_ms;
    let body = || {
        encode(&Letter {
            message: (&record::encode_message(&entry.message)[..]).into(),
            client_id: entry.client_id.as_deref(),
            user: entry.user.as_deref(),
            lineage: (&entry.lineage[..]).into(),
            remote: entry.remote,
            source: entry.arrived_ms.and(entry.source).map(|node| node.0),
            wall_ms: entry.wall_ms,
            is_time_uncertain: entry.is_time_uncertain,
            arrived_ms,
            arrived: time.stamp - Duration::from_millis(age_ms),
        })
    };
    Accepted { seq: entry.seq, age_ms, body: if is_skipped { Vec::new() } else { body() } }
}

/// `None`: the entry is skipped. The error says how the entry is damaged.
pub(super) fn open(waiting: Waiting<'_>, clocks: Clocks) -> Result<Option<FeedEntry>, String> {
    if waiting.entry.body.is_empty() {
        return Ok(None);
    }
    let letter: Letter<'_> =
        decode("an entry", &waiting.entry.body).map_err(|why| why.to_string())?;
    let mut message = record::decode_message(letter.message).map_err(|why| why.to_string())?;
    topic::check_name(&message.topic).map_err(|why| why.to_string())?;
    // The job's own measure lacks the time on the line.
    let age = match clocks.ahead_ms {
        Some(ms) => clocks.stamp - Stamp::from_ms(letter.arrived.ms().saturating_sub_signed(ms)),
        None => clocks.job.stamp - Stamp::from_ms(waiting.accepted_ms),
    };
    let stamp = clocks.job.stamp - age;
    let arrived_ms = clocks.job.date.unix_ms().saturating_sub(whole_ms(age));
    message.accepted_wall_ms =
        (stamp - (letter.arrived - Stamp::from_ms(message.accepted_wall_ms))).ms();
    let is_equal = arrived_ms.abs_diff(letter.arrived_ms) <= EQUAL_MS;
    let waited_ms = letter.arrived_ms.saturating_sub(letter.wall_ms);
    Ok(Some(FeedEntry {
        seq: 0,
        wall_ms: if is_equal { letter.wall_ms } else { arrived_ms.saturating_sub(waited_ms) },
        is_time_uncertain: letter.is_time_uncertain || !is_equal && clocks.job.date.is_uncertain(),
        shift_ms: 0,
        arrived_ms: Some(arrived_ms),
        observed: Some(Observed::from_ms(stamp.ms())),
        stamp: Some(stamp),
        source: Some(letter.source.map_or(waiting.source, NodeId)),
        message: Arc::new(message),
        client_id: letter.client_id.map(Into::into),
        user: letter.user.map(Into::into),
        remote: letter.remote,
        lineage: Bytes::copy_from_slice(letter.lineage),
    }))
}

#[cfg(test)]
mod tests {
    use outpost_keyed::Entry;

    use super::*;

    #[test]
    fn a_damaged_entry_differs_from_a_skipped_one() {
        let open_body = |body: &[u8]| {
            let bytes = encode(&(1, 1, 0, false, <&ByteSlice>::from(body)));
            let entry: Entry = decode("an entry", &bytes).unwrap();
            let job = Time::undisturbed(1_000);
            let waiting = Waiting { source: NodeId(1), accepted_ms: 0, entry: &entry };
            open(waiting, Clocks { job, stamp: job.stamp, ahead_ms: None }).map(|it| it.is_some())
        };
        assert_eq!(open_body(b""), Ok(false));
        assert!(open_body(b"\xff\x00").is_err());
    }
}
