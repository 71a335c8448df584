//! Topic aliases towards a client (MQTT 5, §3.3.2.3.4).
//!
//! The client sets the size of the table. A full table replaces a topic that was not used for a round (second
//! chance), so that frequent topics stay and single messages pass through.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Alias {
    /// The name alone: no alias is free.
    None,
    /// The name with a new alias, valid once the packet is written: [`SentAliases::set`].
    New(u16),
    /// The alias alone.
    Known(u16),
}

/// A name must be longer than the property that replaces it.
const NAME_BYTES_MIN: usize = 4;

/// The aliases of one connection; they end with it (MQTT-3.3.2-7).
#[derive(Debug, Clone)]
pub struct SentAliases {
    max: u16,
    /// Position of the search for a replaceable entry.
    hand: u16,
    topics: Vec<(Box<str>, bool)>,
}

impl SentAliases {
    /// For a client that accepts `max` aliases; `None` when it accepts none. Allocates with the first alias.
    pub fn new(max: u16) -> Option<Self> {
        (max > 0).then_some(Self { max, hand: 0, topics: Vec::new() })
    }

    pub fn find(&mut self, topic: &str) -> Alias {
        if topic.len() < NAME_BYTES_MIN {
            return Alias::None;
        }
        let known = self.topics.iter_mut().enumerate().find(|(_, (name, _))| **name == *topic);
        if let Some((index, (_, used))) = known {
            *used = true;
            return Alias::Known(index as u16 + 1);
        }
        if self.topics.len() < usize::from(self.max) {
            return Alias::New(self.topics.len() as u16 + 1);
        }
        let index = self.hand;
        self.hand = (self.hand + 1) % self.max;
        let used = &mut self.topics[usize::from(index)].1;
        if std::mem::take(used) { Alias::None } else { Alias::New(index + 1) }
    }

    pub fn set(&mut self, alias: u16, topic: &str) {
        let index = usize::from(alias.saturating_sub(1));
        // Copied, so that the topic does not keep its packet in memory.
        let entry = (Box::from(topic), true);
        if index < self.topics.len() {
            self.topics[index] = entry;
        } else if index < usize::from(self.max) {
            self.topics.push(entry);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn send(aliases: &mut SentAliases, topic: &str) -> Alias {
        let alias = aliases.find(topic);
        if let Alias::New(number) = alias {
            aliases.set(number, topic);
        }
        alias
    }

    #[test]
    fn a_client_that_says_0_gets_none_3_1_2_11_5() {
        assert!(SentAliases::new(0).is_none());
    }

    #[test]
    fn the_first_message_sets_it_and_the_next_ones_use_it() {
        let mut aliases = SentAliases::new(2).expect("not 0");
        assert_eq!(send(&mut aliases, "plant/1"), Alias::New(1));
        assert_eq!(send(&mut aliases, "plant/1"), Alias::Known(1));
        assert_eq!(send(&mut aliases, "plant/2"), Alias::New(2));
        assert_eq!(send(&mut aliases, "t"), Alias::None, "longer with an alias than without");
        assert_eq!(send(&mut aliases, "plant/1"), Alias::Known(1));
    }

    #[test]
    fn an_alias_that_was_not_sent_stays_unknown() {
        let mut aliases = SentAliases::new(1).expect("not 0");
        assert_eq!(aliases.find("plant/1"), Alias::New(1));
        assert_eq!(aliases.find("plant/1"), Alias::New(1));
    }

    #[test]
    fn never_more_than_the_client_keeps_and_the_hot_one_stays() {
        let mut aliases = SentAliases::new(2).expect("not 0");
        send(&mut aliases, "plant/hot");
        for n in 0..1_000 {
            assert_eq!(send(&mut aliases, "plant/hot"), Alias::Known(1));
            let Alias::New(1) = send(&mut aliases, &format!("cold/{n}")) else { continue };
            panic!("a topic of one message took the place of the hot one");
        }
        assert_eq!(aliases.topics.len(), 2);
    }
}
