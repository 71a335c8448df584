//! Logins that a login service decides, together with their wills.

use bytes::Bytes;
use outpost_mqtt::packet::Connect;

use super::{detached, packets};
use crate::ports::{Credentials, Origin};
use crate::questions::LoginQuestion;
use crate::shard::{ConnId, Event, Events};

pub(crate) fn ask_login(conn: ConnId, origin: Origin, connect: &Connect, events: &mut Events) {
    // Copied, as they would keep their whole packet in memory.
    let credentials = Credentials {
        username: connect.username.as_deref().map(Into::into),
        password: connect.password.as_deref().map(Bytes::copy_from_slice),
    };
    let will = connect.will.as_deref().map(|will| detached(&packets::of_will(will)));
    let question =
        LoginQuestion { origin, client_id: connect.client_id.clone(), credentials, will };
    events.push_back(Event::AskLogin(conn, Box::new(question)));
}
