//! `outpost rule`: edits, tests and explains rules.

mod show;
mod source;

use clap::{Args, Subcommand};
use outpost_api::features::rules::{
    AsidePage, DisableRule, DropAside, EnableRule, ExplainRule, ExplainRuleQuery, ListAside,
    ListRules, PutRule, PutRuleQuery, RemoveRule, ResumeRule, RetryAside, RollBackRule,
    RollBackRuleQuery, ShowRule, TestRule, TraceRule,
};
use outpost_api::{Call, Route};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::api::Api;
use crate::failure::Failure;
use crate::{input, output};
use source::Source;

/// Filter, aggregate and forward messages with SQL
#[derive(Debug, Args)]
pub struct Rule {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Add a rule on all members, or on sites
    #[command(
        after_help = "Example:\n  outpost rule add hot --sql \"SELECT temp FROM 'plant/+' WHERE temp > 35\" --publish 'alarm/${topic(2)}'\n  outpost rule add hot hot.json\n  outpost rule add tick --sql \"SELECT timestamp FROM '$timer/1m'\" --dialect aws --publish tick"
    )]
    Add(Box<Edit>),
    /// Add a rule, or change it while it runs; parts that are not given stay
    #[command(
        after_help = "Example:\n  outpost rule set hot hot.json\n  outpost rule set hot --sql \"SELECT temp FROM 'plant/+' WHERE temp > 40\""
    )]
    Set(Box<Edit>),
    /// List the rules with their state on this node
    #[command(after_help = "Example:\n  outpost rule ls")]
    Ls(Node),
    /// Show a rule with its counts and versions
    #[command(
        after_help = "Example:\n  outpost rule show hot\n  outpost rule show hot --definition > hot.json"
    )]
    Show {
        /// Print only the rule, as a file for `outpost rule set`
        #[arg(long)]
        definition: bool,
        #[command(flatten)]
        rule: Named,
    },
    /// Return to an earlier version of a rule
    #[command(
        after_help = "Example:\n  outpost rule rollback hot\n  outpost rule rollback hot --to 3"
    )]
    Rollback {
        /// The version; left out: the one before the last
        #[arg(long, value_name = "VERSION")]
        to: Option<u64>,
        #[command(flatten)]
        rule: Named,
    },
    /// Let a disabled rule take messages again
    #[command(after_help = "Example:\n  outpost rule enable hot")]
    Enable(Named),
    /// Take no more messages; the rule keeps its state and its queue
    #[command(after_help = "Example:\n  outpost rule disable hot")]
    Disable(Named),
    /// End the quarantine of a rule on this node
    #[command(after_help = "Example:\n  outpost rule resume hot")]
    Resume(Named),
    /// Remove a rule with its state and its queue
    #[command(after_help = "Example:\n  outpost rule rm hot")]
    Rm(Named),
    /// Run a rule over the messages on standard input, without carrying out its actions
    #[command(
        after_help = "Each line is a message such as {\"topic\":\"plant/p7\",\"payload\":{\"temp\":40}}, or a line of `outpost sub -F %j`.\n\nExample:\n  outpost rule test hot.sql < messages.jsonl\n  outpost rule test --rule hot < messages.jsonl"
    )]
    Test(Box<Test>),
    /// Show input, verdict and time of a rule's last evaluations
    #[command(after_help = "Example:\n  outpost rule trace hot")]
    Trace(Named),
    /// Explain why a rule did not fire
    #[command(
        after_help = "Example:\n  outpost rule why hot\n  outpost rule why hot -t plant/p7 -m '{\"temp\":20}'"
    )]
    Why(Why),
    /// List the messages on which a rule has failed, as input for `outpost rule test`
    #[command(after_help = "Example:\n  outpost rule aside hot\n  outpost rule aside hot --retry")]
    Aside {
        /// Put them into the rule's queue again
        #[arg(long, conflicts_with = "drop")]
        retry: bool,
        /// Delete them
        #[arg(long)]
        drop: bool,
        #[command(flatten)]
        rule: Named,
    },
}

#[derive(Debug, Args)]
struct Node {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    api: Api,
}

#[derive(Debug, Args)]
struct Named {
    /// The rule's name
    name: String,
    #[command(flatten)]
    node: Node,
}

#[derive(Debug, Args)]
struct Edit {
    #[command(flatten)]
    rule: Named,
    #[command(flatten)]
    source: Source,
}

#[derive(Debug, Args)]
struct Test {
    /// Test this stored rule
    #[arg(long, value_name = "NAME")]
    rule: Option<String>,
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    node: Node,
}

#[derive(Debug, Args)]
struct Why {
    /// The topic of a message to explain; left out: the last message that the rule has rejected
    #[arg(short, long)]
    topic: Option<String>,
    /// Its payload
    #[arg(short, long, requires = "topic")]
    message: Option<String>,
    /// The client id of its publisher
    #[arg(short, long, requires = "topic")]
    id: Option<String>,
    #[command(flatten)]
    rule: Named,
}

impl Rule {
    pub fn run(self) -> Result<(), Failure> {
        match self.verb {
            Verb::Add(edit) => edit.put(None, 0),
            Verb::Set(edit) => edit.set(),
            Verb::Ls(node) => node.ask(ListRules::call(), show::rules),
            Verb::Show { definition: false, rule } => rule.ask(ShowRule::call(), show::rule),
            Verb::Show { rule, .. } => rule.ask(ShowRule::call(), show::definition),
            Verb::Rollback { to, rule } => {
                rule.ask(RollBackRule::call().query(&RollBackRuleQuery { to }), show::changed)
            }
            Verb::Enable(rule) => rule.ask(EnableRule::call(), show::switched),
            Verb::Disable(rule) => rule.ask(DisableRule::call(), show::switched),
            Verb::Resume(rule) => rule.ask(ResumeRule::call(), show::switched),
            Verb::Rm(rule) => {
                rule.ask(RemoveRule::call(), |done| format!("removed {}\n", done.removed))
            }
            Verb::Test(test) => test.run(),
            Verb::Trace(rule) => rule.ask(TraceRule::call(), show::trace),
            Verb::Why(Why { topic, message, id, rule }) => {
                let query = ExplainRuleQuery { topic, payload: message, clientid: id };
                rule.ask(ExplainRule::call().query(&query), show::why)
            }
            Verb::Aside { retry, drop, rule, .. } => {
                if retry {
                    rule.ask(RetryAside::call(), |done| format!("retried {}\n", done.retried))?;
                } else if drop {
                    rule.ask(DropAside::call(), |done| format!("dropped {}\n", done.dropped))?;
                } else {
                    rule.list_aside()?;
                }
                rule.name_other_runner()
            }
        }
    }
}

impl Edit {
    fn set(&self) -> Result<(), Failure> {
        let reply = self.rule.node.api.attempt(ShowRule::call().at(&self.rule.name))?;
        if reply.status == 404 {
            return self.put(None, 0);
        }
        let stored = reply.accepted()?.exact()?.status;
        self.put(stored.rule.as_ref(), stored.version)
    }

    fn put(&self, stored: Option<&Value>, version: u64) -> Result<(), Failure> {
        // The author's JSON goes to the node as it is, so that the node can reject an unknown field by its name.
        let body = self.source.definition(Some(&self.rule.name), stored)?.to_string();
        let call = PutRule::call().query(&PutRuleQuery { version: Some(version) }).bytes(body);
        self.rule.ask(call, show::changed).map_err(|failure| self.source.locate(failure))
    }
}

impl Test {
    fn run(&self) -> Result<(), Failure> {
        let fetch = |name| self.node.api.fetch(ShowRule::call().at(name))?.exact();
        let stored = self.rule.as_deref().map(fetch).transpose()?.and_then(|one| one.status.rule);
        let rule = self.source.definition(self.rule.as_deref(), stored.as_ref())?;
        // A `RuleTest`, whose messages stay text because their payloads may be large.
        let text = input::stdin_text()?;
        let body =
            format!(r#"{{"rule":{rule},"messages":[{}]}}"#, source::messages(&text)?.join(","));
        let call = TestRule::call().at(self.rule.as_deref().unwrap_or("(new)")).bytes(body);
        self.node.ask(call, show::verdicts).map_err(|failure| self.source.locate(failure))
    }
}

impl Named {
    fn ask<R: Route<Answer: DeserializeOwned>>(
        &self,
        call: Call<R>,
        show: fn(&R::Answer) -> String,
    ) -> Result<(), Failure> {
        self.node.ask(call.at(&self.name), show)
    }

    /// A shared rule sets messages aside at its runner, so an empty answer of another node proves nothing.
    fn name_other_runner(&self) -> Result<(), Failure> {
        let status = self.node.api.fetch(ShowRule::call().at(&self.name))?.exact()?.status;
        if let Some(runner) = status.runner.filter(|_| status.state == "elsewhere") {
            eprintln!(
                "these are only this node's messages; the rule runs on {runner:?}, so ask that node too"
            );
        }
        Ok(())
    }

    /// Prints page by page, so that the list need not fit into memory. With `--json`, all pages are one object.
    fn list_aside(&self) -> Result<(), Failure> {
        let mut query = AsidePage::default();
        let mut separator = "";
        loop {
            let page =
                self.node.api.fetch(ListAside::call().at(&self.name).query(&query))?.exact()?;
            let lines = show::aside(&page);
            if self.node.json {
                let mut text =
                    if query.after.is_none() { "{\"messages\": [" } else { "" }.to_owned();
                for line in lines.lines() {
                    text.extend([separator, "\n  ", line]);
                    separator = ",";
                }
                text.extend(page.next.is_none().then_some("\n]}\n"));
                output::print(&text)?;
            } else {
                output::print(&lines)?;
            }
            query.after = page.next;
            if query.after.is_none() {
                return Ok(());
            }
        }
    }
}

impl Node {
    fn ask<R: Route<Answer: DeserializeOwned>>(
        &self,
        call: Call<R>,
        show: fn(&R::Answer) -> String,
    ) -> Result<(), Failure> {
        let reply = self.api.fetch(call)?;
        if self.json { reply.print() } else { output::print(&show(&reply.exact()?)) }
    }
}
