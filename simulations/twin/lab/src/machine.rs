//! A simulated machine: its clocks, its boot id, timesyncd's file, and one process of the program.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, UNIX_EPOCH};

use outpost_chaos::dice::Dice;
use outpost_twin_core::time::{Ms, SECOND};

use crate::clock::{self, Clock};
use crate::process::Process;

/// The uptime at which a machine starts its first process.
const BOOT_TIME: Ms = 5 * SECOND;

/// All times here are true dates, in milliseconds since 1970.
#[derive(Debug)]
pub struct Machine {
    pub folder: PathBuf,
    clock: Clock,
    booted: i64,
    dice: Dice,
    process: Option<Process>,
    is_frozen: bool,
    /// The end of the last process.
    pub exit: Option<ExitStatus>,
}

impl Machine {
    pub fn new(folder: PathBuf, seed: u64, now: i64) -> io::Result<Self> {
        fs::create_dir(&folder)?;
        let clock = Clock::create(&folder.join("clock"))?;
        let dice = Dice::new(seed);
        let mut machine =
            Self { folder, clock, booted: 0, dice, process: None, is_frozen: false, exit: None };
        machine.boot(now)?;
        Ok(machine)
    }

    /// A new boot id, a short uptime, a right clock, and no file of timesyncd.
    pub fn boot(&mut self, now: i64) -> io::Result<()> {
        self.kill();
        self.booted = now - BOOT_TIME;
        self.clock.boot(BOOT_TIME);
        self.set_clock_error(0);
        let _ = fs::remove_file(self.folder.join("synchronized"));
        let id = format!("00000000-0000-4000-{:016x}\n", self.dice.next_u64());
        fs::write(self.folder.join("boot_id"), id)
    }

    pub fn set_clock_error(&self, error: Ms) {
        self.clock.set_date_of_boot(self.booted + error);
    }

    /// Does what timesyncd does when it reaches its server.
    pub fn synchronize(&self, now: i64) -> io::Result<()> {
        self.set_clock_error(0);
        let file = File::create(self.folder.join("synchronized"))?;
        file.set_modified(UNIX_EPOCH + Duration::from_millis(now as u64))
    }

    /// The output goes to the file `out`, and the errors to the end of the file `log`.
    pub fn start(&mut self, program: &Path, words: &[&str]) -> io::Result<()> {
        self.kill();
        self.clock.forget_waits();
        self.exit = None;
        let mut command = Command::new(program);
        // Variables of the caller could change the configuration, or name a proxy.
        command.args(words).current_dir(&self.folder).env_clear();
        command.env("LD_PRELOAD", clock::LIBRARY).env("OUTPOST_TWIN_MACHINE", &self.folder);
        command.stdin(Stdio::null()).stdout(File::create(self.folder.join("out"))?);
        command.stderr(File::options().create(true).append(true).open(self.folder.join("log"))?);
        self.process = Some(Process::spawn(&mut command)?);
        Ok(())
    }

    pub fn kill(&mut self) {
        self.process = None;
        self.is_frozen = false;
    }

    /// Asks for an orderly stop.
    pub fn terminate(&self) {
        self.process.iter().for_each(|process| process.signal(libc::SIGTERM));
    }

    pub fn freeze(&mut self, is_frozen: bool) {
        self.is_frozen = is_frozen;
        let signal = if is_frozen { libc::SIGSTOP } else { libc::SIGCONT };
        self.process.iter().for_each(|process| process.signal(signal));
    }

    pub fn is_running(&self) -> bool {
        self.process.is_some() && !self.is_frozen
    }

    pub fn advance_to(&self, now: i64) {
        self.clock.advance_to(now - self.booted);
    }

    /// Wakes the threads whose time has come. Returns whether there were any.
    pub fn wake(&self) -> bool {
        let Some(process) = self.process.as_ref().filter(|_| !self.is_frozen) else { return false };
        self.clock.due_threads().inspect(|thread| process.interrupt(*thread)).count() > 0
    }

    /// Also notices the end of the process.
    pub fn is_busy(&mut self) -> bool {
        if let Some(exit) = self.process.as_mut().and_then(Process::ended) {
            self.exit = Some(exit);
            self.kill();
        }
        self.process.as_mut().is_some_and(Process::is_busy)
    }

    pub fn cpu_time(&self) -> Ms {
        self.process.as_ref().map_or(0, Process::cpu_time)
    }

    pub fn read(&self, file: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.folder.join(file)).unwrap_or_default()).into_owned()
    }
}
