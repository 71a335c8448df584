//! Pushes that are addressed to sites. Each selector has a push of its own, and a site joins all that match it.

use outpost_api::config::Pushed;
use outpost_api::features::sites::SiteItem;
use outpost_sites::{Kind, PUSH_ROWS, Selector};
use serde::{Deserialize, Serialize};

use super::push::{self, PUSH_KEY, Push, Report};
use super::{PushError, Reloader};
use crate::config::{File, PUSHED_SECTIONS, Pushable};
use crate::registry::Registry;
use crate::sites;
use crate::system::{clock, random};

#[derive(Serialize, Deserialize)]
struct SitePush {
    id: String,
    text: String,
    pushed_wall_ms: u64,
}

impl Reloader {
    /// Gives the sections in `text` to the sites of each selector. `None` withdraws the pushes of these selectors.
    /// Only the form is checked here, because the rest depends on the files of each site.
    pub(crate) async fn push_to_sites(
        &self,
        text: Option<String>,
        selectors: &[String],
        force: bool,
    ) -> Result<Pushed, PushError> {
        let invalid = |why| PushError::Invalid(vec![why]);
        let selectors = sites::selectors(&self.leaves, selectors).map_err(invalid)?;
        let sections = text.as_deref().map(Pushable::sections_of).transpose();
        let sections = sections.map_err(PushError::Invalid)?;
        if sections.as_ref().is_some_and(Vec::is_empty) {
            return Err(invalid(format!("a push needs one of {}", PUSHED_SECTIONS.join(", "))));
        }
        let id = format!("{:016x}", random::random_u64());
        let row = text.map(|text| {
            let push = SitePush { id: id.clone(), text, pushed_wall_ms: clock::now().wall_ms };
            serde_json::to_vec(&push).expect("texts and a number")
        });
        let mut changes = Vec::new();
        for selector in &selectors {
            let (name, key) = (selector.as_str(), format!("{PUSH_ROWS}{}", selector.as_str()));
            self.check_successor(name, push::get(&self.registry, &key), sections.as_deref(), force)
                .map_err(invalid)?;
            let sites = if row.is_some() { std::slice::from_ref(selector) } else { &[] };
            changes.extend([Kind::Settings.change(name, &id, sites, &[]), (key, row.clone())]);
        }
        self.registry.replace(changes.into_iter().map(sites::change).collect()).await?;
        let mut warnings =
            sites::warnings(&self.leaves, if row.is_some() { &selectors } else { &[] });
        if sections.is_some_and(|all| all.iter().any(|section| section == "security")) {
            warnings.push("[security] of this push replaces all users and access rules in the files of each site".to_owned());
        }
        Ok(Pushed { push: id, warnings })
    }

    /// The selectors that have a push.
    pub(super) fn site_pushes(&self) -> Vec<String> {
        let pushes = stored(&self.registry).into_iter();
        pushes.map(|(selector, _)| selector.as_str().to_owned()).collect()
    }

    fn check_successor(
        &self,
        selector: &str,
        previous: Option<SitePush>,
        sections: Option<&[String]>,
        force: bool,
    ) -> Result<(), String> {
        match (previous, sections) {
            (None, None) => Err(format!(
                "--site {selector} has no push; these selectors have one: {}",
                Some(self.site_pushes().join(" "))
                    .filter(|all| !all.is_empty())
                    .unwrap_or("none".into())
            )),
            (Some(previous), Some(sections)) if !force => {
                let before = File::of_text("push", &previous.text).sections();
                before.iter().find(|old| !sections.contains(old)).map_or(Ok(()), |old| {
                    Err(format!(
                        "the previous push for {selector} has {old}, which would leave those sites; confirm it with --force"
                    ))
                })
            }
            _ => Ok(()),
        }
    }
}

/// At a leaf: the push to follow. A section comes from the narrowest selector that has it, and of equally narrow ones
/// from the latest push. A push that was made at the leaf itself comes last.
pub(super) fn joined(registry: &Registry) -> Push {
    let own = push::get::<Push>(registry, PUSH_KEY);
    let pushes = stored(registry);
    if pushes.is_empty() {
        return own.unwrap_or(Push { id: String::new(), text: None });
    }
    let own_text = own.as_ref().and_then(|own| own.text.as_deref());
    let texts = own_text.into_iter().chain(pushes.iter().map(|(_, push)| &*push.text));
    let ids = own.iter().map(|own| &*own.id).chain(pushes.iter().map(|(_, push)| &*push.id));
    Push { id: ids.collect::<Vec<_>>().join(" "), text: Some(join(texts)) }
}

/// At a leaf: the digest of the configuration in force, and the state of the pushes and files.
pub(crate) fn site_report(registry: &Registry, node: &str) -> (String, Vec<SiteItem>) {
    let report = push::get::<Report>(registry, &push::report_key(node)).unwrap_or_default();
    let applied = if report.restart.is_empty() { "applied" } else { "applied; needs a restart" };
    let followed = stored(registry).into_iter().filter(|(_, push)| report.id.contains(&push.id));
    let mut lacking = report.lacking.clone();
    // A lacking section is that of the strongest push that has it.
    let item = |(selector, push): (Selector, SitePush)| {
        let (sections, before) = (File::of_text("push", &push.text).sections(), lacking.len());
        lacking.retain(|section| !sections.contains(section));
        let error = report.error.clone().filter(|_| lacking.len() < before);
        SiteItem {
            kind: Kind::Settings.word().to_owned(),
            name: selector.as_str().to_owned(),
            revision: push.id,
            state: if error.is_some() { "rejected" } else { applied }.to_owned(),
            error,
            ..SiteItem::default()
        }
    };
    let mut items: Vec<_> = followed.rev().map(item).collect();
    items.reverse();
    // A site may also be unable to return to its own files.
    let withdrawal = report.error.as_ref().filter(|_| items.iter().all(|it| it.error.is_none()));
    let problem = |why: &String| outpost_sites::report::problem("configuration", why);
    items.extend(report.files_error.iter().chain(withdrawal).map(problem));
    (report.sha256, items)
}

/// The weakest first.
fn stored(registry: &Registry) -> Vec<(Selector, SitePush)> {
    let rows = registry.scan(PUSH_ROWS, None, usize::MAX).into_iter();
    let read = |(key, value): (String, bytes::Bytes)| {
        Some((Selector::parse(&key[PUSH_ROWS.len()..]).ok()?, serde_json::from_slice(&value).ok()?))
    };
    let mut pushes: Vec<(Selector, SitePush)> = rows.filter_map(read).collect();
    pushes.sort_unstable_by_key(|(one, push)| (one.rank(), push.pushed_wall_ms, one.clone()));
    pushes
}

/// Later sections replace earlier ones. A text that cannot be read is returned, so that the site reports the mistake.
fn join<'a>(texts: impl Iterator<Item = &'a str>) -> String {
    let mut sections = toml::Table::new();
    for text in texts {
        match text.parse::<toml::Table>() {
            Ok(table) => sections.extend(table),
            Err(_) => return text.to_owned(),
        }
    }
    sections.to_string()
}
