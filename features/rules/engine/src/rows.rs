//! The keys of the engine's rows in `Space::Meta`, and their reading at a start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use outpost_keyed::{Row, Rows, Unreadable};
use outpost_rule_sql::StoredRows;
use outpost_store::{ReadError, Space, Store};
use outpost_wasm::Runtime;

use crate::aside::Aside;

const STATE: &[u8] = b"rules/state/";
const ASIDE: &[u8] = b"rules/aside/";
const MODULE: &[u8] = b"rules/module/";

/// The rows of one state in the store.
struct StateRows {
    store: Arc<dyn Store>,
    id: u64,
}

impl Rows for StateRows {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Unreadable> {
        self.store.get(Space::Meta, &state(self.id, key)).map_err(|why| Unreadable(why.to_string()))
    }

    fn scan(&self, prefix: &[u8], from: &[u8], limit: usize) -> Result<Vec<Row>, Unreadable> {
        let [prefix, from] = [prefix, from].map(|key| state(self.id, key));
        let rows = self.store.scan(Space::Meta, &prefix, &from, limit);
        let rows = rows.map_err(|why| Unreadable(why.to_string()))?;
        let own = |(key, value): Row| (key.slice(STATE.len() + size_of::<u64>()..), value);
        Ok(rows.into_iter().map(own).collect())
    }
}

pub(crate) fn of_state(store: &Arc<dyn Store>, id: u64) -> StoredRows {
    StoredRows::new(Arc::new(StateRows { store: Arc::clone(store), id }))
}

pub(crate) fn state(state_id: u64, key: &[u8]) -> Vec<u8> {
    [STATE, &state_id.to_be_bytes(), key].concat()
}

pub(crate) fn module(key: &[u8]) -> Vec<u8> {
    [MODULE, key].concat()
}

pub(crate) fn aside_prefix(rule: &str) -> Vec<u8> {
    [ASIDE, rule.as_bytes(), b"/"].concat()
}

pub(crate) fn aside(rule: &str, seq: u64) -> Vec<u8> {
    [&aside_prefix(rule)[..], &seq.to_be_bytes()].concat()
}

/// The rows that no rule has claimed yet.
#[derive(Default)]
pub(crate) struct Stored {
    pub states: BTreeSet<u64>,
    pub asides: BTreeMap<String, Aside>,
}

impl Stored {
    pub fn read(store: &dyn Store, modules: &mut Runtime) -> Result<Self, ReadError> {
        let mut stored = Self::default();
        let mut next = Some(0);
        while let Some(from) = next
            && let Some((key, _)) = store.scan(Space::Meta, STATE, &state(from, &[]), 1)?.pop()
            && let Some(id) = key[STATE.len()..].first_chunk().map(|id| u64::from_be_bytes(*id))
        {
            stored.states.insert(id);
            next = id.checked_add(1);
        }
        store.visit(Space::Meta, ASIDE, &mut |key, value| {
            if let Some(([rule @ .., b'/'], seq)) = key[ASIDE.len()..].split_last_chunk() {
                let aside = stored.asides.entry(String::from_utf8_lossy(rule).into()).or_default();
                aside.restore(u64::from_be_bytes(*seq), value.len());
            }
        })?;
        store.visit(Space::Meta, MODULE, &mut |key, row| {
            modules.restore(&key[MODULE.len()..], row)
        })?;
        Ok(stored)
    }
}
