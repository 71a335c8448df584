//! The keys of the engine's rows in `Space::Meta`, and their reading at a start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use outpost_keyed::{Row, Rows, Unreadable, rows_of_job};
use outpost_rule_sql::StoredRows;
use outpost_store::{Space, Store};
use outpost_wasm::Runtime;

use crate::FRAME_NAMES;
use crate::aside::Aside;

const STATE: &[u8] = b"rules/state/";
const ASIDE: &[u8] = b"rules/aside/";
const MODULE: &[u8] = b"rules/module/";

/// Among the states of a job, this id has the rows of [`Origins`](outpost_keyed::Origins). No state has it.
pub(crate) const ORIGINS: u64 = 0;

/// The rows of the store below a prefix, by the rest of their keys.
#[derive(Clone, Default)]
pub(crate) struct Home {
    /// `None`: there are no rows, and states stay in memory.
    store: Option<Arc<dyn Store>>,
    prefix: Vec<u8>,
}

impl Home {
    pub fn of_store(store: &Arc<dyn Store>) -> Self {
        Self { store: Some(Arc::clone(store)), prefix: Vec::new() }
    }

    /// The home of the states that this node has for itself.
    pub fn own(&self) -> Self {
        self.at(STATE.to_vec())
    }

    /// Another part of the same store.
    pub fn at(&self, prefix: Vec<u8>) -> Self {
        Self { store: self.store.clone(), prefix }
    }

    pub fn is_own(&self) -> bool {
        self.prefix == STATE
    }

    pub fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    /// The key of a row of a state in the store.
    pub fn key(&self, state_id: u64, key: &[u8]) -> Vec<u8> {
        [&self.prefix[..], &state_id.to_be_bytes(), key].concat()
    }

    pub fn state(&self, state_id: u64) -> Option<StoredRows> {
        self.store.as_ref()?;
        Some(StoredRows::new(Arc::new(self.at(self.key(state_id, &[])))))
    }

    pub fn state_ids(&self) -> Result<BTreeSet<u64>, Unreadable> {
        let mut ids = BTreeSet::new();
        let mut next = Some(ORIGINS + 1);
        while let Some(from) = next
            && let Some((key, _)) = self.scan(&[], &from.to_be_bytes(), 1)?.pop()
            && let Some(id) = key.first_chunk().map(|id| u64::from_be_bytes(*id))
        {
            ids.insert(id);
            next = id.checked_add(1);
        }
        Ok(ids)
    }

    /// Calls `each` for the rows of one state.
    pub fn visit_state(&self, id: u64, each: impl FnMut(Row)) -> Result<(), Unreadable> {
        let Some(rows) = self.state(id) else { return Ok(()) };
        rows.scan(&[]).for_each(each);
        rows.failure().cloned().map_or(Ok(()), Err)
    }

    /// The names of the jobs of rules that have rows.
    fn job_names(&self) -> Result<BTreeSet<String>, Unreadable> {
        let mut prefix = rows_of_job(FRAME_NAMES);
        prefix.pop();
        let jobs = self.at(prefix);
        let mut names = BTreeSet::new();
        let mut from = Vec::new();
        while let Some((key, _)) = jobs.scan(&[], &from, 1)?.pop() {
            let name = key.split(|byte| *byte == b'/').next().unwrap_or_default();
            names.insert(format!("{FRAME_NAMES}{}", String::from_utf8_lossy(name)));
            from = [name, &[b'/' + 1]].concat();
        }
        Ok(names)
    }
}

impl Rows for Home {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Unreadable> {
        let Some(store) = &self.store else { return Ok(None) };
        store.get(Space::Meta, &[&self.prefix, key].concat()).map_err(unreadable)
    }

    fn scan(&self, prefix: &[u8], from: &[u8], limit: usize) -> Result<Vec<Row>, Unreadable> {
        let Some(store) = &self.store else { return Ok(Vec::new()) };
        let [prefix, from] = [prefix, from].map(|key| [&self.prefix, key].concat());
        let rows = store.scan(Space::Meta, &prefix, &from, limit).map_err(unreadable)?;
        Ok(rows.into_iter().map(|(key, value)| (key.slice(self.prefix.len()..), value)).collect())
    }
}

fn unreadable(why: impl std::fmt::Display) -> Unreadable {
    Unreadable(why.to_string())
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
    pub jobs: BTreeSet<String>,
    pub asides: BTreeMap<String, Aside>,
}

impl Stored {
    pub fn read(store: &Arc<dyn Store>, modules: &mut Runtime) -> Result<Self, Unreadable> {
        let home = Home::of_store(store);
        let states = home.own().state_ids()?;
        let mut stored = Self { states, jobs: home.job_names()?, ..Self::default() };
        store
            .visit(Space::Meta, ASIDE, &mut |key, value| {
                if let Some(([rule @ .., b'/'], seq)) = key[ASIDE.len()..].split_last_chunk() {
                    let aside =
                        stored.asides.entry(String::from_utf8_lossy(rule).into()).or_default();
                    aside.restore(u64::from_be_bytes(*seq), value.len());
                }
            })
            .map_err(unreadable)?;
        store
            .visit(Space::Meta, MODULE, &mut |key, row| modules.restore(&key[MODULE.len()..], row))
            .map_err(unreadable)?;
        Ok(stored)
    }
}
