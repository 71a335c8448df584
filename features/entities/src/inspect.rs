//! The rows of a kind as an operator sees them.

use outpost_keyed::{Rows, Unreadable, decode};

use crate::rows::{self, Held, KeyRow, NEVER, Summary, Table};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyView {
    pub key: String,
    /// As the program has written it.
    pub state: Option<Vec<u8>>,
    pub reminders: Vec<ReminderView>,
    pub parked: u64,
    /// The reason why a message is parked, or a reminder fails.
    pub cause: Option<String>,
    pub failures: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReminderView {
    pub name: String,
    /// `None`: it waits for an operator.
    pub due_in_ms: Option<u64>,
    pub period_ms: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AsideView {
    pub topic: String,
    pub payload: Vec<u8>,
    pub age_ms: u64,
    pub cause: String,
}

/// The first keys with a failure, and the oldest messages that are set aside.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Troubles {
    pub summary: Summary,
    pub keys: Vec<KeyView>,
    pub aside: Vec<AsideView>,
}

pub fn read_key(rows: &dyn Rows, key: &str, now_ms: u64) -> Result<Option<KeyView>, Unreadable> {
    let view = |row: KeyRow| {
        let reminder = |(name, it): (&String, &rows::Reminder)| ReminderView {
            name: name.clone(),
            due_in_ms: (it.next_ms() != NEVER).then(|| it.next_ms().saturating_sub(now_ms)),
            period_ms: it.period_ms,
        };
        KeyView {
            key: key.to_owned(),
            reminders: row.reminders.iter().map(reminder).collect(),
            parked: row.parked.as_ref().map_or(0, |parked| parked.next - parked.first),
            cause: row.trouble().map(|retry| retry.cause.clone()),
            failures: row.trouble().map_or(0, |retry| retry.failures),
            state: row.state.map(Vec::from),
        }
    };
    Ok(Table::new(rows).get(&rows::of_key(key))?.map(view))
}

/// The next keys behind `after`, in their order.
pub fn read_keys(
    rows: &dyn Rows,
    after: Option<&str>,
    limit: usize,
    now_ms: u64,
) -> Result<Vec<KeyView>, Unreadable> {
    let prefix = rows::of_key("");
    let from = after.map_or_default(|key| [rows::of_key(key), vec![0]].concat());
    let mut keys = Vec::new();
    for (row_key, _) in rows.scan(&prefix, &from, limit)? {
        keys.extend(read_key(rows, &String::from_utf8_lossy(&row_key[prefix.len()..]), now_ms)?);
    }
    Ok(keys)
}

pub fn read_troubles(rows: &dyn Rows, limit: usize, now_ms: u64) -> Result<Troubles, Unreadable> {
    let summary = Summary::read(rows)?;
    let mut troubles = Troubles { summary, ..Troubles::default() };
    for (row_key, _) in rows.scan(rows::TROUBLED, &[], limit)? {
        let key = String::from_utf8_lossy(&row_key[rows::TROUBLED.len()..]);
        troubles.keys.extend(read_key(rows, &key, now_ms)?.map(|it| KeyView { state: None, ..it }));
    }
    for (_, row) in rows.scan(rows::ASIDE, &rows::aside(summary.aside_first), limit)? {
        let Held { letter, accepted_ms, cause, .. } = decode("a message that is set aside", &row)?;
        let (topic, payload) = (letter.topic, letter.payload);
        let age_ms = now_ms.saturating_sub(accepted_ms);
        troubles.aside.push(AsideView { topic, payload, age_ms, cause: cause.unwrap_or_default() });
    }
    Ok(troubles)
}
