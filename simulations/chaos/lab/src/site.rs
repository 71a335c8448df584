//! A node of the lab: a process with its own folder, configuration and log.

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, PipeWriter, Read as _, Seek as _, SeekFrom};
use std::net::SocketAddr;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use outpost_cluster::ca::{CA_FILE, Ca, NODE_FILE, NODE_KEY_FILE};
use rustix::process::{Pid, Signal};
use toml::{Table, Value};

use crate::folder::Folder;
use crate::inject::{self, SlowDisk, WrongClock};
use crate::ports::Ports;
use crate::settings::{merge, set};
use crate::view::Address;

const CLUSTER: &str = "lab";
/// Lines of a node's log in a failure.
const LOG_LINES_SHOWN: usize = 8;
/// Bytes of a log that are read at once.
const LOG_READ_BYTES_MAX: u64 = 1 << 20;
/// Time for a command of `outpost`. The lab gives shorter times to the commands that wait.
const COMMAND_TIME_MAX: Duration = Duration::from_mins(3);

/// The CA of a run.
pub(crate) fn authority(lab: &Folder) -> Result<Ca, String> {
    Ca::create(&lab.path().join("ca"), CLUSTER).map_err(|why| why.to_string())
}

pub fn own_program() -> Result<PathBuf, String> {
    std::env::current_exe().map_err(|why| format!("cannot find this program's file: {why}"))
}

#[derive(Debug)]
pub(crate) struct Plan {
    pub name: String,
    pub program: PathBuf,
    pub ports: Ports,
    pub place: NodeRole,
    /// The doors of other nodes.
    pub seeds: Vec<SocketAddr>,
    /// Further keys of the configuration.
    pub settings: Table,
}

#[derive(Debug)]
pub enum NodeRole {
    Member {
        advertise: SocketAddr,
        is_hub: bool,
    },
    /// Gets its certificate from `outpost leaf join`.
    Leaf {
        hub: String,
    },
}

impl Plan {
    fn toml(&self, folder: &Path) -> String {
        let mut config = Table::new();
        let mut put =
            |key: &str, value: &dyn ToString| set(&mut config, key, value.to_string().into());
        put("node.name", &self.name);
        put("node.data_dir", &folder.join("data").display());
        put("listen.mqtt.bind", &self.ports.mqtt);
        put("listen.http.bind", &self.ports.http);
        put("cluster.name", &CLUSTER);
        put("cluster.bind", &self.ports.cluster);
        let keys = match &self.place {
            NodeRole::Member { advertise, is_hub } => {
                put("cluster.advertise", advertise);
                if *is_hub {
                    put("cluster.ca_key", &folder.with_file_name("ca").join("ca.key").display());
                }
                folder.to_owned()
            }
            NodeRole::Leaf { hub } => {
                put("cluster.hub", hub);
                folder.join("leaf")
            }
        };
        put("cluster.ca", &keys.join(CA_FILE).display());
        put("cluster.cert", &keys.join(NODE_FILE).display());
        put("cluster.key", &keys.join(NODE_KEY_FILE).display());
        let seeds = self.seeds.iter().map(|seed| seed.to_string().into()).collect();
        set(&mut config, "cluster.seeds", Value::Array(seeds));
        merge(&mut config, self.settings.clone());
        config.to_string()
    }
}

/// Dropping it kills the process.
#[derive(Debug)]
pub struct Site {
    pub name: String,
    pub address: Address,
    /// Each start takes these two with it, because they cannot be added to a running process.
    pub(crate) clock: Option<WrongClock>,
    pub(crate) slow_disk: Option<SlowDisk>,
    program: PathBuf,
    pipe: PipeWriter,
    child: RefCell<Option<Child>>,
}

impl Site {
    /// Writes the certificate and the configuration.
    pub(crate) fn prepare(lab: &Folder, ca: &Ca, plan: &Plan) -> Result<Self, String> {
        // The CA has the folder `ca`.
        let folder = lab.path().join(if plan.name == "ca" { "ca.node" } else { &plan.name });
        let unwritable = |why: io::Error| format!("cannot write to {}: {why}", folder.display());
        std::fs::create_dir_all(&folder).map_err(unwritable)?;
        if matches!(plan.place, NodeRole::Member { .. }) {
            let issued = ca.issue_node(&plan.name).and_then(|it| it.write_as_node(&folder));
            issued.map_err(|why| why.to_string())?;
            std::fs::write(folder.join(CA_FILE), ca.pem()).map_err(unwritable)?;
        }
        std::fs::write(folder.join("outpost.toml"), plan.toml(&folder)).map_err(unwritable)?;
        Ok(Self {
            name: plan.name.clone(),
            pipe: lab.pipe().map_err(unwritable)?,
            address: Address { mqtt: plan.ports.mqtt, http: plan.ports.http, folder },
            clock: None,
            slow_disk: None,
            program: plan.program.clone(),
            child: RefCell::default(),
        })
    }

    /// Starts the process, also again with the same files. The process ends with the calling thread.
    pub fn start(&self) -> Result<(), String> {
        self.kill();
        let child = self.spawn();
        let child =
            child.map_err(|why| format!("cannot start {}: {why}", self.program.display()))?;
        self.child.replace(Some(child));
        Ok(())
    }

    fn spawn(&self) -> io::Result<Child> {
        let log = File::options().create(true).append(true).open(self.file("log"))?;
        let mut command = self.command();
        command.args(["node", "-c"]).arg(self.file("outpost.toml"));
        command.stdout(self.pipe.try_clone()?).stderr(log);
        if let Some(clock) = &self.clock {
            clock.preload(&mut command);
        }
        match &self.slow_disk {
            Some(disk) => disk.spawn(command),
            None => command.spawn(),
        }
    }

    /// The process has its own process group. Ctrl-C then reaches only the lab, which cleans up.
    fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.current_dir(&self.address.folder).stdin(Stdio::null()).process_group(0);
        // Variables of this shell must not change the configuration.
        for (name, _) in std::env::vars_os() {
            let is_ours = name.to_string_lossy().starts_with("OUTPOST_") || name == "RUST_LOG";
            // The test suite runs all nodes with I/O threads by this variable.
            if is_ours && name != "OUTPOST_LIMITS__IO_THREADS" {
                command.env_remove(name);
            }
        }
        inject::end_with_parent(&mut command);
        command
    }

    /// Runs a command of the node's program in the node's folder, where it finds the node. Returns the standard output.
    pub async fn outpost(&self, words: &[&str]) -> Result<String, String> {
        let mut command = tokio::process::Command::from(self.command());
        let output = command.args(words).kill_on_drop(true).output();
        let why = match tokio::time::timeout(COMMAND_TIME_MAX, output).await {
            Ok(Ok(done)) if done.status.success() => {
                return Ok(String::from_utf8_lossy(&done.stdout).into_owned());
            }
            Ok(Ok(done)) => {
                let said = String::from_utf8_lossy(&done.stderr);
                format!("{}: {}", how(done.status), said.trim())
            }
            Ok(Err(why)) => why.to_string(),
            Err(_) => format!("no end after {} s", COMMAND_TIME_MAX.as_secs()),
        };
        let verb = words[..words.len().min(2)].join(" ");
        Err(format!("`outpost {verb}` failed at {} ({why})", self.name))
    }

    /// `kill -9`. Returns how the process has ended, if there was one.
    pub fn kill(&self) -> Option<ExitStatus> {
        let mut child = self.child.take()?;
        // The process may have ended by itself.
        let _ = child.kill();
        if self.clock.is_some() {
            WrongClock::clean_up(child.id());
        }
        child.wait().ok()
    }

    /// Returns false if no process runs.
    pub fn signal(&self, signal: Signal) -> bool {
        // The id of a process that was waited for may belong to another process.
        let pid = self.pid().filter(|_| self.ended().is_none());
        let pid = pid.and_then(|pid| Pid::from_raw(pid as i32));
        pid.is_some_and(|pid| rustix::process::kill_process(pid, signal).is_ok())
    }

    pub fn pid(&self) -> Option<u32> {
        self.child.borrow().as_ref().map(Child::id)
    }

    /// How the process has ended, if it did so without [`Site::kill`].
    pub fn ended(&self) -> Option<ExitStatus> {
        self.child.borrow_mut().as_mut()?.try_wait().ok()?
    }

    /// The status code of `/healthz`, or `None` while the node does not answer. Fails if the process has ended.
    pub async fn health(&self) -> Result<Option<u16>, String> {
        if let Some(status) = self.ended() {
            return Err(format!("{} did not start ({})", self.name, how(status)));
        }
        let answer = self.address.ask("GET", "/healthz", None).await.ok();
        if let Some(pid) = self.pid().filter(|_| answer.is_some() && self.clock.is_some()) {
            WrongClock::clean_up(pid);
        }
        Ok(answer.map(|answer| answer.status))
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.address.folder.join(name)
    }

    /// The bytes of the log from a position on.
    pub(crate) fn log_from(&self, position: u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        // A log that cannot be read is empty.
        let _ = File::open(self.file("log")).and_then(|mut log| {
            log.seek(SeekFrom::Start(position))?;
            log.take(LOG_READ_BYTES_MAX).read_to_end(&mut bytes)
        });
        bytes
    }

    pub fn last_log_lines(&self) -> Vec<String> {
        let length = self.file("log").metadata().map_or(0, |file| file.len());
        let bytes = self.log_from(length.saturating_sub(LOG_READ_BYTES_MAX));
        let text = String::from_utf8_lossy(&bytes);
        let mut last: Vec<_> = text.lines().rev().take(LOG_LINES_SHOWN).map(String::from).collect();
        last.reverse();
        last
    }

    /// The failure, with the last lines of the node's log.
    pub fn with_log(&self, why: &str) -> String {
        let name = &self.name;
        let last = self.last_log_lines();
        if last.is_empty() {
            return format!("{why}; the log of {name} is empty");
        }
        format!(
            "{why}\nthe log of {name} ends with\n  {name}: {}",
            last.join(&format!("\n  {name}: "))
        )
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.kill();
    }
}

/// `exit code 3`, or `signal 9`.
pub(crate) fn how(status: ExitStatus) -> String {
    status.code().map_or_else(
        || format!("signal {}", status.signal().unwrap_or_default()),
        |code| format!("exit code {code}"),
    )
}
