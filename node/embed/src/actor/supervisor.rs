//! The actors of a program as a feature of its node: spawning them under the supervision tree, and stopping them in order.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::btree_map;
use std::future::poll_fn;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all, maybe_done};
use outpost_actors::ports::ACTOR_CLIENTS;
use outpost_actors::shard::ActorInfo;
use outpost_actors::tree::{ChildSpec, Life, TaskGroup, TreeMsg};
use outpost_node::config::LiveConfig;
use outpost_node::feature::{APPLICATION, Context, Feature, WiredPlant};
use outpost_problems::ListedProblem;
use outpost_store::disk::DiskStore;
use parking_lot::Mutex;
use ractor::ActorRef;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::warn;

use super::attempts::Attempts;
use super::entry::{Entry, Phase};
use super::{life, problems};
use crate::{Actor, Client, Error, Mailbox};

/// Time for an actor to end its handler at a stop, and again the time for its `stop`. The node then drops the call, and an unfinished message
/// comes again at the next start. Shorter: slow handlers are cut off; longer: a handler that hangs delays the stop.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for mailboxes to open, and then for actors to start, before the node lets devices in. Slower ones go on afterwards.
const START_WAIT: Duration = Duration::from_secs(5);

/// The longest name of an actor, without the names of its parents.
const NAME_BYTES_MAX: usize = 128;

/// The role in `outpost actors`.
const ROLE: &str = APPLICATION;

type Begin =
    dyn Fn(Arc<Actors>, Arc<Entry>) -> BoxFuture<'static, Result<Life, String>> + Send + Sync;

/// An actor that is not spawned yet.
pub(crate) struct Spec {
    name: String,
    mailbox: Mailbox,
    begin: Arc<Begin>,
}

impl Spec {
    pub(crate) fn new<A: Actor>(
        name: &str,
        mailbox: Mailbox,
        make: impl Fn() -> A + Send + Sync + 'static,
    ) -> Self {
        let make = Arc::new(make);
        let begin = move |actors, entry| life::begin(actors, entry, Arc::clone(&make)).boxed();
        Self { name: name.to_owned(), mailbox, begin: Arc::new(begin) }
    }
}

/// A supervised function without a mailbox.
pub(crate) type Function = (String, Box<dyn Fn(Client) -> BoxFuture<'static, ()> + Send + Sync>);

pub(crate) struct Actors {
    me: Weak<Self>,
    pub(crate) client: Client,
    /// `None` after the stop, because the devices keep the store open.
    wired: Mutex<Option<Arc<dyn WiredPlant>>>,
    config: LiveConfig,
    store: Weak<DiskStore>,
    tree: OnceLock<ActorRef<TreeMsg>>,
    /// `None` once the node stops.
    entries: Mutex<Option<BTreeMap<String, Arc<Entry>>>>,
    spawns: AtomicU64,
    /// The actors and functions of the builder, until the node starts them.
    specs: Mutex<Vec<Spec>>,
    prepared: Mutex<Vec<(Arc<Entry>, Arc<Begin>)>>,
    functions: Mutex<Vec<Function>>,
    running_functions: TaskGroup,
    /// The first actor of the builder that could not be spawned.
    pub(crate) failure: OnceLock<Error>,
}

impl Actors {
    pub(crate) fn new(
        node: &Context<'_>,
        wired: Arc<dyn WiredPlant>,
        specs: Vec<Spec>,
        functions: Vec<Function>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|me| Self {
            me: me.clone(),
            client: Client::new(node),
            wired: Mutex::new(Some(wired)),
            config: node.live.clone(),
            store: Arc::downgrade(node.store),
            tree: OnceLock::new(),
            entries: Mutex::new(Some(BTreeMap::new())),
            spawns: AtomicU64::new(0),
            specs: Mutex::new(specs),
            prepared: Mutex::default(),
            functions: Mutex::new(functions),
            running_functions: TaskGroup::default(),
            failure: OnceLock::new(),
        })
    }

    /// Returns when the mailbox collects messages.
    pub(crate) async fn spawn(&self, parent: Option<&str>, spec: Spec) -> Result<(), Error> {
        let actors = self.me.upgrade().ok_or(Error::Unavailable)?;
        let entry = self.enter(parent, &spec.name, spec.mailbox)?;
        // In a task, so that a caller who gives up leaves no mailbox without its actor.
        let spawned = tokio::spawn(async move {
            open_mailbox(&entry).await;
            actors.supervise(&entry, spec.begin);
        });
        spawned.await.map_err(|_| Error::Unavailable)
    }

    /// Stops all actors. Each parent stops its children.
    pub(crate) async fn stop_all(&self) {
        self.stop_where(|entry| entry.parent().is_none()).await;
        let late = self.entries.lock().take().unwrap_or_default();
        join_all(late.values().map(|entry| self.stop_one(entry))).await;
    }

    /// Stops one actor after the other, the youngest first, because an actor may use those that were there at its start. Once that has
    /// taken [`STOP_TIMEOUT`], the rest stop together, so that the times of slow actors do not add up.
    pub(super) fn stop_where(&self, is_chosen: impl Fn(&Entry) -> bool) -> BoxFuture<'_, ()> {
        let mut chosen: Vec<_> = self.all().into_iter().filter(|entry| is_chosen(entry)).collect();
        chosen.sort_by_key(|entry| Reverse(entry.number));
        Box::pin(async move {
            let mut stops: Vec<_> =
                chosen.iter().map(|entry| maybe_done(Box::pin(self.stop_one(entry)))).collect();
            let one_by_one = async {
                for stop in &mut stops {
                    stop.await;
                }
            };
            _ = timeout(STOP_TIMEOUT, one_by_one).await;
            join_all(stops).await;
        })
    }

    fn all(&self) -> Vec<Arc<Entry>> {
        self.entries.lock().iter().flat_map(BTreeMap::values).cloned().collect()
    }

    fn enter(
        &self,
        parent: Option<&str>,
        name: &str,
        mailbox: Mailbox,
    ) -> Result<Arc<Entry>, Error> {
        check_name(name).map_err(|why| refused(name, &why))?;
        let name = parent.map_or_else(|| name.to_owned(), |parent| format!("{parent}/{name}"));
        let filters_max = self.config.borrow().limits.subscriptions_max;
        mailbox.check(filters_max).map_err(|why| refused(&name, &why))?;
        let mut client = self.client.clone();
        client.name = format!("{ACTOR_CLIENTS}{name}").into();
        let attempts = Attempts::read(self.store.clone(), &name);
        let number = self.spawns.fetch_add(1, Ordering::Relaxed);
        let entry = Entry::new((name.clone(), number), mailbox, client, attempts);
        match self.entries.lock().as_mut().ok_or(Error::Unavailable)?.entry(name) {
            btree_map::Entry::Vacant(place) => {
                self.set_outputs(&entry, &entry.mailbox.outputs);
                Ok(Arc::clone(place.insert(Arc::new(entry))))
            }
            btree_map::Entry::Occupied(_) => {
                Err(refused(&entry.name, "an actor of this name runs"))
            }
        }
    }

    fn supervise(&self, entry: &Arc<Entry>, begin: Arc<Begin>) {
        let (Some(actors), of_life) = (self.me.upgrade(), Arc::clone(entry)) else { return };
        let start = move || begin(Arc::clone(&actors), Arc::clone(&of_life));
        // Under the lock, so that the tree gets this before the removal of a concurrent stop.
        let entries = self.entries.lock();
        if entries.is_some() && *entry.phase.borrow() == Phase::Running {
            self.tell_tree(TreeMsg::Add(ChildSpec::with_start(ROLE, &entry.name, start)));
        }
    }

    async fn stop_one(&self, entry: &Arc<Entry>) {
        entry.advance_to(Phase::Stopping);
        let mut is_serving = entry.is_serving.subscribe();
        let handler = is_serving.wait_for(|is| !is).map(drop);
        end_in_time(entry, "its handler", Phase::CutOff, handler).await;
        self.stop_where(|child| child.parent() == Some(&entry.name)).await;
        let close = async { entry.inbox.lock().await.close().await };
        end_in_time(entry, "its stop", Phase::Aborted, close).await;
        let mut entries = self.entries.lock();
        let is_listed =
            |all: &BTreeMap<_, _>| all.get(&entry.name).is_some_and(|it| Arc::ptr_eq(it, entry));
        if entries.as_ref().is_none_or(is_listed) {
            entries.as_mut().map(|all| all.remove(&entry.name));
            self.set_outputs(entry, &[]);
            self.tell_tree(TreeMsg::Remove(ROLE, entry.name.clone()));
        }
    }

    pub(super) fn wired(&self) -> Option<Arc<dyn WiredPlant>> {
        self.wired.lock().clone()
    }

    fn set_outputs(&self, entry: &Entry, outputs: &[String]) {
        if let Some(wired) = self.wired().filter(|_| !entry.mailbox.outputs.is_empty()) {
            wired.plant().set_outputs_of_actor(&entry.client.name, outputs);
        }
    }

    /// The message at which the actor has failed is out of the way.
    pub(super) fn forgive(&self, name: &str) {
        self.tell_tree(TreeMsg::Forgive(ROLE, name.to_owned()));
    }

    fn tell_tree(&self, message: TreeMsg) {
        // The tree is gone only when the node is.
        _ = self.tree.get().map(|tree| tree.cast(message));
    }

    /// The returned flag is set when the function has been polled once, so that its first subscription is under way.
    fn supervise_function(&self, (name, run): Function) -> watch::Receiver<bool> {
        let client = self.client.clone();
        let has_begun = watch::Sender::new(false);
        let begun = has_begun.subscribe();
        let task = self.running_functions.task(name, move || {
            let mut function = run(client.clone());
            let has_begun = has_begun.clone();
            poll_fn(move |cx| {
                let polled = function.as_mut().poll(cx);
                has_begun.send_if_modified(|is| !std::mem::replace(is, true));
                polled
            })
        });
        self.tell_tree(TreeMsg::Add(task.with_role(ROLE)));
        begun
    }
}

impl Feature for Actors {
    fn name(&self) -> &'static str {
        ROLE
    }

    /// Mailboxes open before links and devices bring messages.
    fn prepare(&self) -> BoxFuture<'_, ()> {
        let specs = std::mem::take(&mut *self.specs.lock());
        let prepare = move |spec: Spec| async move {
            let entry = self.enter(None, &spec.name, spec.mailbox)?;
            open_mailbox(&entry).await;
            self.prepared.lock().push((entry, spec.begin));
            Ok(())
        };
        Box::pin(async move {
            let results = join_all(specs.into_iter().map(prepare)).await;
            _ = results.into_iter().find_map(Result::err).map(|error| self.failure.set(error));
        })
    }

    fn add_children(&self, tree: &ActorRef<TreeMsg>) -> BoxFuture<'_, ()> {
        _ = self.tree.set(tree.clone());
        let prepared = std::mem::take(&mut *self.prepared.lock());
        let functions = std::mem::take(&mut *self.functions.lock());
        let mut flags = Vec::new();
        if self.failure.get().is_none() {
            flags.extend(functions.into_iter().map(|function| self.supervise_function(function)));
            for (entry, begin) in prepared {
                flags.push(entry.has_tried.subscribe());
                self.supervise(&entry, begin);
            }
        }
        Box::pin(async move {
            let all_set = join_all(flags.into_iter().map(is_set));
            if timeout(START_WAIT, all_set).await.is_err() {
                warn!(
                    "an application has not started within {START_WAIT:?}; devices are served meanwhile"
                );
            }
        })
    }

    fn describe<'a>(&'a self, children: &'a mut [ActorInfo]) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let entries: BTreeMap<_, _> =
                self.all().into_iter().map(|it| (it.name.clone(), it)).collect();
            for child in children.iter_mut().filter(|child| child.role == ROLE) {
                let Some(entry) = entries.get(&child.name) else { continue };
                child.parent = entry.parent().map(str::to_owned).or(child.parent.take());
                if let Some(slow) = problems::slow_call(entry) {
                    (child.state, child.cause) = ("hanging", Some(slow.cause));
                }
                let id = entry.client.name.clone();
                if let Ok(Some(queue)) =
                    self.client.broker.with(move |shard, _| shard.queue(&id)).await
                {
                    child.mailbox = queue.queued as usize;
                    child.mailbox_max = queue.messages_limit as usize;
                }
            }
        })
    }

    fn problems(&self) -> BoxFuture<'_, Vec<ListedProblem>> {
        Box::pin(async { problems::find(&self.client, &self.all()).await })
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.stop_all().await;
            self.running_functions.stop().await;
            self.wired.lock().take();
        })
    }
}

/// For the name of an actor or of a kind of entities.
pub(crate) fn check_name(name: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    let is_valid = (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed);
    is_valid
        .then_some(())
        .ok_or_else(|| format!("a name has 1 to {NAME_BYTES_MAX} of a-z A-Z 0-9 _ - ."))
}

/// After a failure, such as a full disk, the mailbox is a problem of the node until the actor has opened it.
async fn open_mailbox(entry: &Entry) {
    _ = timeout(START_WAIT, entry.inbox.lock().await.open()).await;
}

/// Waits for `end`. After [`STOP_TIMEOUT`], the phase `then` forces that end.
async fn end_in_time(entry: &Entry, what: &str, then: Phase, end: impl Future<Output = ()>) {
    let mut end = std::pin::pin!(end);
    if timeout(STOP_TIMEOUT, &mut end).await.is_err() {
        warn!(
            "application {}: {what} is dropped, because it has not ended within STOP_TIMEOUT = {STOP_TIMEOUT:?}",
            entry.name
        );
        entry.advance_to(then);
        // A call that blocks its thread cannot be dropped.
        _ = timeout(Duration::from_secs(1), end).await;
    }
}

async fn is_set(mut flag: watch::Receiver<bool>) {
    _ = flag.wait_for(|is| *is).await;
}

fn refused(name: &str, why: &str) -> Error {
    Error::Refused(format!("cannot spawn the actor {name:?}: {why}"))
}
