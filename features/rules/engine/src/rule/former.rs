//! Earlier versions of a rule. After new SQL, they get turns until their open windows have closed as partial.
//!
//! A state with windows names its rule in a row of its own, so that a crash after the edit loses none of them.

use std::sync::Arc;

use outpost_keyed::{Rows as _, Unreadable};
use outpost_rule_sql::State;

use super::turn::Turn;
use super::{Round, Rule};
use crate::aside::Aside;
use crate::rows::Home;
use crate::strikes::Strikes;
use crate::{Commit, Definition, Program, Settings};

/// The key of the rule's name and definition, among the rows of its state.
pub(super) const ROW: &[u8] = b"rule";

impl Rule {
    /// The version that has left this state behind. `None`: its windows need no results.
    pub fn of_stored_state(
        state_id: u64,
        home: &Home,
        settings: &Settings,
        commit: &mut Commit,
    ) -> Result<Option<Self>, Unreadable> {
        let read = |row: bytes::Bytes| {
            let (name, definition): (String, Definition) = serde_json::from_slice(&row).ok()?;
            Some((name, Arc::new(Program::compile(definition).ok()?)))
        };
        let row = home.get(&[&state_id.to_be_bytes(), ROW].concat())?;
        let Some((name, program)) = row.and_then(read) else { return Ok(None) };
        let mut former = Self::new(&name, Aside::default(), home.clone(), settings);
        former.open_state(state_id, true, settings);
        former.restore(&program, commit);
        former.program = Ok(program);
        Ok(Some(former))
    }

    /// Stores the version in force beside its state.
    pub(super) fn describe_state(&self, commit: &mut Commit) {
        let Some(program) = self.program.as_ref().ok().filter(|it| it.plan.has_window()) else {
            return;
        };
        let row = serde_json::to_vec(&(self.name(), program.definition())).ok();
        commit.rows.push((self.row_key(ROW), row.filter(|_| self.enabled)));
    }

    /// Takes the state from the version in force.
    pub(super) fn split_off(&mut self, settings: &Settings) -> Self {
        Self {
            version: self.version,
            enabled: self.enabled,
            program: self.program.clone(),
            state_id: self.state_id,
            state: std::mem::replace(&mut self.state, State::new(settings.state)),
            ..Self::new(self.name(), Aside::default(), self.home.clone(), settings)
        }
    }

    /// Gives up the state of an earlier version.
    pub(super) fn retire(&mut self, former: Self, commit: &mut Commit) {
        let has_window = former.program.as_ref().is_ok_and(|program| program.plan.has_window());
        if former.enabled && has_window && former.state.figures().keys > 0 {
            self.formers.push(former);
        } else {
            commit.cleared.push(former.row_key(&[]));
        }
    }

    /// Closes windows of the oldest earlier version, for the time of one turn.
    pub fn end_former(&mut self, round: &mut Round<'_>) {
        let Some(former) = self.formers.first_mut() else { return };
        let is_done = former.close_partial_windows(round);
        self.counts.add_all(&std::mem::take(&mut former.counts));
        self.last_error = former.last_error.take().or(self.last_error.take());
        round.commit.note_failure(&former.state);
        if is_done {
            round.commit.cleared.push(self.formers.remove(0).row_key(&[]));
        } else {
            former.save(round.commit);
        }
    }

    /// `false`: the turn was over first.
    fn close_partial_windows(&mut self, round: &mut Round<'_>) -> bool {
        let Ok(program) = self.program.clone() else { return true };
        let date_ms = round.time.date.unix_ms();
        // A version that fails must not hold up the one that mends it.
        self.strikes = Strikes::default();
        self.state.set_time(round.time);
        program.plan.begin_ending(&mut self.state, date_ms);
        Turn::new(self, &program, round, false).close_windows(date_ms)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use outpost_model::node_time::Stamp;
    use outpost_model::{NodeId, Time};
    use outpost_rule_sql::{Event, NoHost, StateLimits};
    use outpost_store::memory::MemoryStore;
    use outpost_store::{Space, Store};
    use outpost_wasm::Catalog;
    use serde_json::json;

    use super::*;
    use crate::request::Reading;
    use crate::{Engine, History, Input, ShadowError, Surroundings};

    const SUM: &str = "SELECT sum(v) AS total FROM 'in' GROUP BY TUMBLINGWINDOW(hh, 1)";

    struct Nothing;

    impl Surroundings for Nothing {
        fn shadow(&mut self, _: &str, _: Option<&str>) -> Result<Option<Vec<u8>>, ShadowError> {
            Ok(None)
        }

        fn random(&mut self) -> u64 {
            0
        }

        fn cpu_us(&mut self) -> u64 {
            0
        }
    }

    fn settings() -> Settings {
        Settings {
            node: "a".to_owned(),
            sinks: [].into(),
            state: StateLimits { bytes: 1 << 20, keys: 1, disk_bytes: 1 << 20 },
            message_cpu_ms_max: 100,
            message_bytes_max: 1 << 20,
            aside_messages_max: None,
            takeover_ms: 0,
            backlog_wait_ms: 0,
            seat: crate::Seat::Lone,
            pool: [].into(),
            gathering: [].into(),
        }
    }

    fn history(sql: &str, state_id: u64) -> History {
        let actions = [json!({ "publish": { "topic": "out" } })];
        let definition = json!({ "sql": sql, "dialect": "aws", "actions": actions });
        let program = Program::load(serde_json::from_value(definition).unwrap()).unwrap();
        let mut history = History::new();
        history.push(&program, "", 0, state_id);
        history
    }

    /// The store of a rule `sum` with one message in a window.
    fn store_with_open_window() -> Arc<dyn Store> {
        let mut commit = Commit::default();
        let mut rule = Rule::new("sum", Aside::default(), Home::default().own(), &settings());
        rule.configure(&history(SUM, 1), false, &settings(), &mut commit);
        let event = Event { topic: "in", payload: br#"{"v":7}"#, ..Event::default() };
        let program = rule.program.clone().unwrap();
        program.plan.step(&mut rule.state, &event, &mut NoHost, &mut Vec::new()).unwrap();
        let changes = rule.state.take_changes().into_iter();
        let all = changes.map(|(key, value)| (rule.row_key(&key), value)).chain(commit.rows);
        let all = all.map(|(key, value)| ((Space::Meta, key.into()), value.unwrap().into()));
        Arc::new(MemoryStore::with_rows(1, all.collect()))
    }

    fn first_round(name: &str) -> Commit {
        let rules = [(name.to_owned(), history("SELECT v FROM 'in'", 2).encode().into())].into();
        let store = store_with_open_window();
        let mut engine =
            Engine::open(settings(), &rules, &Catalog::default(), &store, &[]).unwrap();
        let reading = Reading::Entries { entries: Vec::new(), is_all: true };
        let input = Input {
            time: Time::undisturbed(1_000),
            started: Stamp::default(),
            me: NodeId(1),
            ready: Vec::new(),
            readings: vec![(Arc::clone(&engine.rule(name).unwrap().feed), reading)],
            held: BTreeMap::new(),
            nodes: None,
            sites: None,
        };
        engine.run(input, &mut Nothing)
    }

    #[test]
    fn a_crash_just_after_an_edit_loses_no_window() {
        let commit = first_round("sum");
        let results: Vec<_> = commit.outputs.iter().map(|(.., it)| &it.message.payload).collect();
        assert_eq!(results, [r#"{"total":7,"partial":true}"#]);
        assert_eq!(commit.cleared, [Home::default().own().key(1, &[])]);
    }

    #[test]
    fn the_windows_of_a_removed_rule_give_no_result() {
        let commit = first_round("other");
        assert_eq!(
            (commit.outputs.len(), commit.cleared),
            (0, vec![Home::default().own().key(1, &[])])
        );
    }
}
