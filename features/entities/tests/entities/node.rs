//! A lone node with one kind, whose state is the text of all payloads of a key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use outpost_entities::{
    Call, Code, Done, Failure, KindJob, Letter, Order, Pattern, Place, Program, Summary, Troubles,
    read_key, read_troubles,
};
use outpost_keyed::{Accepted, MemoryRows, Needs, Page, Start, View, encode};
use outpost_model::NodeId;

/// The payloads and reminders at which the handler fails, and the calls of the present turn.
#[derive(Clone, Default)]
pub struct Script {
    pub failing: Arc<Mutex<BTreeSet<String>>>,
    calls: Arc<Mutex<Vec<String>>>,
}

/// The payload `remind MS` sets the reminder `r`, and `cancel` ends it.
impl Code for Script {
    fn run(&self, state: Option<&[u8]>, call: Call<'_>) -> Result<Done, Failure> {
        let payload = call.letter.map(|letter| str::from_utf8(&letter.payload).unwrap());
        let word = payload.or(call.reminder).unwrap_or("start");
        self.calls.lock().unwrap().push(word.to_owned());
        if word.starts_with("reject") {
            return Err(Failure::Rejected(word.to_owned()));
        } else if self.failing.lock().unwrap().contains(word) {
            return Err(Failure::Failed(word.to_owned()));
        }
        let state = [state.unwrap_or_default(), word.as_bytes(), b";"].concat();
        let mut done = Done { state, ..Done::default() };
        match word.split_once(' ') {
            Some(("remind", ms)) => done.effects.remind("r", ms.parse().unwrap(), false),
            Some(("many", count)) => {
                (0..count.parse().unwrap())
                    .for_each(|it: u32| done.effects.remind(&it.to_string(), 9, false));
            }
            Some(("send", bytes)) => {
                done.effects.publish("out", vec![0; bytes.parse().unwrap()].into(), false)
            }
            _ if word == "cancel" => done.effects.cancel("r"),
            _ => {}
        }
        Ok(done)
    }
}

pub fn program(name: &str, place: Place, script: &Script) -> Program {
    let pattern = Pattern::new("in/{key}", true).unwrap();
    let code = Box::new(script.clone());
    Program { name: name.to_owned(), pattern, place, needs: Needs::Half, replies: None, code }
}

pub struct Node {
    pub script: Script,
    pub rows: MemoryRows,
    pub now_ms: u64,
    /// A turn with this call is lost, and the node starts again.
    pub deadly: Option<&'static str>,
    pub deaths: u32,
    job: KindJob,
    /// Each message with the time of its acceptance.
    feed: BTreeMap<u64, (u64, Letter)>,
    next_seq: u64,
    results: Vec<(u64, u64)>,
}

impl Node {
    pub fn new() -> Self {
        let (script, rows) = (Script::default(), MemoryRows::default());
        let job = open(&script, &rows, 1, 0);
        let (feed, results) = <_>::default();
        let mut node = Self {
            script,
            rows,
            now_ms: 1 << 40,
            deadly: None,
            deaths: 0,
            job,
            feed,
            next_seq: 1,
            results,
        };
        node.settle();
        node
    }

    /// The message waits until the next turn.
    pub fn accept(&mut self, key: &str, payload: &str) {
        let letter =
            Letter { topic: format!("in/{key}"), payload: payload.into(), ..Letter::default() };
        self.feed.insert(self.next_seq, (self.now_ms, letter));
        self.next_seq += 1;
    }

    pub fn send(&mut self, key: &str, payloads: &[&str]) {
        payloads.iter().for_each(|payload| self.accept(key, payload));
        self.settle();
    }

    pub fn restart(&mut self) {
        self.job = open(&self.script, &self.rows, self.next_seq, self.now_ms);
    }

    pub fn order(&mut self, order: Order) -> u64 {
        assert!(self.job.add_order(7, order));
        self.settle();
        let [(7, count)] = std::mem::take(&mut self.results)[..] else { panic!("one result") };
        count
    }

    pub fn pass(&mut self, ms: u64) {
        let end_ms = self.now_ms + ms;
        self.settle();
        while self.now_ms < end_ms {
            self.now_ms =
                self.job.poll_timeout(self.now_ms).map_or(end_ms, |due_ms| due_ms.min(end_ms));
            self.settle();
        }
    }

    pub fn settle(&mut self) {
        assert!((0..100_000).any(|_| !self.turn()), "the node never comes to rest");
    }

    /// Returns whether another turn is due.
    pub fn turn(&mut self) -> bool {
        let now_ms = self.now_ms;
        let view =
            View { keeps: true, is_alone: true, now_ms, stamp_ms: now_ms, ..View::default() };
        let after = self.job.job.poll_read();
        let page = after.map(|after| {
            let accepted = |(seq, (at_ms, letter)): (&u64, &(u64, Letter))| Accepted {
                seq: *seq,
                age_ms: now_ms - at_ms,
                body: encode(letter),
            };
            let entries: Vec<_> = self.feed.range(after + 1..).take(1_000).map(accepted).collect();
            Page { after, is_all: entries.len() < 1_000, entries }
        });
        let round = self.job.turn(&view, page, &self.rows, true).unwrap();
        let calls = std::mem::take(&mut *self.script.calls.lock().unwrap());
        if calls.iter().any(|call| Some(&**call) == self.deadly) {
            self.deaths += 1;
            self.restart();
            return true;
        }
        let is_busy = !round.turn.is_empty() || self.job.job.poll_read() != after;
        self.rows.apply(round.turn.writes);
        self.feed.retain(|seq, _| round.turn.released.is_none_or(|upto| *seq > upto));
        self.results.extend(round.work.orders);
        is_busy || self.job.poll_timeout(now_ms) == Some(now_ms)
    }

    pub fn state(&self, key: &str) -> String {
        let view = read_key(&self.job.job.state(&self.rows), key, 0).unwrap();
        String::from_utf8(view.and_then(|view| view.state).unwrap_or_default()).unwrap()
    }

    pub fn troubles(&self) -> Troubles {
        read_troubles(&self.job.job.state(&self.rows), 10, 0).unwrap()
    }

    pub fn summary(&self) -> Summary {
        self.troubles().summary
    }
}

fn open(script: &Script, rows: &MemoryRows, next_seq: u64, now_ms: u64) -> KindJob {
    let start = Start { me: NodeId(1), next_seq, date_ms: now_ms, now_ms, seed: next_seq ^ now_ms };
    KindJob::open("kind", Some(Arc::new(program("kind", Place::Pool, script))), rows, start)
        .unwrap()
}
