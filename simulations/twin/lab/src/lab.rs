//! One run: the machines, the far ends, and the steps of the world's time.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::task::Poll;
use std::time::{Duration, Instant};

use outpost_lab::ports::{Claim, Ports};
use outpost_twin_core::plan::Plan;
use outpost_twin_core::record::Record;
use outpost_twin_core::time::{MINUTE, Ms, SECOND};
use outpost_twin_core::world::{TAIL, World};
use serde_json::Value;

use crate::api::{Call, Request};
use crate::ballast::Ballast;
use crate::devices::Devices;
use crate::links::Links;
use crate::machine::Machine;
use crate::operator::Operator;
use crate::plant::Plant;
use crate::webhook::Webhook;

/// The time moves in such steps, so a timer of a node is late by up to one step. Shorter: more CPU time; longer: a
/// node takes the lateness for a stall.
const STEP: Ms = 250;
/// The nodes are made and started in this time before the world begins.
const SET_UP: Ms = MINUTE;
/// The real time for which the nodes may work on one step. Beyond it the run is void.
const WORK_TIME_MAX: Duration = Duration::from_mins(2);
/// After this real time in one step, the lab begins to count the CPU time of the nodes.
const LONG_WORK: Duration = Duration::from_millis(200);
/// The world's time for which the lab waits for a command, an answer or a stop.
const WAIT_MAX: Ms = MINUTE;
/// The real pause between two looks at busy nodes. It doubles from the first to the second value.
const PAUSES: (Duration, Duration) = (Duration::from_micros(100), Duration::from_millis(2));

/// An error makes the run void: the lab could not play the world, so the run says nothing about the nodes.
pub type Played<T = ()> = Result<T, Box<dyn Error>>;

pub struct Lab<'a> {
    pub program: &'a Path,
    pub world: &'a World,
    pub plan: &'a Plan,
    pub now: Ms,
    /// The machine of each node, and last the desk, which runs the commands.
    pub machines: Vec<Machine>,
    pub ports: Vec<Ports>,
    pub links: Links,
    pub webhook: Webhook,
    pub plant: Plant,
    pub devices: Devices<'a>,
    pub ballast: Option<Ballast>,
    pub operator: Operator,
    pub record: Record,
    _claim: Option<Claim>,
}

/// Plays the world once. The machines get their folders in `folder`.
pub fn run(program: &Path, world: &World, plan: &Plan, folder: &Path) -> Played<Record> {
    let mut lab = Lab::new(program, world, plan, folder)?;
    lab.set_up()?;
    if lab.now >= 0 {
        return Err("the set-up has lasted into the world".into());
    }
    lab.play_faults()?;
    lab.run_until(world.length + TAIL)?;
    lab.ballast.iter().try_for_each(Ballast::check_delivery)?;
    lab.export_history()?;
    lab.read_logs();
    Ok(lab.record)
}

impl<'a> Lab<'a> {
    fn new(program: &'a Path, world: &'a World, plan: &'a Plan, folder: &Path) -> Played<Self> {
        let now = -SET_UP;
        std::fs::create_dir(folder)?;
        let (ports, claim) = Ports::claimed(plan.node_names().len())?;
        let mut machines = Vec::new();
        for (name, seed) in plan.node_names().iter().chain(&["desk"]).zip(world.seed << 2..) {
            machines.push(Machine::new(folder.join(name), seed, world.date(now))?);
        }
        Ok(Self {
            program,
            world,
            plan,
            now,
            machines,
            links: Links::open(ports.iter().map(|ports| ports.cluster))?,
            ports,
            webhook: Webhook::open()?,
            plant: Plant::open()?,
            devices: Devices::new(world, plan),
            ballast: None,
            operator: Operator::new(world, plan),
            record: Record::default(),
            _claim: claim,
        })
    }

    pub fn date(&self) -> i64 {
        self.world.date(self.now)
    }

    /// The folder of a node's configuration and data.
    pub fn home(&self, node: usize) -> PathBuf {
        self.machines[node].folder.join("node")
    }

    pub fn run_until(&mut self, at: Ms) -> Played {
        while self.now < at {
            self.step()?;
        }
        Ok(())
    }

    /// Lets the time run until `look` returns a value. Its error says what is still missing.
    pub fn wait<T>(&mut self, mut look: impl FnMut(&mut Self) -> Played<T>) -> Played<T> {
        let end = self.now + WAIT_MAX;
        loop {
            self.settle()?;
            match look(self) {
                Err(_) if self.now < end => self.step()?,
                result => return result,
            }
        }
    }

    pub fn call(&self, request: &Request) -> Call {
        let token = self.machines[request.node].read("node/api.token");
        Call::start(self.ports[request.node].http, token.trim(), request)
    }

    /// Repeats a request until it succeeds.
    pub fn ask(&mut self, request: &Request) -> Played<Value> {
        let answer = self.wait(|lab| {
            let mut call = lab.call(request);
            Ok(lab.wait(|_| match call.poll() {
                Poll::Ready(answer) => Ok(answer),
                Poll::Pending => Err("no answer".into()),
            })??)
        });
        Ok(answer.map_err(|why| format!("{} {}: {why}", request.method, request.path))?)
    }

    /// Runs a command at the desk, and returns its output.
    pub fn command(&mut self, words: &[&str]) -> Played<String> {
        let desk = self.machines.len() - 1;
        self.machines[desk].start(self.program, words)?;
        let exit =
            self.wait(|lab| Ok(lab.machines[desk].exit.ok_or("a command does not end")?))?;
        if !exit.success() {
            let log = self.machines[desk].read("log");
            return Err(format!("outpost {} failed: {log}", words.join(" ")).into());
        }
        Ok(self.machines[desk].read("out"))
    }

    fn step(&mut self) -> Played {
        self.now += STEP;
        let date = self.date();
        self.machines.iter().for_each(|machine| machine.advance_to(date));
        let is_new_second = self.now % SECOND == 0;
        if is_new_second {
            let nodes = self.machines.iter().zip(&self.ports);
            let nodes: Vec<_> =
                nodes.map(|(it, ports)| it.is_running().then_some(ports.mqtt)).collect();
            self.plant.flow(self.now, &mut self.record.signals);
            self.devices.act(self.now, &nodes, &mut self.record);
            self.ballast.iter_mut().for_each(|ballast| ballast.act(self.now));
            self.operate();
        }
        if self.wake() || is_new_second { self.settle() } else { Ok(()) }
    }

    /// Serves the nodes until none has work left at the present time, or until they have had the CPU for a whole step.
    /// The second case ends a loop that waits for a timer without sleeping.
    fn settle(&mut self) -> Played {
        let began = Instant::now();
        let mut pause = PAUSES.0;
        let mut cpu_before = None;
        while began.elapsed() < WORK_TIME_MAX {
            if began.elapsed() > LONG_WORK {
                let cpu: Ms = self.machines.iter().map(Machine::cpu_time).sum();
                if cpu - *cpu_before.get_or_insert(cpu) > STEP {
                    return Ok(());
                }
            }
            self.pump();
            if self.machines.iter_mut().any(Machine::is_busy) {
                #[expect(
                    clippy::disallowed_methods,
                    reason = "no event tells that a process is idle"
                )]
                std::thread::sleep(pause);
                pause = PAUSES.1.min(2 * pause);
            } else if self.pump() || self.wake() {
                pause = PAUSES.0;
            } else {
                return Ok(());
            }
        }
        Err(format!("the nodes were still busy after {WORK_TIME_MAX:?}, at {} ms", self.now).into())
    }

    /// Returns whether a far end has given a node new work.
    fn pump(&mut self) -> bool {
        self.links.pump()
            | self.webhook.pump(self.now, &mut self.record.rows)
            | self.plant.pump(self.world, self.now, &mut self.record.signals)
            | self.devices.pump(self.now, &mut self.record)
    }

    fn wake(&self) -> bool {
        self.machines.iter().fold(false, |any, machine| machine.wake() | any)
    }

    fn read_logs(&mut self) {
        for (machine, name) in self.machines.iter().zip(self.plan.node_names()) {
            let log = machine.read("log");
            let panics = log.lines().filter(|line| line.contains("panicked at"));
            self.record.crashes.extend(panics.map(|line| format!("{name}: {line}")));
            self.record
                .crashes
                .extend(machine.exit.map(|exit| format!("{name} has ended: {exit}")));
        }
    }
}
