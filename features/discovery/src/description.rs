//! One message of a convention, in the form that all conventions share. The store keeps this form.

use minicbor::{Decode, Encode};
use outpost_health::Opened;
use outpost_model::TopicFilter;

use crate::template::Template;

/// Bytes of a topic in a description, and of the description's own topic. A description with a longer one is refused
/// (`outpost_fleet_descriptions_refused_total`).
pub const DESCRIBED_TOPIC_BYTES_MAX: usize = 512;

/// Bytes of an id, a title or a unit. A longer text is cut.
const TEXT_BYTES: usize = 128;

/// The client that has published a description. All sharers of a login are one owner, and so are all anonymous clients.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Login {
    #[n(0)]
    pub user: Option<String>,
    #[n(1)]
    pub client_id: String,
    #[n(2)]
    pub is_bridge: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Encode, Decode)]
pub(crate) struct Description {
    /// The id of the device among those of its owner.
    #[n(0)]
    pub device: String,
    #[n(1)]
    pub title: Option<String>,
    /// The id of the parent.
    #[n(2)]
    pub parent: Option<String>,
    /// The maker and the model.
    #[n(3)]
    pub model: Option<String>,
    #[n(4)]
    pub firmware: Option<String>,
    #[n(5)]
    pub sleeps: bool,
    #[n(6)]
    pub entities: Vec<Entity>,
    /// The names of values that the node cannot read.
    #[n(7)]
    pub unread: Vec<String>,
    /// The topic of those entities in the device's other descriptions whose topic is empty.
    #[n(8)]
    pub usual_topic: Option<String>,
    #[n(9)]
    pub login: Login,
    #[n(10)]
    pub is_retained: bool,
    /// Orders the versions of this description among members.
    #[cbor(n(11), default)]
    pub stamp_ms: u64,
}

/// A topic with data, at most one value in it, and the topics that say whether this value is available.
#[derive(Debug, Clone, Default, PartialEq, Encode, Decode)]
pub(crate) struct Entity {
    /// A filter.
    #[n(0)]
    pub topic: String,
    #[n(1)]
    pub field: Option<Field>,
    #[n(2)]
    pub availability: Vec<Availability>,
    #[n(3)]
    pub agreement: Agreement,
    #[n(4)]
    pub expire_after_s: Option<u32>,
}

/// A value of a device.
#[derive(Debug, Clone, Default, PartialEq, Encode, Decode)]
pub struct Field {
    /// The path below `reported`.
    #[n(0)]
    pub(crate) path: Vec<String>,
    /// The name that replaces a path which two fields of a device have.
    #[n(1)]
    pub(crate) id: String,
    #[n(2)]
    pub title: Option<String>,
    #[n(3)]
    pub unit: Option<String>,
    /// A device class of Home Assistant, such as `temperature`.
    #[n(4)]
    pub class: Option<String>,
    /// The value is about the device itself, as its signal is.
    #[n(5)]
    pub is_diagnostic: bool,
    #[n(6)]
    pub(crate) source: Source,
    /// For a flag: the value that means on.
    #[n(7)]
    pub(crate) on: Option<String>,
    /// The value that means off. `None`: any other one.
    #[n(8)]
    pub(crate) off: Option<String>,
    /// `None` in the descriptions that an earlier release has stored.
    #[n(9)]
    pub(crate) role: Option<Role>,
    /// A flag turns off after this time, because its device sends only that it is on.
    #[n(10)]
    pub(crate) off_delay_s: Option<u32>,
    /// Those of its entity: the time for which a value holds, and the place of its availability in the device.
    #[cbor(skip)]
    pub(crate) expire_after_s: Option<u32>,
    #[cbor(skip)]
    pub(crate) availability: Option<usize>,
    /// The value comes on a topic of availability, so its trouble is the loss of the device.
    #[cbor(skip)]
    pub(crate) is_presence: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub(crate) enum Role {
    /// The description says nothing more. The value may be that of an event, such as the angle by which a knob was turned.
    #[n(0)]
    Plain,
    /// A quantity that has a value at any time.
    #[n(1)]
    Measurement,
    /// Home Assistant leaves the value out until a person enables it.
    #[n(2)]
    Hidden,
}

#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub(crate) enum Source {
    #[n(0)]
    Template(#[n(0)] Template),
    /// A metric of Sparkplug, whose name is the id of the field.
    #[n(1)]
    Metric {
        #[n(0)]
        alias: Option<u64>,
        #[n(1)]
        datatype: u32,
    },
}

#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub(crate) struct Availability {
    #[n(0)]
    pub topic: String,
    #[n(1)]
    pub words: Words,
}

#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub(crate) enum Words {
    /// The template, and its results for online and for offline.
    #[n(0)]
    Pair(#[n(0)] Template, #[n(1)] String, #[n(2)] String),
    #[n(1)]
    Birth,
    #[n(2)]
    Death,
}

/// How the topics of availability decide together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub(crate) enum Agreement {
    #[default]
    #[n(0)]
    Latest,
    #[n(1)]
    All,
    #[n(2)]
    Any,
}

impl Default for Source {
    fn default() -> Self {
        Self::Template(Template::default())
    }
}

impl Login {
    pub fn of(client: Opened<'_>) -> Self {
        let user = client.user.map(str::to_owned);
        let client_id = client.client_id.to_owned();
        Self { user, client_id, is_bridge: client.is_bridge }
    }

    /// The last part of the names of its devices. No user has the name of another kind of owner.
    pub fn owner(&self) -> String {
        match self.user.as_deref() {
            _ if self.is_bridge => self.client_id.clone(),
            None => "anonymous".to_owned(),
            Some(user @ ("anonymous" | "")) => format!("~{user}"),
            Some(user) if user.starts_with(['$', '~']) => format!("~{user}"),
            Some(user) => user.to_owned(),
        }
    }
}

impl Description {
    pub fn topics(&self) -> impl Iterator<Item = &String> {
        let entities = self.entities.iter();
        let all =
            entities.flat_map(|it| it.availability.iter().map(|one| &one.topic).chain([&it.topic]));
        all.chain(&self.usual_topic).filter(|topic| !topic.is_empty())
    }

    /// Puts the mount point of the owner before each topic.
    pub fn mount(&mut self, prefix: &str) {
        for Entity { topic, availability, .. } in &mut self.entities {
            let topics = availability.iter_mut().map(|one| &mut one.topic).chain([topic]);
            topics.filter(|topic| !topic.is_empty()).for_each(|it| it.insert_str(0, prefix));
        }
        self.usual_topic.iter_mut().for_each(|topic| topic.insert_str(0, prefix));
    }

    /// A broad filter would take the messages of other clients off the fast path.
    pub fn check_topics(&self) -> Result<(), String> {
        for topic in self.topics() {
            if topic.len() > DESCRIBED_TOPIC_BYTES_MAX {
                return Err(format!(
                    "a topic has more than {DESCRIBED_TOPIC_BYTES_MAX} bytes (DESCRIBED_TOPIC_BYTES_MAX)"
                ));
            }
            if topic.starts_with('$') || topic.ends_with(['#', '+']) {
                return Err(format!("the topic {topic:?} begins with $ or ends with a wildcard"));
            }
            TopicFilter::new(topic.clone()).map_err(|why| format!("the topic {topic:?} {why}"))?;
        }
        Ok(())
    }
}

pub(crate) fn short(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES)].replace(char::is_control, " ")
}
