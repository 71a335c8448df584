//! What the tests need of the machine.

use std::io::Write as _;
use std::process::Command;

/// Whether this command fails here. The test then prints `NOT RUN` and must return. In CI it fails.
pub fn lacks(command: &[&str]) -> bool {
    let output = Command::new(command[0]).args(&command[1..]).output();
    if output.is_ok_and(|output| output.status.success()) {
        return false;
    }
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    let line = format!("\nNOT RUN: {test}: `{}` fails on this machine\n", command.join(" "));
    assert!(std::env::var_os("CI").is_none(), "{line}");
    // Not `eprintln!`, which the harness hides for a passed test.
    let _ = std::io::stderr().write_all(line.as_bytes());
    true
}
