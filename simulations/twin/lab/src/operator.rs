//! The person at the HTTP API, who looks at `status`, gives orders, adds devices and exports the history.

use std::collections::VecDeque;
use std::task::Poll;

use outpost_twin_core::names;
use outpost_twin_core::part::Part;
use outpost_twin_core::plan::{CLOUD, Layout, Plan, SITE};
use outpost_twin_core::record::{Problem, Row, STATUS_EVERY};
use outpost_twin_core::time::{DAY, Ms};
use outpost_twin_core::world::{Device, JOB_AT, Role, World};
use serde_json::{Value, json};

use crate::api::{Call, Request};
use crate::lab::{Lab, Played};

/// Messages in one page of an export. The pages are small, so that each export has several.
const PAGE: usize = 200;

#[derive(Debug)]
pub struct Operator {
    /// In the order of their times. Each is repeated until it succeeds, and the next one waits.
    errands: VecDeque<Errand>,
    errand_call: Option<Call>,
    status_calls: Vec<Call>,
}

#[derive(Debug)]
struct Errand {
    at: Ms,
    request: Request,
    /// The device whose key is in the answer.
    adds: Option<&'static str>,
}

/// The node at which devices, rules and jobs are added.
pub fn office(plan: &Plan) -> usize {
    if plan.layout == Layout::Leaf { CLOUD } else { SITE }
}

/// The time for adding a device that is not there from the start.
pub fn added_at(device: &Device) -> Option<Ms> {
    device.episodes.first().filter(|episode| episode.from < 0).map(|episode| episode.until)
}

pub fn addition(node: usize, device: &Device) -> Request {
    let roles = match device.role {
        Role::Panel => json!(["panel"]),
        Role::Worker => json!(["device", "worker"]),
        _ => json!(["device"]),
    };
    Request::with(node, "POST", format!("/api/v1/devices/{}", device.name), json!({"roles": roles}))
}

impl Operator {
    pub fn new(world: &World, plan: &Plan) -> Self {
        let office = office(plan);
        let mut errands = Vec::new();
        for device in &world.devices {
            let errand =
                |at| Errand { at, request: addition(office, device), adds: Some(device.name) };
            errands.extend(added_at(device).map(errand));
        }
        for order in world.orders().iter().filter(|_| world.has(Part::Shadows)) {
            let node = if order.is_from_cloud { plan.node_names().len() - 1 } else { SITE };
            let body = json!({"state": {"desired": {"speed": order.speed}}});
            let request =
                Request::with(node, "POST", format!("/things/{}/shadow", names::MOTOR), body);
            errands.push(Errand { at: order.at, request, adds: None });
        }
        if world.has(Part::Jobs) {
            let body = json!({
                "targets": ["arn:aws:iot:local:0:thinggroup/worker"],
                "targetSelection": "SNAPSHOT",
                "document": r#"{"operation": "flush"}"#,
            });
            let request = Request::with(office, "PUT", "/jobs/flush".to_owned(), body);
            errands.push(Errand { at: JOB_AT, request, adds: None });
        }
        errands.sort_by_key(|errand| errand.at);
        Self { errands: errands.into(), errand_call: None, status_calls: Vec::new() }
    }
}

impl Lab<'_> {
    /// Call it once a second.
    pub fn operate(&mut self) {
        self.look_at_status();
        self.run_errand();
    }

    pub fn keep_key(&mut self, device: &'static str, answer: &Value) {
        self.devices.keys.insert(device, answer["key"].as_str().unwrap_or_default().to_owned());
    }

    /// Asks for the readings of any date, also a wrong one. A node that has crashed has no export.
    pub fn export_history(&mut self) -> Played {
        let until = self.date() + 1_000 * DAY;
        let topic = names::readings_of("%2B");
        let first =
            format!("/api/v1/history/messages?topic={topic}&since=0&until={until}&limit={PAGE}");
        for node in 0..self.ports.len() {
            let mut rows = Vec::new();
            let is_wanted = self.world.has(Part::History) && self.machines[node].is_running();
            let mut path = is_wanted.then(|| first.clone());
            while let Some(present) = path {
                let page = self.ask(&Request::get(node, present))?;
                rows.extend(page["messages"].as_array().into_iter().flatten().map(exported));
                path = page["next"].as_str().map(|next| format!("{first}&after={next}"));
            }
            self.record.exports.push(rows);
        }
        Ok(())
    }

    fn look_at_status(&mut self) {
        let at = self.now;
        self.operator.status_calls.retain_mut(|call| {
            let Poll::Ready(answer) = call.poll() else { return true };
            let answer = answer.unwrap_or_default();
            let listed = answer["problems"].as_array().into_iter().flatten();
            for problem in listed.filter(|problem| problem["level"] != "notice") {
                let text = |key: &str| problem[key].as_str().unwrap_or_default().to_owned();
                self.record.problems.push(Problem { at, part: text("part"), cause: text("cause") });
            }
            false
        });
        if at >= 0 && at % STATUS_EVERY == 0 {
            let running = (0..self.ports.len()).filter(|node| self.machines[*node].is_running());
            let calls = running.map(|node| self.call(&Request::get(node, "/api/v1/problems")));
            self.operator.status_calls = calls.collect();
        }
    }

    fn run_errand(&mut self) {
        match self.operator.errand_call.as_mut().map(Call::poll) {
            Some(Poll::Pending) => return,
            Some(Poll::Ready(Ok(answer))) => {
                if let Some(device) = self.operator.errands.pop_front().and_then(|done| done.adds) {
                    self.keep_key(device, &answer);
                }
            }
            Some(Poll::Ready(Err(_))) | None => {}
        }
        let next = self.operator.errands.front().filter(|errand| errand.at <= self.now);
        self.operator.errand_call = next.map(|errand| self.call(&errand.request));
    }
}

fn exported(message: &Value) -> Row {
    let payload = message["payload"].as_str().and_then(|text| serde_json::from_str(text).ok());
    Row {
        arrived: 0,
        id: String::new(),
        topic: message["topic"].as_str().unwrap_or_default().to_owned(),
        payload: payload.unwrap_or_default(),
        date: message["timestamp"].as_i64().unwrap_or_default(),
        is_uncertain: message["time_uncertain"] == true,
    }
}
