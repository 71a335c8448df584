//! Refuses a share that a member or the site's gateway cannot read. Such a member would lose the leaf with its next start, and such a
//! gateway would lose its link.

use outpost_model::share::FEW_THINGS;
use outpost_sites::report;

use super::admin::{LeafAdmin, Refusal};
use super::members::Survey;
use crate::leaves::Leaf;

impl LeafAdmin {
    pub(super) async fn check_readers(&self, leaves: &[Leaf]) -> Result<(), Refusal> {
        let excepts = |leaf: &Leaf| leaf.share.excepted_things().next().is_some();
        if !leaves.iter().any(|leaf| excepts(leaf) || leaf.share.is_large()) {
            return Ok(());
        }
        let survey = self.survey().await;
        for leaf in leaves {
            if excepts(leaf) {
                self.check_exceptions(&survey, leaf)?;
            }
            if leaf.share.is_large() {
                self.check_large(&survey, leaf)?;
            }
        }
        Ok(())
    }

    fn check_exceptions(&self, survey: &Survey, leaf: &Leaf) -> Result<(), Refusal> {
        let mut older = survey.of_release_0_1();
        older.extend((self.has_linked(leaf) && !self.can_move(leaf)).then_some(&*leaf.name));
        if older.is_empty() {
            return Ok(());
        }
        Err(Refusal::Conflict(format!(
            "the share of {} would except a thing, which release 0.1 cannot read; first upgrade {}",
            leaf.name,
            older.join(", ")
        )))
    }

    /// A gateway that has never linked is checked when it joins or links.
    fn check_large(&self, survey: &Survey, leaf: &Leaf) -> Result<(), Refusal> {
        let name = &leaf.name;
        let older = survey.answers.iter().filter(|about| !about.reads_large_share);
        let mut older: Vec<&str> = older.map(|about| about.name.as_str()).collect();
        let mut unknown: Vec<&str> = Vec::new();
        // All members have answered for the first large share, so a later cut blocks no change.
        if !self.leaves.all().values().any(|leaf| leaf.share.is_large()) {
            unknown.extend(survey.older.iter().chain(&survey.away).map(String::as_str));
        }
        if self.leaves.get(name).is_some_and(|it| !it.share.is_large() && self.has_linked(&it)) {
            match self.registry.get(&report::key(name)) {
                Some(row) if report::decode(&row).reads_large_share => {}
                Some(_) => older.push(name),
                None => unknown.push(name),
            }
        }
        let remedy = if !older.is_empty() {
            format!("first upgrade {}", older.join(", "))
        } else if !unknown.is_empty() {
            format!(
                "the release of {} is unknown, so try again after the next link",
                unknown.join(", ")
            )
        } else {
            return Ok(());
        };
        let count = leaf.share.things().len();
        Err(Refusal::Conflict(format!(
            "`things` of {name} would have {count} entries, and release 0.2.0 reads {FEW_THINGS}; {remedy}"
        )))
    }
}
