//! The steps of a push on one node.

use tracing::{info, warn};

use super::{State, lines, summary};
use crate::config::{Config, File, PUSHED_SECTIONS, PartChecks, Sources};
use crate::reload::candidate::Files;
use crate::reload::push::{self, Push, Report};
use crate::reload::{Parts, confirmation};

/// The part in the list of problems, and the place of issues in a push.
const NAME: &str = "pushed configuration";

/// The configuration for a start, with the last push that this node has accepted.
pub(super) fn restore(
    own: &Config,
    files: &[File],
    sources: &Sources,
    check: PartChecks,
) -> Option<(Config, File)> {
    let path = Some(push::copy_path(own)).filter(|path| path.exists())?;
    let copy = File::read(&path);
    match Config::load_files(files, Some(&copy), sources, check) {
        Ok(loaded) => {
            info!("config.pushed: {} come from {}", copy.sections().join(", "), path.display());
            Some((loaded.config, File { path: NAME.into(), ..copy }))
        }
        Err(error) => {
            warn!("starting without the {NAME}: {}", summary(&lines(&error)));
            None
        }
    }
}

impl State {
    /// Checks a push against this node before the cluster gets it.
    pub(in crate::reload) fn check_push(
        &self,
        text: Option<&str>,
        force: bool,
    ) -> Result<(), Vec<String>> {
        let pushed = text.map(|text| File::of_text(NAME, text));
        let sections = pushed.as_ref().map(File::sections);
        let files = self.running.files.config.clone();
        let next = self.running.successor(files, pushed, &self.sources, &mut Vec::new());
        let next = next.map_err(|error| lines(&error))?;
        if sections.as_ref().is_some_and(Vec::is_empty) {
            return Err(vec![format!("a push needs one of {}", PUSHED_SECTIONS.join(", "))]);
        }
        let dropped = sections.and_then(|new| {
            let old = self.status.disk.pushed.iter().find(|old| !new.contains(old))?;
            Some(format!("the previous push has {old}, which would return to each node's files"))
        });
        match dropped.or_else(|| confirmation::opened(&self.running.config, &next.snapshot.config))
        {
            Some(reason) if !force => Err(vec![format!("{reason}; confirm it with --force")]),
            _ => Ok(()),
        }
    }

    /// Applies the cluster's push to the accepted files, unless it is in force.
    pub(in crate::reload) fn follow_push(&mut self, push: Push, parts: &Parts) -> Report {
        let pushed = push.text.as_deref().map(|text| File::of_text(NAME, text));
        let mut error = None;
        if pushed != self.running.pushed {
            let next = self.candidate(self.running.files.config.clone(), pushed);
            let result = next.and_then(|next| self.accept(next, true, parts));
            parts.record("push", result.as_ref().ok());
            error = result.err().map(|errors| summary(&errors));
            if error.is_none() && self.status.error.is_some() {
                // Rejected files may be valid with this push.
                self.tried = Files::default();
            }
        }
        let problem = match &error {
            Some(error) => Some(format!("this node keeps its previous configuration: {error}")),
            None => self.save_copy(push.text.as_deref()).err(),
        };
        match problem {
            Some(cause) => parts.problems.set(NAME, cause),
            None => parts.problems.clear(NAME),
        }
        Report {
            id: push.id,
            error,
            restart: self.status.disk.restart.clone(),
            ..Report::default()
        }
    }

    fn save_copy(&self, text: Option<&str>) -> Result<(), String> {
        let path = push::copy_path(&self.running.config);
        if File::read(&path).bytes.ok().as_deref() == text.map(str::as_bytes) {
            return Ok(());
        }
        push::save_copy(&path, text).map_err(|cause| {
            format!("it is in force, but not saved in {}: {cause}", path.display())
        })
    }
}
