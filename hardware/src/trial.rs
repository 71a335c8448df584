//! The trial behind `outpost driver test`: any driver against a simulated device that works, fails and returns.

mod model;
mod protocol;
mod session;
mod simulator;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};

use crate::{DriverSpec, Drivers, PortKind};
pub use model::Model;
use session::{Session, Stop, Subject};
use simulator::{Condition, Noise};

type Check = fn(&Subject) -> Result<(), Stop>;

const CHECKS: [(&str, Check); 6] = [
    ("values", values),
    ("commands", commands),
    ("time-outs", |subject| outage(subject, Condition::Silent)),
    ("wrong answers", wrong_answers),
    ("unplugging", |subject| outage(subject, Condition::Unplugged)),
    ("restart", restart),
];

/// Points of a run at which an outage begins.
const OUTAGES: usize = 32;
const FLIPPED_BITS: usize = 32;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    pub check: &'static str,
    /// `None`: passed.
    pub fault: Option<String>,
}

/// Runs all checks. The thread of a driver that hangs is left behind.
///
/// # Errors
/// The model does not fit the driver.
pub fn run(spec: &DriverSpec, model: &Model) -> Result<Vec<Verdict>, String> {
    let mut drivers = Drivers::built_in();
    drivers.register(*spec);
    let config = model.config(spec);
    let resources = config.check(&drivers).map_err(|error| error.to_string())?.resources;
    let subject = Arc::new(Subject {
        spec: *spec,
        model: model.clone(),
        config,
        resources,
        has_progressed: AtomicBool::new(false),
    });
    Ok(CHECKS.map(|(check, run)| Verdict { check, fault: watch(&subject, run).err() }).to_vec())
}

fn watch(subject: &Arc<Subject>, check: Check) -> Result<(), String> {
    let (alive, ended) = sync_channel::<()>(0);
    let shared = Arc::clone(subject);
    let thread = std::thread::spawn(move || {
        let _alive = alive;
        check(&shared)
    });
    let deadline = subject.config.deadline();
    while ended.recv_timeout(deadline) == Err(RecvTimeoutError::Timeout) {
        if !subject.has_progressed.swap(false, Ordering::Relaxed) {
            return Err(format!("a call of the driver hangs for more than {deadline:?}"));
        }
    }
    match thread.join() {
        Ok(Ok(())) => Ok(()),
        Ok(Err(Stop::Error(error))) => {
            Err(format!("the driver fails on a healthy device: {error}"))
        }
        Ok(Err(Stop::Fault(fault))) => Err(fault),
        Err(panic) => {
            let text = panic
                .downcast_ref::<String>()
                .map(String::as_str)
                .or(panic.downcast_ref().copied());
            Err(format!("the driver panics: {}", text.unwrap_or_default()))
        }
    }
}

fn values(subject: &Subject) -> Result<(), Stop> {
    let mut session = Session::new(subject)?;
    session.open()?;
    session.device.check_output("the start", &subject.model.start)?;
    session.expect_values()
}

fn commands(subject: &Subject) -> Result<(), Stop> {
    let mut session = Session::new(subject)?;
    session.open()?;
    session.commands()?;
    tolerate(session.odd_commands())
}

fn outage(subject: &Subject, condition: Condition) -> Result<(), Stop> {
    let whole_run = |session: &mut Session<'_>| {
        session.open().and_then(|()| session.sample()).and_then(|_| session.commands())
    };
    let mut session = Session::new(subject)?;
    whole_run(&mut session)?;
    let transfers = session.device.transfers();
    for healthy in (0..=transfers).step_by(transfers / OUTAGES + 1) {
        let mut session = Session::new(subject)?;
        session.device.set(condition, healthy)?;
        tolerate(whole_run(&mut session))?;
        session.stop();
    }
    session.device.set(condition, 0)?;
    session.is_patient.store(true, Ordering::Relaxed);
    // A board reports changes, so the last level is still the right one.
    let is_polled = subject.spec.port != PortKind::Gpio;
    tolerate(session.sample().and_then(|values| {
        match values.keys().find(|name| is_polled && session.is_measured(name)) {
            Some(name) => {
                Err(format!("{name} is reported while the device does not answer").into())
            }
            None => Ok(()),
        }
    }))
}

fn wrong_answers(subject: &Subject) -> Result<(), Stop> {
    // Each run with files rebuilds a folder, which is slow.
    let flips = if subject.spec.port == PortKind::Files { 3 } else { FLIPPED_BITS };
    let noises = [Noise::Fill(0), Noise::Fill(0xff)]
        .into_iter()
        .chain((0..flips).map(|nth| Noise::Flip(nth * 11)));
    for (noise, starts_well) in noises.flat_map(|noise| [(noise, false), (noise, true)]) {
        let mut session = Session::new(subject)?;
        if starts_well {
            session.open()?;
        }
        session.device.set(Condition::Noisy(noise), 0)?;
        let opened = if starts_well { Ok(()) } else { session.open() };
        let values = opened.and_then(|()| session.sample());
        tolerate(values.and_then(|values| {
            if subject.model.checksum { session.compare(&values) } else { Ok(()) }
        }))?;
    }
    Ok(())
}

fn restart(subject: &Subject) -> Result<(), Stop> {
    let mut session = Session::new(subject)?;
    session.open()?;
    session.device.lose_power();
    tolerate(session.expect_values())?;
    session.device.set(Condition::Unplugged, 0)?;
    tolerate(session.sample().map(drop))?;
    session.stop();
    session.device.lose_power();
    session.device.set(Condition::Healthy, 0)?;
    session.open()?;
    session.expect_values()?;
    session.commands()?;
    session.stop();
    session.device.check_output("the stop", &subject.model.stop)
}

/// An error is the right response to a broken device.
fn tolerate(result: Result<(), Stop>) -> Result<(), Stop> {
    if let Err(Stop::Error(_)) = result { Ok(()) } else { result }
}
