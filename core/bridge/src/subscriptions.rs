//! The subscriptions of a bridge at the foreign broker. A refused one does not stop the others: it is reported and
//! requested again from time to time.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use bytestring::ByteString;
use outpost_mqtt::packet::{PacketId, ReasonCode, Subscribe, SubscribeOptions};

/// Packet id of the bridge's own requests; messages are numbered from the other end.
pub const REQUEST_ID: PacketId = PacketId::MAX;

/// First and longest pause before a refused filter is requested again; doubles each time. Lower: refusals fill the
/// other broker's log; higher: a corrected rule there is noticed late.
const AGAIN_MS: (u64, u64) = (10_000, 600_000);

/// Refused filters named in a report; the rest is counted.
const NAMED_MAX: usize = 3;

/// Survives the links.
#[derive(Debug, Default)]
pub struct Subscriptions {
    /// In the order of the last request.
    asked: Vec<(ByteString, SubscribeOptions)>,
    refused: BTreeMap<ByteString, (SubscribeOptions, ReasonCode)>,
    again_ms: Option<u64>,
    pause_ms: u64,
}

impl Subscriptions {
    /// `None` without filters.
    pub fn ask(&mut self, filters: Vec<(ByteString, SubscribeOptions)>) -> Option<Subscribe> {
        self.again_ms = None;
        self.asked.clone_from(&filters);
        (!filters.is_empty()).then_some(Subscribe {
            packet_id: REQUEST_ID,
            subscription_id: None,
            filters,
            user: Vec::new(),
        })
    }

    /// The request for all refused filters; `None` without any.
    pub fn ask_again(&mut self) -> Option<Subscribe> {
        let refused = self.refused.iter();
        let refused = refused.map(|(filter, (options, _))| (filter.clone(), *options)).collect();
        self.ask(refused)
    }

    /// Handles the foreign broker's answer to the last request.
    pub fn handle_answer(&mut self, reasons: &[ReasonCode], now_ms: u64) {
        for ((filter, options), reason) in std::mem::take(&mut self.asked).into_iter().zip(reasons)
        {
            if reason.is_error() {
                self.refused.insert(filter, (options, *reason));
            } else {
                self.refused.remove(&filter);
            }
        }
        if self.refused.is_empty() {
            (self.again_ms, self.pause_ms) = (None, 0);
        } else {
            self.pause_ms = (self.pause_ms * 2).clamp(AGAIN_MS.0, AGAIN_MS.1);
            self.again_ms = Some(now_ms + self.pause_ms);
        }
    }

    /// Deadline for [`Self::ask_again`].
    pub fn poll_timeout(&self) -> Option<u64> {
        self.again_ms
    }

    /// The refused filters and the remedy, for the operator.
    pub fn problem(&self) -> Option<String> {
        if self.refused.is_empty() {
            return None;
        }
        let mut text = "the broker refused to subscribe this bridge to ".to_owned();
        for (index, (filter, (_, reason))) in self.refused.iter().take(NAMED_MAX).enumerate() {
            let comma = if index > 0 { ", " } else { "" };
            let _ = write!(text, "{comma}{filter:?} ({reason:?})");
        }
        if let Some(more @ 1..) = self.refused.len().checked_sub(NAMED_MAX) {
            let _ = write!(text, " and {more} more");
        }
        text.push_str("; allow it there, or take the topic out of [[bridge.topic]]");
        Some(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filters(names: &[&str]) -> Vec<(ByteString, SubscribeOptions)> {
        names.iter().map(|name| ((*name).into(), SubscribeOptions::default())).collect()
    }

    fn names(request: Option<Subscribe>) -> Vec<String> {
        let filters = request.map(|request| request.filters).unwrap_or_default();
        filters.into_iter().map(|(filter, _)| filter.to_string()).collect()
    }

    #[test]
    fn a_refused_filter_is_named_and_asked_for_again_ever_more_rarely() {
        let mut all = Subscriptions::default();
        assert!(all.ask(Vec::new()).is_none());
        all.ask(filters(&["a/#", "secret/#"]));
        all.handle_answer(&[ReasonCode::GrantedQoS1, ReasonCode::NotAuthorized], 0);
        assert!(all.problem().is_some_and(|text| text.contains("\"secret/#\" (NotAuthorized)")));
        assert_eq!(all.poll_timeout(), Some(AGAIN_MS.0));
        assert_eq!(names(all.ask_again()), ["secret/#"]);
        assert_eq!(all.poll_timeout(), None, "the answer is on its way");
        all.handle_answer(&[ReasonCode::NotAuthorized], 10_000);
        assert_eq!(all.poll_timeout(), Some(10_000 + 2 * AGAIN_MS.0));
        all.ask_again();
        all.handle_answer(&[ReasonCode::Success], 30_000);
        assert_eq!((all.problem(), all.poll_timeout()), (None, None));
        assert!(all.ask_again().is_none());
    }
}
