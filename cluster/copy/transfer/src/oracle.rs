//! Each complete copy has the rows that its owner had at one of its syncs, whatever happens between the two.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Weak;

use bytes::Bytes;
use outpost_store::changes::{EachUntil, Original, Pages, Tap};
use outpost_store::memory::Rows;
use outpost_store::{Batch, DiskStore, Lsn, MemoryStore, Op, Options, ReadError, Space, Store};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;

use crate::fill::Fill;
use crate::label::Label;

const BUFFER_BYTES: usize = 600;
const PAGE_BYTES: usize = 20;

#[derive(Debug, Clone)]
enum Step {
    Write(Batch),
    SyncOwner,
    /// The owner syncs while a page is read: before its rows are taken, or after.
    Page {
        syncs_first: bool,
    },
    Send,
    Receive,
    SyncHolder,
    Reconnect,
    CrashHolder(u64),
    CrashOwner(u64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    FrameSkipped,
    /// A page and a later group change places.
    FramesSwapped,
    PartialCopyServed,
}

struct Pair {
    owner: MemoryStore,
    /// The owner's rows after each sync.
    states: BTreeSet<Rows>,
    fill: Fill,
    wire: VecDeque<Bytes>,
    holder: MemoryStore,
    label: Label,
    bug: Option<Bug>,
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]
    #[test]
    fn a_complete_copy_is_a_state_of_its_owner(steps in steps()) {
        prop_assert_eq!(run(&steps, None), Ok(()));
    }
}

#[test]
fn planted_bugs_are_found() {
    for bug in [Bug::FrameSkipped, Bug::FramesSwapped, Bug::PartialCopyServed] {
        let mut runner = TestRunner::deterministic();
        let mut cases = (0..1_000).map(|_| steps().new_tree(&mut runner).unwrap().current());
        assert!(cases.any(|steps| run(&steps, Some(bug)).is_err()), "{bug:?}");
    }
}

#[test]
fn a_disk_store_that_is_written_during_its_fill_gets_an_equal_copy() {
    let folder = tempfile::tempdir().unwrap();
    let owner = DiskStore::open(folder.path(), Options::default()).unwrap();
    let key = |number: u64| Bytes::copy_from_slice(&(number % 5_000).to_be_bytes());
    let write = |round: u64| {
        let change = |number: u64| {
            let space = Space::ALL[(number % 9) as usize];
            let put = Op::Put(space, key(number * 7), round.to_be_bytes().repeat(4).into());
            [put, Op::Delete(space, key(number * 13))]
        };
        owner.submit((round * 50..round * 50 + 50).flat_map(change).collect()).unwrap();
    };
    (0..400).for_each(write);
    owner.sync_all().unwrap();
    let fill = Fill::begin(&owner, 1, usize::MAX);
    let mut rounds = 400..;
    while fill.sender().wants_page() {
        rounds.by_ref().take(2).for_each(write);
        fill.read_page(&owner, 10_000).unwrap();
    }
    owner.sync_all().unwrap();
    let holder = MemoryStore::new(2);
    let mut label = Label::default();
    while let Some(frame) = fill.sender().poll_frame(u64::MAX) {
        holder.submit(label.apply(&frame).unwrap()).unwrap();
        holder.sync_all();
    }
    assert!(label.is_complete && label.frames > 30, "{label:?}");
    assert!(all_rows(&owner) == all_rows(&holder));
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let change = (0..3_usize, 0..4_u8, proptest::option::of(any::<u8>())).prop_map(|it| {
        let (space, key) = ([Space::Meta, Space::Messages, Space::Peers][it.0], vec![it.1].into());
        match it.2 {
            Some(value) => Op::Put(space, key, vec![value].into()),
            None => Op::Delete(space, key),
        }
    });
    let step = prop_oneof![
        8 => vec(change, 1..4).prop_map(Step::Write),
        4 => Just(Step::SyncOwner),
        6 => any::<bool>().prop_map(|syncs_first| Step::Page { syncs_first }),
        6 => Just(Step::Send),
        8 => Just(Step::Receive),
        4 => Just(Step::SyncHolder),
        1 => Just(Step::Reconnect),
        1 => any::<u64>().prop_map(Step::CrashHolder),
        1 => any::<u64>().prop_map(Step::CrashOwner),
    ];
    vec(step, 0..150)
}

fn run(steps: &[Step], bug: Option<Bug>) -> Result<(), String> {
    let owner = MemoryStore::new(1);
    let fill = Fill::begin(&owner, 1, BUFFER_BYTES);
    let states = [rows(&owner)].into();
    let holder = MemoryStore::new(2);
    let mut pair =
        Pair { owner, states, fill, wire: [].into(), holder, label: Label::default(), bug };
    steps.iter().try_for_each(|step| pair.step(step))?;
    let calm = [
        Step::SyncOwner,
        Step::Page { syncs_first: true },
        Step::Send,
        Step::Receive,
        Step::SyncHolder,
    ];
    calm.iter().cycle().take(calm.len() * 120).try_for_each(|step| pair.step(step))?;
    let is_current = pair.fill.sender().covered_ms(u64::MAX) == Some(u64::MAX);
    if !is_current || rows(&pair.holder) != rows(&pair.owner) {
        return Err("the copy does not catch up".to_owned());
    }
    Ok(())
}

impl Pair {
    fn step(&mut self, step: &Step) -> Result<(), String> {
        match step {
            Step::Write(batch) => _ = self.owner.submit(batch.clone()).unwrap(),
            Step::SyncOwner => _ = self.states.insert(sync_one(&self.owner)),
            Step::Page { syncs_first } => self.read_page(*syncs_first),
            Step::Send => {
                self.wire.extend(std::iter::from_fn(|| self.fill.sender().poll_frame(u64::MAX)))
            }
            Step::Receive => self.receive(),
            Step::SyncHolder => self.sync_holder(),
            Step::Reconnect => self.reconnect(),
            Step::CrashHolder(seed) => {
                self.holder = self.holder.crash_torn(*seed);
                self.reconnect();
            }
            Step::CrashOwner(seed) => {
                self.owner = self.owner.crash_torn(*seed);
                self.states.insert(rows(&self.owner));
                self.refill();
            }
        }
        if self.fill.sender().has_overflowed() {
            self.refill();
        }
        let label = Label::read(&self.holder)?.unwrap_or_default();
        let is_served = label.is_complete || self.bug == Some(Bug::PartialCopyServed);
        if is_served && !self.states.contains(&rows(&self.holder)) {
            return Err(format!("after {step:?}, the owner never had the rows of the copy"));
        }
        Ok(())
    }

    fn read_page(&mut self, syncs_first: bool) {
        let busy = Busy { store: &self.owner, syncs_first, states: parking_lot::Mutex::default() };
        self.fill.read_page(&busy, PAGE_BYTES).unwrap();
        self.states.extend(busy.states.into_inner());
    }

    fn receive(&mut self) {
        if self.bug == Some(Bug::FramesSwapped) && self.wire.len() > 1 && !self.label.is_complete {
            self.wire.swap(0, 1);
        }
        let Some(frame) = self.wire.pop_front() else { return };
        let mut batch = self.label.apply(&frame).unwrap();
        if self.bug == Some(Bug::FrameSkipped) && self.label.frames.is_multiple_of(7) {
            batch.drain(..batch.len() - 1);
        }
        self.holder.submit(batch).unwrap();
    }

    fn sync_holder(&mut self) {
        sync_one(&self.holder);
        let frames = Label::read(&self.holder).unwrap().map_or(0, |label| label.frames);
        assert!(self.fill.sender().handle_synced(frames));
    }

    fn reconnect(&mut self) {
        self.wire.clear();
        self.holder.sync_all();
        self.label = Label::read(&self.holder).unwrap().unwrap_or_default();
        assert!(self.fill.sender().handle_connection(self.label.frames));
    }

    fn refill(&mut self) {
        self.fill = Fill::begin(&self.owner, self.fill.id + 1, BUFFER_BYTES);
        self.holder = MemoryStore::new(2);
        self.reconnect();
    }
}

/// A store that syncs a batch at each read.
struct Busy<'a> {
    store: &'a MemoryStore,
    syncs_first: bool,
    states: parking_lot::Mutex<Vec<Rows>>,
}

impl Original for Busy<'_> {
    fn set_tap(&self, tap: Weak<Tap>) -> Lsn {
        self.store.set_tap(tap)
    }

    fn flush(&self) -> Lsn {
        self.store.flush()
    }

    fn read_from(
        &self,
        space: Space,
        from: &[u8],
        each: &mut EachUntil<'_>,
    ) -> Result<(), ReadError> {
        let sync = || self.states.lock().push(sync_one(self.store));
        self.syncs_first.then(sync);
        self.store.read_from(space, from, each)?;
        (!self.syncs_first).then(sync);
        Ok(())
    }
}

fn sync_one(store: &MemoryStore) -> Rows {
    store.sync_to(Lsn(store.synced().0 + 1));
    rows(store)
}

fn rows(store: &MemoryStore) -> Rows {
    store.snapshot().into_iter().filter(|((_, key), _)| !key.starts_with(b"store/")).collect()
}

fn all_rows(store: &dyn Original) -> Vec<u8> {
    let mut rows = Vec::new();
    Pages::default().read(store, usize::MAX, &mut rows).unwrap();
    rows
}
