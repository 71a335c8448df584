//! The rounds of the judge: it takes signs and facts, judges, and hands the outcome to the writer and the links.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use outpost_actors::ports::is_bound_to_node;
use outpost_actors::shard::{
    Attendee, Parting, SIGN_PAYLOAD_BYTES_MAX, SIGNS_SIGNAL, Sign, Signs, topic_id_of,
};
use outpost_discovery::{Listener, Message, Refusal};
use outpost_flow::log_limit::LimitNotices;
use outpost_health::{Ending, Health, Id, Kind, Opened, Protocol, Source};
use outpost_membership::leaf::placement::HUB_PREFIX;
use outpost_model::NodeId;
use outpost_sites::WATCH_ROWS;
use tokio::time::sleep;
use tracing::warn;

use super::watches::{self, Watches};
use super::{Supervisor, stored_watches};
use crate::config::Config;
use crate::config::sections::fleet::Overview;
use crate::system::clock;

/// The least time between two rounds, so that a round takes the signs of many messages.
const GATHER: Duration = Duration::from_millis(200);

/// A node that has refused messages for longer, for example with a stalled disk, gives each device a full limit.
const DEAF_MS: u64 = 5_000;

/// The interval at which times and gaps are stored. Changes of health are stored at once.
const SAVE_EVERY_MS: u64 = 3_600_000;

/// Retained messages of newly described topics that one round reads.
const UNREAD_TOPICS: usize = 500;

#[derive(Default)]
pub(super) struct Rounds {
    config: Option<Arc<Config>>,
    has_overview: Option<bool>,
    deaf_since_ms: Option<u64>,
    save_ms: u64,
    refused: u64,
    left_out: u64,
    descriptions_refused: u64,
    removals_forgotten: u64,
    /// The versions of the stored watches and of the cloud's watches that are in force.
    stored: Option<[u64; 2]>,
    notices: LimitNotices,
}

impl Rounds {
    fn log_limits(&mut self, health: &Health, listener: &Listener, now_ms: u64) {
        let has_grown = |last: &mut u64, now: u64| std::mem::replace(last, now) < now;
        if has_grown(&mut self.descriptions_refused, listener.refused())
            && let Some(Refusal { owner, topic, why }) = listener.refusals().next_back()
            && self.notices.admit("descriptions", now_ms)
        {
            warn!("the message of {owner:?} on {topic:?} describes no device: {why}");
        }
        if has_grown(&mut self.removals_forgotten, listener.forgotten_removals())
            && self.notices.admit("SHARED_REMOVALS_MAX", now_ms)
        {
            warn!(
                "SHARED_REMOVALS_MAX is reached: a member that is away now may bring back removed descriptions"
            );
        }
        if has_grown(&mut self.refused, health.refused())
            && self.notices.admit("fleet.watched_max", now_ms)
        {
            warn!(
                "fleet.watched_max is reached, or a name exceeds THING_NAME_BYTES_MAX: a device is served without a health"
            );
        }
        if has_grown(&mut self.left_out, health.left_out())
            && self.notices.admit("fleet.values_bytes_max", now_ms)
        {
            warn!(
                "fleet.values_bytes_max, DEVICE_VALUES_BYTES_MAX or SIGN_PAYLOAD_BYTES_MAX is reached: values of a device are not kept"
            );
        }
    }
}

impl Supervisor {
    pub(super) async fn run_rounds(&self) {
        let signal = self.shard.feed_signal(SIGNS_SIGNAL);
        let mut live = self.live.clone();
        let mut rounds =
            Rounds { save_ms: clock::now().mono_ms + SAVE_EVERY_MS, ..Rounds::default() };
        let mut stored = self.registry.watch(stored_watches::ROWS);
        let mut of_cloud = self.registry.watch(WATCH_ROWS);
        let mut hubs = self.registry.watch(HUB_PREFIX);
        self.catch_up_profiles().await;
        loop {
            let due_ms = self.round(&mut rounds).await;
            sleep(GATHER).await;
            tokio::select! {
                () = signal.notified() => {}
                () = self.things.woken() => {}
                Ok(()) = live.changed() => {}
                Ok(()) = stored.changed() => {}
                Ok(()) = of_cloud.changed() => {}
                Ok(()) = hubs.changed() => {}
                () = sleep(Duration::from_millis(due_ms.saturating_sub(clock::now().mono_ms))) => {}
            }
        }
    }

    /// Returns the time of the next round, unless news come earlier.
    pub(super) async fn round(&self, rounds: &mut Rounds) -> u64 {
        let config = self.config();
        let is_new = rounds
            .config
            .replace(Arc::clone(&config))
            .is_none_or(|old| !Arc::ptr_eq(&old, &config));
        let version =
            [stored_watches::ROWS, WATCH_ROWS].map(|it| *self.registry.watch(it).borrow());
        let is_new = rounds.stored.replace(version) != Some(version) || is_new;
        let stored = is_new.then(|| stored_watches::in_force(&self.registry, &self.leaves));
        let stored = stored.filter(|stored| !self.watches().is_of(&config, stored));
        let has_other_watches = stored.is_some();
        if let Some(stored) = stored {
            *self.watches.lock() = Arc::new(Watches::new(&config, stored));
            self.profiles.start_over();
        }
        let watches = self.watches();
        let unread = {
            let mut listener = self.listener.lock();
            self.configure_listener(&mut listener, &config, &watches);
            self.renew_topics(&mut listener);
            listener.take_unread(UNREAD_TOPICS)
        };
        let wanted = self.signs_wanted();
        let taken = self.shard.with(move |shard, now| {
            let signs = shard.take_signs();
            if signs.is_none() || has_other_watches {
                shard.collect_signs(wanted, now);
            } else {
                shard.want_signs(wanted);
            }
            let retained = unread.iter().filter_map(|topic| shard.retained_message(topic, now));
            (signs, retained.collect::<Vec<_>>())
        });
        // Without the shard nothing is heard, so nothing is judged.
        let Ok((signs, retained)) = taken.await else { return clock::now().mono_ms + 1_000 };
        let (due_ms, newcomers) = self.judge(rounds, (signs, &retained), &watches, &config);
        if !newcomers.is_empty() {
            _ = self.shard.with(move |shard, _| shard.repeat_signs(&newcomers)).await;
        }
        self.round_ended.notify_waiters();
        due_ms
    }

    /// Returns when the table has the connections of these client ids, which have just become devices.
    pub(super) async fn find_clients(&self, client_ids: Vec<bytestring::ByteString>) {
        let asked = self.shard.with(move |shard, _| shard.repeat_signs(&client_ids));
        _ = tokio::time::timeout(10 * GATHER, asked).await;
        self.await_rounds().await;
    }

    /// Returns when a round that began after this call has ended, or after two seconds.
    pub(super) async fn await_rounds(&self) {
        let rounds = async {
            // The first round may have begun before.
            for _ in 0..2 {
                let ended = self.round_ended.notified();
                self.things.wake();
                ended.await;
            }
        };
        _ = tokio::time::timeout(10 * GATHER, rounds).await;
    }

    fn judge(
        &self,
        rounds: &mut Rounds,
        (signs, retained): (Option<Signs>, &[outpost_model::Message]),
        watches: &Watches,
        config: &Config,
    ) -> (u64, Vec<bytestring::ByteString>) {
        let news = self.things.take_news();
        let now_ms = clock::now().mono_ms;
        let health = &mut *self.health();
        health.set_settings(watches::settings(config, watches));
        let has_overview = self.has_overview(config);
        let is_member = config.cluster.is_some() && !self.leaves.is_leaf();
        health.set_watches_overviews(is_member && config.fleet.overview == Overview::Auto);
        if rounds.has_overview.replace(has_overview) != Some(has_overview) {
            health.set_overview(has_overview);
            self.unread_leaves.add_all(&self.leaves.all());
        }
        self.read_leaves(health);
        let Signs { signs, is_deaf, left_out } = signs.unwrap_or_else(|| {
            self.signs_lost.fetch_add(1, Relaxed);
            warn!("the data thread has restarted, or SIGNS_BYTES_MAX is reached: each device gets time to show up");
            health.handle_lost_track();
            Signs::default()
        });
        self.signs_left_out.fetch_add(left_out, Relaxed);
        if left_out > 0 && rounds.notices.admit("CLIENT_SIGNS_BYTES_MAX", now_ms) {
            warn!(
                "CLIENT_SIGNS_BYTES_MAX is reached, or changes come too fast on one topic: health misses values of a client"
            );
        }
        if news.has_gaps {
            warn!("FACTS_WAITING_MAX is reached: each device gets time to show up");
        }
        let deaf_since_ms = rounds.deaf_since_ms.take().or(is_deaf.then_some(now_ms));
        let was_away = deaf_since_ms.is_some_and(|ms| now_ms > ms + DEAF_MS);
        rounds.deaf_since_ms = deaf_since_ms.filter(|_| is_deaf && !was_away);
        if was_away || news.has_gaps {
            health.handle_own_outage();
        }
        // Before the signs, because a registration makes its client a device.
        for (name, fact, at_ms) in news.facts {
            if health.find(&name).is_none() && self.devices.get(&name).is_some() {
                health.add(&name, Source::Profile);
            }
            self.listener.lock().handle_fact(health, &name, fact, at_ms, &self.around(watches));
        }
        signs.into_iter().for_each(|sign| self.handle_sign(health, sign, watches, config));
        if !news.forgotten.is_empty() {
            health.forget_nodes(&|name| news.forgotten.contains(&NodeId::from_name(name)));
        }
        let listener = &mut *self.listener.lock();
        let around = self.around(watches);
        if now_ms >= rounds.save_ms {
            rounds.save_ms = now_ms + SAVE_EVERY_MS;
            listener.expire(health);
            health.save_times();
        }
        listener.handle_timeout(health, now_ms);
        listener.settle(health, &around);
        for outpost_model::Message { topic, payload, .. } in retained {
            let topic_id = topic_id_of(topic);
            let payload = Some(&payload[..]).filter(|it| it.len() <= SIGN_PAYLOAD_BYTES_MAX);
            let stored = Message {
                topic,
                topic_id,
                payload,
                is_retained: true,
                publisher: None,
                will_of: None,
                at_ms: now_ms,
            };
            listener.handle_stored(health, stored, &around);
        }
        if self.renew_topics(listener) || listener.has_unread() {
            self.things.wake();
        }
        self.profile_added(health, watches);
        health.handle_timeout();
        self.writer.take_batch(health, listener);
        self.send_frames(health);
        self.sharing.handle_round(listener.last_change());
        rounds.log_limits(health, listener, now_ms);
        let recheck_ms = if is_deaf { now_ms + 1_000 } else { rounds.save_ms };
        let due = [health.poll_timeout(), listener.poll_timeout()].into_iter().flatten();
        (due.fold(recheck_ms, u64::min), self.profiles.take_newcomers())
    }

    fn has_overview(&self, config: &Config) -> bool {
        let Some(cluster) = config.cluster.as_ref().filter(|_| !self.leaves.is_leaf()) else {
            return false;
        };
        match config.fleet.overview {
            Overview::Auto => {
                cluster.advertise.is_some()
                    || cluster.seeds.is_empty()
                    || self.is_dialled.load(Relaxed)
                    || self.is_hub(&self.name)
            }
            choice => choice == Overview::Yes,
        }
    }

    fn handle_sign(&self, health: &mut Health, sign: Sign, watches: &Watches, config: &Config) {
        match sign {
            Sign::Data { connection, topic_id, at_ms } => {
                health.handle_data(connection, topic_id, at_ms)
            }
            Sign::Opened(client) => match self.device_of(health, &client, watches, config) {
                Some(id) => health.handle_opened(id, opened(&client)),
                None => health.handle_publisher(opened(&client)),
            },
            Sign::Closed { connection, at_ms, parting } => {
                let ending = match parting {
                    Parting::Goodbye => Ending::Clean,
                    Parting::Broken | Parting::Replaced => Ending::Broken,
                    Parting::Moved => Ending::Moved,
                    Parting::ByNode => Ending::ByNode,
                };
                health.handle_closed(connection, ending, at_ms);
            }
            Sign::Quarantined { connection, cause } => health.handle_quarantine(connection, &cause),
            Sign::Sensor(message) => {
                // The client may have become a device in this round, and needs its checks.
                self.profile_added(health, watches);
                self.handle_message(health, &message, watches);
            }
        }
    }

    /// A device's own login counts under its name. Any other client is a device only if its client id is known as one.
    fn device_of(
        &self,
        health: &mut Health,
        client: &Attendee,
        watches: &Watches,
        config: &Config,
    ) -> Option<Id> {
        let who = &client.identity;
        let client_id = &*client.identity.client_id;
        match who.user.as_deref() {
            _ if is_bound_to_node(client_id) => return None,
            Some(user) if self.devices.get(user).is_some() => {
                return health.add(user, Source::Profile);
            }
            Some(user)
                if client.is_certified
                    && config.security.user.iter().all(|one| one.name != user) =>
            {
                return health.add(user, Source::Certificate);
            }
            _ => {}
        }
        if health.is_reserved(client_id) {
            return None;
        }
        let known = health.find(client_id).and_then(|id| health.thing(id));
        let known = known
            .filter(|thing| thing.kind() == Kind::Device && !thing.has_source(Source::Hardware));
        let watch = watches
            .naming(who, config)
            .filter(|_| !client_id.starts_with(outpost_model::ASSIGNED_ID_PREFIX));
        let is_proven_otherwise = known.is_some_and(|thing| thing.has_source(Source::Certificate));
        if (known.is_none() && watch.is_none())
            || is_proven_otherwise
            || self.devices.get(client_id).is_some()
        {
            return None;
        }
        let known = known.map(|thing| thing.id);
        watch.map_or(known, |key| health.add_watched(client_id, key))
    }
}

pub(super) fn opened(client: &Attendee) -> Opened<'_> {
    let protocol = match client.gateway {
        None => Protocol::Mqtt,
        Some("mqtt-sn") => Protocol::MqttSn,
        Some(_) => Protocol::Coap,
    };
    Opened {
        connection: client.connection,
        client_id: &client.identity.client_id,
        user: client.identity.user.as_deref(),
        protocol,
        has_keep_alive: client.has_keep_alive,
        is_bridge: is_bound_to_node(&client.identity.client_id),
        at_ms: client.opened_ms,
    }
}
