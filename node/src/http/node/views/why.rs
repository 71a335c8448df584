//! `outpost why`: everything known about a name, as a client id, a user, an address and a topic.
//!
//! A client is judged with its real login, by the node that has this login. Without a login there is no verdict.

use std::net::{IpAddr, SocketAddr};

use outpost_actors::ports::{Action, Gate, Identity};
use outpost_actors::reserved::{DYNSEC_REQUESTS, refusal, shadow_refusal};
use outpost_actors::shard::{Login, Source};
use outpost_model::topic::check_name;
use outpost_model::{NodeId, TopicFilter};
use serde_json::{Value, json};

use super::{NodeBackend, Query};
use crate::http::AdminError;
use crate::mqtt::data_thread::Unavailable;

/// Rules listed for one client.
const RULES_SHOWN_MAX: usize = 100;

const ACTIONS: [(&str, Action); 2] =
    [("publish", Action::Publish), ("subscribe", Action::Subscribe)];

impl NodeBackend {
    pub(in crate::http::node) async fn why(
        &self,
        name: String,
        topic: Option<String>,
    ) -> Result<Value, AdminError> {
        let unavailable = |error: Unavailable| AdminError::Unavailable(error.to_string());
        let client = self.why_client(&name, topic.as_deref()).await.map_err(unavailable)?;
        let whole = client["whole_topic"].as_str().map(str::to_owned);
        let asked = whole.or(topic).unwrap_or_else(|| name.clone());
        let mut answer = json!({ "name": name, "client": client });
        let thread = &self.data_thread;
        if let Some(ip) = address_in(&name) {
            let found = thread.with(move |shard, now| shard.why_source(Source::Address(ip), now));
            answer["address"] = json!(found.await.map_err(unavailable)?);
        }
        let found = thread.with(move |shard, now| shard.why_source(Source::User(&name), now));
        answer["user"] = json!(found.await.map_err(unavailable)?);
        if check_name(&asked).is_ok() {
            let of = asked.clone();
            let found = thread.with(move |shard, now| shard.why_topic(&of, now));
            answer["topic"] = json!(found.await.map_err(unavailable)?);
            answer["topic"]["name"] = json!(asked);
            self.add_paths(&mut answer["topic"]).await;
        }
        Ok(answer)
    }

    /// What this node knows about a client id. `login` is null when the node has not seen the client lately.
    pub(super) async fn own_why(
        &self,
        client_id: &str,
        topic: Option<&str>,
    ) -> Result<Value, Unavailable> {
        let id = client_id.to_owned();
        let found = self.data_thread.with(move |shard, now| {
            (shard.login_of(&id), shard.client(&id, now), shard.refusals_about(&id))
        });
        let (login, session, recent) = found.await?;
        let mut client = json!({ "session": session, "recent": recent, "topic": topic });
        if let Some(login) = login {
            client["login"] = json!({
                "node": self.name,
                "user": login.identity.user.as_deref(),
                "roles": self.admin.gate.roles_of(&login.identity),
                "ended_wall_ms": login.ended_wall_ms,
            });
            self.judge(&mut client, &login, topic, "");
        }
        Ok(client)
    }

    /// The answer of the node with the newest login of a client id.
    async fn why_client(&self, client_id: &str, topic: Option<&str>) -> Result<Value, Unavailable> {
        let mut client = self.own_why(client_id, topic).await?;
        if client["session"]["connection"].is_object() {
            return Ok(client);
        }
        let mut peers = self.node_names().await;
        peers.remove(&self.name);
        let query = Query::Why { client_id: client_id.to_owned(), topic: topic.map(str::to_owned) };
        let (answers, unanswered) = self.ask_each(peers, &query).await;
        for (node, mut theirs) in answers {
            if theirs.is_object() && rank(&theirs) > rank(&client) {
                theirs["node"] = node.into();
                client = theirs;
            }
        }
        let id = client_id.to_owned();
        let place = self.data_thread.with(move |shard, _| shard.node_of(&id)).await?;
        let silent = unanswered.iter().find(|name| Some(NodeId::from_name(name)) == place);
        if let Some(node) = silent.filter(|_| !client["session"]["connection"].is_object()) {
            client = json!({ "session": null, "recent": client["recent"], "topic": topic });
            client["node"] = json!(node);
            let reason = format!("the client was last at node {node}, which does not answer");
            for (key, _) in ACTIONS.iter().filter(|_| topic.is_some()) {
                client[key] = format!("no verdict: {reason}").into();
            }
        } else if let Some(topic) = topic.filter(|_| client["login"].is_null()) {
            self.judge_without_login(&mut client, client_id, topic);
        }
        client["unanswered"] = json!(unanswered);
        Ok(client)
    }

    /// Judges an account of this name and says so. Other names get only a verdict that holds for every login.
    fn judge_without_login(&self, client: &mut Value, name: &str, topic: &str) {
        let gate = &self.admin.gate;
        let unknown = |identity| Login { identity, is_bridge: false, ended_wall_ms: None };
        if let Some(identity) = gate.identity_of_account(name) {
            let id = &identity.client_id;
            let assumed = format!(", if it logs in as user {name:?} with the client id {id:?}");
            return self.judge(client, &unknown(identity), Some(topic), &assumed);
        }
        let anybody = unknown(Identity { client_id: name.into(), user: None, roles: Vec::new() });
        for (key, action) in ACTIONS {
            let is_same_for_all = gate.allows_all()
                || !topic.starts_with(DYNSEC_REQUESTS)
                    && self.reserved(&anybody, action, topic).is_some();
            client[key] = if is_same_for_all {
                self.verdict(&anybody, action, topic).into()
            } else {
                let advice = "ask again when the client has connected";
                format!("no verdict: no recent login had the client id {name:?}; {advice}").into()
            };
        }
    }

    /// Adds the rules about a login, and the verdicts on a topic. Each verdict ends with `remark`.
    fn judge(&self, client: &mut Value, login: &Login, topic: Option<&str>, remark: &str) {
        let (gate, who) = (&self.admin.gate, &login.identity);
        client["rules"] = json!(gate.rules_about(who, RULES_SHOWN_MAX));
        let Some(topic) = topic else { return };
        let whole = gate.mount_point(who).and_then(|mount| below_mount_point(&mount, topic));
        let mut remark = remark.to_owned();
        if let Some(whole) = &whole {
            remark = format!(", as {whole:?} below its mount point{remark}");
            client["whole_topic"] = json!(whole);
        }
        let topic = whole.as_deref().unwrap_or(topic);
        for (key, action) in ACTIONS {
            client[key] = (self.verdict(login, action, topic) + &remark).into();
        }
        // The SUBACK does not show that the rules withhold messages.
        if gate.allows(who, Action::Subscribe, topic)
            && !gate.allows(who, Action::Receive, topic)
            && check_name(topic).is_ok()
        {
            client["receive"] = (gate.explain(who, Action::Receive, topic) + &remark).into();
        }
    }

    /// The shard's decision on a whole topic or filter, in words.
    fn verdict(&self, login: &Login, action: Action, topic: &str) -> String {
        let is_publish = action == Action::Publish;
        let wrong = if is_publish {
            check_name(topic).err().map(|why| format!("the topic name {why}"))
        } else {
            TopicFilter::new(topic.to_owned()).err().map(|why| format!("the filter {why}"))
        };
        let pattern = if is_publish { topic } else { TopicFilter::pattern_of(topic) };
        // A shared subscription needs the right to receive its whole filter.
        let action = if pattern == topic { action } else { Action::Receive };
        match wrong.as_deref().or_else(|| self.reserved(login, action, pattern)) {
            Some(why) => format!("refused: {why}"),
            None => self.admin.gate.explain(&login.identity, action, pattern),
        }
    }

    /// The reason for a refusal that no access rule lifts.
    fn reserved(&self, login: &Login, action: Action, topic: &str) -> Option<&'static str> {
        let who = &login.identity;
        if topic.starts_with(DYNSEC_REQUESTS) && self.admin.gate.allows(who, action, topic) {
            return None;
        }
        let owned = || {
            let bridge = login.is_bridge.then_some(who);
            self.owner_refusal(topic).or_else(|| shadow_refusal(topic, bridge))
        };
        refusal(action, topic).or_else(|| owned().filter(|_| action == Action::Publish))
    }
}

/// Orders the answers of nodes: a connection, a persistent session, then the latest ended session or refusal.
fn rank(client: &Value) -> (bool, bool, Option<u64>, Option<u64>) {
    (
        client["session"]["connection"].is_object(),
        client["session"].is_object(),
        client["login"]["ended_wall_ms"].as_u64(),
        client["recent"][0]["wall_ms"].as_u64(),
    )
}

/// The whole topic or filter for one as the client writes it. `None`: it is whole already.
fn below_mount_point(mount: &str, topic: &str) -> Option<String> {
    let pattern = TopicFilter::pattern_of(topic);
    let group = &topic[..topic.len() - pattern.len()];
    // Topics that begin with `$` get no prefix.
    let is_whole = pattern.starts_with(mount) || pattern.starts_with('$');
    (!is_whole).then(|| [group, mount, pattern].concat())
}

/// An IP address, also as the log writes it. The port is ignored, because each attempt has another.
fn address_in(name: &str) -> Option<IpAddr> {
    let with_port = name.parse::<SocketAddr>().map(|address| address.ip());
    with_port.or_else(|_| name.trim_matches(['[', ']']).parse()).ok().map(|ip| ip.to_canonical())
}
