//! The values of a device go along when the device moves to another member, with what is known of their pace.
//!
//! Otherwise no value of a device behind a load balancer would become regular, and a probe could vanish without an alarm.

use minicbor::{Decode, Encode};
use serde_json::{Map, Value};

use crate::marks::Mark;
use crate::mirror::{age, time_of};
use crate::quality::each_value_mut;
use crate::values::overlay;
use crate::{Health, Id, Ms, NEVER, Second};

#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct MovedValues {
    #[n(0)]
    json: String,
    #[n(1)]
    marks: Vec<MovedMark>,
}

#[derive(Debug, Clone, Encode, Decode)]
struct MovedMark {
    #[n(0)]
    mark: Mark,
    /// The ages of the last good value, and of the last absence.
    #[n(1)]
    ages_ms: [Option<u64>; 2],
    #[n(2)]
    topic: u16,
}

impl Health {
    pub(crate) fn values_to_move(&self, id: Id) -> Option<MovedValues> {
        let values = &self.sensors.get(&id)?.values;
        let json = String::from_utf8(values.to_vec()).ok().filter(|it| !it.is_empty())?;
        let age_ms = |at: Second| age(if at == Second::NEVER { NEVER } else { at.ms() }, self.now);
        let moved = |mark: &Mark| MovedMark {
            mark: *mark,
            ages_ms: [mark.at, mark.missed_at].map(age_ms),
            topic: mark.topic,
        };
        Some(MovedValues { json, marks: self.marks_of(id).iter().map(moved).collect() })
    }

    /// Puts the values of the former judge before those that have come here. `heard` is the last message here.
    pub(crate) fn continue_values(
        &mut self,
        id: Id,
        moved: MovedValues,
        came: Ms,
        heard: Option<Ms>,
    ) {
        let Ok(mut values) = serde_json::from_str::<Map<String, Value>>(&moved.json) else {
            return;
        };
        let time = |age_ms: Option<u64>| {
            age_ms.map_or(Second::NEVER, |_| Second::of(time_of(age_ms, came)))
        };
        let restore = |MovedMark { mut mark, ages_ms, topic }| {
            [mark.at, mark.missed_at] = ages_ms.map(time);
            mark.topic = topic;
            (mark.key, mark)
        };
        let mut marks: std::collections::BTreeMap<u32, Mark> =
            moved.marks.into_iter().map(restore).collect();
        let heard = heard.map(Second::of);
        let steady_after_ms = self.settings.steady_after_ms;
        let mut news = self.values_of(id).unwrap_or_default();
        each_value_mut(&mut news, 0, &[], &mut |key, value| {
            let Some(own) = self.mark_of(id, key) else { return };
            let mark = marks.entry(key).or_insert_with(|| Mark::new(key));
            if !mark.follow_with(own, value, heard, steady_after_ms) {
                *value = Value::Null;
            }
        });
        for mark in marks.values_mut().filter(|mark| self.mark_of(id, mark.key).is_none()) {
            heard.into_iter().for_each(|at| _ = mark.take_absence(at));
        }
        overlay(&mut values, &news);
        self.keep_values(id, serde_json::to_vec(&values).unwrap_or_default());
        self.keep_marks(id, marks.into_values().collect());
        self.prune_marks(id, &values);
        self.unchecked.extend(heard.map(|_| id));
    }
}
