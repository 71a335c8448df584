//! Runs seeds, and sums their verdicts up for each disturbance.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter, Write as _};
use std::fs;
use std::path::{Path, PathBuf};

use outpost_lab::folder::Folder;
use outpost_twin_core::disturbance::Disturbance;
use outpost_twin_core::judge::{self, Excuse, Run, Verdict};
use outpost_twin_core::part::Parts;
use outpost_twin_core::plan::Plan;
use outpost_twin_core::record::Record;
use outpost_twin_core::time::{Ms, SECOND};
use outpost_twin_core::world::World;

use crate::lab::{self, Played};

/// A folder in memory, whose syncs take no time.
const MEMORY: &str = "/dev/shm";
/// A node warns of a disk with less room, so a smaller folder in memory is not used.
const ROOM_MIN: u64 = 2 << 30;

#[derive(Debug, Clone)]
pub struct Sweep {
    pub program: PathBuf,
    pub parts: Parts,
    pub disturbances: Vec<Disturbance>,
    pub length: Ms,
    /// Keeps the folders, with the logs of the nodes and the record of each run.
    pub keep: bool,
}

/// One disturbed run beside its calm twin.
#[derive(Debug)]
pub struct Outcome {
    pub seed: u64,
    pub plan: Plan,
    pub midnight: Ms,
    /// The error of a void run.
    pub verdict: Result<Verdict, String>,
    pub kept: Option<PathBuf>,
}

/// The sums of a sweep.
#[derive(Debug, Default)]
pub struct Tally(BTreeMap<Disturbance, Sums>);

#[derive(Debug, Default)]
struct Sums {
    seeds: u64,
    failed: u64,
    void: u64,
    comparisons: u64,
    excused: BTreeMap<Excuse, u64>,
}

impl Sweep {
    /// One calm run, and one run for each disturbance.
    pub fn run_seed(&self, seed: u64) -> Vec<Outcome> {
        let world = World::new(seed, self.parts.clone(), self.length);
        // A backup takes no file from below `/dev`.
        let has_backup = self.disturbances.contains(&Disturbance::Restore);
        let parent = if has_backup { std::env::temp_dir() } else { parent_folder() };
        let folder = Folder::below(&parent, self.keep);
        let run = |plan: &Plan, name: &str| {
            let folder = folder.as_ref()?.path().join(name);
            self.run(&world, plan, &folder).map_err(|why| format!("{name}: {why}"))
        };
        let calm_plan = Plan::new(&world, Disturbance::Calm);
        let calm_record = run(&calm_plan, "calm-twin");
        let outcome = |disturbance: &Disturbance| {
            let plan = Plan::new(&world, *disturbance);
            let verdict = calm_record.as_ref().map_err(String::clone).and_then(|record| {
                let disturbed = run(&plan, disturbance.name())?;
                let calm = Run { plan: &calm_plan, record };
                Ok(judge::judge(&world, calm, Run { plan: &plan, record: &disturbed }))
            });
            let kept = folder.as_ref().ok().filter(|_| self.keep).map(|it| it.path().to_owned());
            Outcome { seed, plan, midnight: world.midnight, verdict, kept }
        };
        self.disturbances.iter().map(outcome).collect()
    }

    fn run(&self, world: &World, plan: &Plan, folder: &Path) -> Played<Record> {
        let record = lab::run(&fs::canonicalize(&self.program)?, world, plan, folder)?;
        if self.keep {
            fs::write(folder.join("record"), listing(world, &record))?;
        }
        Ok(record)
    }
}

impl Outcome {
    pub fn has_passed(&self) -> bool {
        self.verdict.as_ref().is_ok_and(|verdict| verdict.failures.is_empty())
    }
}

/// Shows the faults, and the first failure of each kind.
impl Display for Outcome {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let Plan { disturbance, layout, has_timesyncd, faults } = &self.plan;
        let word = if self.has_passed() { "passed" } else { "FAILED" };
        let service = if *has_timesyncd { " with timesyncd" } else { "" };
        write!(out, "seed {} {}: {word} ({layout:?}{service}", self.seed, disturbance.name())?;
        writeln!(out, ", midnight at {} s)", self.midnight / SECOND)?;
        if let Some(folder) = &self.kept {
            writeln!(out, "  kept in {}", folder.display())?;
        }
        for fault in faults {
            let node = self.plan.node_names()[fault.node];
            let [from, until] = [fault.span.from, fault.span.until].map(|at| at / SECOND);
            writeln!(out, "  {from} to {until} s at {node}: {:?}", fault.harm)?;
        }
        let failures = match &self.verdict {
            Ok(verdict) => &verdict.failures,
            Err(why) => return writeln!(out, "  the run is void: {why}"),
        };
        let mut kinds = BTreeMap::new();
        for failure in failures {
            let kind = (failure.is_of_calm_run, failure.part, failure.flaw);
            kinds.entry(kind).or_insert((0, &failure.text)).0 += 1;
        }
        for ((is_of_calm_run, part, flaw), (count, text)) in kinds {
            let run = if is_of_calm_run { "calm run, " } else { "" };
            let part = part.map_or("node", |part| part.name());
            writeln!(out, "  ! {run}{part}, {flaw:?}, {count} times: {text}")?;
        }
        Ok(())
    }
}

impl Tally {
    pub fn add(&mut self, outcome: &Outcome) {
        let sums = self.0.entry(outcome.plan.disturbance).or_default();
        sums.seeds += 1;
        let Ok(verdict) = &outcome.verdict else { return sums.void += 1 };
        sums.failed += u64::from(!outcome.has_passed());
        sums.comparisons += verdict.comparisons;
        for (excuse, count) in &verdict.excused {
            *sums.excused.entry(*excuse).or_default() += count;
        }
    }

    /// A void run has not passed.
    pub fn failed(&self) -> u64 {
        self.0.values().map(|sums| sums.failed + sums.void).sum()
    }
}

impl Display for Tally {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        writeln!(out, "disturbance     seeds  failed  void  comparisons  excused")?;
        for (disturbance, Sums { seeds, failed, void, comparisons, excused }) in &self.0 {
            let share = 100.0 * excused.values().sum::<u64>() as f64 / (*comparisons).max(1) as f64;
            let name = disturbance.name();
            write!(out, "{name:<15} {seeds:>5} {failed:>7} {void:>5} {comparisons:>12}")?;
            writeln!(out, " {share:>6.1} %  {excused:?}")?;
        }
        let all: u64 = self.0.values().map(|sums| sums.seeds).sum();
        write!(out, "{} passed, {} failed", all - self.failed(), self.failed())
    }
}

/// `TMPDIR` names another place.
#[expect(unsafe_code, reason = "std cannot ask for the room of a file system")]
fn parent_folder() -> PathBuf {
    // SAFETY: zeros are a valid `statvfs`, and both pointers outlive the call.
    let facts = unsafe {
        let mut facts: libc::statvfs = std::mem::zeroed();
        libc::statvfs(c"/dev/shm".as_ptr(), &raw mut facts);
        facts
    };
    let has_room = u128::from(facts.f_bavail) * u128::from(facts.f_frsize) >= ROOM_MIN.into();
    if has_room && std::env::var_os("TMPDIR").is_none() {
        MEMORY.into()
    } else {
        std::env::temp_dir()
    }
}

/// The record as text, in the order of time.
fn listing(world: &World, record: &Record) -> String {
    let mut lines = Vec::new();
    for row in record.rows.iter().chain(record.exports.iter().flatten()) {
        let mark = if row.is_uncertain { " uncertain" } else { "" };
        let time = world.time_of(row.date);
        lines.push((
            row.arrived,
            format!("{} {} at {time}{mark} {}", row.id, row.topic, row.payload),
        ));
    }
    lines.extend(record.signals.iter().map(|it| (it.at, format!("{} = {}", it.name, it.value))));
    lines.extend(record.problems.iter().map(|it| (it.at, format!("problem {it}"))));
    lines.sort_by_key(|(at, _)| *at);
    let mut text = format!("the world begins at {}\n", world.date(0));
    lines.iter().for_each(|(at, line)| _ = writeln!(text, "{at} {line}"));
    text
}
