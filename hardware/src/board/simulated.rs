//! A board in memory, with a handle to set inputs, read outputs and break lines.

use std::collections::BTreeMap;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::{Board, BoardError, Edge, Edges, InputLine, LineRequest, OutputLine, ServoLine};
use crate::driver::DriverError;
use crate::port::Stream;

/// A board with any number of lines, addressed by offset. Clones share the board.
#[derive(Clone, Default)]
pub struct SimulatedBoard {
    lines: Arc<Mutex<BTreeMap<u32, SimulatedLine>>>,
    feed: Option<Arc<dyn Stream>>,
}

#[derive(Default)]
struct SimulatedLine {
    active: bool,
    used: bool,
    broken: bool,
    watcher: Option<Edges>,
    changes: u64,
}

impl SimulatedBoard {
    /// The same board, with inputs that follow a stream. Each byte is a line from 0 to 127, plus 128 for active.
    pub fn fed_by(&self, feed: Arc<dyn Stream>) -> Self {
        Self { lines: Arc::clone(&self.lines), feed: Some(feed) }
    }

    /// Sets the level of an input; a change is an edge.
    pub fn inject(&self, line: u32, active: bool) {
        let mut lines = self.lines.lock();
        let input = lines.entry(line).or_default();
        if input.change(active)
            && let Some(watcher) = &input.watcher
        {
            watcher(Edge { line, active, missed: 0 });
        }
    }

    pub fn is_active(&self, line: u32) -> bool {
        self.lines.lock().get(&line).is_some_and(|l| l.active)
    }

    /// Number of changes of a line's level.
    pub fn changes(&self, line: u32) -> u64 {
        self.lines.lock().get(&line).map_or(0, |l| l.changes)
    }

    /// Whether a device has the line open.
    pub fn is_used(&self, line: u32) -> bool {
        self.lines.lock().get(&line).is_some_and(|l| l.used)
    }

    /// While a line is broken, it cannot be opened, set or read, as if its chip were unplugged.
    pub fn set_broken(&self, line: u32, broken: bool) {
        self.lines.lock().entry(line).or_default().broken = broken;
    }

    fn open(&self, request: &LineRequest, watcher: Option<Edges>) -> Result<OpenLine, BoardError> {
        let mut lines = self.lines.lock();
        let line = lines.entry(request.line).or_default();
        if line.broken {
            return Err(BoardError::open(request, "the simulated line is broken"));
        }
        if line.used {
            return Err(BoardError::open(request, "the line is in use"));
        }
        line.used = true;
        line.watcher = watcher;
        Ok(OpenLine { board: self.clone(), line: request.line })
    }
}

impl SimulatedLine {
    fn change(&mut self, active: bool) -> bool {
        let changed = self.active != active;
        self.active = active;
        self.changes += u64::from(changed);
        changed
    }
}

impl Board for SimulatedBoard {
    fn open_output(
        &self,
        line: &LineRequest,
        initial: bool,
    ) -> Result<Box<dyn OutputLine>, BoardError> {
        let mut open = self.open(line, None)?;
        open.set(initial)?;
        Ok(Box::new(open))
    }

    fn open_input(
        &self,
        line: &LineRequest,
        edges: Edges,
    ) -> Result<Box<dyn InputLine>, BoardError> {
        Ok(Box::new(self.open(line, Some(edges))?))
    }

    fn open_servo(&self, line: &LineRequest) -> Result<Box<dyn ServoLine>, BoardError> {
        Ok(Box::new(self.open(line, None)?))
    }

    fn fd(&self) -> Option<BorrowedFd<'_>> {
        self.feed.as_ref()?.fd()
    }

    fn poll(&self) -> Result<Option<Duration>, DriverError> {
        if let Some(feed) = &self.feed {
            let mut bytes = [0; 256];
            let count = feed.read(&mut bytes, Duration::ZERO)?;
            bytes[..count].iter().for_each(|byte| self.inject((byte % 128).into(), *byte >= 128));
        }
        Ok(None)
    }
}

struct OpenLine {
    board: SimulatedBoard,
    line: u32,
}

impl OutputLine for OpenLine {
    fn set(&mut self, active: bool) -> Result<(), BoardError> {
        let mut lines = self.board.lines.lock();
        let line = lines.entry(self.line).or_default();
        if line.broken {
            return Err(BoardError::Set {
                line: self.line,
                cause: "the simulated line is broken".into(),
            });
        }
        line.change(active);
        Ok(())
    }
}

impl ServoLine for OpenLine {
    fn set_pulse(&mut self, width_us: u32) -> Result<(), BoardError> {
        self.set(width_us > 0)
    }
}

impl InputLine for OpenLine {
    fn read(&self) -> Result<bool, BoardError> {
        match self.board.lines.lock().get(&self.line) {
            Some(line) if line.broken => Err(BoardError::Read {
                line: self.line,
                cause: "the simulated line is broken".into(),
            }),
            line => Ok(line.is_some_and(|l| l.active)),
        }
    }
}

impl Drop for OpenLine {
    fn drop(&mut self) {
        if let Some(line) = self.board.lines.lock().get_mut(&self.line) {
            line.used = false;
            line.watcher = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Bias;

    #[test]
    fn a_line_has_one_user_at_a_time() {
        let board = SimulatedBoard::default();
        let first = board.open_output(&request(4), true).expect("free");
        assert!(board.is_active(4) && board.is_used(4));
        assert!(board.open_output(&request(4), true).is_err());
        drop(first);
        assert!(board.open_output(&request(4), false).is_ok());
    }

    #[test]
    fn an_edge_is_a_change_and_nothing_else() {
        let board = SimulatedBoard::default();
        let (sender, arrived) = std::sync::mpsc::sync_channel(8);
        let edges = Arc::new(move |edge| sender.send(edge).expect("open"));
        let input = board.open_input(&request(4), edges).expect("free");
        board.inject(4, false);
        board.inject(4, true);
        board.inject(4, true);
        assert_eq!(arrived.try_recv(), Ok(Edge { line: 4, active: true, missed: 0 }));
        assert!(arrived.try_recv().is_err());
        assert_eq!(input.read(), Ok(true));
        board.set_broken(4, true);
        assert!(input.read().is_err());
    }

    fn request(line: u32) -> LineRequest {
        LineRequest {
            chip: "simulated".into(),
            line,
            active_low: false,
            bias: Bias::AsIs,
            debounce_ms: 0,
        }
    }
}
