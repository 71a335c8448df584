//! Tests that this machine cannot run, because a program or a permission is missing.
//!
//! Such a test prints `NOT RUN` with the reason and passes. In CI it fails.

use std::io::Write as _;
use std::panic::{catch_unwind, resume_unwind};
use std::process::{Command, Stdio};

const NOT_RUN: &str = "NOT RUN: ";

/// Ends the test. The test needs the attribute `#[e2e]`.
pub fn give_up(reason: &str) -> ! {
    panic!("{NOT_RUN}{reason}")
}

/// Ends the test unless `unshare` works with these flags.
pub fn needs_namespaces(flags: &str) {
    let mut unshare = Command::new("unshare");
    unshare.args(flags.split(' ')).arg("true").stderr(Stdio::null());
    if !unshare.status().is_ok_and(|status| status.success()) {
        give_up(&format!("this system permits no namespaces (unshare {flags})"));
    }
}

/// Runs a test that may give up.
pub fn excuse(test: fn()) {
    if let Some(reason) = reason_to_skip(test, std::env::var_os("CI").is_some()) {
        let thread = std::thread::current();
        let line = format!("\n{NOT_RUN}{}: {reason}\n", thread.name().unwrap_or("a test"));
        // Not `eprintln!`, which the harness hides for a passed test.
        let _ = std::io::stderr().write_all(line.as_bytes());
    }
}

fn reason_to_skip(test: fn(), is_ci: bool) -> Option<String> {
    let panic = catch_unwind(test).err()?;
    // The panic of a spawned task arrives quoted in another panic.
    match panic.downcast_ref::<String>().and_then(|text| text.split_once(NOT_RUN)) {
        Some((before, reason)) if !is_ci && (before.is_empty() || before.contains("JoinError")) => {
            Some(reason.to_owned())
        }
        _ => resume_unwind(panic),
    }
}

#[test]
fn only_giving_up_is_excused_and_only_outside_ci() {
    let gives_up = || give_up("no curl");
    assert_eq!(reason_to_skip(gives_up, false).as_deref(), Some("no curl"));
    assert_eq!(reason_to_skip(|| (), false), None);
    assert!(catch_unwind(|| reason_to_skip(gives_up, true)).is_err());
    let fails = || panic!("a guide failed after it printed {NOT_RUN}step 3");
    assert!(catch_unwind(|| reason_to_skip(fails, false)).is_err());
}
