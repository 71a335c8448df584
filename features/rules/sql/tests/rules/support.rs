//! A message, a host, and a rule that runs as in an engine.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use outpost_keyed::{Change, MemoryRows, Row, Rows, Unreadable};
use outpost_model::{MessageId, MessageProperties};
use outpost_model::{Quality, Reading};
use outpost_rule_sql::{
    Dialect, EvalError, Event, Host, Plan, State, StateLimits, StoredRows, Verdict,
};
use proptest::test_runner::{Config, RngSeed};

pub const ROOMY: StateLimits = StateLimits { bytes: 1 << 24, keys: 10_000, disk_bytes: 1 << 30 };

/// The message of the reference's examples.
pub fn message(payload: &(impl AsRef<[u8]> + ?Sized)) -> Event<'_> {
    Event {
        topic: "plant/p7/data",
        payload: payload.as_ref(),
        client_id: "pump-7",
        username: Some("ada"),
        qos: 1,
        wall_ms: 1_700_000_000_123,
        id: MessageId::from_bytes(&[0xab; 16]),
        ..Event::default()
    }
}

/// Has the shadows of `p7`, and the modules `echo` and `drop`. Its random numbers count up.
#[derive(Default)]
pub struct Site {
    pub calls: u64,
    pub is_blind: bool,
    /// Each removed name with the time of its removal.
    pub removed: BTreeMap<&'static str, u64>,
}

impl Host for Site {
    fn wired(&mut self, input: &str) -> (Reading, Option<String>) {
        let reading = match input {
            "tank/level" => Reading { value: 42.into(), ..Reading::default() },
            "valve/open" => Reading { value: true.into(), ..Reading::default() },
            "valve/position" => Reading { value: 0.into(), ..Reading::default() },
            _ => Reading { value: 7.into(), quality: Quality::Stale, ..Reading::default() },
        };
        (reading, (input == "valve/position").then(|| "closed".to_owned()))
    }

    fn handle_blind_decision(&mut self) {
        self.is_blind = true;
    }

    fn shadow(&mut self, thing: &str, name: Option<&str>) -> Result<Option<Vec<u8>>, EvalError> {
        self.calls += 1;
        let limit = if name.is_some() { 40 } else { 30 };
        let document = format!(r#"{{"state":{{"desired":{{"limit":{limit}}}}},"version":3}}"#);
        Ok((thing == "p7").then(|| document.into()))
    }

    fn wasm(&mut self, module: &str, input: &[u8]) -> Result<Option<Vec<u8>>, EvalError> {
        self.calls += 1;
        match module {
            "echo" => Ok(Some(input.into())),
            "drop" => Ok(None),
            _ => Err(EvalError::Rule(format!("module {module} has trapped"))),
        }
    }

    fn passed_on_ms(&self, names: &str) -> Option<u64> {
        names.split('/').filter_map(|name| self.removed.get(name).copied()).max()
    }

    fn removals_version(&self) -> Option<u64> {
        self.removed.values().copied().max()
    }

    fn random(&mut self) -> u64 {
        self.calls += 1;
        self.calls
    }
}

#[track_caller]
pub fn compile(dialect: Dialect, sql: &str) -> Plan {
    Plan::compile(sql, Some(dialect)).unwrap_or_else(|error| panic!("{sql}: {error}"))
}

/// The results with spaces between them, or the verdict, or the error.
pub fn outcome(verdict: Result<Verdict, EvalError>, results: &[Vec<u8>]) -> String {
    assert_eq!(verdict == Ok(Verdict::Fired), !results.is_empty(), "{verdict:?}");
    match verdict {
        Ok(Verdict::Fired) => String::from_utf8_lossy(&results.join(&b' ')).into(),
        Ok(verdict) => format!("{verdict:?}"),
        Err(error) => error.to_string(),
    }
}

pub fn evaluate(plan: &Plan, event: &Event<'_>) -> String {
    let mut results = Vec::new();
    outcome(plan.evaluate(event, &mut Site::default(), &mut results), &results)
}

/// The value of an expression as JSON, or `undefined`.
pub fn value(dialect: Dialect, expression: &str, payload: &str) -> String {
    let properties = MessageProperties {
        content_type: Some("text/csv".into()),
        user: [("site".into(), "north".into())].into(),
        ..MessageProperties::default()
    };
    let event = Event { properties: Some(&properties), ..message(payload) };
    match Plan::compile(&format!("SELECT VALUE {expression} FROM 't'"), Some(dialect)) {
        Ok(plan) => evaluate(&plan, &event).replace("Empty", "undefined"),
        Err(error) => error.to_string(),
    }
}

/// Checks each line `input => expected` of a table, and reports all that differ.
#[track_caller]
pub fn table(lines: &str, run: impl Fn(&str) -> String) {
    let mut wrong = Vec::new();
    for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (input, expected) = line.rsplit_once(" => ").expect("a line has an arrow");
        let found = run(input);
        if found != expected {
            wrong.push(format!("{input}\n  expected {expected}\n     found {found}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

pub fn seeded(cases: u32) -> Config {
    Config { rng_seed: RngSeed::Fixed(19), cases, failure_persistence: None, ..Config::default() }
}

/// The rows that a store shows. `None`: each read fails.
pub struct Disk(pub Mutex<Option<MemoryRows>>);

impl Disk {
    fn read<T>(
        &self,
        read: impl FnOnce(&MemoryRows) -> Result<T, Unreadable>,
    ) -> Result<T, Unreadable> {
        read(self.0.lock().unwrap().as_ref().ok_or_else(|| Unreadable("bad sector".into()))?)
    }
}

impl Rows for Disk {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Unreadable> {
        self.read(|rows| rows.get(key))
    }

    fn scan(&self, prefix: &[u8], from: &[u8], limit: usize) -> Result<Vec<Row>, Unreadable> {
        self.read(|rows| rows.scan(prefix, from, limit))
    }
}

pub struct Running {
    pub plan: Plan,
    pub state: State,
    pub limits: StateLimits,
    pub host: Site,
    /// The saved rows. The disk shows them after a sync.
    pub store: BTreeMap<Vec<u8>, Vec<u8>>,
    pub disk: Arc<Disk>,
    /// The outcomes of the windows that time has closed.
    pub closed: Vec<String>,
}

impl Running {
    #[track_caller]
    pub fn new(sql: &str) -> Self {
        Self::within(ROOMY, compile(Dialect::Aws, sql))
    }

    pub fn within(limits: StateLimits, plan: Plan) -> Self {
        let disk = Arc::new(Disk(Mutex::new(Some(MemoryRows::default()))));
        let state = State::with_store(limits, Some(StoredRows::new(disk.clone())));
        let host = Site::default();
        Self { plan, state, limits, host, store: BTreeMap::new(), disk, closed: Vec::new() }
    }

    pub fn send(&mut self, wall_ms: u64, client_id: &str, payload: &str) -> String {
        self.close(wall_ms);
        self.step(&Event { wall_ms, client_id, ..message(payload) })
    }

    pub fn send_on(&mut self, topic: &str, client_id: &str, payload: &str) -> String {
        self.step(&Event { topic, client_id, ..message(payload) })
    }

    /// Sends `{"t":…}` for each value, one a second from time 0, and returns the outcomes.
    pub fn series(&mut self, values: &str) -> String {
        let send = |(second, value): (u64, _)| {
            self.send(second * 1000, "a", &format!(r#"{{"t":{value}}}"#))
        };
        (0..).zip(values.split(' ')).map(send).collect::<Vec<_>>().join(" ")
    }

    pub fn step(&mut self, event: &Event<'_>) -> String {
        let mut results = Vec::new();
        outcome(self.plan.step(&mut self.state, event, &mut self.host, &mut results), &results)
    }

    pub fn close(&mut self, wall_ms: u64) {
        let mut results = Vec::new();
        let before = self.closed.len();
        while let Some(closed) =
            self.plan.close_window(&mut self.state, wall_ms, &mut self.host, &mut results)
        {
            self.closed.push(outcome(closed.verdict, &std::mem::take(&mut results)));
            assert!(self.closed.len() < before + 20_000, "closing ends");
        }
        assert!(self.state.next_deadline_ms().is_none_or(|due_ms| due_ms > wall_ms));
    }

    /// Closes all windows, and returns the outcomes of all that time has closed.
    pub fn finish(&mut self) -> String {
        self.close(u64::MAX);
        std::mem::take(&mut self.closed).join(" ")
    }

    pub fn save(&mut self) {
        for (key, value) in self.state.take_changes() {
            assert!(key.len() <= 16);
            match value {
                Some(value) => drop(self.store.insert(key, value)),
                None => assert!(self.store.remove(&key).is_some(), "only stored rows are deleted"),
            }
        }
    }

    /// Lets the disk show what was saved.
    pub fn sync(&mut self) {
        let change = |(key, value): (_, _)| Change { key, value: Some(value) };
        let mut rows = MemoryRows::default();
        rows.apply(self.store.clone().into_iter().map(change));
        *self.disk.0.lock().unwrap() = Some(rows);
        self.state.handle_sync();
    }

    /// Drops the state, and loads what was saved.
    pub fn restart(&mut self) {
        self.sync();
        self.state = State::with_store(self.limits, Some(StoredRows::new(self.disk.clone())));
        for (key, value) in &self.store {
            assert!(self.plan.restore(&mut self.state, key, value));
        }
    }
}
