//! Lines of this machine's GPIO chips, through the character device (uAPI v2, Linux 5.10 or later).
//!
//! Needs neither root, /dev/mem nor sysfs: the user must be in the group that owns `/dev/gpiochip*`.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use gpiocdev::line::{EdgeDetection, EdgeKind, Value};
use gpiocdev::request::Builder;
use gpiocdev::{Chip, Request};
use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, epoll, poll};

use super::{Board, BoardError, Edge, Edges, InputLine, LineRequest, OutputLine};
use crate::config::Bias;
use crate::driver::DriverError;
use crate::port::address::cannot_open;

/// Edges that the kernel keeps for a line, and that a turn takes from it.
const KERNEL_EDGES: u32 = 512;

/// Edges in one read, and the words of each (`struct gpio_v2_line_event`).
const READ_EDGES: usize = 32;
const EDGE_WORDS: usize = 6;

pub struct LinuxBoard {
    chip: PathBuf,
    /// Readable when any input has edges. A closed line leaves the set by itself.
    epoll: OwnedFd,
    inputs: Mutex<Vec<Weak<LinuxInput>>>,
}

impl LinuxBoard {
    pub fn open(chip: &Path) -> Result<Self, String> {
        let epoll =
            std::fs::File::open(chip).and_then(|_| Ok(epoll::create(epoll::CreateFlags::CLOEXEC)?));
        let epoll = epoll.map_err(|error| cannot_open(chip, &error))?;
        Ok(Self { chip: chip.to_owned(), epoll, inputs: Mutex::default() })
    }

    fn builder(&self, line: &LineRequest) -> Builder {
        let mut builder = Request::builder();
        builder.on_chip(&self.chip).with_consumer("outpost").with_line(line.line);
        if line.active_low {
            builder.as_active_low();
        }
        builder
    }

    fn open_error(&self, line: &LineRequest, error: &gpiocdev::Error) -> BoardError {
        let chip = Chip::from_path(&self.chip).ok();
        let cause = match chip.map(|chip| (chip.line_info(line.line), chip.info())) {
            Some((Ok(info), _)) if info.used => format!("{:?} holds the line", info.consumer),
            Some((Err(_), Ok(info))) => {
                format!("the chip has {} lines; see `gpioinfo`", info.num_lines)
            }
            _ => error.to_string(),
        };
        BoardError::open(line, cause)
    }
}

impl Board for LinuxBoard {
    fn open_output(
        &self,
        line: &LineRequest,
        initial: bool,
    ) -> Result<Box<dyn OutputLine>, BoardError> {
        let mut builder = self.builder(line);
        builder.as_output(Value::from(initial));
        let request = builder.request().map_err(|e| self.open_error(line, &e))?;
        Ok(Box::new(LinuxOutput { request, line: line.line }))
    }

    fn open_input(
        &self,
        line: &LineRequest,
        edges: Edges,
    ) -> Result<Box<dyn InputLine>, BoardError> {
        let mut builder = self.builder(line);
        builder.as_input().with_edge_detection(EdgeDetection::BothEdges);
        if line.debounce_ms > 0 {
            builder.with_debounce_period(Duration::from_millis(line.debounce_ms.into()));
        }
        builder.with_bias(match line.bias {
            Bias::AsIs => None,
            Bias::PullUp => Some(gpiocdev::line::Bias::PullUp),
            Bias::PullDown => Some(gpiocdev::line::Bias::PullDown),
            Bias::Disabled => Some(gpiocdev::line::Bias::Disabled),
        });
        builder.with_kernel_event_buffer_size(KERNEL_EDGES);
        let request = builder.request().map_err(|e| self.open_error(line, &e))?;
        epoll::add(&self.epoll, &request, epoll::EventData::new_u64(0), epoll::EventFlags::IN)
            .map_err(|error| BoardError::open(line, error.to_string()))?;
        let input = Arc::new(LinuxInput { request, line: line.line, edges, seqno: 0.into() });
        let mut inputs = self.inputs.lock();
        inputs.retain(|input| input.strong_count() > 0);
        inputs.push(Arc::downgrade(&input));
        Ok(Box::new(input))
    }

    fn fd(&self) -> Option<BorrowedFd<'_>> {
        Some(self.epoll.as_fd())
    }

    fn poll(&self) -> Result<Option<Duration>, DriverError> {
        let inputs: Vec<_> = self.inputs.lock().iter().filter_map(Weak::upgrade).collect();
        let mut fds: Vec<_> =
            inputs.iter().map(|input| PollFd::new(&input.request, PollFlags::IN)).collect();
        let lost =
            |error| DriverError::Disconnected(format!("lost {}: {error}", self.chip.display()));
        let mut edges = Vec::new();
        for _ in 0..KERNEL_EDGES as usize / READ_EDGES {
            if poll(&mut fds, Some(&Timespec::default())).unwrap_or(0) == 0 {
                break;
            }
            for (input, _) in inputs.iter().zip(&fds).filter(|(_, fd)| !fd.revents().is_empty()) {
                edges.extend(input.read_edges().map_err(lost)?.into_iter().map(|one| (one, input)));
            }
        }
        // The direction of an encoder is the order of edges on two lines.
        edges.sort_by_key(|((timestamp_ns, _), _)| *timestamp_ns);
        edges.into_iter().for_each(|((_, edge), input)| (input.edges)(edge));
        Ok(None)
    }
}

struct LinuxOutput {
    request: Request,
    line: u32,
}

impl OutputLine for LinuxOutput {
    fn set(&mut self, active: bool) -> Result<(), BoardError> {
        self.request
            .set_value(self.line, Value::from(active))
            .map_err(|e| BoardError::Set { line: self.line, cause: e.to_string() })
    }
}

struct LinuxInput {
    request: Request,
    line: u32,
    edges: Edges,
    /// The kernel's number of the last edge.
    seqno: AtomicU32,
}

impl LinuxInput {
    /// Waiting edges with their times. `Request::read_edge_event` of gpiocdev 0.8.0 reads eight, and drops seven.
    fn read_edges(&self) -> gpiocdev::Result<Vec<(u64, Edge)>> {
        let mut words = [0; READ_EDGES * EDGE_WORDS];
        let count = self.request.read_edge_events_into_slice(&mut words)?;
        let events = words[..count].chunks(self.request.edge_event_u64_size());
        events.map(|event| self.edge(event)).collect()
    }

    fn edge(&self, words: &[u64]) -> gpiocdev::Result<(u64, Edge)> {
        let event = self.request.edge_event_from_slice(words)?;
        let last = self.seqno.swap(event.line_seqno, Ordering::Relaxed);
        let missed = event.line_seqno.wrapping_sub(last).saturating_sub(1);
        let active = event.kind == EdgeKind::Rising;
        Ok((event.timestamp_ns, Edge { line: self.line, active, missed }))
    }
}

impl InputLine for Arc<LinuxInput> {
    fn read(&self) -> Result<bool, BoardError> {
        let value = self.request.value(self.line);
        value
            .map(bool::from)
            .map_err(|e| BoardError::Read { line: self.line, cause: e.to_string() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_chip_is_named_with_a_hint() {
        let error = LinuxBoard::open(Path::new("/dev/gpiochip-none")).err().expect("no such chip");
        assert!(error.contains("/dev/gpiochip-none") && error.contains("gpiodetect"), "{error}");
    }
}
