//! Logins that a login service decides, together with their wills.

use bytes::Bytes;
use outpost_model::Now;
use outpost_mqtt::packet::{Connect, ReasonCode};

use super::{detached, packets};
use crate::ledger::DropReason;
use crate::ports::{Credentials, Origin};
use crate::questions::{LoginAnswer, LoginQuestion};
use crate::shard::connection::reject::Cause;
use crate::shard::{ConnId, Event, Events, Shard};

impl Events {
    pub(crate) fn ask_login(&mut self, conn: ConnId, origin: Origin, connect: &Connect) {
        // Copied, as they would keep their whole packet in memory.
        let credentials = Credentials {
            username: connect.username.as_deref().map(Into::into),
            password: connect.password.as_deref().map(Bytes::copy_from_slice),
        };
        let will = connect.will.as_deref().map(|will| detached(&packets::of_will(will)));
        let question =
            LoginQuestion { origin, client_id: connect.client_id.clone(), credentials, will };
        self.push_back(Event::AskLogin(conn, Box::new(question)));
    }
}

impl Shard {
    /// The answer to an [`Event::AskLogin`].
    pub fn login_answered(&mut self, conn: ConnId, answer: LoginAnswer, now: Now) {
        self.set_now(now);
        let Some(mut connect) = self.connections.take_checked_connect(conn) else { return };
        match answer {
            LoginAnswer::Decided { forbidden_will: Some(why), .. }
                if !self.gate.admits_forbidden_wills() =>
            {
                let topic = connect.will.as_ref().map_or("", |will| &will.topic);
                let text = format!("its will on {topic:.200} is {why}");
                self.reject(conn, &connect, Cause::Other(ReasonCode::NotAuthorized, &text));
            }
            LoginAnswer::Decided { admission, forbidden_will } => {
                if forbidden_will.is_some() {
                    connect.will = None;
                    self.ledger.drop_unqueued(DropReason::Denied, 1);
                }
                self.admit_client(conn, connect, admission);
            }
            LoginAnswer::Denied(why) => self.reject(conn, &connect, Cause::Login(&why)),
            LoginAnswer::Undecided(why) => {
                self.reject(conn, &connect, Cause::Other(ReasonCode::ServerUnavailable, &why));
            }
        }
        self.settle();
        self.connections.resume(conn, &mut self.events);
    }
}
