//! The names of devices at an alike site. The device that calls itself `door` at `shop-17` is `shop-17:door` everywhere else.

use std::borrow::Cow;
use std::sync::Arc;

use crate::share::THINGS;

/// Translates between the *short* names that the devices of a site use, and their *whole* names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SiteNames(Arc<str>);

impl SiteNames {
    pub fn new(site: &str) -> Self {
        Self(site.into())
    }

    pub fn site(&self) -> &str {
        &self.0
    }

    /// A name that lies in the site's default share already stays as it is.
    pub fn whole<'a>(&self, name: &'a str) -> Cow<'a, str> {
        if self.is_whole(name) { name.into() } else { format!("{}:{name}", self.0).into() }
    }

    pub fn is_whole(&self, name: &str) -> bool {
        name.strip_prefix(&*self.0).is_some_and(|rest| rest.starts_with([':', '-']))
    }

    /// A name without `SITE:` stays as it is.
    pub fn short<'a>(&self, name: &'a str) -> &'a str {
        let rest = name.strip_prefix(&*self.0).and_then(|rest| rest.strip_prefix(':'));
        rest.filter(|rest| !self.is_whole(rest)).unwrap_or(name)
    }

    /// A topic or filter with the whole name of its thing.
    pub fn whole_topic<'a>(&self, topic: &'a str) -> Cow<'a, str> {
        split(topic).map_or(topic.into(), |(thing, rest)| {
            format!("{THINGS}{}{rest}", self.whole(thing)).into()
        })
    }

    /// Undoes [`SiteNames::whole_topic`]. `None`: the thing is not of this site.
    pub fn short_topic<'a>(&self, topic: &'a str) -> Option<Cow<'a, str>> {
        let Some((thing, rest)) = split(topic) else { return Some(topic.into()) };
        self.is_whole(thing).then(|| format!("{THINGS}{}{rest}", self.short(thing)).into())
    }
}

/// The thing of a topic, and the rest with its `/`. A wildcard is no thing.
fn split(topic: &str) -> Option<(&str, &str)> {
    let rest = topic.strip_prefix(THINGS)?;
    Some(rest.split_at(rest.find('/').unwrap_or(rest.len())))
        .filter(|(thing, _)| !matches!(*thing, "" | "+" | "#"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_sees_the_things_of_its_site_by_their_short_names() {
        let names = SiteNames::new("shop-1");
        for (short, whole) in [
            ("$aws/things/door/shadow/get", "$aws/things/shop-1:door/shadow/get"),
            ("$aws/things/shop-12:door/#", "$aws/things/shop-1:shop-12:door/#"),
            ("$aws/things/shop-1-door/#", "$aws/things/shop-1-door/#"),
            ("$aws/things/+/jobs/notify", "$aws/things/+/jobs/notify"),
            ("$SYS/door", "$SYS/door"),
        ] {
            assert_eq!(names.whole_topic(short), whole);
            assert_eq!(names.short_topic(whole).as_deref(), Some(short));
        }
        assert_eq!(names.short_topic("$aws/things/door/shadow/get/accepted"), None);
        assert_eq!(names.short_topic("$aws/things/shop-12:door/shadow/get/accepted"), None);
        assert_eq!(names.short("shop-1:shop-1-door"), "shop-1:shop-1-door");
    }
}
