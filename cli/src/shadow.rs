//! `outpost shadow get|set|rm|ls|…`: device shadows by HTTP.

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::api::{Api, Method, accepted, encoded};
use super::failure::Failure;
use super::input::stdin_text;
use super::output;
use super::shadow_diff::Diff;
use super::shadow_input::{from_pairs, is_document, whole};
use super::shadow_past::{History, Why};

/// Shadows in one request of `ls`.
const PAGE: usize = 1_000;

/// Read, write and watch device shadows
#[derive(Debug, Args)]
pub struct Shadow {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Get(Get),
    Set(Set),
    #[command(alias = "delete")]
    Rm(Rm),
    Ls(Ls),
    #[cfg(feature = "tools")]
    Watch(Box<super::shadow_watch::Watch>),
    History(History),
    Diff(Diff),
    Why(Why),
    Move(Move),
}

/// The shadow
#[derive(Debug, Args)]
pub(super) struct Which {
    /// The thing, for example a device's client id
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub thing: String,
    /// A named shadow; left out: the classic one
    #[arg(short = 'n', long, value_name = "NAME")]
    name: Option<String>,
}

/// Print a shadow as JSON
#[derive(Debug, Args)]
#[command(after_help = "Example:
  outpost shadow get lamp
  outpost shadow get lamp --name config")]
struct Get {
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    api: Api,
}

/// Delete a shadow
#[derive(Debug, Args)]
#[command(after_help = "Example:
  outpost shadow rm lamp --name config")]
struct Rm {
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    api: Api,
}

/// Make the addressed node the home of a shadow
#[derive(Debug, Args)]
#[command(after_help = "Example:
  outpost shadow move lamp
  outpost shadow move lamp --gone      its home is gone for good")]
struct Move {
    #[command(flatten)]
    which: Which,
    /// Do not ask the old home, which is gone for good
    #[arg(long)]
    gone: bool,
    #[command(flatten)]
    api: Api,
}

/// Merge values into a shadow
///
/// A value is JSON or plain text. Values that only resemble JSON, such as True, 007 or [1,2 are refused without --text.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  outpost shadow set lamp desired.on=true desired.colour=red
  outpost shadow set lamp --text reported.serial=007 reported.firmware=1.10
  outpost shadow set lamp '{\"desired\": {\"on\": null}}'     null takes a key away
  echo '{\"state\": {\"reported\": {\"on\": true}}}' | outpost shadow set lamp -")]
struct Set {
    #[command(flatten)]
    which: Which,
    /// path=value pairs, or one JSON document, or - for standard input
    #[arg(required = true, value_name = "VALUES")]
    values: Vec<String>,
    /// Store the value of each pair as a string
    #[arg(long)]
    text: bool,
    /// Only if the shadow still has this version
    #[arg(long, value_name = "NUMBER")]
    version: Option<u64>,
    #[command(flatten)]
    api: Api,
}

/// List shadows
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  outpost shadow ls plant-\n  outpost shadow ls --json")]
struct Ls {
    /// Only things with this prefix
    #[arg(default_value = "")]
    prefix: String,
    /// Print one JSON object a line
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    api: Api,
}

impl Shadow {
    pub fn run(self) -> Result<(), Failure> {
        match self.verb {
            Verb::Get(get) => show(&get.api.get(&get.which.path())?),
            Verb::Rm(rm) => show(&accepted(rm.api.ask(Method::Delete, &rm.which.path())?)?),
            Verb::Set(set) => set.run(),
            Verb::Ls(ls) => ls.run(),
            #[cfg(feature = "tools")]
            Verb::Watch(watch) => watch.run(),
            Verb::History(history) => history.run(),
            Verb::Diff(diff) => diff.run(),
            Verb::Why(why) => why.run(),
            Verb::Move(it) => it.run(),
        }
    }
}

fn show(document: &Value) -> Result<(), Failure> {
    output::print(&format!("{document:#}\n"))
}

impl Which {
    fn path(&self) -> String {
        let name =
            self.name.as_ref().map(|name| format!("?name={}", encoded(name))).unwrap_or_default();
        format!("/things/{}/shadow{name}", encoded(&self.thing))
    }

    pub(super) fn query(&self) -> String {
        let name = self.name.as_ref().map(|name| format!("&name={}", encoded(name)));
        format!("thing={}{}", encoded(&self.thing), name.unwrap_or_default())
    }

    pub(super) fn topic(&self) -> String {
        let name = self.name.as_ref().map(|name| format!("/name/{name}")).unwrap_or_default();
        format!("$aws/things/{}/shadow{name}/update", self.thing)
    }
}

impl Move {
    fn run(self) -> Result<(), Failure> {
        let name = self.which.name.as_ref().map(|name| format!("&name={}", encoded(name)));
        let thing = encoded(&self.which.thing);
        let (name, gone) = (name.unwrap_or_default(), self.gone);
        let path = format!("/api/v1/shadows/home?thing={thing}{name}&gone={gone}");
        show(&accepted(self.api.ask(Method::Post(b""), &path)?)?)
    }
}

impl Set {
    fn run(self) -> Result<(), Failure> {
        let mut document = match self.values.as_slice() {
            [dash] if dash == "-" => whole(&stdin_text()?)?,
            [text] if is_document(text) => whole(text)?,
            pairs => json!({ "state": from_pairs(pairs, self.text)? }),
        };
        if let Some(version) = self.version {
            document["version"] = json!(version);
        }
        let body = document.to_string();
        show(&accepted(self.api.ask(Method::Post(body.as_bytes()), &self.which.path())?)?)
    }
}

impl Ls {
    fn run(self) -> Result<(), Failure> {
        pages(&self.api, &self.prefix, |shadow| {
            let (thing, name) = (shadow["thing"].as_str().unwrap_or("?"), shadow["name"].as_str());
            output::print(&match name {
                _ if self.json => format!("{shadow}\n"),
                None => format!("{thing}\n"),
                Some(name) => format!("{thing}\t{name}\n"),
            })
        })
    }
}

/// Passes on every shadow of a node whose thing begins with `prefix`.
pub(super) fn pages(
    api: &Api,
    prefix: &str,
    mut each: impl FnMut(&Value) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let first = format!("/api/v1/shadows?limit={PAGE}&prefix={}", encoded(prefix));
    let mut path = first.clone();
    loop {
        let page = api.get(&path)?;
        page["shadows"].as_array().into_iter().flatten().try_for_each(&mut each)?;
        let next = &page["next"];
        let Some(thing) = next["thing"].as_str() else { return Ok(()) };
        path = format!("{first}&after_thing={}", encoded(thing));
        if let Some(name) = next["name"].as_str() {
            path = path + "&after_name=" + &encoded(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(texts: &[&str]) -> Result<Value, Failure> {
        from_pairs(&texts.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>(), false)
    }

    #[test]
    fn pairs_become_a_document() {
        let found = pairs(&[
            "desired.on=true",
            "desired.colour.name=red",
            "desired.colour.level=7",
            "reported.x=null",
        ]);
        let expected = json!({ "desired": { "on": true, "colour": { "name": "red", "level": 7 } }, "reported": { "x": null } });
        assert_eq!(found, Ok(expected));
        for bad in [
            &["on=true"][..],
            &["desired.on"],
            &["desired..on=1"],
            &["desired.a=1", "desired.a.b=2"],
        ] {
            assert_eq!(pairs(bad).expect_err("no document").code(), 2, "{bad:?}");
        }
    }

    #[test]
    fn a_document_may_leave_out_state() {
        assert_eq!(whole("{\"desired\":{}}"), Ok(json!({ "state": { "desired": {} } })));
        assert_eq!(
            whole("{\"state\":{},\"clientToken\":\"t\"}"),
            Ok(json!({ "state": {}, "clientToken": "t" }))
        );
        assert!(whole("[]").is_err());
    }
}
