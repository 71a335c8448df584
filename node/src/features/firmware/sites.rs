//! Addresses releases to sites.

use outpost_release::catalog::TICKET_ROWS;
use outpost_release::{Digest, Release};
use outpost_sites::{Kind, Selector};

use super::Releases;
use crate::registry::Change;
use crate::sites;

impl Releases {
    /// The selectors of a release.
    pub(super) fn sites_of(&self, id: &str) -> Vec<String> {
        self.registry.read(|table| {
            let address = Kind::Release.address(table, id).into_iter();
            address.flat_map(|one| one.selectors().map(str::to_owned)).collect()
        })
    }
}

/// Without selectors, the release leaves all sites.
pub(super) fn address(release: &Release, selectors: &[Selector]) -> Change {
    let needs: Vec<_> = release.files.iter().map(|file| rows_of(file.sha256)).collect();
    sites::change(Kind::Release.change(&release.id(), "", selectors, &needs))
}

/// The prefix of a file's rows. A leaf that gets those rows may have the file.
pub(super) fn rows_of(file: Digest) -> String {
    format!("{TICKET_ROWS}{file}/")
}
