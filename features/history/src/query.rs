//! A query to the history of one node, and that node's part of the answer. Their JSON is part of the wire between nodes.

use std::collections::BTreeMap;
use std::fmt;

use base64ct::{Base64, Encoding as _};
use outpost_api::features::history::{LastValue, RecordedMessage};
use outpost_model::TopicFilter;
use serde::{Deserialize, Serialize};

use crate::bytes::{self, Reader};
use crate::gaps::Gap;
use crate::held::Grid;
use crate::plot::Plot;

/// Messages or last values on a page of history. A page also ends after a megabyte of payloads.
pub const HISTORY_PAGE_MAX: usize = 10_000;

/// Points of one series in a plot.
pub const PLOT_POINTS_MAX: usize = 1_000;

/// Series of one plot; with more than 500 points each, fewer. The answer counts the series that are left out.
pub const PLOT_SERIES_MAX: usize = 24;

/// Fields in the list of a history's fields. The answer counts those that are left out.
pub const HISTORY_FIELDS_MAX: usize = 500;

/// Devices in one overview of history.
pub const HISTORY_DEVICES_MAX: usize = 100;

/// The text of a part must fit an answer on a link.
const WIRE_BYTES: usize = 360 << 10;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    pub selection: Selection,
    pub question: Question,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// A topic filter. `None`: all topics, also those that begin with `$`.
    pub topic: Option<String>,
    /// Only the messages of these devices. Each device gets a plot of its own.
    pub devices: Vec<String>,
    /// Further filters of these devices, each with the place of its device. Each node adds those that it knows.
    #[serde(skip)]
    pub described: Vec<(usize, String)>,
    /// By the place of a device whose name has had another holder: the time of that removal. Each node adds those that it knows.
    #[serde(skip)]
    pub passed_on_ms: BTreeMap<usize, u64>,
    /// Both ends belong to the span.
    pub since_ms: u64,
    pub until_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Question {
    Messages {
        after: Option<Cursor>,
        limit: usize,
        newest_first: bool,
    },
    /// Without `fields`: all that can be plotted.
    Plots {
        fields: Vec<String>,
        points: usize,
        series: usize,
    },
    Last {
        after: Option<String>,
        limit: usize,
    },
}

/// The place of a message among those of all nodes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Cursor {
    pub(crate) stamp: u64,
    pub(crate) node: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Part {
    /// Each with its stamp, in the order of the question.
    pub(crate) messages: Vec<(u64, RecordedMessage)>,
    pub(crate) last: Vec<LastValue>,
    /// The node has more messages or last values behind these.
    pub(crate) has_more: bool,
    pub(crate) plots: Vec<Plot>,
    pub(crate) gaps: Vec<Gap>,
    /// Those with a cause that release 0.3 cannot read.
    pub(crate) more_gaps: Vec<Gap>,
    /// Of last values: the node's last loss, whatever the span.
    pub(crate) last_gap: Option<Gap>,
    /// Earlier messages may be deleted.
    pub(crate) kept_since_ms: u64,
    /// The search for last values has left out the files up to this time.
    pub searched_since_ms: Option<u64>,
    /// The node's `history.topics`.
    pub chosen: Vec<String>,
    /// The files that could not be read, each with the cause.
    #[serde(skip)]
    pub damaged: Vec<(String, String)>,
}

/// The series that a plot with so many points may have.
pub fn series_for(points: usize) -> usize {
    PLOT_SERIES_MAX.min(PLOT_SERIES_MAX * 500 / points.max(1))
}

/// The length of a page near `count` that does not end among messages of one place, because a cursor could not name the rest.
/// The page is shorter, unless its first place alone has more.
pub(crate) fn whole_places<'a, T, P: PartialEq>(
    messages: &'a [T],
    count: usize,
    place: impl Fn(&'a T) -> P,
) -> usize {
    let is_end =
        |at: &usize| messages.get(*at).is_none_or(|next| place(next) != place(&messages[at - 1]));
    let shorter = (1..=count).rev().find(is_end);
    shorter.or_else(|| (count + 1..=messages.len()).find(is_end).filter(|_| count > 0)).unwrap_or(0)
}

impl Query {
    /// The error is a sentence for the user.
    pub fn check(&self) -> Result<(), String> {
        let Selection { topic, devices, since_ms, until_ms, .. } = &self.selection;
        let within = |name: &str, value: usize, limit: usize| {
            let mistake = || format!("{name} is 1 to {limit}, not {value}");
            (1..=limit).contains(&value).then_some(()).ok_or_else(mistake)
        };
        if let Some(topic) = topic {
            let shown = &topic[..topic.floor_char_boundary(100)];
            let filter = TopicFilter::new(topic.clone());
            let filter = filter.map_err(|why| format!("the topic filter {shown:?} {why}"))?;
            if filter.share_group().is_some() {
                return Err(format!(
                    "{shown:?} names a share group; leave out $share and the group"
                ));
            }
        }
        if devices.iter().any(String::is_empty) {
            return Err("the name of a device is empty".to_owned());
        }
        if since_ms > until_ms {
            return Err(
                "since is later than until; both count back from now, as in since=2h and until=1h"
                    .to_owned(),
            );
        }
        within("the number of devices", devices.len().max(1), HISTORY_DEVICES_MAX)?;
        match &self.question {
            Question::Messages { limit, .. } | Question::Last { limit, .. } => {
                within("limit", *limit, HISTORY_PAGE_MAX)
            }
            Question::Plots { fields, points, series } => {
                within("points", *points, PLOT_POINTS_MAX)?;
                within("the number of fields", fields.len().max(1), *series)?;
                let all = points.saturating_mul(*series).saturating_mul(devices.len().max(1));
                within("the number of points in all series", all, 100 * 500)
            }
        }
    }
}

impl Selection {
    /// Whether a message of this time can be of the device at this place, and not of an earlier holder of its name.
    pub(crate) fn is_of_holder(&self, place: usize, wall_ms: u64) -> bool {
        self.passed_on_ms.get(&place).is_none_or(|removed_ms| wall_ms > *removed_ms)
    }

    /// Each step is the time of one point.
    pub(crate) fn grid(&self, points: usize) -> Grid {
        let Self { since_ms, until_ms, .. } = *self;
        let step_ms = until_ms.saturating_sub(since_ms).div_ceil(points.max(1) as u64).max(1);
        Grid { since_ms, until_ms, step_ms }
    }
}

impl Cursor {
    pub fn parse(text: &str) -> Result<Self, String> {
        let cursor = text.split_once('-').and_then(|(stamp, node)| {
            Some(Self { stamp: stamp.parse().ok()?, node: node.to_owned() })
        });
        cursor.ok_or_else(|| "after takes the `next` of the page before".to_owned())
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.stamp, self.node)
    }
}

impl Part {
    /// Deflated, because links of sites are often metered. A long page is shortened until it fits.
    pub fn into_wire(mut self) -> String {
        loop {
            let json = serde_json::to_vec(&self).expect("its keys are texts and numbers");
            let deflated = bytes::deflate(&[&json], bytes::Effort::Thorough);
            let half = whole_places(&self.messages, self.messages.len() / 2, |(stamp, _)| *stamp);
            let is_shortest = (half == 0 || half == self.messages.len()) && self.last.len() <= 1;
            if deflated.len() <= WIRE_BYTES || is_shortest {
                return Base64::encode_string(&deflated);
            }
            self.messages.truncate(half);
            self.last.truncate(self.last.len() / 2);
            self.has_more = true;
        }
    }

    pub fn from_wire(text: &str) -> Option<Self> {
        let inflated = bytes::inflate(&Base64::decode_vec(text).ok()?)?;
        serde_json::from_slice(Reader(&inflated).bytes()?).ok()
    }
}
