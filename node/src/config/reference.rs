//! Renders `docs/reference/config.md` from the declarations of the keys.

use std::fmt::Write;

use super::keys::Config;
use super::schema::{Applies, Field, Kind};

const HEAD: &str = "# Configuration

One TOML file. `outpost config check FILE` names every mistake with line and column; `outpost node -c FILE` runs it.

Later sources win: default < FILE < `conf.d/*.toml` beside it (in the order of their names) < environment variables
(`OUTPOST_LISTEN__MQTT__BIND`: two underscores between sections) < `--set listen.mqtt.bind=…`. Tables are merged key by
key, lists are replaced, and `[[lists.of.tables]]` grow. Unknown keys are errors.

A running node follows its files, and `outpost config push` replaces whole sections of them: see
[changing the configuration](../guides/configuration.md).

This page is written from the declarations in `node/src/config`; a test keeps the two equal.
";

pub fn reference() -> String {
    let mut page = HEAD.to_owned();
    sections(&mut page, "", &Config::fields(), Applies::Restart);
    page
}

fn sections(page: &mut String, prefix: &str, fields: &[Field], inherited: Applies) {
    for field in fields {
        let dotted = if prefix.is_empty() {
            field.key.to_owned()
        } else {
            format!("{prefix}.{}", field.key)
        };
        let (inner, title) = match field.kind {
            Kind::Section(inner) => (inner(), format!("[{dotted}]")),
            Kind::Entries(inner) => (inner(), format!("[[{dotted}]]")),
            _ => continue,
        };
        let applies = field.applies.unwrap_or(inherited);
        let keys: Vec<_> = inner
            .iter()
            .filter(|f| !matches!(f.kind, Kind::Section(_) | Kind::Entries(_)))
            .collect();
        if !keys.is_empty() {
            line(page, &format!("\n## `{title}`\n\n{}\n", prose(field)));
            line(
                page,
                "| Key | Takes | Default | A change applies | Meaning |\n|---|---|---|---|---|",
            );
            for key in keys {
                let row = format!(
                    "| `{}` | {} | {} | {} | {} |",
                    key.key,
                    key.kind.words(),
                    default(key),
                    key.applies.unwrap_or(applies).words(),
                    prose(key)
                );
                line(page, &row);
            }
        }
        sections(page, &dotted, &inner, applies);
    }
}

fn prose(field: &Field) -> String {
    let lines: Vec<_> = field.doc.iter().map(|line| line.trim()).collect();
    lines.join(" ").replace('|', "\\|")
}

fn default(field: &Field) -> String {
    match field.default_value() {
        _ if field.required => "must be given".into(),
        Some(value) => format!("`{value}`"),
        None if prose(field).contains("Left out") => "see Meaning".into(),
        None => "none".into(),
    }
}

fn line(page: &mut String, text: &str) {
    writeln!(page, "{text}").expect("writing to a String does not fail");
}
