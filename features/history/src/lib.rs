//! The history of chosen topics, in appended files. Files are reached through [`Folder`], and time is an argument.
//!
//! ```text
//!  History::record ─▶ pending ─ each minute ─▶ N.log ─ each hour ─┬▶ N.messages   sorted by topic, with an index
//!                        └▶ last values                           └▶ N.hours      minimum, mean and maximum
//!
//!  Query ─▶ History::snapshot ─▶ Snapshot::answer ─▶ Part (one for each node) ─▶ answers ─▶ types of the API
//! ```
//! Messages that would fill a log within its first minute go straight into the two other files.

pub mod answers;
mod bytes;
mod csv;
mod doubts;
mod files;
mod flood;
mod gaps;
mod held;
mod hours;
mod last;
mod layout;
mod log;
mod marks;
mod numbers;
mod pending;
mod plot;
mod plotter;
mod query;
mod recorder;
mod sealed;
mod snapshot;
mod source;
mod summary;
mod timeline;
mod tracks;
mod values;
mod when;

pub use bytes::MAGIC;
pub use csv::{Csv, write_row};
pub use files::{Folder, Room, Settings};
pub use gaps::{Cause, Gap};
pub use query::{
    Cursor, HISTORY_DEVICES_MAX, HISTORY_FIELDS_MAX, HISTORY_PAGE_MAX, PLOT_POINTS_MAX, Part,
    Query, Question, Selection, series_for,
};
pub use recorder::{Figures, History, Notice};
pub use snapshot::Snapshot;
pub use source::Incoming;
pub use when::{parse_time_ms, utc};

/// Passes bytes to every reader, for the fuzzer. Checksums would stop nearly all of them, so the readers behind the
/// checksums get the bytes too.
pub fn exercise(input: &[u8]) {
    let _ = bytes::take_frame(&mut &*input);
    let _ = bytes::inflate(input);
    let _ = log::read_block(input, &mut Vec::new(), &mut sealed::Everything::default());
    let _ = sealed::Index::read(input);
    let _ = hours::read_rows(input, &mut |_| true, &mut |_, _, _| ());
    let _ = hours::unsummarized(input, 0, &mut |_| true);
    values::numbers("a", input, &mut |_, _, _| ());
    let entry = |line: &[u8]| source::Entry { stamp: 0, payload: line.to_vec() };
    let lines: Vec<_> = input.split(|byte| *byte == b'\n').map(entry).collect();
    layout::summarize("a", &lines, &mut |_, _| ());
    let text = String::from_utf8_lossy(input);
    let _ = (parse_time_ms(&text, 1), Cursor::parse(&text), Part::from_wire(&text));
    let mut found = Vec::new();
    let mut shape = Vec::new();
    let mut joined = Vec::new();
    numbers::split(input, &mut shape, &mut found);
    numbers::join(&shape, &mut found.into_iter(), &mut joined);
    assert_eq!(joined, input, "a payload survives its split");
}
