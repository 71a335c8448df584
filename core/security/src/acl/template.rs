//! A filter level with placeholders: `%c` for the client id, `%u` for the user name of the subject.

use outpost_model::Role;

use super::Subject;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Template(Vec<Part>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Text(Box<str>),
    ClientId,
    User,
}

/// A template with the ids of a subject filled in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Filled {
    Plain,
    /// The id is empty, contains `+`, `#` or `/`, or would begin a topic with `$`, and so would reach beyond one
    /// level. Such a level allows nothing and denies rather too much.
    Unfit,
    /// The subject has no such id: the rule does not apply.
    Nothing,
}

impl Template {
    /// `None` when there is no placeholder in `level`.
    pub(super) fn parse(level: &str) -> Option<Self> {
        let mut parts = Vec::new();
        let mut text = level;
        while let Some((at, part)) = first_placeholder(text) {
            if at > 0 {
                parts.push(Part::Text(text[..at].into()));
            }
            parts.push(part);
            text = &text[at + 2..];
        }
        if parts.is_empty() {
            return None;
        }
        if !text.is_empty() {
            parts.push(Part::Text(text.into()));
        }
        Some(Self(parts))
    }

    pub(super) fn fill(&self, who: &Subject, first_level: bool) -> Filled {
        for (place, part) in self.0.iter().enumerate() {
            let id: &str = match part {
                Part::Text(_) => continue,
                Part::ClientId
                    if who.user.is_none() && who.roles.iter().any(Role::is_unverified) =>
                {
                    return Filled::Nothing;
                }
                Part::ClientId => &who.client_id,
                Part::User => match &who.user {
                    Some(user) => user,
                    None => return Filled::Nothing,
                },
            };
            let begins_topic = first_level && place == 0;
            if id.is_empty()
                || id.bytes().any(|byte| matches!(byte, b'+' | b'#' | b'/' | 0))
                || (begins_topic && id.starts_with('$'))
            {
                return Filled::Unfit;
            }
        }
        Filled::Plain
    }

    /// Whether the filled template equals `level`.
    pub(super) fn is(&self, level: &str, who: &Subject) -> bool {
        let user = who.user.as_deref().unwrap_or_default();
        let is_in_short = |site: &outpost_model::SiteNames| {
            self.is_with(site.short(level), site.short(user), site.short(&who.client_id))
        };
        self.is_with(level, user, &who.client_id) || who.site.as_ref().is_some_and(is_in_short)
    }

    fn is_with(&self, level: &str, user: &str, client_id: &str) -> bool {
        let mut rest = level;
        for part in &self.0 {
            let text: &str = match part {
                Part::Text(text) => text,
                Part::ClientId => client_id,
                Part::User => user,
            };
            let Some(after) = rest.strip_prefix(text) else { return false };
            rest = after;
        }
        rest.is_empty()
    }
}

fn first_placeholder(text: &str) -> Option<(usize, Part)> {
    let client = text.find("%c").map(|at| (at, Part::ClientId));
    let user = text.find("%u").map(|at| (at, Part::User));
    match (client, user) {
        (Some(client), Some(user)) => Some(if client.0 < user.0 { client } else { user }),
        (client, user) => client.or(user),
    }
}
