//! The address of the documentation, for messages that point to a page.

/// The folder or URL with the content of `docs/`. `OUTPOST_DOCS_URL` sets it at build time; the default is the copy
/// that the packages install.
pub const BASE: &str = match option_env!("OUTPOST_DOCS_URL") {
    Some(base) if !base.is_empty() => base,
    _ => "/usr/share/doc/outpost/docs",
};

/// The address of a page, given its path below `docs/`.
pub fn url(page: &str) -> String {
    format!("{}/{page}", BASE.trim_end_matches('/'))
}
