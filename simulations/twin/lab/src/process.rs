//! A child process, and whether any of its threads has work.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::process::{Child, Command, ExitStatus};

/// Dropping it kills the process.
#[derive(Debug)]
pub struct Process {
    child: Child,
    /// The folder of the threads. Its count of links is two more than their number.
    tasks: File,
    /// The `stat` of each thread. The thread that was last seen at work comes first.
    threads: Vec<File>,
}

impl Process {
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        let child = command.spawn()?;
        let tasks = File::open(format!("/proc/{}/task", child.id()))?;
        Ok(Self { child, tasks, threads: Vec::new() })
    }

    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Whether a thread runs, waits for a core, or waits for the disk.
    pub fn is_busy(&mut self) -> bool {
        for place in 0..self.threads.len() {
            match state(&self.threads[place]) {
                Some(b'R' | b'D') => {
                    self.threads[..=place].rotate_right(1);
                    return true;
                }
                Some(_) => {}
                None => return self.list_threads(),
            }
        }
        let links = self.tasks.metadata().map_or(0, |facts| facts.nlink());
        links != self.threads.len() as u64 + 2 && self.list_threads()
    }

    /// The CPU time of all threads, in milliseconds.
    pub fn cpu_time(&self) -> i64 {
        let stat =
            fs::read_to_string(format!("/proc/{}/stat", self.child.id())).unwrap_or_default();
        let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
        // `utime` and `stime`, in hundredths of a second.
        fields.skip(11).take(2).filter_map(|ticks| ticks.parse::<i64>().ok()).sum::<i64>() * 10
    }

    #[expect(unsafe_code, reason = "std sends only SIGKILL")]
    pub fn signal(&self, signal: i32) {
        // SAFETY: the call takes no pointer. The child is not reaped yet, so the id is still its own.
        unsafe { libc::kill(self.child.id() as i32, signal) };
    }

    /// Ends the present wait of a thread.
    #[expect(unsafe_code, reason = "std cannot signal a thread")]
    pub fn interrupt(&self, thread: i64) {
        // SAFETY: the call takes no pointer, and reaches only threads of this child.
        unsafe { libc::syscall(libc::SYS_tgkill, self.child.id(), thread as i32, libc::SIGURG) };
    }

    /// Returns whether there are threads to look at.
    fn list_threads(&mut self) -> bool {
        let tasks = fs::read_dir(format!("/proc/{}/task", self.child.id())).into_iter().flatten();
        let open = |task: fs::DirEntry| File::open(task.path().join("stat")).ok();
        self.threads = tasks.flatten().filter_map(open).collect();
        !self.threads.is_empty()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

/// The letter behind the name in `PID (NAME) S …`. `None`: the thread has ended.
fn state(stat: &File) -> Option<u8> {
    let mut head = [0; 48];
    let length = stat.read_at(&mut head, 0).ok()?;
    let name_end = head[..length].iter().rposition(|byte| *byte == b')')?;
    head.get(name_end + 2).copied()
}
