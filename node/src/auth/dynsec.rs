//! Serves mosquitto's dynamic security. The rows of the registry lie over `security.dynsec_file`, which is never changed.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join_all;
use outpost_actors::ports::{Action, Gate};
use outpost_actors::reserved::DYNSEC_REQUESTS;
use outpost_actors::shard::ControlRequest;
use outpost_dynsec::{Act, Host, Outcome, State, execute, failure};
use outpost_mqtt::packet::ReasonCode;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot, watch};
use tracing::warn;

use crate::audit::{self, Audit};
use crate::auth::devices::read_text;
use crate::auth::gate::NodeGate;
use crate::health::problems::Problems;
use crate::mqtt::data_thread::{ControlAnswer, DataThreadHandle};
use crate::registry::Registry;
use crate::system::blocking::spawn_blocking;
use crate::system::random;

pub(super) const PREFIX: &str = "dynsec/";

/// Bytes of dynsec requests that wait for their turn, at least 1 KiB each. More are answered with an error. Higher: memory.
pub const DYNSEC_WAITING_BYTES_MAX: usize = 16 << 20;

pub struct Dynsec {
    gate: Arc<NodeGate>,
    registry: Registry,
    problems: Problems,
    audit: Audit,
    layers: Mutex<Layers>,
    /// Closes at the end of the last request. Each request waits for the one before it.
    last_request: Mutex<Option<oneshot::Receiver<()>>>,
    waiting_bytes: Arc<Semaphore>,
}

#[derive(Default)]
struct Layers {
    /// `None` while the file has been unreadable since the start. No dynsec client exists then.
    file: Option<State>,
    /// The rows within the gate's state.
    rows: BTreeMap<String, Bytes>,
}

impl Dynsec {
    pub fn new(
        gate: &Arc<NodeGate>,
        registry: &Registry,
        problems: &Problems,
        audit: &Audit,
    ) -> Self {
        Self {
            gate: Arc::clone(gate),
            registry: registry.clone(),
            problems: problems.clone(),
            audit: audit.clone(),
            layers: Mutex::default(),
            last_request: Mutex::default(),
            waiting_bytes: Semaphore::new(DYNSEC_WAITING_BYTES_MAX).into(),
        }
    }

    /// Reads `security.dynsec_file`. An unusable file changes nothing. Blocks.
    pub fn set_file(&self, path: Option<&Path>) {
        let state = match path.map(read_file).transpose() {
            Ok(state) => state.unwrap_or_default(),
            Err(why) => return self.problems.set("dynsec", why),
        };
        self.problems.clear("dynsec");
        let mut layers = self.layers.lock();
        if layers.file.as_ref() != Some(&state) {
            *layers = Layers { file: Some(state.clone()), rows: BTreeMap::new() };
            self.overlay(&mut layers, state);
        }
    }

    pub(super) fn watch(&self) -> watch::Receiver<u64> {
        self.registry.watch(PREFIX)
    }

    /// Puts the changed rows of the registry in force.
    pub(super) async fn refresh(self: &Arc<Self>) {
        let dynsec = Arc::clone(self);
        let refresh = move || {
            let mut layers = dynsec.layers.lock();
            if layers.file.is_some() {
                dynsec.overlay(&mut layers, State::clone(&dynsec.gate.dynsec()));
            }
        };
        if let Err(why) = spawn_blocking(refresh).await {
            warn!("changes of dynsec are not in force: {why}");
        }
    }

    /// Queues a request. The acknowledgement and the response follow when its changes are durable and in force.
    pub fn serve(
        self: Arc<Self>,
        request: ControlRequest,
        shard: DataThreadHandle,
    ) -> impl Future<Output = ControlAnswer> {
        let bytes = request.payload.len().clamp(1 << 10, DYNSEC_WAITING_BYTES_MAX);
        let room = Arc::clone(&self.waiting_bytes).try_acquire_many_owned(bytes as u32);
        let (turn, ended) = oneshot::channel();
        let place = room.map(|room| (room, self.last_request.lock().replace(ended)));
        async move {
            let answer = |reason, response: Vec<u8>| ControlAnswer {
                reason,
                response: response.into(),
                turn,
            };
            let Ok((_room, earlier)) = place else {
                return answer(ReasonCode::QuotaExceeded, failure("Too many requests at once"));
            };
            if let Some(earlier) = earlier {
                let _ = earlier.await;
            }
            match self.run(request, &shard).await {
                Ok(response) => answer(ReasonCode::Success, response),
                Err(why) => answer(ReasonCode::ImplementationSpecificError, failure(&why)),
            }
        }
    }

    async fn run(
        self: &Arc<Self>,
        request: ControlRequest,
        shard: &DataThreadHandle,
    ) -> Result<Vec<u8>, String> {
        if self.layers.lock().file.is_none() {
            return Err("security.dynsec_file is unreadable".into());
        }
        // An earlier request may have taken the right away.
        if !self.gate.allows(&request.identity, Action::Publish, DYNSEC_REQUESTS) {
            return Err("Not authorized".into());
        }
        let mut host = NodeHost { gate: Arc::clone(&self.gate), addresses: HashMap::new() };
        for (user, address) in shard.with(|shard, _| shard.logins()).await.unwrap_or_default() {
            host.addresses.entry(user).or_default().push(address.ip());
        }
        let payload = request.payload.clone();
        let outcome = spawn_blocking(move || execute(&host.gate.dynsec(), &payload, &host)).await;
        let Outcome { response, rows, acts } = outcome.map_err(|_| "Internal error")?;
        let stored = if rows.is_empty() { Ok(()) } else { self.store(rows, &acts).await };
        let recorded = self.record(&request, acts, stored.as_ref().err()).await;
        stored.and(recorded).map(|()| response)
    }

    async fn record(
        &self,
        request: &ControlRequest,
        acts: Vec<Act>,
        failure: Option<&String>,
    ) -> Result<(), String> {
        let lines = acts.into_iter().map(|act| {
            self.audit.record(audit::Act {
                who: request.identity.user.as_deref().unwrap_or("anonymous").into(),
                how: "mqtt".into(),
                from: Some(request.remote.ip()),
                did: format!("dynsec.{}", act.command),
                on: act.on,
                outcome: act.error.or(failure.cloned()).unwrap_or("ok".into()),
            })
        });
        let recorded = try_join_all(lines).await.map(drop);
        recorded.map_err(|why| format!("The request took effect, but it is not recorded: {why}"))
    }

    async fn store(
        self: &Arc<Self>,
        rows: Vec<(String, Vec<u8>)>,
        acts: &[Act],
    ) -> Result<(), String> {
        let rows = rows.into_iter().map(|(key, row)| ([PREFIX, &key].concat(), Some(row.into())));
        let stored = if acts.iter().any(Act::revokes) {
            self.registry.replace(rows.collect()).await
        } else {
            self.registry.write(rows.collect()).await
        };
        self.refresh().await;
        stored.map_err(|why| why.to_string())
    }

    fn overlay(&self, layers: &mut Layers, mut state: State) {
        let changed: Vec<_> = self.registry.read(|table| {
            let rows = table.scan(PREFIX, None);
            let rows = rows.filter(|(key, row)| layers.rows.get(*key).is_none_or(|old| old != row));
            rows.map(|(key, row)| (key.to_owned(), Bytes::copy_from_slice(row))).collect()
        });
        for (key, row) in changed {
            if let Err(why) = state.apply_row(&key[PREFIX.len()..], &row) {
                warn!("the stored entry {key:?} is unreadable and grants nothing: {why}");
            }
            layers.rows.insert(key, row);
        }
        self.gate.set_dynsec(state);
    }
}

pub fn read_file(path: &Path) -> Result<State, String> {
    let text = read_text(path).map_err(|why| why.to_string());
    text.and_then(|text| State::from_file(&text))
        .map_err(|why| format!("cannot use {}: {why}", path.display()))
}

struct NodeHost {
    gate: Arc<NodeGate>,
    addresses: HashMap<Arc<str>, Vec<IpAddr>>,
}

impl Host for NodeHost {
    fn hash(&self, password: &str) -> Option<String> {
        outpost_security::password::hash(password.as_bytes(), random::nonce().as_bytes()).ok()
    }

    fn is_taken(&self, user: &str) -> bool {
        self.gate.is_taken(user)
    }

    fn addresses(&self, user: &str) -> Vec<IpAddr> {
        self.addresses.get(user).cloned().unwrap_or_default()
    }
}
