//! The check of the sinks: each message of a meter has a row, in order, and under an id of its own.

use outpost_model::counted;

use super::case::Case;
use super::missing::{self, Drops, Receiver};
use super::{Check, Verdict};
use crate::record::{Kind, Row, Sent, Stream};

pub(super) fn check(case: &Case, verdict: &mut Verdict) {
    let streams = &case.record.streams;
    let mut rows: Vec<&Row> = case.record.rows.iter().collect();
    rows.sort_by_key(|it| it.stream);
    for (index, stream) in streams.iter().enumerate().filter(|it| it.1.kind == Kind::Meter) {
        let rest = &rows[rows.partition_point(|it| it.stream < index)..];
        check_stream(case, verdict, stream, &rest[..rest.partition_point(|it| it.stream == index)]);
    }
    // A server that stores the ids would take the second message for a repeat.
    rows.sort_by_key(|it| it.id.as_str());
    for pair in rows.windows(2) {
        let (one, other) = (pair[0], pair[1]);
        if one.id == other.id && (one.stream, one.number) != (other.stream, other.number) {
            let summary = format!("The sink has sent two messages under the id {}", one.id);
            let mut violation = case.violation(
                Check::Sink,
                summary,
                &streams[other.stream],
                &[other.number],
                &|_| String::new(),
            );
            violation.messages.insert(0, case.message(&streams[one.stream], one.number));
            verdict.wrong(1, violation);
        }
    }
}

fn check_stream(case: &Case, verdict: &mut Verdict, stream: &Stream, rows: &[&Row]) {
    let Some(node) = stream.sent.first().map(Sent::node) else { return };
    let mut first: Vec<Option<&Row>> = vec![None; stream.sent.len()];
    let (mut renamed, mut late, mut highest) = (Vec::new(), Vec::new(), 0);
    for row in rows {
        match first.get_mut(row.number as usize) {
            Some(Some(first)) if first.id != row.id => renamed.push(row.number),
            Some(first @ None) => {
                *first = Some(*row);
                if row.number < highest {
                    late.push(row.number);
                }
                highest = highest.max(row.number);
            }
            _ => {}
        }
    }
    let stored: Vec<_> = first.iter().map(|row| row.map(|it| it.at)).collect();
    let receiver = (Receiver::Node(node), &mut Drops::of(case));
    let missing =
        missing::find(case, verdict, Check::Sink, (stream, &stored), receiver, &|_, _| None);
    for (numbers, what) in [
        (missing, "never reached"),
        (renamed, "came under a second id to"),
        (late, "came behind a later one to"),
    ] {
        if !numbers.is_empty() {
            let summary = format!(
                "{} of {} {what} the sink's server",
                counted(numbers.len(), "message"),
                stream.topic
            );
            verdict.wrong(
                numbers.len(),
                case.violation(Check::Sink, summary, stream, &numbers, &|_| String::new()),
            );
        }
    }
}
