//! Requests: their checks, their execution and their answers. [`crate::forward`] chooses the node that executes a request.

use outpost_model::{NodeId, Now};

use crate::desired::WriteContext;
use crate::document::Shadow;
use crate::event::Event;
use crate::fetch::Waiting;
use crate::fields::SEPARATOR;
use crate::forward::Request;
use crate::home::Home;
use crate::key::{RequestKind, ShadowKey};
use crate::mutations::{Mutation, is_active};
use crate::notify::ChangeOrigin;
use crate::policy::Policy;
use crate::request::{Reject, Update, parse_bare, parse_update, token_of};
use crate::service::{Output, ShadowService};
use crate::stamp::Stamp;
use crate::sync::ForwardedKind;
use crate::version::Class;

/// Shortest interval of [`Event::InvalidJson`], so that a faulty device cannot fill the log.
const JSON_EVENT_EVERY_MS: u64 = 10_000;

/// The role of this node in a decision.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Standing {
    /// The deciding node, for a client of this node.
    Decider(NodeId),
    /// A substitute for the unreachable deciding node.
    Partitioned,
}

/// The accepted document, or the rejection with the client token.
type Outcome = Result<Vec<u8>, (Reject, Option<String>)>;

impl ShadowService {
    /// Handles a client's request. The answer is published on the matching AWS topic, and returned as [`Output::Reply`]
    /// with this `id`. `client` is recorded in the history.
    pub fn handle_request(
        &mut self,
        key: ShadowKey,
        kind: RequestKind,
        payload: &[u8],
        id: u64,
        client: Option<String>,
        now: Now,
    ) {
        let payload = crate::json::without_bom(payload);
        if self.should_fetch(&key) {
            self.fetch_first(key, Waiting { kind, payload: payload.to_vec(), id, client }, now);
        } else {
            self.serve(key, kind, payload, id, client, now);
        }
        self.finish();
    }

    /// Answers a `get` while the store takes no write. The answer has the stored shadow, so it need not wait for the disk like the
    /// outputs of [`ShadowService::handle_request`].
    pub fn get_stored(&self, key: &ShadowKey, payload: &[u8], id: u64, now: Now) -> [Output; 2] {
        let payload = crate::json::without_bom(payload);
        let outcome = parse_bare(payload, &self.config.limits).and_then(|(token, _)| {
            let is_known = self.shadows.facts(key).is_some_and(|facts| facts.exists);
            match (key.wrong_name(), self.shadows.stored(key).filter(|shadow| shadow.exists())) {
                (Some(why), _) => Err((Reject::new(400, why), token)),
                (_, Some(shadow)) => Ok(shadow.get_accepted(now.wall_s(), token.as_deref())),
                _ if is_known || self.is_unknown(key) => {
                    Err((Reject::new(503, "The node's disk cannot store this shadow now"), token))
                }
                _ => Err((not_there(key), token)),
            }
        });
        let (status, tail, body) = match outcome {
            Ok(body) => (200, "get/accepted", body),
            Err((reject, token)) => {
                (reject.code, "get/rejected", reject.message(now.wall_s(), token.as_deref()))
            }
        };
        let reply = Output::Reply { id, status, body: body.clone() };
        [reply, Output::Publish { topic: key.topic(tail), payload: body, origin: None }]
    }

    /// Makes `node` the home of an existing shadow once the current home agrees. If that is unreachable, nothing
    /// changes and [`Event::HomeNotMoved`] follows.
    pub fn set_home(&mut self, key: ShadowKey, node: NodeId, now: Now) {
        self.decide(
            Request::new(key, ForwardedKind::SetHome(node), self.deadline_of_own(now)),
            now,
        );
        self.finish();
    }

    pub(crate) fn serve(
        &mut self,
        key: ShadowKey,
        kind: RequestKind,
        payload: &[u8],
        id: u64,
        client: Option<String>,
        now: Now,
    ) {
        if let Some(why) = key.wrong_name() {
            let refused = (Reject::new(400, why), token_of(payload));
            return self.respond(&key, kind, id, Err(refused), now);
        }
        let limits = &self.config.limits;
        let read = match kind {
            RequestKind::Get => {
                let outcome = self.get(&key, payload, now);
                return self.respond(&key, kind, id, outcome, now);
            }
            RequestKind::Update => {
                parse_update(payload, limits).map(|update| (ForwardedKind::Update, Some(update)))
            }
            RequestKind::Delete => {
                parse_bare(payload, limits).map(|_| (ForwardedKind::Delete, None))
            }
        };
        self.forget_oldest_deleted(now);
        match read {
            Err(refused) => self.respond(&key, kind, id, Err(refused), now),
            // The new shadow would have its home here, whichever node decides.
            Ok((_, Some(update))) if self.shadows.facts(&key).is_none() && self.is_full() => {
                self.respond(&key, kind, id, Err((no_room(), update.token)), now);
            }
            Ok((kind, update)) => {
                let request = Request::new(key, kind, self.deadline_of_own(now));
                self.decide(
                    Request { payload: payload.to_vec(), update, id, client, ..request },
                    now,
                );
            }
        }
    }

    fn get(&mut self, key: &ShadowKey, payload: &[u8], now: Now) -> Outcome {
        let (token, _) = parse_bare(payload, &self.config.limits)?;
        match self.shadows.fetch(key).filter(|shadow| shadow.exists()) {
            Some(shadow) => Ok(shadow.get_accepted(now.wall_s(), token.as_deref())),
            None => Err((not_there(key), token)),
        }
    }

    pub(crate) fn settle(&mut self, request: &Request, standing: Standing, now: Now) {
        let standing = match (standing, request.from) {
            (Standing::Decider(_), Some((peer, _))) => Standing::Decider(peer),
            _ => standing,
        };
        self.history.asking.clone_from(&request.client);
        let asked = (&request.payload[..], request.update.as_ref(), request.number);
        let outcome = self.perform(&request.key, request.kind, asked, standing, now);
        self.history.asking = None;
        self.respond_to(request, outcome, now);
    }

    /// Executes the request of a peer's client. Returns the status and the body of the answer.
    pub(crate) fn settle_for(
        &mut self,
        peer: NodeId,
        key: &ShadowKey,
        kind: ForwardedKind,
        (payload, request): (&[u8], u32),
        now: Now,
    ) -> (u16, Vec<u8>) {
        let outcome =
            self.perform(key, kind, (payload, None, request), Standing::Decider(peer), now);
        self.answer_for_peer(key, outcome, now)
    }

    fn answer_for_peer(&mut self, key: &ShadowKey, outcome: Outcome, now: Now) -> (u16, Vec<u8>) {
        match outcome {
            Ok(body) => (200, body),
            Err((reject, token)) => {
                self.count_rejected(key, &reject);
                (reject.code, reject.message(now.wall_s(), token.as_deref()))
            }
        }
    }

    fn perform(
        &mut self,
        key: &ShadowKey,
        kind: ForwardedKind,
        (payload, update, request): (&[u8], Option<&Update>, u32),
        standing: Standing,
        now: Now,
    ) -> Outcome {
        self.confirm_takeover(key);
        match kind {
            ForwardedKind::Update => {
                let read;
                let update = if let Some(update) = update {
                    update
                } else {
                    read = parse_update(payload, &self.config.limits)?;
                    &read
                };
                let outcome = self.update(key, update, request, standing, now);
                outcome.map_err(|reject| (reject, update.token.clone()))
            }
            ForwardedKind::Delete => {
                let (token, version) = parse_bare(payload, &self.config.limits)?;
                self.delete(key, token.as_deref(), version, standing, now)
                    .map_err(|reject| (reject, token))
            }
            ForwardedKind::SetHome(node) => {
                if matches!(standing, Standing::Partitioned) {
                    return Err((Reject::new(500, "The home node cannot be reached"), None));
                }
                self.hand_over(key, node, now).map_err(|reject| (reject, None))?;
                Ok(b"{}".to_vec())
            }
        }
    }

    fn update(
        &mut self,
        key: &ShadowKey,
        update: &Update,
        request: u32,
        standing: Standing,
        now: Now,
    ) -> Result<Vec<u8>, Reject> {
        self.forget_deleted(key, now);
        self.give_up_home(key, now);
        let previous = self.shadows.fetch(key);
        let previous = previous.as_deref();
        if !update.desired.is_empty() {
            self.check_owner(previous, standing)?;
        }
        let expected = update.version.filter(|_| !is_active(Mutation::VersionNotCompared));
        check_expected(expected, previous, self.is_alone_with(key))?;
        self.check_policies(key, update)?;
        if previous.is_none() && self.is_full() {
            return Err(no_room());
        }
        let (mut shadow, context, class) = self.begin(key, previous, standing, now);
        shadow.update(update, &WriteContext { request, ..context }, class);
        check_grown(&shadow, previous)?;
        self.check_size(&shadow, previous)?;
        self.update_marks(key, &mut shadow, now);
        let timestamp_s = now.wall_s();
        let token = update.token.as_deref();
        let accepted = shadow.update_accepted(update, &context.stamp, timestamp_s);
        self.publish_state(key, (previous, &shadow), timestamp_s, token, ChangeOrigin::Here);
        self.written(key, shadow, standing);
        Ok(accepted)
    }

    fn delete(
        &mut self,
        key: &ShadowKey,
        token: Option<&str>,
        version: Option<u64>,
        standing: Standing,
        now: Now,
    ) -> Result<Vec<u8>, Reject> {
        self.give_up_home(key, now);
        let previous = self.shadows.fetch(key).filter(|shadow| shadow.exists());
        let Some(previous) = previous else { return Err(not_there(key)) };
        self.check_owner(Some(&previous), standing)?;
        if version.is_some_and(|version| version != previous.version) {
            return Err(Reject::conflict());
        }
        let (mut shadow, context, class) = self.begin(key, Some(&previous), standing, now);
        shadow.delete(&context, class);
        check_grown(&shadow, Some(&previous))?;
        let body = shadow.delete_accepted(now.wall_s(), token);
        self.written(key, shadow, standing);
        Ok(body)
    }

    /// A copy for writing, its context, and the class of the new version number.
    pub(crate) fn begin(
        &mut self,
        key: &ShadowKey,
        previous: Option<&Shadow>,
        standing: Standing,
        now: Now,
    ) -> (Shadow, WriteContext, Class) {
        let mut shadow = previous.cloned().unwrap_or_default();
        let stamp = Stamp::new(self.stamp_above(&shadow, now), self.config.node);
        if previous.is_none() && self.shadows.facts(key).is_some() {
            self.writing.end(); // the row is damaged
        }
        let class = match (standing, shadow.home) {
            (Standing::Partitioned, _) => self.node_slot().slot(),
            (Standing::Decider(_), Some(_)) => self.node_slot().class(shadow.home),
            (Standing::Decider(client_node), None) => {
                // The devices of a share are at its leaf, whichever client creates their shadows.
                let node = self.sites.own_hub().map_or(client_node, |_| self.config.node);
                shadow.home = Some(Home { term: stamp.hlc.0, node, sure: true });
                Class::Owner
            }
        };
        let class = self.widened(key, class);
        let rebase_at = self.config.limits.rebase_changes;
        (
            shadow,
            WriteContext {
                stamp,
                writer: self.writer(now),
                request: 0,
                seq: self.change_log.head + 1,
                rebase_at,
            },
            class,
        )
    }

    /// The owner of a shadow that no other node gets uses all version numbers.
    pub(crate) fn widened(&self, key: &ShadowKey, class: Class) -> Class {
        if class == Class::Owner && self.is_alone_with(key) { Class::Alone } else { class }
    }

    /// Whether no other node gets this shadow.
    pub(crate) fn is_alone_with(&self, key: &ShadowKey) -> bool {
        (self.peers.is_empty() && !self.sites.is_shared(key)) || self.sites.is_local(key)
    }

    /// In strict mode `desired` is written only by the owner of the shadow's numbers.
    fn check_owner(&self, shadow: Option<&Shadow>, standing: Standing) -> Result<(), Reject> {
        let home = shadow.and_then(|shadow| shadow.home);
        let decides = matches!(standing, Standing::Decider(_)) && home.is_none_or(|home| home.sure);
        if decides || !self.config.rules.strict {
            return Ok(());
        }
        Err(Reject::new(500, "The shadow's owner is unreachable"))
    }

    /// Rejects writes to `desired` for values that only the device may set.
    pub(crate) fn check_policies(&self, key: &ShadowKey, update: &Update) -> Result<(), Reject> {
        let policies = &self.config.rules.policies;
        let refused = |(path, value): &&(String, Option<String>)| {
            value.is_some() && policies.of(&key.thing, path) == Policy::ReportedOnly
        };
        match update.desired.iter().find(refused) {
            Some((path, _)) => {
                let path = path[1..].replace(SEPARATOR, ".");
                let message =
                    format!("State contains an invalid node: desired{path} is only reported");
                Err(Reject::new(400, message))
            }
            None => Ok(()),
        }
    }

    /// Merges are never rejected, so a shadow can be too large; then only updates that do not enlarge it are accepted.
    fn check_size(&self, shadow: &Shadow, previous: Option<&Shadow>) -> Result<(), Reject> {
        let fits = shadow.fits_in(self.config.limits.state_bytes_max);
        if fits || previous.is_some_and(|p| shadow.state_bytes() <= p.state_bytes()) {
            Ok(())
        } else {
            Err(Reject::too_large())
        }
    }

    pub(crate) fn written(&mut self, key: &ShadowKey, mut shadow: Shadow, standing: Standing) {
        let partitioned = matches!(standing, Standing::Partitioned);
        self.stats.accepted += 1;
        self.idle_exchanges.write(key);
        let before = self.shadows.get(key).unwrap_or_default();
        shadow.note_replaced(&before);
        self.trim_cleared(key, &mut shadow);
        self.stats.epochs +=
            u64::from(shadow.desired.epoch().number > before.desired.epoch().number);
        self.stats.partitioned += u64::from(partitioned);
        let from = match standing {
            Standing::Decider(node) => Some(node),
            Standing::Partitioned => None,
        };
        self.remember_write(key, (&before, &shadow), from, partitioned);
        let event = Event::Written { key: key.clone(), version: shadow.version, partitioned };
        self.then.push(Output::Event(event));
        self.install(key.clone(), shadow);
    }

    pub(crate) fn respond_to(&mut self, request: &Request, outcome: Outcome, now: Now) {
        if let Some(from) = request.from {
            let (status, body) = self.answer_for_peer(&request.key, outcome, now);
            return self.answer_peer(from, &request.key, status, body);
        }
        match (request.kind, &outcome) {
            (ForwardedKind::Update, _) => {
                self.respond(&request.key, RequestKind::Update, request.id, outcome, now)
            }
            (ForwardedKind::Delete, _) => {
                self.respond(&request.key, RequestKind::Delete, request.id, outcome, now)
            }
            (ForwardedKind::SetHome(_), Err(_)) => {
                self.then.push(Output::Event(Event::HomeNotMoved { key: request.key.clone() }))
            }
            (ForwardedKind::SetHome(_), Ok(_)) => {}
        }
    }

    pub(crate) fn respond(
        &mut self,
        key: &ShadowKey,
        kind: RequestKind,
        id: u64,
        outcome: Outcome,
        now: Now,
    ) {
        let (status, body) = match outcome {
            Ok(body) => (200, body),
            Err((reject, token)) => {
                self.report_invalid_json(key, &reject, now);
                self.count_rejected(key, &reject);
                (reject.code, reject.message(now.wall_s(), token.as_deref()))
            }
        };
        self.publish_answer(key, kind, id, status, body);
    }

    fn report_invalid_json(&mut self, key: &ShadowKey, reject: &Reject, now: Now) {
        if let Some(detail) = reject.detail.clone()
            && now.mono_ms >= self.next_json_event_ms
        {
            self.next_json_event_ms = now.mono_ms + JSON_EVENT_EVERY_MS;
            self.then.push(Output::Event(Event::InvalidJson { key: key.clone(), detail }));
        }
    }

    fn count_rejected(&mut self, key: &ShadowKey, reject: &Reject) {
        self.stats.rejected += 1;
        if let Some(limit) = reject.limit {
            self.then.push(Output::Event(Event::LimitReached { key: key.clone(), limit }));
        }
    }

    pub(crate) fn publish_answer(
        &mut self,
        key: &ShadowKey,
        kind: RequestKind,
        id: u64,
        status: u16,
        body: Vec<u8>,
    ) {
        self.then.push(Output::Reply { id, status, body: body.clone() });
        let outcome = if status == 200 { "accepted" } else { "rejected" };
        self.publish(key, &[kind.word(), "/", outcome].concat(), body);
    }

    pub(crate) fn publish(&mut self, key: &ShadowKey, tail: &str, payload: Vec<u8>) {
        self.then.push(Output::Publish { topic: key.topic(tail), payload, origin: None });
    }
}

/// Checks the expected version. After a delete its version counts; for a new shadow it is 1. If a peer may have the
/// shadow, a client may have read version 1 there.
fn check_expected(
    expected: Option<u64>,
    previous: Option<&Shadow>,
    alone: bool,
) -> Result<(), Reject> {
    match (expected, previous) {
        (None, _) => Ok(()),
        (Some(1), None) if alone => Ok(()),
        (Some(_), None) if alone => Err(Reject::invalid_version()),
        (Some(_), None) => Err(Reject::conflict()),
        (Some(expected), Some(previous)) if expected == previous.version => Ok(()),
        (Some(_), Some(_)) => Err(Reject::conflict()),
    }
}

fn check_grown(shadow: &Shadow, previous: Option<&Shadow>) -> Result<(), Reject> {
    let grew = shadow.version > previous.map_or(0, |p| p.version);
    if grew { Ok(()) } else { Err(Reject::new(500, "This shadow's version numbers are used up")) }
}

fn no_room() -> Reject {
    Reject::new(429, "This node keeps as many shadows as it may").at_limit("limits.shadows_max")
}

fn not_there(key: &ShadowKey) -> Reject {
    Reject::new(404, format!("No shadow exists with name: '{}'", key.aws_name()))
}
