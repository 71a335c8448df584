//! The topics of a kind, such as `dev/{key}/data`.

use outpost_model::TopicFilter;
use outpost_model::topic::{check_name, pattern_matches};

const KEY: &str = "{key}";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pattern {
    text: String,
    filter: String,
    /// The level that is the key. A singleton has none, and its key is empty.
    level: Option<usize>,
}

impl Pattern {
    /// # Errors
    /// The cause, in words for the author of the program.
    pub fn new(text: &str, is_keyed: bool) -> Result<Self, String> {
        let level = text.split('/').position(|level| level == KEY);
        if text.matches(KEY).count() != usize::from(is_keyed) || level.is_some() != is_keyed {
            return Err(if is_keyed {
                format!("its topic {text:?} needs {KEY} as one whole level, as in dev/{KEY}/data")
            } else {
                format!("a singleton has no {KEY} in its topic {text:?}; use + there")
            });
        }
        let filter = text.replace(KEY, "+");
        match TopicFilter::new(filter.clone()) {
            Err(why) => Err(format!("its topic {text:?} {why}")),
            Ok(checked) if checked.share_group().is_some() => {
                Err(format!("its topic {text:?} needs no share group, because one node runs it"))
            }
            Ok(_) => Ok(Self { text: text.to_owned(), filter, level }),
        }
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn filter(&self) -> &str {
        &self.filter
    }

    pub fn is_singleton(&self) -> bool {
        self.level.is_none()
    }

    /// `None`: the topic is not one of this kind.
    pub fn key_of<'t>(&self, topic: &'t str) -> Option<&'t str> {
        let key = self.level.map_or(Some(""), |level| topic.split('/').nth(level));
        key.filter(|_| pattern_matches(&self.filter, topic))
    }

    /// The topic on which a key gets its messages.
    ///
    /// # Errors
    /// The cause, in words.
    pub fn topic_of(&self, key: &str) -> Result<String, String> {
        if key.contains(['/', '+', '#', '\0']) {
            return Err(format!("the key {key:?} is not one level of a topic"));
        }
        let topic = self.text.replace(KEY, key);
        match check_name(&topic) {
            Ok(()) => Ok(topic),
            Err(why) => Err(format!("the topic {topic:?} {why}; publish on one topic of the kind")),
        }
    }
}
