//! The commands that this build lacks. Each has a hidden stand-in, whose error names the Cargo feature.

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command};
use outpost_node::this_build::{self, Optional};

/// The commands that talk to a running node. The feature `client` has them and the tools.
const API: &str = "api-commands";
const TOOLS: &str = "tools";

/// The features that a command needs. The `cfg` of its variant names the same ones.
const NEEDS: &[(&str, &[&str])] = &[
    ("status", &[API]),
    ("console", &[API]),
    ("config reload", &[API]),
    ("config push", &[API]),
    ("config status", &[API]),
    ("shadow", &[API]),
    ("client", &[API]),
    ("drain", &[API]),
    ("retained", &[API]),
    ("history", &[API]),
    ("trace", &[API]),
    ("why", &[API]),
    ("logs", &[API]),
    ("restart", &[API]),
    ("fleet", &[API]),
    ("key", &[API]),
    ("audit", &[API]),
    ("actors", &[API]),
    ("entity", &[API]),
    ("ledger", &[API]),
    ("cluster", &[API]),
    ("leaf add", &[API]),
    ("leaf show", &[API]),
    ("leaf set", &[API]),
    ("leaf line", &[API]),
    ("leaf rm", &[API]),
    ("bridge", &[API]),
    ("rule", &["rules", API]),
    ("module", &["rules", API]),
    ("lwm2m", &["gateways", API]),
    ("sink", &["sinks", API]),
    ("source", &["sinks", API]),
    ("firmware", &["firmware", API]),
    ("rollout", &["firmware", API]),
    ("hardware", &["hardware", API]),
    ("modbus", &["hardware", API]),
    ("driver", &["hardware"]),
    ("driver test", &[TOOLS]),
    ("shadow watch", &[TOOLS]),
    ("pub", &[TOOLS]),
    ("sub", &[TOOLS]),
    ("lab", &[TOOLS]),
    ("completions", &[TOOLS]),
    ("man", &[TOOLS]),
];

/// A build, by the features that it lacks.
pub struct Build(Vec<&'static str>);

impl Build {
    pub fn this() -> Self {
        let own = [(API, cfg!(feature = "api-commands")), (TOOLS, cfg!(feature = "tools"))];
        let own = own.into_iter().filter(|(_, is_built)| !is_built).map(|(name, _)| name);
        Self(Optional::missing().into_iter().map(Optional::name).chain(own).collect())
    }

    /// Adds a hidden command that takes any arguments for each missing one.
    pub fn with_stand_ins(&self, mut command: Command) -> Command {
        for path in self.missing_commands() {
            command = match path.split_once(' ') {
                None => with_stand_in(command, path),
                Some((parent, _)) if !self.lacked_by(parent).is_empty() => command,
                Some((parent, name)) => {
                    command.mut_subcommand(parent, |parent| with_stand_in(parent, name))
                }
            };
        }
        command
    }

    /// Fails when the parsed command is a stand-in.
    pub fn refuse_stand_in(&self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let Some((verb, inner)) = matches.subcommand() else { return Ok(()) };
        let both = inner.subcommand_name().map(|name| format!("{verb} {name}"));
        for path in std::iter::once(verb).chain(both.as_deref()) {
            let features = match &self.lacked_by(path)[..] {
                [] => continue,
                [one] => format!("feature `{one}`"),
                several => format!("features `{}`", several.join("` and `")),
            };
            let build = self.name();
            let remedy = this_build::remedy();
            let message =
                format!("`outpost {path}` needs the {features}, and this is {build}; {remedy}\n");
            return Err(clap::Error::raw(ErrorKind::InvalidSubcommand, message));
        }
        Ok(())
    }

    /// A text without the lines that suggest a missing command.
    pub fn without_missing_commands(&self, text: &str) -> String {
        let suggests = |line: &str, path: &str| {
            let mut after =
                line.split("outpost ").skip(1).filter_map(|rest| rest.strip_prefix(path));
            after.any(|rest| !rest.starts_with(char::is_alphanumeric))
        };
        let lines = text.split_inclusive('\n');
        lines.filter(|line| !self.missing_commands().any(|path| suggests(line, path))).collect()
    }

    /// A paragraph for the help. Empty when no command is missing.
    pub fn note(&self) -> String {
        if self.0.is_empty() {
            return String::new();
        }
        let page = outpost_node::docs::url("guides/install.md");
        format!("This is {}. Other builds have more commands, see {page}\n\n", self.name())
    }

    fn name(&self) -> String {
        match &self.0[..] {
            [TOOLS] if cfg!(not(feature = "chips")) => "the gateway build".to_owned(),
            all if all.len() == Optional::ALL.len() + 2 => "the smallest build".to_owned(),
            some => format!("the build without {}", some.join(", ")),
        }
    }

    fn missing_commands(&self) -> impl Iterator<Item = &'static str> {
        NEEDS.iter().map(|(path, _)| *path).filter(|path| !self.lacked_by(path).is_empty())
    }

    /// The features to add for this command. `client` stands for its two halves, unless the build has one of them.
    fn lacked_by(&self, command: &str) -> Vec<&'static str> {
        let needs = NEEDS.iter().filter(|(path, _)| *path == command).flat_map(|(_, needs)| *needs);
        let lacks_client = self.0.contains(&API) && self.0.contains(&TOOLS);
        let shown =
            |name| if lacks_client && [API, TOOLS].contains(&name) { "client" } else { name };
        needs.copied().filter(|name| self.0.contains(name)).map(shown).collect()
    }
}

fn with_stand_in(parent: Command, name: &'static str) -> Command {
    let arguments =
        Arg::new("arguments").num_args(0..).trailing_var_arg(true).allow_hyphen_values(true);
    let stand_in = Command::new(name).hide(true).disable_help_flag(true).arg(arguments);
    // Only the tests have the real command beside its stand-in.
    if parent.find_subcommand(name).is_some() {
        parent.mut_subcommand(name, |_| stand_in)
    } else {
        parent.subcommand(stand_in)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMALLEST: [&str; 7] = ["rules", "sinks", "firmware", "gateways", "hardware", API, TOOLS];

    #[test]
    fn a_missing_command_names_its_feature_and_the_build() {
        for (line, expected) in [
            (
                "status --json",
                "`outpost status` needs the feature `client`, and this is the smallest build;",
            ),
            ("pub -t a -m -5", "`outpost pub` needs the feature `client`"),
            ("publish --help", "`outpost pub` needs the feature `client`"),
            ("reload", "`outpost config reload` needs the feature `client`"),
            ("rules", "`outpost rule` needs the features `rules` and `client`"),
            ("driver test lm75", "`outpost driver` needs the feature `hardware`"),
        ] {
            let error = parse(&SMALLEST, line).expect_err(line);
            assert!(error.to_string().contains(expected), "{line}: {error}");
            assert_eq!(error.exit_code(), 2, "{line}");
        }
        let error = parse(&["sinks"], "sink ls").expect_err("no sinks").to_string();
        assert!(error.contains("feature `sinks`, and this is the build without sinks;"), "{error}");
    }

    #[test]
    fn the_smallest_build_has_the_commands_of_a_service() {
        for line in [
            "dev",
            "init",
            "node -c f",
            "config check f",
            "config show",
            "doctor",
            "passwd ann",
            "device ls",
        ] {
            assert!(parse(&SMALLEST, line).is_ok(), "{line}");
        }
    }

    #[test]
    fn the_gateway_build_lacks_only_the_tools() {
        let gateway = Build(vec![TOOLS]);
        let missing: Vec<_> = gateway.missing_commands().collect();
        assert_eq!(
            missing,
            ["driver test", "shadow watch", "pub", "sub", "lab", "completions", "man"]
        );
        let error = parse(&[TOOLS], "shadow watch lamp").expect_err("no tools").to_string();
        assert!(error.contains("`outpost shadow watch` needs the feature `tools`"), "{error}");
        assert!(parse(&[TOOLS], "shadow get lamp").is_ok());
        let text = "outpost pub -t a\n`outpost man`\noutpost shadow get lamp\nmosquitto_pub\n";
        assert_eq!(
            gateway.without_missing_commands(text),
            "outpost shadow get lamp\nmosquitto_pub\n"
        );
    }

    #[test]
    fn each_row_names_a_command() {
        let root = crate::command();
        for path in NEEDS.iter().map(|(path, _)| *path).filter(|_| Build::this().0.is_empty()) {
            assert!(
                path.split(' ')
                    .try_fold(&root, |parent, name| parent.find_subcommand(name))
                    .is_some(),
                "{path}"
            );
        }
    }

    fn parse(missing: &[&'static str], line: &str) -> Result<crate::Cli, clap::Error> {
        let words = ["outpost"].into_iter().chain(line.split(' ')).map(Into::into);
        crate::words::parse_in(&Build(missing.to_vec()), words)
    }
}
