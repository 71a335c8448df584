//! Messages on which a rule has failed. They stay on disk until an operator retries or drops them.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use outpost_store::{ReadError, Space, Store};

use crate::{Commit, Sample, rows};

/// Bytes of the messages that one rule keeps aside. The oldest is then dropped (`outpost_rules_aside_dropped_total`).
pub const RULE_ASIDE_BYTES_MAX: usize = 4 << 20;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct KeptAside {
    /// The message's number in the rule's feed.
    #[n(0)]
    pub seq: u64,
    #[n(1)]
    pub cause: String,
    #[n(2)]
    pub message: Sample,
}

/// The messages of a rule, the oldest first. Damaged rows are left out.
pub fn kept_aside(store: &dyn Store, rule: &str) -> Result<Vec<KeptAside>, ReadError> {
    let (mut found, prefix) = (Vec::new(), rows::aside_prefix(rule));
    store.visit(Space::Meta, &prefix, &mut |_, row| {
        found.extend(minicbor::decode::<KeptAside>(row).ok())
    })?;
    Ok(found)
}

/// The sizes of a rule's rows, by number.
#[derive(Debug, Default)]
pub(crate) struct Aside {
    sizes: BTreeMap<u64, usize>,
    bytes: usize,
}

impl Aside {
    pub fn len(&self) -> usize {
        self.sizes.len()
    }

    pub fn restore(&mut self, seq: u64, size: usize) {
        self.bytes += size;
        self.sizes.insert(seq, size);
    }

    /// Returns the number of older messages that were dropped for this one.
    pub fn keep(
        &mut self,
        rule: &str,
        kept: &KeptAside,
        count_max: usize,
        commit: &mut Commit,
    ) -> u64 {
        let Sample { topic, payload, client_id, .. } = &kept.message;
        // A vector that grows would take twice the size of a large payload.
        let mut row = Vec::with_capacity(
            payload.len() + topic.len() + client_id.len() + kept.cause.len() + 256,
        );
        minicbor::encode(kept, &mut row).expect("a vector takes all bytes");
        let mut dropped = 0;
        while (self.len() >= count_max || self.bytes + row.len() > RULE_ASIDE_BYTES_MAX)
            && let Some(&oldest) = self.sizes.keys().next()
        {
            dropped += u64::from(self.remove(rule, oldest, commit));
        }
        self.restore(kept.seq, row.len());
        commit.rows.push((rows::aside(rule, kept.seq), Some(row)));
        dropped
    }

    /// `false`: the message is gone already.
    pub fn remove(&mut self, rule: &str, seq: u64, commit: &mut Commit) -> bool {
        let Some(size) = self.sizes.remove(&seq) else { return false };
        self.bytes -= size;
        commit.rows.push((rows::aside(rule, seq), None));
        true
    }
}
