//! The test kit, and with it the rules of a step.

use std::collections::BTreeMap;
use std::time::Duration;

use outpost::{AskError, BoxError, Entity, Kind, Step, TestKit};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{COUNTER, Counter, Order};

#[test]
fn a_failed_step_leaves_nothing_and_holds_up_only_its_key() {
    let mut kit = TestKit::new().add(COUNTER);
    for order in [Order::Ring(1_000), Order::Fail, Order::Add(1)] {
        kit.tell(COUNTER, "a", &order);
    }
    assert_eq!(kit.ask(COUNTER, "b", &Order::Add(5)), Ok(5));
    let parked = AskError::Failed("the key is parked: a planted error".into());
    assert_eq!(kit.ask(COUNTER, "a", &Order::Add(5)), Err(parked));
    kit.advance(Duration::from_secs(12));
    assert_eq!(payloads(&mut kit, "bell"), ["0"]);
    assert_eq!(kit.state(COUNTER, "a"), Some(Counter { sum: 0, steps: 1 }));
    kit.advance(Duration::from_secs(1));
    assert_eq!(kit.state(COUNTER, "a"), Some(Counter { sum: 1, steps: 2 }));
    assert_eq!(kit.failures(COUNTER), ["a planted error"]);
}

#[test]
fn the_failures_of_an_ask_differ_and_keep_nothing() {
    let mut kit = TestKit::new().add(COUNTER);
    let mut ask = |key, order| kit.ask(COUNTER, key, &order).unwrap_err();
    assert_eq!(ask("a", Order::Reject), AskError::Rejected("not today".into()));
    assert_eq!(ask("a", Order::Panic), AskError::Failed("panicked: a planted panic".into()));
    assert!(matches!(ask("a/b", Order::Age), AskError::NotSent(_)));
    let wildcard = ask("a", Order::Publish("bell/#".into(), String::new()));
    assert!(matches!(&wildcard, AskError::Failed(why) if why.contains("wildcard")), "{wildcard}");
    let wrong = kit.ask(Kind::<Clock>::keyed("counter", "count/{key}"), "a", &5);
    assert!(matches!(wrong, Err(AskError::WrongType(_))), "{wrong:?}");
    assert_eq!((kit.state(COUNTER, "a"), kit.failures(COUNTER).len()), (None, 0));
}

#[test]
fn a_state_of_another_type_parks_its_key_until_a_program_can_read_it() {
    let mut kit = TestKit::new().add(COUNTER);
    kit.tell(COUNTER, "a", &Order::Add(7));
    let mut kit = kit.add(Kind::<Clock>::keyed("counter", "count/{key}"));
    kit.publish("count/a", "5");
    kit.advance(Duration::from_hours(1));
    let [cause] = &kit.failures(COUNTER)[..] else { panic!("one key is parked") };
    assert!(cause.contains("missing field `ticks`"), "{cause}");
    let mut kit = kit.add(LATER);
    kit.advance(Duration::from_mins(1));
    assert_eq!(kit.state(LATER, "a").map(|it| (it.total, it.notes.len())), Some((7, 1)));
}

#[test]
fn any_value_of_serde_comes_back_as_it_was() {
    let mut kit = TestKit::new().add(LATER);
    let notes =
        [json!(null), json!([null, 1.5, {}, []]), json!(u64::MAX), json!("x".repeat(9_000))];
    notes.iter().for_each(|note| kit.tell(LATER, "a", note));
    assert!(kit.state(LATER, "a").unwrap().notes.values().eq(&notes));
}

#[test]
fn a_singleton_starts_by_itself_keeps_its_beat_and_makes_up_an_outage_once() {
    let mut kit = TestKit::new().add(CLOCK);
    kit.advance(Duration::from_secs(25));
    kit.tell(CLOCK, "", &10);
    kit.crash();
    kit.advance(Duration::from_secs(5));
    assert_eq!(payloads(&mut kit, "tick"), ["1 after 0 s", "2 after 0 s", "3 after 0 s"]);
    kit.stop_for(Duration::from_secs(95));
    kit.advance(Duration::from_secs(5));
    assert_eq!(payloads(&mut kit, "tick"), ["4 after 85 s", "5 after 0 s"]);
    kit.take_over();
    assert_eq!(payloads(&mut kit, "tick"), ["5 after 0 s"]);
}

#[test]
fn a_deleted_key_loses_its_reminders_and_starts_anew() {
    let mut kit = TestKit::new().add(COUNTER);
    for order in [Order::Add(3), Order::Ring(10), Order::Delete] {
        kit.tell(COUNTER, "a", &order);
    }
    kit.advance(Duration::from_secs(1));
    assert_eq!((kit.state(COUNTER, "a"), kit.published("#").len()), (None, 0));
    assert_eq!(kit.ask(COUNTER, "a", &Order::Add(1)), Ok(1));
}

#[test]
fn an_untagged_enum_reads_an_address_and_a_whole_number_as_a_float() {
    #[derive(Default, Serialize, Deserialize)]
    #[serde(from = "Stored")]
    struct Host {
        address: Option<std::net::IpAddr>,
        sum: f64,
    }

    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Stored {
        Any { address: Option<std::net::IpAddr>, sum: f64 },
    }

    impl From<Stored> for Host {
        fn from(Stored::Any { address, sum }: Stored) -> Self {
            Self { address, sum }
        }
    }

    impl Entity for Host {
        type Message = String;
        type Reply = f64;

        fn handle(&mut self, address: String, _: &mut Step) -> Result<f64, BoxError> {
            self.address = Some(address.parse()?);
            self.sum += 0.5;
            Ok(self.sum)
        }
    }

    let host = Kind::<Host>::keyed("counter", "count/{key}");
    let mut kit = TestKit::new().add(COUNTER);
    kit.tell(COUNTER, "a", &Order::Add(7));
    let mut kit = kit.add(host);
    let sums = [(); 2].map(|()| kit.ask(host, "a", &"10.0.0.7".to_owned()));
    assert_eq!(sums, [Ok(7.5), Ok(8.0)]);
}

#[test]
fn a_state_that_could_not_be_read_again_is_not_stored() {
    let mut kit = TestKit::new().add(LATER);
    let deep = (0..110).fold(json!(1), |inner, _| json!([inner]));
    let failure = format!("{:?}", kit.ask(LATER, "a", &deep));
    assert!(failure.contains("it would be unreadable"), "{failure}");
    assert_eq!(kit.ask(LATER, "a", &json!(1)), Ok(()));
}

const CLOCK: Kind<Clock> = Kind::singleton("clock", "period");

#[derive(Debug, Default, Serialize, Deserialize)]
struct Clock {
    ticks: u64,
}

impl Entity for Clock {
    type Message = u64;
    type Reply = ();

    fn start(&mut self, step: &mut Step) {
        step.remind_every("tick", Duration::from_secs(10));
    }

    fn handle(&mut self, seconds: u64, step: &mut Step) -> Result<(), BoxError> {
        step.remind_every("tick", Duration::from_secs(seconds));
        Ok(())
    }

    fn remind(&mut self, _: &str, step: &mut Step) -> Result<(), BoxError> {
        self.ticks += 1;
        step.publish("tick", format!("{} after {} s", self.ticks, step.age().as_secs()));
        Ok(())
    }
}

const LATER: Kind<Later> = Kind::keyed("counter", "count/{key}");

/// A later version of [`Counter`].
#[derive(Default, Serialize, Deserialize)]
struct Later {
    #[serde(alias = "sum")]
    total: u64,
    #[serde(default)]
    notes: BTreeMap<usize, Value>,
}

impl Entity for Later {
    type Message = Value;
    type Reply = ();

    fn handle(&mut self, note: Value, _: &mut Step) -> Result<(), BoxError> {
        self.notes.insert(self.notes.len(), note);
        Ok(())
    }
}

fn payloads(kit: &mut TestKit, filter: &str) -> Vec<String> {
    kit.published(filter).iter().map(|it| String::from_utf8_lossy(it.payload()).into()).collect()
}
