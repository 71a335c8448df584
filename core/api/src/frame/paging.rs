//! The way in which new routes page.
//!
//! The query has `after` and `limit`. The answer has the list and `next`, which is null on the last page. A caller
//! passes `next` as `after`, and does not look into it.

/// Entries on a page when the query has no `limit`.
pub const PAGE_DEFAULT: usize = 100;

/// The page that a request asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Paging {
    /// The `next` of the previous page. `None`: the first page.
    pub after: Option<String>,
    pub limit: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page<T> {
    pub items: Vec<T>,
    pub next: Option<String>,
}

impl Paging {
    /// Checks the parameters of a query. The error is a message for the caller.
    pub fn new(after: Option<String>, limit: Option<usize>, max: usize) -> Result<Self, String> {
        match limit.unwrap_or(PAGE_DEFAULT.min(max)) {
            limit if (1..=max).contains(&limit) => Ok(Self { after, limit }),
            limit => Err(format!("limit is 1 to {max}, not {limit}")),
        }
    }

    /// Takes a page from the items behind `after`. Reads one item more, to see whether there is a next page.
    pub fn cut<T>(&self, mut rest: impl Iterator<Item = T>, key: fn(&T) -> String) -> Page<T> {
        let items: Vec<T> = rest.by_ref().take(self.limit).collect();
        let next = rest.next().and(items.last()).map(key);
        Page { items, next }
    }
}
