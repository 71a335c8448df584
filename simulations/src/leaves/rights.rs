//! The shares of a run, as plain text. The judges match names against this text, and never ask the shipped share type.
//!
//! | names | direction |
//! |---|---|
//! | `SITE/…`, `jobs/SITE/…`, `yard/SITE/…`, things `SITE-…` | up |
//! | `cmd/SITE/…`, `all/…`, `alarm` | down |
//! | `mail/TO/FROM/…` | up at `FROM`, down at `TO` |
//! | `chat/SITE/…` | up at `SITE`, down at all sites, also at `SITE` |
//! | `extra/SITE/…`, `news/…`, things `extra-SITE-…` | up, down and both, while the share is wide |
//! | `secret…`, `local…` | in no share |

use outpost_model::Share;
use outpost_model::topic::pattern_matches;

/// The name of the leaf that is stolen. Its share has no mail, chat or jobs, which the judges could no longer trust.
pub const STOLEN_SITE: &str = "kiosk";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rights {
    pub up: Vec<String>,
    pub down: Vec<String>,
    /// Each ends with `*`.
    pub things: Vec<String>,
}

impl Rights {
    pub fn of(site: &str, is_wide: bool) -> Self {
        let mut up = vec![format!("{site}/#")];
        let mut down = vec![format!("cmd/{site}/#"), "all/#".to_owned()];
        let mut things = vec![format!("{site}-*")];
        if site != STOLEN_SITE {
            up.extend([
                format!("jobs/{site}/#"),
                format!("yard/{site}/#"),
                format!("mail/+/{site}/#"),
                format!("chat/{site}/#"),
            ]);
            down.extend([format!("mail/{site}/#"), "chat/#".to_owned(), "alarm".to_owned()]);
        }
        if is_wide {
            up.push(format!("extra/{site}/#"));
            down.push("news/#".to_owned());
            things.push(format!("extra-{site}-*"));
        }
        Self::new(up, down, things)
    }

    pub fn everything() -> Self {
        Self::new(vec!["#".into()], vec!["#".into()], vec!["*".into()])
    }

    pub fn from_share(share: &Share) -> Self {
        Self::new(share.up().to_vec(), share.down().to_vec(), share.things().to_vec())
    }

    fn new(mut up: Vec<String>, mut down: Vec<String>, mut things: Vec<String>) -> Self {
        [&mut up, &mut down, &mut things].into_iter().for_each(|list| list.sort_unstable());
        Self { up, down, things }
    }

    pub fn share(&self) -> Share {
        Share::new(self.up.clone(), self.down.clone(), self.things.clone()).expect("valid patterns")
    }

    pub fn sends(&self, topic: &str) -> bool {
        self.up.iter().any(|filter| pattern_matches(filter, topic))
    }

    pub fn receives(&self, topic: &str) -> bool {
        self.down.iter().any(|filter| pattern_matches(filter, topic))
    }

    /// Whether the leaf has a copy of the retained message on a topic.
    pub fn retains(&self, topic: &str) -> bool {
        self.sends(topic) || self.receives(topic)
    }

    pub fn has_thing(&self, thing: &str) -> bool {
        self.things.iter().any(|things| thing.starts_with(things.trim_end_matches('*')))
    }
}
