//! The subscriptions of one session, ordered by filter. Most sessions have one, which needs no list.

use std::sync::Arc;

use crate::cell::CellId;

/// A filter, share group included, and the cell of its subscriber.
type Entry = (Arc<str>, CellId);

#[derive(Debug)]
pub(crate) enum Subscriptions {
    One(Entry),
    /// Boxed, as most sessions have one subscription and none should pay for a list.
    #[allow(clippy::box_collection, reason = "one word instead of three in every session")]
    Many(Option<Box<Vec<Entry>>>),
}

impl Default for Subscriptions {
    fn default() -> Self {
        Self::Many(None)
    }
}

impl Subscriptions {
    pub(crate) fn len(&self) -> usize {
        self.as_slice().len()
    }

    pub(crate) fn iter(&self) -> std::slice::Iter<'_, Entry> {
        self.as_slice().iter()
    }

    pub(crate) fn get(&self, filter: &str) -> Option<CellId> {
        self.find(filter).ok().map(|index| self.as_slice()[index].1)
    }

    /// Adds a filter that is not there yet.
    pub(crate) fn insert(&mut self, filter: Arc<str>, cell: CellId) {
        let index = self.find(&filter).unwrap_or_else(|index| index);
        let new = (filter, cell);
        *self = match std::mem::take(self) {
            Self::Many(None) => Self::One(new),
            Self::One(old) => {
                let mut many = vec![old];
                many.insert(index, new);
                Self::Many(Some(Box::new(many)))
            }
            Self::Many(Some(mut many)) => {
                many.insert(index, new);
                Self::Many(Some(many))
            }
        };
    }

    pub(crate) fn remove(&mut self, filter: &str) -> Option<Entry> {
        let index = self.find(filter).ok()?;
        match std::mem::take(self) {
            Self::One(old) => Some(old),
            Self::Many(None) => None,
            Self::Many(Some(mut many)) => {
                let old = many.remove(index);
                if !many.is_empty() {
                    *self = Self::Many(Some(many));
                }
                Some(old)
            }
        }
    }

    fn find(&self, filter: &str) -> Result<usize, usize> {
        self.as_slice().binary_search_by(|(at, _)| (**at).cmp(filter))
    }

    fn as_slice(&self) -> &[Entry] {
        match self {
            Self::One(one) => std::slice::from_ref(one),
            Self::Many(many) => many.as_deref().map_or(&[], Vec::as_slice),
        }
    }
}

#[cfg(test)]
mod tests {
    use outpost_flow::RestartPolicy;

    use super::*;
    use crate::cell::Cells;

    #[test]
    fn filters_come_and_go_in_order() {
        let mut cells: Cells<u32, ()> = Cells::new(RestartPolicy::default());
        let mut all = Subscriptions::default();
        let ids: Vec<CellId> = (0..3).map(|_| cells.spawn(0)).collect();
        for (filter, cell) in ["b", "a/+", "c"].into_iter().zip(&ids) {
            assert_eq!(all.get(filter), None);
            all.insert(filter.into(), *cell);
        }
        assert_eq!(all.iter().map(|(f, _)| &**f).collect::<Vec<_>>(), ["a/+", "b", "c"]);
        for (left, filter) in [(2, "b"), (1, "a/+"), (0, "c")] {
            assert!(all.remove(filter).is_some() && all.remove(filter).is_none());
            assert_eq!(all.len(), left);
        }
    }

    #[test]
    fn one_subscription_costs_three_words() {
        assert_eq!(size_of::<Subscriptions>(), 24);
    }
}
