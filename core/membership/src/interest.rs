//! Topic filters that nodes are interested in.
//!
//! [`LocalInterest`] counts this node's subscriptions and yields the frames for peers; [`PeerInterest`] holds the
//! filters of one peer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use outpost_model::{TopicFilter, TopicTable};

use crate::frame::{Interest, PeerFrame};

/// Filters of one peer. Lower: the link to a busy node is closed; higher: a peer can occupy that many times about 200
/// bytes here.
pub const PEER_FILTERS_MAX: usize = 100_000;
/// Size of an interest frame. Lower: more frames after a link comes up; higher: a frame may reach the limit of the
/// link and delays acknowledgements.
pub const INTEREST_FRAME_BYTES: usize = 256 * 1024;

/// Filters of this node's subscribers, with counts.
#[derive(Debug, Default)]
pub struct LocalInterest {
    wanted: BTreeMap<String, Count>,
}

#[derive(Debug, Default, Clone, Copy)]
struct Count {
    transient: u64,
    durable: u64,
    /// Connected members, for a shared filter.
    live: u64,
}

/// The flags of a filter as sent to peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Flags {
    durable: bool,
    live: bool,
}

impl LocalInterest {
    /// Returns the frame for peers, if anything changes for them.
    pub fn add(&mut self, pattern: &str, durable: bool) -> Option<PeerFrame> {
        let before = self.flags(pattern);
        let count = self.wanted.entry(pattern.to_owned()).or_default();
        *(if durable { &mut count.durable } else { &mut count.transient }) += 1;
        self.announcement(pattern, before)
    }

    /// Removes a subscriber of this kind, if there is one.
    pub fn remove(&mut self, pattern: &str, durable: bool) -> Option<PeerFrame> {
        let before = self.flags(pattern);
        let count = self.wanted.get_mut(pattern)?;
        let counter = if durable { &mut count.durable } else { &mut count.transient };
        *counter = counter.saturating_sub(1);
        if count.durable + count.transient == 0 {
            self.wanted.remove(pattern);
        }
        self.announcement(pattern, before)
    }

    /// Counts a connection (`more`) or disconnection of a share group member; its subscription is counted separately.
    pub fn set_live(&mut self, pattern: &str, more: bool) -> Option<PeerFrame> {
        let before = self.flags(pattern);
        let count = self.wanted.get_mut(pattern)?;
        count.live = if more { count.live + 1 } else { count.live.saturating_sub(1) };
        self.announcement(pattern, before)
    }

    pub fn len(&self) -> usize {
        self.wanted.len()
    }

    pub fn is_empty(&self) -> bool {
        self.wanted.is_empty()
    }

    /// All filters, sorted.
    pub fn all(&self) -> Vec<Interest> {
        let one = |(pattern, count): (&String, &Count)| Interest {
            pattern: pattern.clone(),
            durable: count.durable > 0,
            live: count.live > 0,
        };
        self.wanted.iter().map(one).collect()
    }

    /// All interest as frames for a new link: one [`PeerFrame::InterestAll`], as many [`PeerFrame::InterestAdd`] as
    /// [`INTEREST_FRAME_BYTES`] requires, and an empty one that ends the list.
    pub fn all_frames(&self) -> Vec<PeerFrame> {
        let mut parts = vec![Vec::new()];
        let mut bytes = 0;
        for interest in self.all() {
            bytes += interest.pattern.len() + 4;
            if bytes > INTEREST_FRAME_BYTES {
                parts.push(Vec::new());
                bytes = interest.pattern.len() + 4;
            }
            parts.last_mut().expect("never empty").push(interest);
        }
        let mut parts = parts.into_iter();
        let first = PeerFrame::InterestAll(parts.next().expect("never empty"));
        let end = PeerFrame::InterestAdd(Vec::new());
        std::iter::once(first).chain(parts.map(PeerFrame::InterestAdd)).chain([end]).collect()
    }

    fn flags(&self, pattern: &str) -> Option<Flags> {
        let count = self.wanted.get(pattern)?;
        Some(Flags { durable: count.durable > 0, live: count.live > 0 })
    }

    fn announcement(&self, pattern: &str, before: Option<Flags>) -> Option<PeerFrame> {
        match self.flags(pattern) {
            after if after == before => None,
            Some(Flags { durable, live }) => {
                let pattern = pattern.to_owned();
                Some(PeerFrame::InterestAdd(vec![Interest { pattern, durable, live }]))
            }
            None => Some(PeerFrame::InterestRemove(vec![pattern.to_owned()])),
        }
    }
}

/// The filters one peer is interested in.
#[derive(Debug)]
pub struct PeerInterest {
    /// By filter, `$share/<group>/` included.
    wanted: BTreeMap<Arc<str>, Flags>,
    table: TopicTable<Want>,
    filters_max: usize,
    /// Durable filters from before the current list that the list has not named so far. They stay until it ends, as
    /// the link may break before that.
    unconfirmed: BTreeSet<Arc<str>>,
}

#[derive(Debug, PartialEq, Eq)]
enum Want {
    /// Ordinary subscribers; `true`: a durable one.
    Plain(bool),
    /// A share group, by its whole filter.
    Share(Arc<str>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShareInterest {
    /// A persistent member accepts QoS 1 or 2 while disconnected.
    pub durable: bool,
    /// A member is connected.
    pub live: bool,
}

/// A peer's interest frame was rejected. Changes made before the error stay.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InterestError {
    #[error("the peer has interest in more than {limit} filters; the rest was ignored")]
    TooMany { limit: usize },
    #[error("the peer wants {0:?}, which is not a topic filter")]
    BadFilter(String),
}

impl Default for PeerInterest {
    fn default() -> Self {
        Self::new(PEER_FILTERS_MAX)
    }
}

impl PeerInterest {
    pub fn new(filters_max: usize) -> Self {
        let (wanted, unconfirmed) = (BTreeMap::new(), BTreeSet::new());
        Self { wanted, table: TopicTable::default(), filters_max, unconfirmed }
    }

    /// Ignores frames other than interest. After an error the two sides disagree: close the link.
    pub fn apply(&mut self, frame: &PeerFrame) -> Result<(), InterestError> {
        match frame {
            PeerFrame::InterestAll(all) => {
                self.begin_list();
                all.iter().try_for_each(|interest| self.want(interest))
            }
            PeerFrame::InterestAdd(more) if more.is_empty() => {
                let gone = std::mem::take(&mut self.unconfirmed);
                gone.iter().for_each(|pattern| self.forget(pattern));
                Ok(())
            }
            PeerFrame::InterestAdd(more) => {
                more.iter().try_for_each(|interest| self.want(interest))
            }
            PeerFrame::InterestRemove(gone) => {
                gone.iter().for_each(|pattern| self.forget(pattern));
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Whether the peer wants messages on `topic`; `Some(true)`: even while the link is down.
    pub fn wants(&self, topic: &str) -> Option<bool> {
        let mut found = None;
        self.table.matches(topic, |want| {
            if let Want::Plain(durable) = want {
                found = Some(found.unwrap_or(false) | *durable);
            }
        });
        found
    }

    /// Calls `found` for each share group of the peer that matches `topic`.
    pub fn shares<'a>(&'a self, topic: &str, mut found: impl FnMut(&'a Arc<str>, ShareInterest)) {
        self.table.matches(topic, |want| {
            if let Want::Share(name) = want
                && let Some(share) = self.share(name)
            {
                found(name, share);
            }
        });
    }

    /// State of a share group at the peer, by its whole filter.
    pub fn share(&self, name: &str) -> Option<ShareInterest> {
        self.wanted.get(name).map(|f| ShareInterest { durable: f.durable, live: f.live })
    }

    /// All interest, sorted by filter, to be saved for the peer's absence.
    pub fn all(&self) -> Vec<Interest> {
        self.wanted
            .iter()
            .map(|(pattern, &Flags { durable, live })| {
                let pattern = pattern.to_string();
                Interest { pattern, durable, live }
            })
            .collect()
    }

    /// Whether the peer wants messages on this filter while it is away.
    pub fn is_durable(&self, pattern: &str) -> bool {
        self.wanted.get(pattern).is_some_and(|flags| flags.durable)
    }

    pub fn len(&self) -> usize {
        self.wanted.len()
    }

    pub fn is_empty(&self) -> bool {
        self.wanted.is_empty()
    }

    /// Non-durable interest starts again; the rest stays until the list has ended.
    fn begin_list(&mut self) {
        let (durable, transient): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.wanted).into_iter().partition(|(_, flags)| flags.durable);
        self.wanted = transient.iter().cloned().collect();
        transient.iter().for_each(|(pattern, _)| self.forget(pattern));
        self.unconfirmed = durable.iter().map(|(pattern, _)| Arc::clone(pattern)).collect();
        let away = |(pattern, flags): (Arc<str>, Flags)| (pattern, Flags { live: false, ..flags });
        self.wanted = durable.into_iter().map(away).collect();
    }

    fn want(&mut self, interest: &Interest) -> Result<(), InterestError> {
        let name = &interest.pattern;
        let Ok(filter) = TopicFilter::new(name.as_str()) else {
            return Err(InterestError::BadFilter(name.chars().take(200).collect()));
        };
        self.unconfirmed.remove(&**name);
        if !self.wanted.contains_key(&**name) && self.wanted.len() >= self.filters_max {
            let Some(old) = self.unconfirmed.pop_first() else {
                return Err(InterestError::TooMany { limit: self.filters_max });
            };
            self.forget(&old);
        }
        self.forget(name);
        let name: Arc<str> = name.as_str().into();
        if filter.share_group().is_some() {
            self.table.insert(&filter.pattern().into(), Want::Share(Arc::clone(&name)));
        } else {
            self.table.insert(&name, Want::Plain(interest.durable));
        }
        self.wanted.insert(name, Flags { durable: interest.durable, live: interest.live });
        Ok(())
    }

    fn forget(&mut self, name: &str) {
        self.unconfirmed.remove(name);
        let Some((name, flags)) = self.wanted.remove_entry(name) else { return };
        let pattern = TopicFilter::pattern_of(&name);
        if pattern.len() < name.len() {
            self.table.remove(pattern, &Want::Share(Arc::clone(&name)));
        } else {
            self.table.remove(pattern, &Want::Plain(flags.durable));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interest(pattern: &str, durable: bool) -> Interest {
        Interest { pattern: pattern.to_owned(), durable, live: false }
    }

    #[test]
    fn peers_hear_only_what_changes_for_them() {
        let mut local = LocalInterest::default();
        assert_eq!(
            local.add("a/#", false),
            Some(PeerFrame::InterestAdd(vec![interest("a/#", false)]))
        );
        assert_eq!(local.add("a/#", false), None);
        assert_eq!(
            local.add("a/#", true),
            Some(PeerFrame::InterestAdd(vec![interest("a/#", true)]))
        );
        assert_eq!(local.remove("a/#", false), None);
        assert_eq!(local.remove("a/#", false), None);
        assert_eq!(local.all(), [interest("a/#", true)]);
        assert_eq!(
            local.remove("a/#", true),
            Some(PeerFrame::InterestRemove(vec!["a/#".to_owned()]))
        );
        assert_eq!(local.remove("a/#", true), None);
        assert!(local.is_empty());
    }

    #[test]
    fn losing_the_last_durable_subscriber_is_told() {
        let mut local = LocalInterest::default();
        local.add("a", true);
        assert_eq!(local.add("a", false), None);
        assert_eq!(
            local.remove("a", true),
            Some(PeerFrame::InterestAdd(vec![interest("a", false)]))
        );
    }

    #[test]
    fn a_peer_ends_up_with_what_we_want_also_in_many_frames() {
        let mut local = LocalInterest::default();
        for n in 0..20_000 {
            local.add(&format!("plant/line-{n}/machine/+/temperature"), n % 3 == 0);
        }
        let frames = local.all_frames();
        assert!(frames.len() > 2, "must be split, is {}", frames.len());
        let mut peer = PeerInterest::default();
        peer.apply(&PeerFrame::InterestAll(vec![interest("old", true)])).expect("valid");
        frames.iter().for_each(|frame| peer.apply(frame).expect("valid"));
        assert_eq!(peer.all(), local.all());
        assert_eq!(peer.wants("plant/line-3/machine/9/temperature"), Some(true));
        assert_eq!(peer.wants("plant/line-4/machine/9/temperature"), Some(false));
        assert_eq!(peer.wants("old"), None);
        let nothing = [PeerFrame::InterestAll(Vec::new()), PeerFrame::InterestAdd(Vec::new())];
        assert_eq!(LocalInterest::default().all_frames(), nothing);
    }

    #[test]
    fn what_a_peer_wants_durably_outlives_a_list_that_breaks_off() {
        let mut peer = PeerInterest::new(3);
        let before = vec![interest("a", true), interest("b", false), interest("c", true)];
        peer.apply(&PeerFrame::InterestAll(before)).expect("valid");
        peer.apply(&PeerFrame::InterestAll(vec![interest("d", false)])).expect("valid");
        assert_eq!(peer.all(), [interest("a", true), interest("c", true), interest("d", false)]);
        // Filters that were named are not kept a second time.
        peer.apply(&PeerFrame::InterestAdd(vec![interest("c", true), interest("e", true)]))
            .expect("there is room");
        assert_eq!(peer.all(), [interest("c", true), interest("d", false), interest("e", true)]);
        let again = vec![interest("e", true)];
        peer.apply(&PeerFrame::InterestAll(again.clone())).expect("valid");
        assert_eq!(peer.wants("c"), Some(true), "the list may go on");
        peer.apply(&PeerFrame::InterestAdd(Vec::new())).expect("the end");
        assert_eq!((peer.all(), peer.wants("c"), peer.wants("e")), (again, None, Some(true)));
    }

    #[test]
    fn a_peer_that_wants_too_much_or_nonsense_is_refused() {
        let mut peer = PeerInterest::new(2);
        let three = vec![interest("a", false), interest("b", true), interest("c", false)];
        assert_eq!(
            peer.apply(&PeerFrame::InterestAdd(three)),
            Err(InterestError::TooMany { limit: 2 })
        );
        assert_eq!(peer.len(), 2);
        peer.apply(&PeerFrame::InterestAdd(vec![interest("a", true)]))
            .expect("a change needs no place");
        for bad in ["a/#/b", "", "$share/g"] {
            assert!(
                peer.apply(&PeerFrame::InterestAdd(vec![interest(bad, true)])).is_err(),
                "{bad:?}"
            );
        }
        peer.apply(&PeerFrame::InterestRemove(vec!["a".into(), "never".into()]))
            .expect("removing is always fine");
        assert_eq!(peer.all(), [interest("b", true)]);
    }

    #[test]
    fn a_group_is_told_with_its_name_and_whether_somebody_is_there() {
        let (mut local, mut peer) = (LocalInterest::default(), PeerInterest::default());
        let mut tell = |frame: Option<PeerFrame>| {
            peer.apply(&frame.expect("a change for peers")).expect("valid");
            let mut found = Vec::new();
            peer.shares("jobs/1", |name, share| found.push((name.to_string(), share)));
            (found, peer.wants("jobs/1"))
        };
        let group = |durable, live| {
            (vec![("$share/g/jobs/+".to_owned(), ShareInterest { durable, live })], None)
        };
        assert_eq!(tell(local.add("$share/g/jobs/+", true)), group(true, false));
        assert_eq!(tell(local.set_live("$share/g/jobs/+", true)), group(true, true));
        assert_eq!(local.set_live("$share/g/jobs/+", true), None, "two of them");
        assert_eq!(local.set_live("$share/g/jobs/+", false), None);
        assert_eq!(tell(local.set_live("$share/g/jobs/+", false)), group(true, false));
        assert_eq!(tell(local.add("jobs/1", false)), (group(true, false).0, Some(false)));
        assert_eq!(tell(local.remove("$share/g/jobs/+", true)), (Vec::new(), Some(false)));
        assert_eq!(local.set_live("$share/g/jobs/+", false), None, "there is no such group");
    }
}
