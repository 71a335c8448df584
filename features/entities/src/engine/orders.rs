//! The orders of an operator. A long one takes several turns.

use outpost_keyed::{Unreadable, decode};

use super::{Engine, TURN_BYTES, Turn};
use crate::rows::{self, Held};

/// Rows that an order reads in one turn.
const ORDER_ROWS: usize = 128;

/// `None` stands for all keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Order {
    /// Tries the parked messages and the failing reminders now, and parks the messages that are set aside behind them.
    Retry(Option<String>),
    /// Deletes the messages that are set aside.
    Discard(Option<String>),
    /// Deletes the state and the reminders of a key. Its parked messages start the key anew.
    Delete(String),
}

#[derive(Debug)]
pub(super) struct Open {
    id: u64,
    order: Order,
    /// The troubled keys go on from this row. `None`: they are done.
    troubled_from: Option<Vec<u8>>,
    /// The numbers of the messages that were set aside when the order came.
    aside: std::ops::Range<u64>,
    count: u64,
}

impl Engine {
    /// The [`Work`](super::Work) of a later turn has the result under this id.
    pub fn add_order(&mut self, id: u64, order: Order) {
        let troubled_from = matches!(order, Order::Retry(None)).then(Vec::new);
        let aside = self.summary.aside_first..self.summary.aside_next;
        self.orders.push_back(Open { id, order, troubled_from, aside, count: 0 });
    }

    pub fn has_orders(&self) -> bool {
        !self.orders.is_empty()
    }
}

impl Turn<'_> {
    pub(super) fn carry_out_order(&mut self) -> Result<(), Unreadable> {
        let Some(mut open) = self.engine.orders.pop_front() else { return Ok(()) };
        if let Some(from) = open.troubled_from.take() {
            let page = self.table.rows.scan(rows::TROUBLED, &from, ORDER_ROWS)?;
            for (row_key, _) in &page {
                let key = String::from_utf8_lossy(&row_key[rows::TROUBLED.len()..]);
                open.count += self.retry_now(&key)?;
            }
            open.troubled_from = page.last().map(|(last, _)| [last, &[0][..]].concat());
        } else if let Order::Delete(key) = &open.order {
            let mut loaded = self.load(key)?;
            open.count = loaded.is_stored.into();
            loaded.change().state = None;
            loaded.row.reminders.clear();
            self.store(loaded);
            self.retry_now(key)?;
            self.engine.summary.is_started = false;
            open.aside = 0..0;
        } else {
            self.go_through_aside(&mut open)?;
        }
        if open.troubled_from.is_some() || !open.aside.is_empty() {
            self.engine.orders.push_front(open);
            return Ok(());
        }
        match &open.order {
            Order::Retry(Some(key)) => open.count = open.count.max(self.retry_now(key)?),
            Order::Discard(None) => self.engine.summary.aside_dropped = 0,
            _ => {}
        }
        self.work.orders.push((open.id, open.count));
        Ok(())
    }

    /// Returns the number of messages and reminders.
    fn retry_now(&mut self, key: &str) -> Result<u64, Unreadable> {
        let mut loaded = self.load(key)?;
        let row = loaded.change();
        let mut count = 0;
        let parked = row.parked.as_mut().map(|it| (it.next - it.first, &mut it.retry));
        let failing = row.reminders.values_mut().filter_map(|it| Some((1, it.retry.as_mut()?)));
        for (more, retry) in failing.chain(parked) {
            count += more;
            retry.due_ms = self.moment.now_ms;
            retry.failures = 0;
        }
        self.store(loaded);
        Ok(count)
    }

    fn go_through_aside(&mut self, open: &mut Open) -> Result<(), Unreadable> {
        let (Order::Retry(wanted) | Order::Discard(wanted)) = &open.order else { return Ok(()) };
        let page = self.table.rows.scan(rows::ASIDE, &rows::aside(open.aside.start), ORDER_ROWS)?;
        let is_last = page.len() < ORDER_ROWS;
        for (row_key, row) in page {
            let number = row_key.last_chunk().copied().map_or(u64::MAX, u64::from_be_bytes);
            if number >= open.aside.end || !self.has_room(TURN_BYTES) {
                open.aside.start = number;
                return Ok(());
            }
            open.aside.start = number + 1;
            let held: Held = decode("a message that is set aside", &row)?;
            let key = self.key_of(&held.letter).ok().map(str::to_owned);
            let is_gone = number < self.engine.summary.aside_first;
            if is_gone || (wanted.is_some() && *wanted != key) {
                continue;
            }
            if matches!(open.order, Order::Discard(_)) {
                self.take_aside(number, &held);
                open.count += 1;
            } else if let Some(key) = key {
                self.take_aside(number, &held);
                open.count += 1;
                let why = held.cause.clone().unwrap_or_default();
                let mut loaded = self.load(&key)?;
                self.hold_up(&mut loaded, Held { cause: None, ..held }, why)?;
                self.store(loaded);
            }
        }
        if is_last {
            open.aside = 0..0;
        }
        Ok(())
    }
}
