//! Panics of the fast path, which runs outside cells. Each counts as a failure of one session, and costs its connection.
//!
//! A panic while a message is written for a recipient is the recipient's. Any other panic is the sender's. The guards
//! do no work unless there is a panic.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use outpost_mqtt::packet::ReasonCode;

use crate::cell::Turn;
use crate::shard::connection::Connection;
use crate::shard::{ConnId, Shard};

type Panic = Box<dyn Any + Send>;

impl Shard {
    /// Runs a step for the packets of a connection. `None`: the step panicked, and the connection is closed.
    #[inline]
    pub(super) fn guard_sender<T>(
        &mut self,
        conn: ConnId,
        step: impl FnOnce(&mut Self) -> T,
    ) -> Option<T> {
        let rows = self.journal.batch_len();
        let done = catch_unwind(AssertUnwindSafe(|| step(self)));
        done.map_err(|panic| self.sender_panicked(conn, rows, panic)).ok()
    }

    /// Runs a step for one recipient. `None`: the step panicked, and the next [`Shard::settle`] closes the connection.
    #[inline]
    pub(super) fn guard_recipient<T>(
        &mut self,
        session: u32,
        step: impl FnOnce(&mut Self) -> T,
    ) -> Option<T> {
        let done = catch_unwind(AssertUnwindSafe(|| step(self)));
        done.map_err(|panic| self.fail_session(session, panic)).ok()
    }

    #[cold]
    fn sender_panicked(&mut self, conn: ConnId, rows_before: usize, panic: Panic) {
        // The fast path had called the ordinary one. Half a change must not reach the disk, so the shard restarts.
        if self.scheduler.is_in_turn() || self.journal.batch_len() != rows_before {
            resume_unwind(panic);
        }
        if let Some(session) = self.connection(conn).and_then(Connection::session) {
            self.fail_session(session, panic);
        }
        self.connections.cut_off(conn, ReasonCode::UnspecifiedError, "");
        self.settle();
    }

    /// Repeats the panic inside the session's cell, which is then restarted like after a panic of its own.
    #[cold]
    fn fail_session(&mut self, session: u32, panic: Panic) {
        let Some(cell) = self.sessions.get(session).map(|slot| slot.cell) else { return };
        let turn = self.scheduler.session_turn(cell, self.now.mono_ms, |_| resume_unwind(panic));
        if let Turn::Panicked(verdict) = turn {
            self.cell_failed(cell, &verdict);
        }
    }
}

/// Counters at their maximum cause the panics, so the tests need overflow checks.
#[cfg(all(test, debug_assertions))]
mod tests {
    use std::sync::Arc;

    use outpost_model::{NodeId, Now};
    use outpost_store::MemoryStore;

    use crate::ports::{OpenGate, Origin};
    use crate::shard::routing::channel::Recipient;
    use crate::shard::{ConnId, Event, Shard, ShardConfig};

    const NOW: Now = Now { mono_ms: 1_000, wall_ms: 1_000 };
    const PUBLISHES: [&[u8]; 2] = [b"\x30\x04\x00\x01tx", b"\x32\x06\x00\x01t\x00\x01x"];

    #[test]
    fn a_panic_on_the_fast_path_closes_only_the_sender() {
        for publish in PUBLISHES {
            let (mut shard, [sender, first, second]) = with_warm_channel(publish);
            let (channel, _) = shard.fast_path_channel(b"t").expect("a current channel");
            shard.scheduler.channel_mut(channel).expect("it runs").published = u64::MAX;
            assert_eq!(exchange(&mut shard, sender, publish).closed, [sender]);
            assert_eq!(shard.ledger.panics, 1);

            shard.scheduler.channel_mut(channel).expect("it runs").published = 0;
            assert!(exchange(&mut shard, first, publish).written.contains(&second));
        }
    }

    #[test]
    fn a_panic_while_writing_to_a_recipient_closes_only_that_recipient() {
        for publish in PUBLISHES {
            let (mut shard, [sender, ..]) = with_warm_channel(publish);
            let (_, recipients) = shard.fast_path_channel(b"t").expect("a current channel");
            let [(cell, first), (_, second)] = [0, 1].map(|index| match &recipients[index] {
                Recipient::Session { subscriber, session, .. } => {
                    (*subscriber, shard.sessions[*session].conn.expect("connected"))
                }
                _ => unreachable!("only sessions have subscribed"),
            });
            shard.scheduler.subscriber_mut(cell).expect("it runs").forwarded = u64::MAX;
            let turn = exchange(&mut shard, sender, publish);
            assert!(turn.written.contains(&second));
            assert_eq!((turn.closed, shard.ledger.panics), (vec![first], 1));
        }
    }

    /// A sender and two subscribers. The next `publish` takes the fast path.
    fn with_warm_channel(publish: &[u8]) -> (Shard, [ConnId; 3]) {
        let mut config = ShardConfig::new(NodeId(1), 7);
        config.durable = false;
        let store = Arc::new(MemoryStore::new(7));
        let mut shard =
            Shard::open(config, Arc::new(OpenGate), store, NOW).expect("an empty store");
        let conns = [b'a', b'b', b'c'].map(|name| {
            let remote = ([127, 0, 0, 1], 1).into();
            let origin = Origin { listener: Arc::from("mqtt"), remote, certificate: None };
            let conn = shard.accept(origin, NOW).expect("there is room");
            let connect = [&b"\x10\x0d\x00\x04MQTT\x04\x02\x00\x3c\x00\x01"[..], &[name]].concat();
            exchange(&mut shard, conn, &connect);
            conn
        });
        for subscriber in &conns[1..] {
            exchange(&mut shard, *subscriber, b"\x82\x06\x00\x01\x00\x01t\x01");
        }
        exchange(&mut shard, conns[0], publish);
        (shard, conns)
    }

    #[derive(Default)]
    struct Outcome {
        written: Vec<ConnId>,
        closed: Vec<ConnId>,
    }

    fn exchange(shard: &mut Shard, conn: ConnId, bytes: &[u8]) -> Outcome {
        assert_eq!(shard.receive(conn, bytes, NOW).used, bytes.len());
        shard.end_turn(NOW);
        let mut outcome = Outcome::default();
        while let Some(event) = shard.poll_event() {
            match event {
                Event::Flush(conn) => {
                    let out = shard.out_buffer(conn).expect("an open connection");
                    out.advance(out.len());
                    shard.written(conn);
                    outcome.written.push(conn);
                }
                Event::Close(conn) => outcome.closed.push(conn),
                _ => {}
            }
        }
        outcome
    }
}
