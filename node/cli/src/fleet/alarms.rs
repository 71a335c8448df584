//! `outpost fleet alarms`: the open alarms, or the ended ones.

use std::fmt::Write as _;

use clap::Args;
use outpost_api::Route;
use outpost_api::features::things::{
    AlarmEntry, AlarmsQuery, EndedAlarmsQuery, ListAlarms, ListEndedAlarms,
};
use outpost_node::system::clock::utc;
use serde_json::json;

use crate::api::SiteApi;
use crate::failure::Failure;
use crate::output::{self, Paint, columns, one_line};

#[derive(Debug, Args)]
pub(super) struct Alarms {
    /// Only the alarms of the device or site with this name or title
    name: Option<String>,
    /// List the alarms that have ended in the last 90 days, the last end first
    #[arg(long)]
    ended: bool,
    /// Only the alarms of this site or member, and of its devices
    #[arg(long, value_name = "SITE")]
    of: Option<String>,
    /// Print a line of JSON for each alarm
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    asked: SiteApi,
}

impl Alarms {
    pub fn run(self) -> Result<(), Failure> {
        let api = self.asked.api();
        let mut query = EndedAlarmsQuery { name: self.name, site: self.of, ..Default::default() };
        let mut alarms = Vec::new();
        let mut note = String::new();
        if self.ended {
            loop {
                let page = api.call(ListEndedAlarms::call().query(&query))?;
                alarms.extend(page.alarms);
                if !page.missing.is_empty() {
                    note = format!(
                        "no answer from {}, so alarms are missing",
                        page.missing.join(", ")
                    );
                }
                query.after = page.next;
                if query.after.is_none() {
                    break;
                }
            }
        } else {
            let query = AlarmsQuery { name: query.name, site: query.site };
            let list = api.call(ListAlarms::call().query(&query))?;
            alarms.extend(list.alarms.into_iter().filter(|alarm| alarm.open));
            if let left_out @ 1.. = list.open.saturating_sub(alarms.len() as u64) {
                note = format!(
                    "{left_out} further alarms are left out; name a device or a site, or see `outpost fleet`"
                );
            }
            alarms.sort_by_key(|alarm| alarm.severity != "critical");
        }
        let mut text = match (self.json, &alarms[..]) {
            (true, _) => alarms.iter().map(|alarm| json!(alarm).to_string() + "\n").collect(),
            (false, []) => "no alarms\n".to_owned(),
            (false, _) => table(&alarms),
        };
        match (note.is_empty(), self.json) {
            (true, _) => {}
            (false, true) => eprintln!("outpost: {}", one_line(&note)),
            (false, false) => _ = writeln!(text, "note: {}", one_line(&note)),
        }
        output::print(&text)
    }
}

fn table(alarms: &[AlarmEntry]) -> String {
    let heading =
        ["NAME", "ALARM", "SEVERITY", "SITE", "BEGAN", "ENDED", "ACKNOWLEDGED", "LABELS", "DETAIL"];
    let row = |alarm: &AlarmEntry| {
        let person = alarm.acknowledged_by.as_ref().zip(alarm.acknowledged_ms);
        let labels: Vec<_> = alarm.labels.iter().map(|(key, it)| format!("{key}={it}")).collect();
        let cells = [
            match alarm.title.as_ref().filter(|title| **title != alarm.name) {
                Some(title) => format!("{} ({title})", alarm.name),
                None => alarm.name.clone(),
            },
            alarm.alarm.clone(),
            alarm.severity.clone(),
            alarm.site.clone(),
            utc(alarm.began_ms),
            alarm.ended_ms.map_or_default(utc),
            person.map_or_default(|(by, at_ms)| format!("{by}, {}", utc(at_ms))),
            labels.join(" "),
            alarm.event.text.clone(),
        ];
        cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { one_line(&cell) })
    };
    let rows = std::iter::once(heading.map(str::to_owned)).chain(alarms.iter().map(row));
    columns(&rows.collect::<Vec<_>>(), Paint::for_stdout())
}
