//! The findings of `status` and `doctor`: a subject, its state, and the remedy.

use std::fmt::Write;

use serde::Serialize;

use crate::failure::Failure;
use crate::output::Paint;

const DAY_S: u64 = 24 * 3_600;
/// The node's log warns from the same day on.
const RENEW_BEFORE_S: i64 = 30 * DAY_S as i64;
const CA_RENEW_BEFORE_S: i64 = 365 * DAY_S as i64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    Ok,
    Warning,
    Error,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub level: Level,
    pub subject: &'static str,
    pub message: String,
    pub remedy: Option<String>,
}

impl Finding {
    pub fn ok(subject: &'static str, message: impl Into<String>) -> Self {
        Self { level: Level::Ok, subject, message: message.into(), remedy: None }
    }

    pub fn warning(
        subject: &'static str,
        message: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self {
            level: Level::Warning,
            subject,
            message: message.into(),
            remedy: Some(remedy.into()),
        }
    }

    pub fn error(
        subject: &'static str,
        message: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self { level: Level::Error, ..Self::warning(subject, message, remedy) }
    }

    pub fn certificate(name: &str, left_s: i64) -> Self {
        let (subject, time) = ("certificates", duration(left_s.unsigned_abs()));
        let remedy = "replace the files; `outpost cert server` issues them for listeners, `outpost ca issue` for nodes";
        let new_ca = format!("make a new CA: {}", outpost_node::docs::url("guides/renewal.md"));
        // A new CA takes a change at each node, or at each device.
        let is_ca = ["cluster CA", "CA of the listeners"].contains(&name);
        let (remedy, before_s) = if is_ca || name.ends_with("(cluster.ca)") {
            (&*new_ca, CA_RENEW_BEFORE_S)
        } else {
            (remedy, RENEW_BEFORE_S)
        };
        match left_s {
            ..0 => Self::error(subject, format!("{name} expired {time} ago"), remedy),
            _ if left_s < before_s => {
                Self::warning(subject, format!("{name} expires in {time}"), remedy)
            }
            _ => Self::ok(subject, format!("{name} expires in {time}")),
        }
    }
}

pub fn table(findings: &[Finding], paint: Paint) -> String {
    let mut out = String::new();
    for Finding { level, subject, message, remedy } in findings {
        let level = match level {
            Level::Ok => paint.good("ok     "),
            Level::Warning => paint.fair("warning"),
            Level::Error => paint.bad("error  "),
        };
        // A cause may quote a peer or a foreign broker.
        let _ = writeln!(out, "{level}  {subject:<13}  {}", message.replace(char::is_control, " "));
        if let Some(remedy) = remedy {
            let _ = writeln!(out, "{:24}→ {remedy}", "");
        }
    }
    if worst(findings) == Level::Ok {
        out += "nothing needs attention\n";
    }
    out
}

pub fn worst(findings: &[Finding]) -> Level {
    findings.iter().map(|finding| finding.level).max().unwrap_or(Level::Ok)
}

/// Exit code 1 when a finding is an error. The findings are the message.
pub fn outcome(findings: &[Finding]) -> Result<(), Failure> {
    if worst(findings) == Level::Error { Err(Failure::new("")) } else { Ok(()) }
}

pub fn duration(seconds: u64) -> String {
    let units = [(DAY_S, "days"), (3_600, "h"), (60, "min")];
    let (size, unit) = units.into_iter().find(|(size, _)| seconds >= 2 * size).unwrap_or((1, "s"));
    format!("{} {unit}", seconds / size)
}

pub fn size(bytes: u64) -> String {
    let units = [(1_u64 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    match units.into_iter().find(|(size, _)| bytes >= *size) {
        Some((size, unit)) => format!("{:.1} {unit}", bytes as f64 / size as f64),
        None => format!("{bytes} B"),
    }
}
