//! Runs seeds: `cargo sim --seeds 0..1000`, and one again with `cargo sim --replay 7 --trace`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::{IsTerminal, Write};
use std::process::ExitCode;

use clap::Parser;
use outpost_simulations::leaves::{hubs, scale, turns};
use outpost_simulations::tally::{JUDGED_PERCENT_MIN, SWEEP_SEEDS_MIN, Tally};
use outpost_simulations::{Mutant, Options, fleet, run};

/// Runs a cluster under one virtual clock, with faults drawn from a seed, and checks what they promise.
#[derive(Debug, Parser)]
#[command(name = "cargo sim", version)]
struct Arguments {
    /// Which seeds to run, for example 0..1000.
    #[arg(long, default_value = "0..1000", value_parser = parse_range)]
    seeds: (u64, u64),
    /// Run this one only.
    #[arg(long, value_name = "SEED")]
    replay: Option<u64>,
    /// Draw only the faults of this line of the contract, between calm stretches.
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=7), conflicts_with_all = ["roam", "restore", "relay", "rules", "maintain", "queued", "fleet", "leaves", "hubs"])]
    line: Option<u8>,
    /// Let clients come back at other nodes.
    #[arg(long)]
    roam: bool,
    /// Put disks back from backups, and copy them from node to node.
    #[arg(long)]
    restore: bool,
    /// Let nodes relay. Seeds take turns: star, star with two centres, chain, ring, full mesh; 3 to 7 nodes.
    #[arg(long)]
    relay: bool,
    /// Let each node run rules with state.
    #[arg(long, conflicts_with = "restore")]
    rules: bool,
    /// Stop, drain and destroy nodes, and compare presence and new subscriptions with one broker.
    #[arg(long, conflicts_with_all = ["restore", "relay", "rules"])]
    maintain: bool,
    /// Let clients reach their shard through the queues of one to four I/O threads.
    #[arg(long, conflicts_with_all = ["maintain", "fleet", "leaves"])]
    queued: bool,
    /// Keep only a few waiting messages in memory, as if each backlog had millions.
    #[arg(long, conflicts_with = "fleet")]
    paged: bool,
    /// Judge the health of devices that die, sleep and lose messages, and print its figures.
    #[arg(long, conflicts_with_all = ["roam", "restore", "relay", "rules", "maintain", "nodes", "mutant"])]
    fleet: bool,
    /// Add leaves, of which one may be stolen.
    #[arg(long, conflicts_with_all = ["relay", "rules", "fleet", "nodes"])]
    leaves: bool,
    /// Let leaves change their hubs, which fail, are cut off, and lose their disks.
    #[arg(long, conflicts_with_all = ["roam", "restore", "relay", "rules", "maintain", "queued", "paged", "fleet", "leaves", "nodes", "mutant"])]
    hubs: bool,
    /// Measure one hub with 10 leaves and with this many.
    #[arg(long, value_name = "LEAVES", requires = "leaves", conflicts_with = "mutant", value_parser = clap::value_parser!(u16).range(10..10_000))]
    scale: Option<u16>,
    /// Shadows of each leaf that is measured.
    #[arg(long, default_value_t = 1_000, requires = "scale")]
    shadows: usize,
    /// Let two leaves that are online by turns exchange this many messages, under kills of both and of their hub.
    #[arg(long, value_name = "MESSAGES", requires = "leaves", conflicts_with_all = ["mutant", "scale"])]
    turns: Option<usize>,
    /// Number of nodes.
    #[arg(long, value_parser = clap::value_parser!(u8).range(3..=100))]
    nodes: Option<u8>,
    /// Print everything that happens.
    #[arg(long)]
    trace: bool,
    /// Plant a bug, to see the checkers find it; `list` shows which there are.
    #[arg(long, value_name = "NAME")]
    mutant: Option<String>,
    /// Also print one hash of all runs: equal wherever and however it was compiled.
    #[arg(long)]
    hash: bool,
    /// Threads; each runs whole worlds.
    #[arg(long, default_value_t = 0)]
    jobs: usize,
}

#[derive(Default)]
struct Sums {
    tally: Tally,
    /// The seeds that have failed, by the first word of their violations.
    failures: BTreeMap<String, Vec<u64>>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let Ok(mutant) = mutant_of(arguments.mutant.as_deref(), arguments.leaves) else {
        for (name, _) in Mutant::all(arguments.leaves) {
            println!("{name}");
        }
        return ExitCode::from(2);
    };
    let Arguments { trace, roam, restore, relay, rules, maintain, leaves, nodes, .. } = arguments;
    let options = Options {
        trace,
        line: arguments.line,
        roam,
        restore,
        relay,
        rules,
        maintain,
        queued: arguments.queued,
        paged: arguments.paged,
        leaves,
        nodes: nodes.map(usize::from),
        mutant,
    };
    let (from, to) = match arguments.replay {
        Some(seed) => (seed, seed + 1),
        None => arguments.seeds,
    };
    if arguments.fleet {
        return run_fleet(from, to);
    }
    if let Some(leaves) = arguments.scale {
        let comparison = scale::compare(leaves.into(), arguments.shadows);
        return report(&comparison, &comparison.violations());
    }
    if let Some(messages) = arguments.turns {
        let exchange = turns::run(from, messages);
        return report(&exchange, &exchange.violations);
    }
    let (failed, hash, Sums { tally, failures }) = run_all(from, to, options, &arguments);
    if arguments.hash {
        println!("hash {hash:016x}");
    }
    print!("{tally}");
    for (kind, seeds) in &failures {
        println!(
            "{kind:<18}{:>9} seeds failed, such as {:?}",
            seeds.len(),
            &seeds[..seeds.len().min(8)]
        );
    }
    let neglected = if to - from >= SWEEP_SEEDS_MIN { tally.neglected() } else { Vec::new() };
    for kind in &neglected {
        println!("failed: less than {JUDGED_PERCENT_MIN} % of \"{kind}\" were judged");
    }
    println!("{} passed, {failed} failed", to - from - failed);
    ExitCode::from(u8::from(failed > 0 || !neglected.is_empty()))
}

fn report(figures: &dyn Display, violations: &[String]) -> ExitCode {
    println!("{figures}");
    violations.iter().for_each(|text| println!("failed: {text}"));
    ExitCode::from(u8::from(!violations.is_empty()))
}

fn run_fleet(from: u64, to: u64) -> ExitCode {
    let mut failed = 0;
    for (seed, first) in
        (from..to).filter_map(|seed| Some((seed, fleet::run(seed).into_iter().next()?)))
    {
        println!("seed {seed} failed: {first}; again: cargo sim --fleet --replay {seed}");
        failed += 1;
    }
    let fleet::Figures { false_alarms, flagged_ms_max } = fleet::figures(from, 1_000);
    println!("a message every 10 s, 5 % lost: {false_alarms} false alarms in 1,000 device-days");
    println!("flagged at most {:.1} s after the last message", flagged_ms_max as f64 / 1e3);
    println!("{} passed, {failed} failed", to - from - failed);
    ExitCode::from(u8::from(failed > 0))
}

fn run_all(from: u64, to: u64, options: Options, arguments: &Arguments) -> (u64, u64, Sums) {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let jobs = if options.trace {
        1
    } else if arguments.jobs == 0 {
        cores
    } else {
        arguments.jobs
    };
    let next = std::sync::atomic::AtomicU64::new(from);
    let failed = std::sync::atomic::AtomicU64::new(0);
    let hash = std::sync::atomic::AtomicU64::new(0);
    let sums = std::sync::Mutex::new(Sums::default());
    let show_progress = std::io::stderr().is_terminal() && !options.trace;
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
                    if seed >= to {
                        return;
                    }
                    match run_one(seed, options, arguments, &sums) {
                        // Added up, as the threads finish in any order.
                        Ok(its) => drop(hash.fetch_add(its, std::sync::atomic::Ordering::Relaxed)),
                        Err(()) => drop(failed.fetch_add(1, std::sync::atomic::Ordering::Relaxed)),
                    }
                    if show_progress && (seed - from).is_multiple_of(10) {
                        eprint!("\r{} of {}", seed - from, to - from);
                        // Only decoration.
                        let _ = std::io::stderr().flush();
                    }
                }
            });
        }
    });
    if show_progress {
        eprint!("\r                \r");
    }
    (failed.into_inner(), hash.into_inner(), sums.into_inner().expect("no panic while counting"))
}

fn run_one(
    seed: u64,
    options: Options,
    arguments: &Arguments,
    sums: &std::sync::Mutex<Sums>,
) -> Result<u64, ()> {
    let again = options.replay_command(seed) + if arguments.hubs { " --hubs" } else { "" };
    let run =
        || if arguments.hubs { hubs::run(seed, options.trace, None) } else { run(seed, options) };
    let Ok(outcome) = std::panic::catch_unwind(run) else {
        println!("seed {seed} PANICKED; again: {again}");
        return Err(());
    };
    let mut sums = sums.lock().expect("no panic while counting");
    sums.tally.add(&outcome.tally);
    for text in outcome.violations.iter().filter(|it| !it.starts_with('…')) {
        let words: Vec<_> =
            text.split(' ').take_while(|it| it.chars().all(char::is_uppercase)).collect();
        let seeds = sums
            .failures
            .entry(if words.is_empty() { "other".to_owned() } else { words.join(" ") })
            .or_default();
        seeds.extend((seeds.last() != Some(&seed)).then_some(seed));
    }
    if arguments.replay.is_some() {
        println!(
            "seed {seed}: hash {:016x}, {} steps, {} published, {} delivered, faults {:?}",
            outcome.hash, outcome.steps, outcome.messages.0, outcome.messages.1, outcome.faults
        );
        outcome.violations.iter().for_each(|text| println!("  {text}"));
    } else if let Some(first) = outcome.violations.first() {
        let more = outcome.violations.len() - 1;
        println!("seed {seed} failed: {first} (and {more} more); again: {again}");
    }
    if outcome.violations.is_empty() { Ok(outcome.hash) } else { Err(()) }
}

fn mutant_of(name: Option<&str>, has_leaves: bool) -> Result<Option<Mutant>, ()> {
    let Some(name) = name else { return Ok(None) };
    let found = Mutant::all(has_leaves).iter().find(|(its, _)| *its == name);
    found.map(|(_, mutant)| Some(*mutant)).ok_or(())
}

fn parse_range(text: &str) -> Result<(u64, u64), String> {
    let (from, to) = text.split_once("..").ok_or("a range looks like 0..1000")?;
    let number = |text: &str| text.parse::<u64>().map_err(|error| format!("{text:?}: {error}"));
    Ok((number(from)?, number(to)?))
}
