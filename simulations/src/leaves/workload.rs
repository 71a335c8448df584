//! What the devices and the operator of a run do. Each node has one device, whose client index is the index of the node.

use bytes::Bytes;
use outpost_model::QoS;
use outpost_shadow::ShadowKey;

use super::rights::{Rights, STOLEN_SITE};
use super::sites::Sites;
use crate::clock::Micros;
use crate::history::Published;
use crate::random::Random;

/// Two members have a client in this group.
pub const GROUP: &str = "$share/workers/jobs/#";
/// The rows of devices in the registry.
const DEVICES: &str = "device/row/";
/// A short expiry. Leaves stay away for longer.
pub const EXPIRY_S: u32 = 2;
/// A device waits with a request to a shadow above this many packets in flight, because the shadow service refuses an eleventh.
const IN_FLIGHT_MAX: usize = 6;

/// A retained message or a shadow that is written once, and perhaps removed later.
#[derive(Debug)]
pub struct Once {
    pub name: String,
    /// The numbers of the two messages.
    pub written: usize,
    pub removed: Option<usize>,
    /// Two nodes may have executed the write, and the removal may have seen only one of the two copies.
    pub is_doubled: bool,
}

impl Once {
    fn new(name: String, written: usize) -> Self {
        Self { name, written, removed: None, is_doubled: false }
    }
}

/// A key of the registry that is written once, and perhaps removed later.
#[derive(Debug)]
#[expect(clippy::struct_field_names, reason = "the other fields describe the key")]
pub struct Key {
    pub key: String,
    /// The leaf that has a copy.
    pub leaf: Option<usize>,
    pub writer: usize,
    pub written: Micros,
    pub is_removed: bool,
}

#[derive(Debug)]
pub struct Workload {
    random: Random,
    /// The nodes that are not stolen.
    pub honest: usize,
    pub retained: Vec<Once>,
    pub shadows: Vec<Once>,
    /// Updates of shadows that stay: thing, section and the number of the message, which is also the key.
    pub updates: Vec<(String, &'static str, usize)>,
    pub keys: Vec<Key>,
    /// When each leaf last lost its disk.
    pub disks_lost: Vec<(usize, Micros)>,
    /// The leaves whose clocks were wrong.
    pub wrong_clocks: Vec<usize>,
}

impl Workload {
    /// Adds the clients of all honest nodes.
    pub fn new(seed: u64, sites: &mut Sites) -> Self {
        let mut random = Random::new(seed, 2);
        let honest = sites.sites.len() - usize::from(sites.thief.is_some());
        for node in 0..honest {
            let levels =
                ["site-0", "site-1", "site-2", "cmd", "all", "mail", "chat", "extra", "news"];
            let mut filters: Vec<String> = if random.permille(500) {
                vec!["#".to_owned()]
            } else {
                levels
                    .iter()
                    .filter(|_| random.permille(650))
                    .map(|level| format!("{level}/#"))
                    .collect()
            };
            filters.push("$aws/things/+/shadow/update/+".to_owned());
            sites.add_client(node, &filters);
            // One client id at all leaves and at a member: these sessions must not meet.
            let shares_id = node == 0 || node >= sites.members;
            sites.clients[node].client_id = shares_id.then_some("device");
        }
        for node in [0, 2] {
            sites.add_client(node, &[GROUP.to_owned()]);
        }
        Self {
            random,
            honest,
            retained: Vec::new(),
            shadows: Vec::new(),
            updates: Vec::new(),
            keys: Vec::new(),
            disks_lost: Vec::new(),
            wrong_clocks: Vec::new(),
        }
    }

    pub fn step(&mut self, sites: &mut Sites) {
        let node = self.random.index(self.honest);
        match self.random.range(0, 20) {
            0..9 => self.send_messages(sites, node),
            9..12 => self.retain(sites, node),
            12..14 => self.remove_retained(sites, node),
            14..17 if has_room(sites, node) => self.update_shadow(sites, node),
            17 if has_room(sites, node) => self.delete_shadow(sites, node),
            18 => self.write_key(sites, node),
            19 => self.remove_key(sites, node),
            _ => {}
        }
    }

    /// Each device publishes on each of its topics.
    pub fn probe(&self, sites: &mut Sites) {
        for node in 0..self.honest {
            for topic in (sites.members..self.honest)
                .flat_map(|leaf| topics(sites, node, leaf))
                .collect::<Vec<_>>()
            {
                let message = Published::new(node, &format!("{topic}/2"), QoS::ExactlyOnce);
                sites.publish(Published { probe: true, ..message }, None);
            }
        }
    }

    fn leaf(&mut self, sites: &Sites) -> usize {
        self.random.range(sites.members as u64, self.honest as u64) as usize
    }

    fn topic(&mut self, sites: &Sites, node: usize) -> String {
        let mut all = topics(sites, node, self.leaf(sites));
        all.swap_remove(self.random.index(all.len()))
    }

    fn send_messages(&mut self, sites: &mut Sites, node: usize) {
        let qos = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce, QoS::ExactlyOnce]
            [self.random.index(4)];
        let topic = format!("{}/{}", self.topic(sites, node), qos as u8);
        for _ in 0..self.random.range(1, 5) {
            let expiry_s = [Some(EXPIRY_S), Some(3_600), None, None, None][self.random.index(5)];
            sites.publish(Published { expiry_s, ..Published::new(node, &topic, qos) }, None);
        }
    }

    fn retain(&mut self, sites: &mut Sites, node: usize) {
        let name = format!("{}/kept-{}", self.topic(sites, node), self.retained.len());
        // A leaf's write may be out of its share before it has reached the hub.
        if node < sites.members || !name.starts_with("extra") {
            let message =
                Published { retain: true, ..Published::new(node, &name, QoS::AtLeastOnce) };
            self.retained.push(Once::new(name, sites.publish(message, None)));
        }
    }

    /// A node removes a message that it has, if the removal may reach all others.
    fn remove_retained(&mut self, sites: &mut Sites, node: usize) {
        let (now, Some(shard)) = (sites.now_at(node), sites.sites[node].node.shard()) else {
            return;
        };
        let rights = Rights::of(sites.name(node), false);
        let may_remove = |once: &&mut Once| {
            is_removable(sites, once)
                && (node < sites.members || rights.sends(&once.name))
                && shard.retained_message(&once.name, now).is_some()
        };
        let Some(once) =
            self.retained.iter_mut().rev().filter(may_remove).nth(self.random.index(3))
        else {
            return;
        };
        let message = Published {
            retain: true,
            clears: true,
            ..Published::new(node, &once.name, QoS::AtLeastOnce)
        };
        once.removed = Some(sites.publish(message, Some(Bytes::new())));
    }

    fn update_shadow(&mut self, sites: &mut Sites, node: usize) {
        let is_member = node < sites.members;
        let site = sites.name(if is_member { self.leaf(sites) } else { node }).to_owned();
        let thing = match self.random.range(0, 6) {
            0 if is_member => "secret".to_owned(),
            0 => format!("local-{node}"),
            1 if is_member => format!("extra-{site}-own"),
            _ => format!("{site}-own"),
        };
        let is_once = self.random.permille(400);
        let thing = if is_once { format!("{thing}-{}", self.shadows.len()) } else { thing };
        let section = if self.random.permille(500) { "desired" } else { "reported" };
        let number = sites.history.publishes.len();
        let payload = format!(r#"{{"state":{{"{section}":{{"k{number}":1}}}}}}"#);
        let topic = format!("$aws/things/{thing}/shadow/update");
        sites.publish(Published::new(node, &topic, QoS::AtLeastOnce), Some(payload.into()));
        if is_once {
            self.shadows.push(Once::new(thing, number));
        } else {
            self.updates.push((thing, section, number));
        }
    }

    fn delete_shadow(&mut self, sites: &mut Sites, node: usize) {
        let Some(hub) = sites.sites[node].node.hub() else { return };
        let may_delete = |once: &&mut Once| {
            // A write that was sent twice may have been accepted twice, and the second time after the delete.
            is_removable(sites, once)
                && sites.history.publishes[once.written].transmissions.len() == 1
                && (node < sites.members || !once.name.starts_with("extra"))
                && hub.state_and_delta(&ShadowKey::classic(&once.name)).is_some()
        };
        let Some(once) = self.shadows.iter_mut().find(may_delete) else { return };
        once.is_doubled = is_doubled(sites, &once.name);
        let topic = format!("$aws/things/{}/shadow/delete", once.name);
        once.removed =
            Some(sites.publish(Published::new(node, &topic, QoS::AtLeastOnce), Some("{}".into())));
    }

    fn write_key(&mut self, sites: &mut Sites, node: usize) {
        let (number, leaf) = (self.keys.len(), self.leaf(sites));
        let (key, leaf) = match self.random.range(0, 4) {
            0 | 1 if node >= sites.members => {
                (format!("audit/{}/own-{number}", sites.name(node)), Some(node))
            }
            _ if node >= sites.members => {
                let key = format!("key/local-{}", sites.history.steps);
                sites.at(node, |site, now| site.write(&key, Some(b"hash"), now));
                return;
            }
            0 => (format!("key/secret-{number}"), None),
            1 => (format!("{DEVICES}secret-{number}"), None),
            _ => (format!("{DEVICES}{}-own-{number}", sites.name(leaf)), Some(leaf)),
        };
        if sites.write_durably(node, &key, Some(b"hash")) {
            self.keys.push(Key {
                key,
                leaf,
                writer: node,
                written: sites.clock.now(),
                is_removed: false,
            });
        }
    }

    /// Members remove the rows of members, and a leaf removes its own rows.
    fn remove_key(&mut self, sites: &mut Sites, node: usize) {
        let is_own = |key: &Key| key.writer == node || key.writer.max(node) < sites.members;
        let is_there = |key: &&mut Key| {
            !key.is_removed && is_own(key) && sites.sites[node].row(&key.key).is_some()
        };
        if let Some(key) = self.keys.iter_mut().filter(is_there).nth(self.random.index(3)) {
            key.is_removed = sites.write_durably(node, &key.key, None);
        }
    }
}

fn has_room(sites: &Sites, node: usize) -> bool {
    sites.clients[node].is_welcomed() && sites.clients[node].outgoing.len() < IN_FLIGHT_MAX
}

/// The leaf that decides the requests to a shadow.
pub fn home(sites: &Sites, thing: &str) -> Option<usize> {
    sites.leaves().find(|leaf| Rights::of(sites.name(*leaf), true).has_thing(thing))
}

/// Whether the one write of a shadow was sent to the home, and was also accepted by a node that got no answer. Such a node
/// gives a version of its own slot instead of 1.
fn is_doubled(sites: &Sites, thing: &str) -> bool {
    let key = ShadowKey::classic(thing);
    let mut versions = sites.sites.iter().filter_map(|it| it.node.hub()?.version_and_home(&key));
    versions.any(|(version, _)| version > 1)
        && sites.watch.as_ref().is_some_and(|it| it.was_forwarded(thing, home(sites, thing)))
}

fn is_removable(sites: &Sites, once: &Once) -> bool {
    once.removed.is_none() && sites.history.publishes[once.written].acked.is_some()
}

/// The beginnings of the topics on which a node publishes, with `leaf` as the other side. Each has the word `own`.
fn topics(sites: &Sites, node: usize, leaf: usize) -> Vec<String> {
    let (me, other) = (sites.name(node), sites.name(leaf));
    let all = if node < sites.members {
        vec![
            format!("cmd/{other}"),
            format!("cmd/{other}"),
            format!("cmd/{STOLEN_SITE}"),
            other.to_owned(),
            "all".to_owned(),
            format!("chat/{other}/to"),
            "news".to_owned(),
            "secret".to_owned(),
        ]
    } else {
        vec![
            me.to_owned(),
            format!("mail/{other}/{me}/to"),
            format!("mail/{other}/{me}/to"),
            format!("jobs/{me}"),
            format!("extra/{me}"),
            format!("chat/{me}/from"),
            format!("local/{node}"),
        ]
    };
    all.into_iter().map(|topic| topic + "/own").collect()
}
