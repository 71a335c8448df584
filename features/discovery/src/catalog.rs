//! The descriptions of all owners, within their bounds, and their rows in the store.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use outpost_model::TopicTable;

use crate::description::{DESCRIBED_TOPIC_BYTES_MAX, Description};
use crate::device::{DESCRIBED_TOPICS_MAX, Device};

/// The start of the keys that [`crate::Listener::restore`] takes.
pub const DESCRIPTION_ROWS: &[u8] = b"health/described/";

/// Devices that one login or bridge may describe. A further description is refused
/// (`outpost_fleet_descriptions_refused_total`).
pub const OWNER_DEVICES_MAX: usize = 2_000;

/// Memory of the descriptions of one login or bridge. An entity of Zigbee2MQTT takes about 1 kB. A further description is
/// refused (`outpost_fleet_descriptions_refused_total`).
pub const OWNER_BYTES_MAX: usize = 8 << 20;

/// Memory of all descriptions of a node. The last quarter is kept for owners with less than a thousandth of it. A further
/// description is refused (`outpost_fleet_descriptions_refused_total`).
pub const DESCRIPTIONS_BYTES_MAX: usize = 32 << 20;

/// Devices of one owner whose data come on the same topic. Each of them reads each message there. A further description is
/// refused (`outpost_fleet_descriptions_refused_total`).
pub const TOPIC_DEVICES_MAX: usize = 64;

/// The memory of a description and of an entity, beside their texts.
const OVERHEAD_BYTES: usize = 350;

/// Refusals that are kept to be shown, of one owner and of all.
const REFUSALS_KEPT: (usize, usize) = (3, 12);

/// The owner of retained descriptions whose publisher is not known. They have no rows.
pub(crate) const UNKNOWN: &str = "";

/// A key, and the value or `None` for a deletion.
pub type Row = (Vec<u8>, Option<Vec<u8>>);

/// The owner and the id of a device.
pub(crate) type Key = (String, String);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    pub owner: String,
    pub topic: String,
    /// A sentence such as "its JSON is broken".
    pub why: String,
}

#[derive(Debug, Default)]
pub(crate) struct Catalog {
    pub owners: BTreeMap<String, Holding>,
    /// Devices that must be arranged and named again.
    pub stale: BTreeSet<Key>,
    /// The devices that read each topic.
    pub readers: TopicTable<Key>,
    /// The owners and topics of descriptions whose rows are out of date.
    unsaved: BTreeSet<(String, String)>,
    /// The owners and topics of descriptions that have changed, and have no new stamp yet.
    pub unstamped: BTreeSet<(String, String)>,
    /// The owners and topics of deleted descriptions that still count, and when each of them ends. They have no row.
    pub deleted: BTreeMap<(String, String), u64>,
    bytes: usize,
    pub refusals: VecDeque<Refusal>,
    pub refused: u64,
}

/// The devices of one owner.
#[derive(Debug, Default)]
pub(crate) struct Holding {
    pub devices: BTreeMap<String, Device>,
    /// For each topic of a description: the id of its device, and its memory.
    places: BTreeMap<String, (String, usize)>,
    /// For each topic of availability, each topic of data, and each parent: the devices that name it, and how often.
    pub availability: Users,
    data: Users,
    pub children: Users,
    /// Whether the owner was a device with a credential at the last look.
    pub has_credential: bool,
    bytes: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Users(BTreeMap<String, BTreeMap<String, usize>>);

impl Users {
    pub fn of(&self, key: &str) -> impl ExactSizeIterator<Item = &String> {
        static NONE: BTreeMap<String, usize> = BTreeMap::new();
        self.0.get(key).unwrap_or(&NONE).keys()
    }

    fn count(&mut self, key: &str, device: &str, change: isize) {
        let users = self.0.entry(key.to_owned()).or_default();
        let times = users.entry(device.to_owned()).or_default();
        *times = times.saturating_add_signed(change);
        if *times == 0 {
            users.remove(device);
        }
        if users.is_empty() {
            self.0.remove(key);
        }
    }
}

impl Catalog {
    pub fn device(&self, (owner, id): &Key) -> Option<&Device> {
        self.owners.get(owner)?.devices.get(id)
    }

    pub fn device_mut(&mut self, (owner, id): &Key) -> Option<&mut Device> {
        self.owners.get_mut(owner)?.devices.get_mut(id)
    }

    pub fn keys(&self) -> impl Iterator<Item = Key> {
        let owners = self.owners.iter();
        owners.flat_map(|(owner, holding)| {
            holding.devices.keys().map(|id| (owner.clone(), id.clone()))
        })
    }

    /// The first known owner of a description on this topic.
    pub fn owner_of(&self, topic: &str) -> Option<&str> {
        let mut owners = self.owners.iter().filter(|(owner, _)| *owner != UNKNOWN);
        owners.find(|(_, holding)| holding.places.contains_key(topic)).map(|(owner, _)| &**owner)
    }

    pub fn topics_of(&self, owner: &str) -> Vec<String> {
        self.owners.get(owner).into_iter().flat_map(|it| it.places.keys().cloned()).collect()
    }

    /// After an error, the earlier description on this topic stays.
    pub fn insert(&mut self, owner: &str, topic: &str, new: Description) -> Result<(), String> {
        if let Some(old) = self.description(owner, topic)
            && *old
                == (Description { login: old.login.clone(), stamp_ms: old.stamp_ms, ..new.clone() })
        {
            return Ok(());
        }
        let bytes =
            2 * encoded(&new).len() + 2 * topic.len() + OVERHEAD_BYTES * (1 + new.entities.len());
        self.check(owner, topic, &new, bytes)?;
        self.remove(owner, topic);
        let holding = self.owners.entry(owner.to_owned()).or_default();
        holding.places.insert(topic.to_owned(), (new.device.clone(), bytes));
        holding.bytes += bytes;
        self.bytes += bytes;
        self.count(owner, topic, &new, 1);
        let devices = &mut self.owners.entry(owner.to_owned()).or_default().devices;
        devices.entry(new.device.clone()).or_default().descriptions.insert(topic.to_owned(), new);
        Ok(())
    }

    /// The device stays until it is arranged again.
    pub fn remove(&mut self, owner: &str, topic: &str) -> Option<Description> {
        let holding = self.owners.get_mut(owner)?;
        let (id, bytes) = holding.places.remove(topic)?;
        holding.bytes -= bytes;
        self.bytes -= bytes;
        let old = holding.devices.get_mut(&id)?.descriptions.remove(topic)?;
        self.count(owner, topic, &old, -1);
        Some(old)
    }

    /// Deletes the row of a description at once, and the description itself at this time.
    pub fn remove_at(&mut self, place: (String, String), end_ms: u64) {
        self.deleted.entry(place.clone()).or_insert(end_ms);
        self.unsaved.insert(place);
    }

    /// Takes [`Catalog::remove_at`] back.
    pub fn keep(&mut self, place: (String, String)) {
        self.unsaved.extend(self.deleted.remove(&place).map(|_| place));
    }

    /// Does nothing for a description that is gone.
    pub fn set_stamp(&mut self, place: &(String, String), stamp_ms: u64) {
        let (owner, topic) = place;
        let description = self.owners.get_mut(owner).and_then(|holding| {
            holding.devices.get_mut(&holding.places.get(topic)?.0)?.descriptions.get_mut(topic)
        });
        if let Some(description) = description {
            description.stamp_ms = stamp_ms;
            self.unsaved.insert(place.clone());
        }
    }

    /// Removes all descriptions of a device, and returns them.
    pub fn remove_device(&mut self, key: &Key) -> Vec<(String, Description)> {
        let topics: Vec<String> =
            self.device(key).into_iter().flat_map(|it| it.descriptions.keys().cloned()).collect();
        topics
            .into_iter()
            .filter_map(|topic| Some((topic.clone(), self.remove(&key.0, &topic)?)))
            .collect()
    }

    /// Empties the descriptions that the new one on this topic outdates. A renamed ESPHome device leaves its old ones behind,
    /// and a new Tasmota device takes the topics of a broken one. Each stays known, so that no retained copy brings it back.
    pub fn supersede(&mut self, (owner, id): &Key, topic: &str) {
        let Some((holding, new)) = self.owners.get(owner).zip(self.description(owner, topic))
        else {
            return;
        };
        let words = |it: &Description| -> BTreeSet<String> {
            it.entities.iter().flat_map(|it| &it.availability).map(|it| it.topic.clone()).collect()
        };
        let new_words = words(new);
        let is_renamed = |old: &Description| {
            let has_other_title =
                old.title.as_ref().zip(new.title.as_ref()).is_some_and(|(a, b)| a != b);
            has_other_title
                && (new.parent.is_none() || old.parent.is_none())
                && words(old).is_disjoint(&new_words)
                && !words(old).is_empty()
                && !new_words.is_empty()
        };
        let own = holding.devices.get(id).into_iter().flat_map(|it| &it.descriptions);
        let rivals = new_words.iter().filter(|_| new.usual_topic.is_some());
        let rivals =
            rivals.flat_map(|word| holding.availability.of(word)).filter(|other| *other != id);
        let replaced = rivals.filter_map(|other| holding.devices.get(other));
        let replaced =
            replaced.filter(|it| it.fact(|it| &it.usual_topic) == new.usual_topic.as_deref());
        let old =
            own.filter(|(_, old)| is_renamed(old)).chain(replaced.flat_map(|it| &it.descriptions));
        let emptied: Vec<(String, Description)> = old
            .map(|(topic, old)| {
                let device = old.device.clone();
                let login = old.login.clone();
                (
                    topic.clone(),
                    Description {
                        device,
                        login,
                        is_retained: old.is_retained,
                        ..Description::default()
                    },
                )
            })
            .collect();
        for (topic, empty) in emptied {
            // It is smaller than the description before it, so it meets no limit.
            _ = self.insert(owner, &topic, empty);
        }
    }

    /// Arranges a stale device, and returns the topics that it has begun to read.
    pub fn arrange(&mut self, key: &Key) -> Vec<String> {
        let Some(holding) = self.owners.get_mut(&key.0) else { return Vec::new() };
        let Some(device) = holding.devices.get_mut(&key.1) else { return Vec::new() };
        let before = device.topics();
        // A topic that several devices name speaks of the parent among them.
        let children = holding.children.0.get(&key.1);
        let is_child = |other: &String| children.is_some_and(|it| it.contains_key(other));
        let is_shared = |topic: &str| {
            holding.availability.of(topic).any(|other| *other != key.1 && !is_child(other))
        };
        device.arrange(&is_shared, &|topic| holding.availability.of(topic).any(is_child));
        let has_shared =
            device.entities().flat_map(|it| &it.availability).any(|it| is_shared(&it.topic));
        device.is_behind_gateway = has_shared || device.fact(|it| &it.parent).is_some();
        let after = device.topics();
        before.difference(&after).for_each(|topic| _ = self.readers.remove(topic, key));
        let new: Vec<String> = after.difference(&before).cloned().collect();
        new.iter().for_each(|topic| _ = self.readers.insert(&Arc::from(&**topic), key.clone()));
        new
    }

    pub fn drop_if_empty(&mut self, (owner, id): &Key) {
        let Some(holding) = self.owners.get_mut(owner) else { return };
        if holding.devices.get(id).is_some_and(|device| device.descriptions.is_empty()) {
            holding.devices.remove(id);
        }
        if holding.devices.is_empty() {
            self.owners.remove(owner);
        }
    }

    pub fn refuse(&mut self, owner: &str, topic: &str, why: String) {
        self.refused += 1;
        let topic = &topic[..topic.floor_char_boundary(DESCRIBED_TOPIC_BYTES_MAX)];
        self.pardon(owner, topic);
        let own: Vec<usize> =
            (0..self.refusals.len()).filter(|at| self.refusals[*at].owner == owner).collect();
        if own.len() >= REFUSALS_KEPT.0 {
            self.refusals.remove(own[0]);
        } else if self.refusals.len() >= REFUSALS_KEPT.1 {
            self.refusals.pop_front();
        }
        self.refusals.push_back(Refusal { owner: owner.to_owned(), topic: topic.to_owned(), why });
    }

    pub fn pardon(&mut self, owner: &str, topic: &str) {
        self.refusals.retain(|refusal| refusal.owner != owner || refusal.topic != topic);
    }

    /// The rows that are out of date. They count as saved from now on, unless `keeps` them for another write.
    pub fn rows(&mut self, count_max: usize, keeps: bool) -> Vec<Row> {
        let places: Vec<_> = self.unsaved.iter().take(count_max).cloned().collect();
        let row = |place @ (owner, topic): &(String, String)| {
            // The byte 0xff is in no name.
            let key = [DESCRIPTION_ROWS, owner.as_bytes(), &[0xff], topic.as_bytes()].concat();
            (
                key,
                self.description(owner, topic)
                    .filter(|_| !self.deleted.contains_key(place))
                    .map(encoded),
            )
        };
        let rows = places.iter().map(row).collect();
        places.iter().filter(|_| !keeps).for_each(|place| _ = self.unsaved.remove(place));
        rows
    }

    pub fn has_rows(&self) -> bool {
        !self.unsaved.is_empty()
    }

    pub fn restore(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        let mut parts =
            key.strip_prefix(DESCRIPTION_ROWS)?.split(|byte| *byte == 0xff).map(str::from_utf8);
        let owner = parts.next()?.ok()?;
        let topic = parts.next()?.ok()?;
        self.insert(owner, topic, minicbor::decode(value).ok()?).ok()?;
        self.unsaved.clear();
        self.unstamped.clear();
        Some(())
    }

    pub fn description(&self, owner: &str, topic: &str) -> Option<&Description> {
        let holding = self.owners.get(owner)?;
        holding.devices.get(&holding.places.get(topic)?.0)?.descriptions.get(topic)
    }

    fn check(
        &self,
        owner: &str,
        topic: &str,
        new: &Description,
        bytes: usize,
    ) -> Result<(), String> {
        let nothing = Holding::default();
        let holding = self.owners.get(owner).unwrap_or(&nothing);
        let more = bytes.saturating_sub(holding.places.get(topic).map_or(0, |(_, old)| *old));
        let device = holding.devices.get(&new.device);
        let others =
            device.into_iter().flat_map(|it| &it.descriptions).filter(|(at, _)| *at != topic);
        let topics: BTreeSet<&String> =
            others.flat_map(|(_, it)| it.topics()).chain(new.topics()).collect();
        let is_crowded = |topic: &String| {
            holding
                .data
                .of(topic)
                .filter(|id| **id != new.device)
                .nth(TOPIC_DEVICES_MAX - 1)
                .is_some()
        };
        let is_small = holding.bytes + more <= DESCRIPTIONS_BYTES_MAX >> 10;
        let room = if is_small { DESCRIPTIONS_BYTES_MAX } else { DESCRIPTIONS_BYTES_MAX / 4 * 3 };
        let limit = if topic.len() > DESCRIBED_TOPIC_BYTES_MAX {
            "its topic is too long (DESCRIBED_TOPIC_BYTES_MAX)"
        } else if device.is_none() && holding.devices.len() >= OWNER_DEVICES_MAX {
            "its owner has too many devices (OWNER_DEVICES_MAX)"
        } else if holding.bytes + more > OWNER_BYTES_MAX {
            "the descriptions of its owner are too large (OWNER_BYTES_MAX)"
        } else if more > 0 && self.bytes + more > room {
            "the descriptions of all owners are too large (DESCRIPTIONS_BYTES_MAX)"
        } else if topics.len() > DESCRIBED_TOPICS_MAX {
            "its device has too many topics (DESCRIBED_TOPICS_MAX)"
        } else if new.entities.iter().any(|it| !it.topic.is_empty() && is_crowded(&it.topic)) {
            "too many devices have their data on its topic (TOPIC_DEVICES_MAX)"
        } else {
            return new.check_topics();
        };
        Err(limit.to_owned())
    }

    /// Notes what a description names, and marks the devices whose name or presence may change with that.
    fn count(&mut self, owner: &str, topic: &str, description: &Description, change: isize) {
        let Some(holding) = self.owners.get_mut(owner) else { return };
        let id = &description.device;
        let mut stale = BTreeSet::from([id.clone()]);
        for entity in &description.entities {
            holding.data.count(&entity.topic, id, change);
            for one in &entity.availability {
                holding.availability.count(&one.topic, id, change);
                stale.extend(holding.availability.of(&one.topic).take(2).cloned());
            }
        }
        // Devices without a parent are the children of the empty id.
        holding.children.count(description.parent.as_deref().unwrap_or_default(), id, change);
        stale.extend(holding.children.of("").take(2).chain(&description.parent).cloned());
        self.stale.extend(stale.into_iter().map(|id| (owner.to_owned(), id)));
        if owner != UNKNOWN {
            self.unsaved.insert((owner.to_owned(), topic.to_owned()));
            self.unstamped.insert((owner.to_owned(), topic.to_owned()));
        }
    }
}

fn encoded(description: &Description) -> Vec<u8> {
    minicbor::to_vec(description).expect("a vector takes any bytes")
}
