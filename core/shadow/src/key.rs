//! Names of shadows, and their AWS topics.

use std::borrow::Cow;

/// The longest thing name AWS IoT allows.
pub const THING_BYTES_MAX: usize = 128;
/// The longest shadow name AWS IoT allows.
pub const NAME_BYTES_MAX: usize = 64;

/// The beginning of a [spelled](ShadowKey::spelled) thing name.
const SPELLED: &str = "_:_:";

/// One shadow: a thing's classic shadow, or one of its named ones.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShadowKey {
    /// The thing, 1 to 128 of `[a-zA-Z0-9:_.@-]`. AWS IoT allows no `.` and `@`.
    pub thing: String,
    /// `None` is the classic shadow; else 1 to 64 of `[$a-zA-Z0-9:_-]`.
    pub name: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RequestKind {
    Get,
    Update,
    Delete,
}

impl RequestKind {
    /// The word in topics.
    pub fn word(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Update => "update",
            Self::Delete => "delete",
        }
    }
}

/// Parses a request topic: `$aws/things/T/shadow[/name/N]/{get|update|delete}` only. The names are not checked here,
/// so that an invalid one gets the service's error message.
pub fn parse_topic(topic: &str) -> Option<(ShadowKey, RequestKind)> {
    let rest = topic.strip_prefix("$aws/things/")?;
    let (thing, rest) = rest.split_once("/shadow/")?;
    let (name, kind) = match rest.strip_prefix("name/") {
        Some(named) => {
            let (name, kind) = named.split_once('/')?;
            (Some(name.to_owned()), kind)
        }
        None => (None, rest),
    };
    let kind = [RequestKind::Get, RequestKind::Update, RequestKind::Delete]
        .into_iter()
        .find(|v| v.word() == kind)?;
    Some((ShadowKey { thing: thing.to_owned(), name }, kind))
}

impl ShadowKey {
    pub fn classic(thing: &str) -> Self {
        Self { thing: thing.to_owned(), name: None }
    }

    pub fn named(thing: &str, name: &str) -> Self {
        Self { thing: thing.to_owned(), name: Some(name.to_owned()) }
    }

    pub fn is_valid(&self) -> bool {
        self.wrong_name().is_none()
    }

    pub fn wrong_name(&self) -> Option<&'static str> {
        if !is_name(&self.thing, THING_BYTES_MAX, ".@") {
            Some("Invalid thing name: it has 1 to 128 of a-z A-Z 0-9 : _ - . @")
        } else if self.spelled().len() > THING_BYTES_MAX {
            Some(
                "Invalid thing name: with . or @ it has 124 characters at most, and each . @ : counts twice",
            )
        } else if self.thing.starts_with('.') || unspelled(&self.thing).is_some() {
            Some("Invalid thing name: it begins with . or with _:_:")
        } else if self.name.as_deref().is_some_and(|name| !is_name(name, NAME_BYTES_MAX, "$")) {
            Some("Invalid shadow name: it has 1 to 64 of $ a-z A-Z 0-9 : _ -")
        } else {
            None
        }
    }

    /// A topic of this shadow, for example `topic("update/accepted")`.
    pub fn topic(&self, tail: &str) -> String {
        match &self.name {
            None => ["$aws/things/", &self.thing, "/shadow/", tail].concat(),
            Some(name) => ["$aws/things/", &self.thing, "/shadow/name/", name, "/", tail].concat(),
        }
    }

    /// The thing as it stands in rows, frames and hashes. These formats have no `.` and no `@` in a name, so `a.b@c` is spelled
    /// `_:_:a:db:ac`.
    pub(crate) fn spelled(&self) -> Cow<'_, str> {
        if !self.thing.contains(['.', '@']) {
            return Cow::Borrowed(&self.thing);
        }
        let body = self.thing.replace(':', "::").replace('.', ":d").replace('@', ":a");
        Cow::Owned(format!("{SPELLED}{body}"))
    }

    /// The key of a [spelled](Self::spelled) thing. `None`: the names are invalid.
    pub(crate) fn from_spelled(thing: String, name: Option<String>) -> Option<Self> {
        Some(Self { thing: unspelled(&thing).unwrap_or(thing), name }).filter(Self::is_valid)
    }

    /// The name in AWS error messages.
    pub(crate) fn aws_name(&self) -> String {
        match &self.name {
            None => self.thing.clone(),
            Some(name) => format!("{}~{name}", self.thing),
        }
    }
}

/// `None`: the text is not the spelling of another name.
fn unspelled(text: &str) -> Option<String> {
    let mut rest = text.strip_prefix(SPELLED)?.chars();
    let mut thing = String::new();
    while let Some(next) = rest.next() {
        thing.push(match (next == ':').then(|| rest.next()) {
            None if next == '.' || next == '@' => return None,
            None => next,
            Some(Some(':')) => ':',
            Some(Some('d')) => '.',
            Some(Some('a')) => '@',
            Some(_) => return None,
        });
    }
    (thing.contains(['.', '@']) && !thing.starts_with('.')).then_some(thing)
}

fn is_name(text: &str, max: usize, more: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || ":_-".contains(c) || more.contains(c);
    (1..=max).contains(&text.len()) && text.chars().all(allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_topics_are_read_and_others_are_not() {
        assert_eq!(
            parse_topic("$aws/things/lamp/shadow/get"),
            Some((ShadowKey::classic("lamp"), RequestKind::Get))
        );
        let named = parse_topic("$aws/things/lamp/shadow/name/cfg-1/update");
        assert_eq!(named, Some((ShadowKey::named("lamp", "cfg-1"), RequestKind::Update)));
        for other in [
            "$aws/things/lamp/shadow/update/accepted",
            "$aws/things/lamp/shadow/name/cfg/update/delta",
            "$aws/things/lamp/shadow/name/update",
            "aws/things/lamp/shadow/get",
            "$aws/things/lamp/shadow/put",
        ] {
            assert_eq!(parse_topic(other), None, "{other}");
        }
    }

    #[test]
    fn names_that_are_not_allowed_are_named() {
        for (topic, wrong) in [
            ("$aws/things//shadow/get", "thing"),
            ("$aws/things/a b/shadow/get", "thing"),
            ("$aws/things/a/b/shadow/get", "thing"),
            ("$aws/things/$a/shadow/get", "thing"),
            ("$aws/things/a/shadow/name/b.c/get", "shadow"),
        ] {
            let (key, _) = parse_topic(topic).expect("the shape of a request");
            let why = key.wrong_name().expect("a wrong name");
            assert!(why.starts_with(&format!("Invalid {wrong} name")), "{topic}: {why}");
        }
        assert!(!ShadowKey::classic(&"t".repeat(129)).is_valid());
        assert!(!ShadowKey::named("t", &"n".repeat(65)).is_valid());
        assert!(ShadowKey::named(&"t".repeat(128), &"n".repeat(64)).is_valid());
    }

    #[test]
    fn a_dot_and_an_at_are_spelled_as_stored_rows_have_them() {
        for thing in ["a.b@c", "urn:dev:a.d", "@", "_:_:a:db.", "_:_:x", "a:d", &"a.".repeat(41)] {
            let key = ShadowKey::named(thing, "lwm2m");
            let spelled = key.spelled().into_owned();
            assert!(is_name(&spelled, THING_BYTES_MAX, ""), "{spelled}");
            assert_eq!(ShadowKey::from_spelled(spelled, key.name.clone()), Some(key));
        }
        assert_eq!(ShadowKey::classic("a.b@c").spelled(), "_:_:a:db:ac");
        for wrong in ["_:_:a:db:ac", ".", "..", &"a.".repeat(42)] {
            assert!(!ShadowKey::classic(wrong).is_valid(), "{wrong}");
        }
    }

    #[test]
    fn a_topic_of_a_key_is_read_back() {
        for key in [ShadowKey::classic("t"), ShadowKey::named("t", "$n")] {
            assert_eq!(parse_topic(&key.topic("delete")), Some((key, RequestKind::Delete)));
        }
    }
}
