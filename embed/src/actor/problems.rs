//! The entries of actors in the node's list of problems. Each follows from a session, so it outlasts a restart of the program.

use std::sync::Arc;

use outpost_actors::ports::ACTOR_CLIENTS;
use outpost_node::mqtt::data_thread::Command;
use outpost_problems::{Level, ListedProblem, SINGLY_LISTED_MAX, problem, shortened, unknown};

use super::inbox::{ASIDE, REASON_PROPERTY};
use super::supervisor::Entry;
use crate::Client;

const SUBJECT: &str = "actors";

pub(super) async fn find(client: &Client, entries: &[Arc<Entry>]) -> Vec<ListedProblem> {
    let sessions = client.broker.ask(|reply| Command::Sessions(ACTOR_CLIENTS.into(), reply)).await;
    let Ok(sessions) = sessions else { return vec![unknown(SUBJECT, "the data thread is down")] };
    let mut found: Vec<_> = entries.iter().filter_map(|entry| closed_mailbox(entry)).collect();
    for session in sessions.iter().filter(|session| session.queued > 0 && !session.connected) {
        let (id, count) = (&*session.client_id, session.queued);
        let messages =
            if count == 1 { "1 message".to_owned() } else { format!("{count} messages") };
        let name = &id[ACTOR_CLIENTS.len()..];
        if let Some(actor) = name.strip_suffix(ASIDE) {
            let is_shown = found.len() < SINGLY_LISTED_MAX;
            let oldest = if is_shown { oldest(client, id).await } else { None };
            let cause = format!("has set aside {messages}{}", oldest.unwrap_or_default());
            let remedy = format!(
                "`outpost client queue dump '{id}'` shows the messages, and `outpost client queue drain '{id}'` deletes them"
            );
            found.push(problem(Level::Warning, SUBJECT, format!("actor {actor}"), cause, remedy));
        } else if entries.iter().all(|entry| entry.name != name) {
            let cause = format!("has {messages}, and no actor of this name runs");
            let remedy = format!(
                "spawn the actor again, or delete the mailbox: `outpost client kick --end-session '{id}'`"
            );
            found.push(problem(Level::Warning, SUBJECT, format!("mailbox {name}"), cause, remedy));
        }
    }
    shortened(found, "further actors with problems", "outpost client ls --queued")
}

fn closed_mailbox(entry: &Entry) -> Option<ListedProblem> {
    let (part, cause) = (format!("mailbox {}", entry.name), entry.trouble.lock().clone()?);
    let remedy = "remove the cause; the actor tries again each second";
    Some(problem(Level::Error, SUBJECT, part, cause, remedy))
}

/// The topic and the reason of the oldest message in a queue.
async fn oldest(client: &Client, client_id: &str) -> Option<String> {
    let id = client_id.to_owned();
    let page = client.broker.with(move |shard, now| shard.queue_page(&id, 0, now)).await.ok()??;
    let message = page.messages.into_iter().next()?;
    let (_, reason) = message.user_properties.iter().rfind(|(name, _)| name == REASON_PROPERTY)?;
    Some(format!("; the oldest, on {:?}: {reason}", message.topic))
}
