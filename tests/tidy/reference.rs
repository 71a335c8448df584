//! The generated pages of `docs/reference` match the program. `OUTPOST_BLESS=1 cargo tidy` writes
//! them.

use outpost_node::config;

use super::repository;

const CLI_HEAD: &str = "# Command line

Written from the program; a test keeps the two equal. `outpost VERB --help` prints the same.
";

#[test]
fn the_configuration_page_has_every_key() {
    golden("docs/reference/config.md", &config::reference());
}

#[test]
fn the_page_of_drivers_has_every_driver() {
    golden("docs/reference/drivers.md", &outpost_hardware::reference::page());
}

#[test]
fn every_verb_has_help_with_an_example_and_stands_in_the_manual() {
    let mut page = CLI_HEAD.to_owned();
    let mut root = outpost_cli::command();
    root.build();
    page_of(&mut root, "", &mut page);
    golden("docs/reference/cli.md", &page);
}

fn page_of(command: &mut clap::Command, path: &str, page: &mut String) {
    let path = format!("{path} {}", command.get_name()).trim_start().to_owned();
    let help = command.clone().bin_name(&path).render_long_help().to_string();
    let help: Vec<&str> = help.lines().map(str::trim_end).collect();
    let has_verbs = command.get_subcommands().next().is_some();
    assert!(
        has_verbs || help.iter().any(|line| line.contains("Example:")),
        "{path} --help has no example"
    );
    *page += &["\n## `", &path, "`\n\n```text\n", &help.join("\n"), "\n```\n"].concat();
    for verb in command.get_subcommands_mut() {
        page_of(verb, &path, page);
    }
}

/// `page` is relative to the workspace root.
pub(super) fn golden(page: &str, expected: &str) {
    let file = repository().join(page);
    // The node embeds some pages, so a needless write would compile the node again.
    let is_current = || std::fs::read_to_string(&file).is_ok_and(|found| found == expected);
    if std::env::var_os("OUTPOST_BLESS").is_some() && !is_current() {
        std::fs::write(&file, expected).expect("the page can be written");
    }
    let found = std::fs::read_to_string(&file).unwrap_or_default();
    if let Some((number, (found, expected))) =
        found.lines().zip(expected.lines()).enumerate().find(|(_, (a, b))| a != b)
    {
        panic!(
            "{page}:{}:\n  it says   {found}\n  should be {expected}\n(OUTPOST_BLESS=1 writes it anew)",
            number + 1
        );
    }
    assert_eq!(
        found.lines().count(),
        expected.lines().count(),
        "{page} has too many or too few lines (OUTPOST_BLESS=1 writes it anew)"
    );
}
