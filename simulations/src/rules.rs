//! The rules of a node, and a sink that takes their results. One rule copies each message, and one adds them up in windows.

use std::collections::BTreeMap;
use std::sync::Arc;

use outpost_actors::shard::{FeedSpec, Shard};
use outpost_model::{Now, Time};
use outpost_rule_engine::{
    Action, Commit, Definition, Engine, History, Input, Program, Seat, Settings, ShadowError,
    Surroundings,
};
use outpost_rule_sql::{Dialect, StateLimits};
use outpost_store::Store;
use outpost_wasm::Catalog;

use crate::client::number_in;
use crate::random::Random;

pub const FILTER: &str = "plant/#";
const SINK: &str = "sink/archive";

/// QoS 0 is left out, since a crash may take it between the two rules.
const RULES: [(&str, &str); 2] = [
    ("copy", "SELECT payload AS copy FROM \"plant/#\" WHERE qos > 0"),
    (
        "count",
        "SELECT count(*) AS n FROM \"plant/#\" WHERE qos > 0 GROUP BY topic, TUMBLINGWINDOW(ss, 1)",
    ),
];

/// Beyond every wrong clock of a run.
const FLUSH_MS: u64 = 100 * 365 * 86_400_000;

#[derive(Default)]
pub struct Rules {
    /// The results that the far side of the sink has got, by their numbers. They outlive crashes.
    pub archive: BTreeMap<u64, Vec<u8>>,
    /// The results from a disk that is lost.
    pub earlier: Vec<Vec<u8>>,
    /// The run ends, so all windows close.
    pub is_flushing: bool,
    running: Option<Running>,
}

struct Running {
    engine: Engine,
    settings: Settings,
    dice: Dice,
    phase: Phase,
}

/// Each phase takes a turn of the shard, so that messages and crashes come between them.
#[derive(Default)]
enum Phase {
    #[default]
    Idle,
    Read(Box<Input>),
    Evaluated(Box<Commit>),
}

struct Dice(Random, u64);

impl Rules {
    pub fn start(
        &mut self,
        node: &str,
        shard: &mut Shard,
        store: &Arc<dyn Store>,
        seed: u64,
        now: Now,
    ) {
        let settings = Settings {
            node: node.to_owned(),
            sinks: ["archive".to_owned()].into(),
            // After a start, most rows are read from the disk.
            state: StateLimits { bytes: 1 << 20, keys: 2, disk_bytes: 1 << 30 },
            message_cpu_ms_max: 100,
            message_bytes_max: 1 << 20,
            aside_messages_max: None,
            backlog_wait_ms: 86_400_000,
            takeover_ms: 10_000,
            seat: Seat::Lone,
            pool: [].into(),
            gathering: [].into(),
        };
        let rules = RULES
            .iter()
            .zip(1..)
            .map(|((name, sql), id)| ((*name).to_owned(), row(sql, id).into()));
        let engine = Engine::open(
            settings.clone(),
            &rules.collect(),
            &Catalog::default(),
            store,
            &shard.feeds(""),
        );
        let mut engine = engine.expect("reads of a memory store do not fail");
        shard.open_feed(SINK, &FeedSpec::default(), now);
        // The feeds are open before the first client connects.
        let input = engine.request(now.mono_ms).read(shard, now);
        engine.run_without_turns(input).apply(shard, now).expect("it has no cursor");
        self.running = Some(Running {
            engine,
            settings,
            dice: Dice(Random::new(seed, 9), 0),
            phase: Phase::Idle,
        });
    }

    /// The number of the message in each result of the rule that copies.
    pub fn copies(&self) -> impl Iterator<Item = usize> {
        self.archive.values().chain(&self.earlier).filter_map(|json| {
            let result: serde_json::Value = serde_json::from_slice(json).expect("a result is JSON");
            number_in(result["copy"].as_str()?.as_bytes())
        })
    }

    pub fn flush(&mut self) {
        self.is_flushing = true;
        if let Some(running) = &mut self.running {
            running.engine.set_settings(running.settings.clone());
        }
    }

    pub fn is_idle(&self) -> bool {
        self.running.as_ref().is_none_or(|running| matches!(running.phase, Phase::Idle))
    }

    pub fn step(&mut self, shard: &mut Shard, now: Now) {
        let Some(Running { engine, dice, phase, .. }) = &mut self.running else { return };
        *phase = match std::mem::take(phase) {
            Phase::Idle => {
                let mut input = engine.request(now.mono_ms).read(shard, now);
                if self.is_flushing {
                    let Time { mono_ms, .. } = input.time;
                    input.time = Time { mono_ms, ..input.time.at(mono_ms + FLUSH_MS) };
                }
                if input.has_turns() {
                    Phase::Read(Box::new(input))
                } else {
                    Phase::after(engine.run_without_turns(input))
                }
            }
            Phase::Read(input) => Phase::after(engine.run(*input, dice)),
            Phase::Evaluated(commit) => {
                let receipt =
                    commit.apply(shard, now).expect("reads of a memory store do not fail");
                engine.handle_receipt(receipt, now.mono_ms);
                Phase::Idle
            }
        };
        let results =
            shard.read_feed(SINK, 0, dice.0.index(40) + 1, usize::MAX).expect("it is open");
        self.archive
            .extend(results.iter().map(|entry| (entry.seq, entry.message.payload.to_vec())));
        if let Some(last) = results.last() {
            shard.ack_feed(SINK, last.seq, now).expect("it is open");
        }
    }
}

impl Phase {
    fn after(commit: Commit) -> Self {
        if commit.is_empty() { Self::Idle } else { Self::Evaluated(Box::new(commit)) }
    }
}

impl Surroundings for Dice {
    fn shadow(&mut self, _: &str, _: Option<&str>) -> Result<Option<Vec<u8>>, ShadowError> {
        Ok(None)
    }

    fn random(&mut self) -> u64 {
        self.0.bits()
    }

    /// Slow enough that turns end in the middle of their entries.
    fn cpu_us(&mut self) -> u64 {
        self.1 += self.0.range(0, 2_000);
        self.1
    }
}

fn row(sql: &str, state_id: u64) -> Vec<u8> {
    let sql = sql.to_owned();
    let actions = vec![Action::Sink("archive".to_owned())];
    let definition =
        Definition { sql, dialect: Some(Dialect::Emqx), actions, ..Definition::default() };
    let mut history = History::new();
    history.push(&Program::compile(definition).expect("the rule is valid"), "", 0, state_id);
    history.encode()
}
