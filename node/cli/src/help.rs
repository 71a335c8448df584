//! The list of commands in `outpost --help`, in groups by task.

use std::fmt::Write as _;

use clap::Command;

use crate::missing::Build;

const GROUPS: [(&str, &[&str]); 8] = [
    (
        "Run a node",
        &[
            "dev", "init", "import", "node", "config", "restart", "drain", "backup", "restore",
            "store",
        ],
    ),
    ("Messages and shadows", &["pub", "sub", "retained", "shadow", "client", "lwm2m"]),
    (
        "Find a problem",
        &["status", "fleet", "console", "doctor", "why", "trace", "logs", "ledger", "actors"],
    ),
    ("Access", &["device", "passwd", "key", "cert", "audit"]),
    ("Several nodes and brokers", &["cluster", "leaf", "ca", "bridge", "lab"]),
    ("Process and forward data", &["history", "rule", "module", "entity", "sink", "source"]),
    ("Hardware and firmware", &["hardware", "modbus", "driver", "firmware", "rollout"]),
    ("About this program", &["completions", "man", "help"]),
];

/// The parser adds this command last, so it is not among the others yet.
const HELP: (&str, &str) = ("help", "Print this message, or the help of a command");

/// Replaces the single list of commands.
pub fn grouped(command: Command) -> Command {
    let build = Build::this();
    let header = command.get_styles().get_header();
    let literal = command.get_styles().get_literal();
    let width = command.get_subcommands().map(|verb| verb.get_name().len()).max().unwrap_or(0);
    let about = |name: &'static str| match command.find_subcommand(name) {
        Some(verb) => Some((name, verb.get_about()?.to_string())),
        None => (name == HELP.0).then(|| (name, HELP.1.to_owned())),
    };
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    for (heading, names) in GROUPS {
        let mut rows = String::new();
        for (name, about) in names.iter().copied().filter_map(about) {
            let _ = writeln!(rows, "  {literal}{name:width$}{literal:#}  {about}");
        }
        if !rows.is_empty() {
            let _ = writeln!(template, "{header}{heading}:{header:#}\n{rows}");
        }
    }
    let _ =
        write!(template, "{}{header}Options:{header:#}\n{{options}}{{after-help}}", build.note());
    let examples = command.get_after_help().map_or_default(ToString::to_string);
    command.help_template(template).after_help(build.without_missing_commands(&examples))
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_command_stands_once_in_the_help() {
        let mut command = crate::command();
        let help = command.render_help().to_string();
        let listed: Vec<_> =
            help.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next()).collect();
        for verb in command.get_subcommands().map(clap::Command::get_name).chain(["help"]) {
            let count = listed.iter().filter(|name| **name == verb).count();
            assert_eq!(count, 1, "give `{verb}` a place in GROUPS:\n{help}");
        }
        assert!(help.contains("\n\nRun a node:\n  dev  "), "{help}");
        assert!(help.contains("\n\nOptions:\n  -h, --help"), "{help}");
    }
}
