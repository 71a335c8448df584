//! The shadow service between its clients and the disk, without threads, sockets or clocks. The node and the simulator drive it.
//!
//! ```text
//!  requests, peers' frames, ticks ─▶ ShadowService ─rows─▶ write ─▶ store … synced ─▶ release ─▶ poll_action
//! ```
//! After each change call [`ShadowDriver::write`] and [`ShadowDriver::release`], then carry out every action.

use std::collections::{BTreeMap, HashMap, VecDeque};

use outpost_model::{NodeId, Now, QoS};
use outpost_mqtt::packet::ReasonCode;
use outpost_shadow::{
    Effect, Event, Output, PeerError, RequestKind, ShadowKey, ShadowService, ShadowsLeft,
    parse_topic,
};
use outpost_store::{Batch, Lsn, Op, Space, Store, SubmitError, Urgency};
use tracing::warn;

use crate::shard::LocalPublish;

/// Name in a shadow's history for a client that came by HTTP.
const HTTP_CLIENT: &str = "(http)";

/// Frames of a peer that wait for its time, and their bytes. Beyond either number they are read without that time.
const EARLY_FRAMES: usize = 64;
const EARLY_BYTES: usize = 1 << 20;

/// The time from the start of a link after which they are read in any case.
const EARLY_MS: u64 = 10_000;

/// The shard's request for [`ShadowService::catch_up`], with the peer's id and a number as payload. A client's message on this topic is
/// no request.
pub(crate) const CATCH_UP_TOPIC: &str = "$shadows/catch-up";

/// The shard's request for [`ShadowService::resend_delta`], with the `update` topic of the shadow as payload.
pub(crate) const RESEND_TOPIC: &str = "$shadows/resend";

/// The shard's request for [`ShadowService::handle_foreign`] has this before the topic of the message.
pub(crate) const FOREIGN_TOPICS: &str = "$shadows/foreign/";

#[derive(Debug)]
pub enum Action {
    /// Publish to the subscribers of this node.
    Publish(LocalPublish),
    /// Acknowledge the request that a client published.
    AckRequest {
        /// As given to [`ShadowDriver::request`].
        request_id: u64,
        reason: ReasonCode,
    },
    /// Answer a request of [`ShadowDriver::http_request`].
    HttpResponse {
        /// As returned.
        id: u64,
        /// HTTP status.
        status: u16,
        /// The accepted or rejected document.
        body: Vec<u8>,
    },
    /// Send a frame to a peer. When the link has no room for the frame, close the link.
    ToPeer(NodeId, Vec<u8>),
    /// Close the link to a peer that broke the protocol. The service ignores the peer for a while.
    Refused(NodeId, PeerError),
    /// After [`Event::QuarantineOver`] and [`Event::SetBack`] links must restart. [`Event::CaughtUp`] is for
    /// [`crate::shard::Shard::shadows_caught_up`].
    Event(Event),
}

/// How far [`ShadowDriver::write`] came.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Written {
    /// The store has taken all rows.
    All,
    /// The store's backlog is full. Call again after the next sync.
    Busy,
}

enum Requester {
    Client {
        /// 0 when no acknowledgement waits.
        request_id: u64,
    },
    Http,
}

struct Waiting {
    needs: Lsn,
    commit: u64,
    outputs: Vec<Output>,
}

/// A commit that the store was too busy for.
struct Unwritten {
    commit: u64,
    rows: Batch,
    outputs: Vec<Output>,
}

/// The service with its open requests and its commits that are not durable yet.
pub struct ShadowDriver {
    service: ShadowService,
    requesters: HashMap<u64, Requester>,
    next_id: u64,
    unwritten: Option<Unwritten>,
    waiting: VecDeque<Waiting>,
    /// The number of the last batch of the service.
    last: Lsn,
    /// The store has stopped: updates are refused.
    failed: bool,
    /// The store takes no write for now.
    is_stalled: bool,
    actions: VecDeque<Action>,
    /// The frames of peers whose time has not come on their present link, and the end of their wait.
    early_frames: BTreeMap<NodeId, (Vec<Vec<u8>>, u64)>,
}

impl ShadowDriver {
    /// Drives a service that has loaded its rows.
    pub fn new(service: ShadowService) -> Self {
        Self {
            service,
            requesters: HashMap::new(),
            next_id: 1,
            unwritten: None,
            waiting: VecDeque::new(),
            last: Lsn(0),
            failed: false,
            is_stalled: false,
            actions: VecDeque::new(),
            early_frames: BTreeMap::new(),
        }
    }

    pub fn reconfigure(&mut self, config: outpost_shadow::ShadowConfig) {
        self.service.reconfigure(config);
    }

    pub fn service(&self) -> &ShadowService {
        &self.service
    }

    /// The service, for everything but requests and frames.
    pub fn service_mut(&mut self) -> &mut ShadowService {
        &mut self.service
    }

    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.unwritten.is_none()
    }

    /// Takes a request that a client published. `client` is empty for the node itself. A `request_id` of 0 gets no acknowledgement.
    pub fn request(
        &mut self,
        topic: &str,
        payload: &[u8],
        client: &str,
        request_id: u64,
        now: Now,
    ) {
        if let (CATCH_UP_TOPIC, ([peer, number], _)) = (topic, payload.as_chunks::<8>()) {
            let peer = NodeId(u64::from_be_bytes(*peer));
            return self.service.catch_up(peer, u64::from_be_bytes(*number), now);
        }
        if topic == RESEND_TOPIC {
            let shadow = std::str::from_utf8(payload).ok().and_then(parse_topic);
            return shadow.into_iter().for_each(|(key, _)| self.service.resend_delta(&key, now));
        }
        if let Some(topic) = topic.strip_prefix(FOREIGN_TOPICS) {
            self.service.handle_foreign(client, topic, payload, now);
            return self.ack_request(request_id, ReasonCode::Success);
        }
        let Some((key, kind)) = parse_topic(topic) else {
            // An ordinary message on a topic that resembles a request.
            return self.ack_request(request_id, ReasonCode::Success);
        };
        if kind == RequestKind::Update && *client == *key.thing {
            self.service.device_here(&key, now);
        }
        let id = self.new_request(Requester::Client { request_id });
        let client = (!client.is_empty()).then(|| client.to_owned());
        self.serve(key, kind, payload, (id, client), now);
    }

    /// In a stall, a `get` is answered from the stored row.
    pub fn set_stalled(&mut self, is_stalled: bool) {
        self.is_stalled = is_stalled;
    }

    /// Takes a request by HTTP. [`Action::HttpResponse`] has the returned number.
    pub fn http_request(
        &mut self,
        key: ShadowKey,
        kind: RequestKind,
        payload: &[u8],
        now: Now,
    ) -> u64 {
        self.request_as(HTTP_CLIENT, key, kind, payload, now)
    }

    /// Like [`ShadowDriver::http_request`], with another name in the shadow's history.
    pub fn request_as(
        &mut self,
        client: &str,
        key: ShadowKey,
        kind: RequestKind,
        payload: &[u8],
        now: Now,
    ) -> u64 {
        let id = self.new_request(Requester::Http);
        self.serve(key, kind, payload, (id, Some(client.to_owned())), now);
        id
    }

    /// Hands the homes of this node to a node that stays, see [`ShadowService::leave`].
    pub fn leave(&mut self, to: Option<NodeId>, now: Now) -> ShadowsLeft {
        self.service.leave(to, now)
    }

    /// Call this at the start of a link. The peer's time travels in another lane, and must be known before any stamp leaves this node.
    pub fn await_clock(&mut self, peer: NodeId, now: Now) {
        self.early_frames.insert(peer, (Vec::new(), now.mono_ms + EARLY_MS));
    }

    /// The time for [`ShadowDriver::end_overdue_waits`], on the monotonic clock.
    pub fn next_wait_ends_ms(&self) -> Option<u64> {
        self.early_frames.values().map(|(_, end_ms)| *end_ms).min()
    }

    pub fn end_overdue_waits(&mut self, now: Now) {
        let overdue = self.early_frames.iter().filter(|(_, (_, end_ms))| *end_ms <= now.mono_ms);
        let overdue: Vec<NodeId> = overdue.map(|(peer, _)| *peer).collect();
        overdue.into_iter().for_each(|peer| self.read_early_frames(peer, now));
    }

    pub fn peer_clock(&mut self, peer: NodeId, ms: u64, now: Now) {
        self.service.peer_clock(peer, ms, now);
        self.read_early_frames(peer, now);
    }

    pub fn peer_down(&mut self, peer: NodeId, now: Now) {
        self.early_frames.remove(&peer);
        self.service.peer_down(peer, now);
    }

    fn read_early_frames(&mut self, peer: NodeId, now: Now) {
        for frame in self.early_frames.remove(&peer).unwrap_or_default().0 {
            self.peer_frame(peer, &frame, now);
        }
    }

    pub fn peer_frame(&mut self, peer: NodeId, frame: &[u8], now: Now) {
        if let Some((early, _)) = self.early_frames.get_mut(&peer) {
            early.push(frame.to_vec());
            if early.iter().map(Vec::len).sum::<usize>() > EARLY_BYTES
                || early.len() == EARLY_FRAMES
            {
                self.read_early_frames(peer, now);
            }
            return;
        }
        if let Err(error) = self.service.handle_peer_frame(peer, frame, now) {
            self.service.quarantine(peer, &error, now);
            self.actions.push_back(Action::Refused(peer, error));
        }
    }

    /// Gives the service's rows to the store.
    pub fn write(&mut self, store: &dyn Store) -> Written {
        loop {
            let Some(mut next) = self.unwritten.take().or_else(|| self.take_commits()) else {
                return Written::All;
            };
            if !next.rows.is_empty() && !self.failed {
                match store.offer(&mut next.rows, Urgency::Now) {
                    Ok(lsn) => self.last = lsn,
                    Err(SubmitError::Busy { .. }) => {
                        self.unwritten = Some(next);
                        return Written::Busy;
                    }
                    Err(error) => self.fail(&error.to_string()),
                }
            }
            if self.failed {
                self.refuse(next.outputs);
            } else {
                let Unwritten { commit, outputs, .. } = next;
                self.waiting.push_back(Waiting { needs: self.last, commit, outputs });
            }
        }
    }

    /// Releases the outputs of batches up to `synced`.
    pub fn release(&mut self, synced: Lsn) {
        let mut durable = None;
        while let Some(waiting) = self.waiting.pop_front_if(|waiting| waiting.needs <= synced) {
            durable = Some(waiting.commit);
            waiting.outputs.into_iter().for_each(|output| self.output(output));
        }
        if let Some(commit) = durable {
            self.service.synced(commit);
        }
    }

    /// Whether outputs wait for a sync.
    pub fn awaits_sync(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Refuses open and later updates: the store has stopped.
    pub fn fail(&mut self, cause: &str) {
        if !self.failed {
            self.failed = true;
            warn!("shadows are no longer written: {cause}; updates are refused from now on");
        }
        for waiting in std::mem::take(&mut self.waiting) {
            self.refuse(waiting.outputs);
        }
    }

    pub fn poll_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    fn serve(
        &mut self,
        key: ShadowKey,
        kind: RequestKind,
        payload: &[u8],
        (id, client): (u64, Option<String>),
        now: Now,
    ) {
        if kind != RequestKind::Get || !self.is_stalled {
            return self.service.handle_request(key, kind, payload, id, client, now);
        }
        for output in self.service.get_stored(&key, payload, id, now) {
            self.output(output);
        }
        // A persistent session could not store an answer of QoS 1.
        if let Some(Action::Publish(answer)) = self.actions.back_mut() {
            answer.qos = QoS::AtMostOnce;
        }
    }

    /// Joins the service's commits. A shadow that several of them change is written once.
    fn take_commits(&mut self) -> Option<Unwritten> {
        let mut last = None;
        let mut all_rows = BTreeMap::new();
        let mut outputs = Vec::new();
        while let Some(effect) = self.service.poll_effect() {
            match effect {
                Effect::Now(output) => self.output(output),
                Effect::Commit { number, rows, mut then } => {
                    last = Some(number);
                    all_rows.extend(rows);
                    outputs.append(&mut then);
                }
            }
        }
        Some(Unwritten { commit: last?, rows: all_rows.into_iter().map(op).collect(), outputs })
    }

    fn new_request(&mut self, requester: Requester) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        self.requesters.insert(id, requester);
        id
    }

    /// Answers requests whose outcome will not become durable.
    fn refuse(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            let Output::Reply { id, .. } = output else { continue };
            match self.requesters.remove(&id) {
                Some(Requester::Client { request_id }) => {
                    self.ack_request(request_id, ReasonCode::UnspecifiedError)
                }
                Some(Requester::Http) => {
                    let body =
                        br#"{"code":503,"message":"the store has stopped; nothing was written"}"#;
                    self.actions.push_back(Action::HttpResponse {
                        id,
                        status: 503,
                        body: body.to_vec(),
                    });
                }
                None => {}
            }
        }
    }

    fn output(&mut self, output: Output) {
        let action = match output {
            Output::Publish { topic, payload, origin } => Action::Publish(LocalPublish {
                shadow_origin: origin,
                ..LocalPublish::new(topic, payload)
            }),
            Output::ToPeer { peer, frame } => Action::ToPeer(peer, frame),
            Output::Event(Event::ForDevice { client, topic, payload }) => {
                let only_to = Some(client.into());
                Action::Publish(LocalPublish { only_to, ..LocalPublish::new(topic, payload) })
            }
            Output::Event(event) => Action::Event(event),
            Output::Reply { id, status, body } => match self.requesters.remove(&id) {
                // A rejected request is acknowledged too; the reason is on the `rejected` topic.
                Some(Requester::Client { request_id }) => {
                    return self.ack_request(request_id, ReasonCode::Success);
                }
                Some(Requester::Http) => Action::HttpResponse { id, status, body },
                None => return,
            },
        };
        self.actions.push_back(action);
    }

    fn ack_request(&mut self, request_id: u64, reason: ReasonCode) {
        if request_id != 0 {
            self.actions.push_back(Action::AckRequest { request_id, reason });
        }
    }
}

fn op((key, value): (Vec<u8>, Option<Vec<u8>>)) -> Op {
    match value {
        Some(value) => Op::Put(Space::Shadows, key.into(), value.into()),
        None => Op::Delete(Space::Shadows, key.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use outpost_model::Hlc;
    use outpost_shadow::{Limits, Rules, ShadowConfig};
    use outpost_store::{FaultPlan, MemoryStore};

    use super::*;

    const NOW: Now = Now { mono_ms: 1_000, wall_ms: 1_700_000_000_000 };
    const UPDATE: &str = "$aws/things/lamp/shadow/update";
    const ON: &[u8] = br#"{"state":{"reported":{"on":true}}}"#;

    fn driver() -> ShadowDriver {
        let config = ShadowConfig {
            node: NodeId::from_name("edge"),
            node_name: "edge".to_owned(),
            limits: Limits::default(),
            hlc_ahead_ms_max: 60_000,
            rules: Rules::default(),
        };
        ShadowDriver::new(ShadowService::new(config, 1, Hlc::default()))
    }

    /// The acknowledgements and the last levels of published topics, in order.
    fn actions(driver: &mut ShadowDriver) -> Vec<String> {
        let word = |action| match action {
            Action::Publish(publish) => {
                Some(publish.topic.rsplit('/').next().unwrap_or_default().to_owned())
            }
            Action::AckRequest { request_id, reason } => Some(format!("{request_id} {reason:?}")),
            Action::HttpResponse { status, .. } => Some(status.to_string()),
            Action::Event(_) => None,
            other => Some(format!("{other:?}")),
        };
        std::iter::from_fn(|| driver.poll_action()).filter_map(word).collect()
    }

    #[test]
    fn an_update_is_answered_after_its_sync() {
        let mut driver = driver();
        let store = MemoryStore::new(1);
        driver.request(UPDATE, ON, "lamp", 7, NOW);
        assert_eq!(driver.write(&store), Written::All);
        driver.release(store.synced());
        assert_eq!(actions(&mut driver), [""; 0], "nothing is durable");
        assert!(!driver.is_idle());
        driver.release(store.sync_all());
        let done = actions(&mut driver);
        assert!(done.contains(&"accepted".to_owned()), "{done:?}");
        assert!(done.contains(&"7 Success".to_owned()), "{done:?}");
        assert!(driver.is_idle());
    }

    #[test]
    fn a_frame_waits_for_the_time_of_its_peer() {
        let peer = NodeId::from_name("cloud");
        let mut driver = driver();
        driver.service_mut().peer_up(peer, NOW);
        driver.await_clock(peer, NOW);
        driver.peer_frame(peer, b"no frame", NOW);
        assert_eq!(actions(&mut driver), [""; 0]);
        driver.peer_clock(peer, NOW.wall_ms, NOW);
        assert!(actions(&mut driver)[0].starts_with("Refused"));
    }

    #[test]
    fn a_delta_is_sent_again_only_while_the_device_has_work() {
        let mut driver = driver();
        let store = MemoryStore::new(1);
        let mut request = |topic, payload: &[u8]| {
            driver.request(topic, payload, "app", 0, NOW);
            driver.write(&store);
            driver.release(store.sync_all());
            actions(&mut driver)
        };
        request(UPDATE, br#"{"state":{"desired":{"on":true}}}"#);
        assert_eq!(request(RESEND_TOPIC, UPDATE.as_bytes()), ["delta"]);
        request(UPDATE, ON);
        assert_eq!(request(RESEND_TOPIC, UPDATE.as_bytes()), [""; 0]);
    }

    #[test]
    fn a_busy_store_gets_the_rows_again_in_order() {
        let busy_submits = BTreeSet::from([1, 2]);
        let store = MemoryStore::with_faults(1, FaultPlan { busy_submits, ..FaultPlan::default() });
        let mut driver = driver();
        driver.request(UPDATE, ON, "lamp", 1, NOW);
        driver.request(UPDATE, ON, "lamp", 2, NOW);
        assert_eq!(driver.write(&store), Written::Busy);
        assert_eq!(driver.write(&store), Written::Busy);
        assert_eq!(driver.write(&store), Written::All);
        driver.release(store.sync_all());
        let mut done = actions(&mut driver);
        done.retain(|word| word.ends_with("Success"));
        assert_eq!(done, ["1 Success", "2 Success"]);
    }

    #[test]
    fn a_stopped_store_refuses_open_and_later_updates() {
        let mut driver = driver();
        let store = MemoryStore::new(1);
        driver.request(UPDATE, ON, "lamp", 1, NOW);
        driver.write(&store);
        driver.fail("the disk is gone");
        assert_eq!(actions(&mut driver), ["1 UnspecifiedError"]);
        let key = ShadowKey { thing: "lamp".to_owned(), name: None };
        driver.http_request(key, RequestKind::Update, ON, NOW);
        driver.write(&store);
        assert_eq!(actions(&mut driver), ["503"]);
    }

    #[test]
    fn an_ordinary_message_is_acknowledged_at_once() {
        let mut driver = driver();
        driver.request("$aws/things/lamp/shadow/other", ON, "lamp", 9, NOW);
        assert_eq!(actions(&mut driver), ["9 Success"]);
    }
}
