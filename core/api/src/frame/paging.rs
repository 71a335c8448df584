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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_page_has_no_next_even_when_it_is_full() {
        let paging = Paging::new(None, Some(2), 10).unwrap();
        let cut = |items: std::ops::Range<u8>| paging.cut(items, u8::to_string);
        assert_eq!(cut(1..4), Page { items: vec![1, 2], next: Some("2".to_owned()) });
        assert_eq!(cut(3..5), Page { items: vec![3, 4], next: None });
    }

    #[test]
    fn a_limit_outside_its_range_is_refused() {
        assert_eq!(Paging::new(None, None, 1_000).unwrap().limit, PAGE_DEFAULT);
        assert_eq!(Paging::new(None, Some(0), 10), Err("limit is 1 to 10, not 0".to_owned()));
        assert!(Paging::new(None, Some(11), 10).is_err());
    }
}
