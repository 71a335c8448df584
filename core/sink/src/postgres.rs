//! Messages as rows of PostgreSQL. Their content is always a parameter, never a part of a statement.

use crate::Record;
use crate::address::is_word;

/// PostgreSQL cuts longer names.
const NAME_BYTES: usize = 63;

/// The quoted name of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table(String);

impl Table {
    /// `name` or `schema.name`.
    pub fn parse(text: &str) -> Option<Self> {
        let parts: Vec<_> = text.split('.').collect();
        let is_valid =
            parts.len() <= 2 && parts.iter().all(|part| is_word(part) && part.len() <= NAME_BYTES);
        is_valid.then(|| Self(format!("\"{}\"", parts.join("\".\""))))
    }

    pub fn quoted(&self) -> &str {
        &self.0
    }

    /// The key contains the time, as partitioned tables and TimescaleDB require.
    pub fn create(&self) -> String {
        format!(
            "CREATE TABLE IF NOT EXISTS {} (time timestamptz NOT NULL, node text NOT NULL, seq bigint NOT NULL, \
             topic text NOT NULL, client_id text, payload jsonb, raw bytea, PRIMARY KEY (time, node, seq))",
            self.0
        )
    }

    /// Its parameters are the node and the arrays of [`Columns`]. It fails on a table without the key.
    pub fn insert(&self) -> String {
        format!(
            "INSERT INTO {} (time, node, seq, topic, client_id, payload, raw) \
             SELECT timestamptz 'epoch' + ms * interval '1 millisecond', $1, seq, topic, client_id, payload::jsonb, raw \
             FROM unnest($2, $3, $4, $5, $6, $7) AS batch (ms, seq, topic, client_id, payload, raw) \
             ON CONFLICT (time, node, seq) DO NOTHING",
            self.0
        )
    }
}

#[derive(Debug, Default)]
pub struct Columns<'a> {
    pub wall_ms: Vec<i64>,
    pub seq: Vec<i64>,
    pub topic: Vec<&'a str>,
    pub client_id: Vec<Option<&'a str>>,
    pub payload: Vec<Option<&'a str>>,
    /// Payloads that `jsonb` cannot hold.
    pub raw: Vec<Option<&'a [u8]>>,
}

impl<'a> Columns<'a> {
    pub fn of(records: &'a [Record]) -> Self {
        let mut columns = Self::default();
        for record in records {
            let json = record.json().filter(|json| !json.replace(r"\\", "").contains(r"\u0000"));
            columns.wall_ms.push(record.wall_ms as i64);
            columns.seq.push(record.seq as i64);
            columns.topic.push(&record.topic);
            columns.client_id.push(record.client_id.as_deref());
            columns.payload.push(json);
            columns.raw.push(json.is_none().then_some(&record.payload));
        }
        columns
    }
}

/// Whether an SQLSTATE concerns a row: wrong data, a constraint, a view's check, a size, or a trigger's exception.
pub fn is_rejection(state: &str) -> bool {
    ["22", "23", "44", "54", "P0001"].iter().any(|class| state.starts_with(class))
}
