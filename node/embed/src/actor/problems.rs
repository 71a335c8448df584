//! The entries of actors in the node's list of problems. Those about messages follow from sessions, so they outlast a restart of the program.

use std::sync::Arc;
use std::time::Duration;

use outpost_actors::ports::{ACTOR_CLIENTS, ASIDE, REASON_PROPERTY};
use outpost_node::mqtt::data_thread::Command;
use outpost_problems::{Level, ListedProblem, SINGLY_LISTED_MAX, problem, shortened, unknown};

use super::entry::Entry;
use crate::Client;

const SUBJECT: &str = "actors";

/// A method of an actor that has run for this long is listed.
const SLOW_CALL: Duration = Duration::from_secs(30);

pub(super) async fn find(client: &Client, entries: &[Arc<Entry>]) -> Vec<ListedProblem> {
    let sessions = client.broker.ask(|reply| Command::Sessions(ACTOR_CLIENTS.into(), reply)).await;
    let Ok(sessions) = sessions else { return vec![unknown(SUBJECT, "the data thread is down")] };
    let of_entry =
        |entry: &Arc<Entry>| [closed_mailbox(entry), slow_call(entry), failed_timer(entry)];
    let mut found: Vec<_> = entries.iter().flat_map(of_entry).flatten().collect();
    found.extend(entries.iter().filter_map(|entry| failed_delta(entry)));
    for session in sessions.iter().filter(|session| session.queued > 0 && !session.connected) {
        let id = &*session.client_id;
        let count = session.queued;
        let messages =
            if count == 1 { "1 message".to_owned() } else { format!("{count} messages") };
        let name = &id[ACTOR_CLIENTS.len()..];
        if let Some(actor) = name.strip_suffix(ASIDE) {
            let is_shown = found.len() < SINGLY_LISTED_MAX;
            let oldest = if is_shown { oldest(client, id).await } else { None };
            let cause = format!("has set aside {messages}{}", oldest.unwrap_or_default());
            let remedy = format!(
                "`outpost client queue dump '{id}'` shows the messages; `retry` in place of `dump` gives them to the actor again, and `drain` deletes them"
            );
            found.push(problem(Level::Warning, SUBJECT, format!("actor {actor}"), cause, remedy));
        } else if !entries.iter().any(|entry| is_responsible(entry, name)) {
            let cause = format!("has {messages}, and no actor of this name runs");
            let remedy = format!(
                "spawn the actor again, or delete the mailbox: `outpost client kick --end-session '{id}'`"
            );
            found.push(problem(Level::Warning, SUBJECT, format!("mailbox {name}"), cause, remedy));
        }
    }
    shortened(found, "further actors with problems", "outpost client ls --queued")
}

/// The actor owns the mailbox, or may spawn its owner at the next start.
fn is_responsible(entry: &Entry, mailbox: &str) -> bool {
    mailbox
        .strip_prefix(&entry.name)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/') && !*entry.is_serving.borrow())
}

pub(super) fn slow_call(entry: &Entry) -> Option<ListedProblem> {
    let (method, _) = entry.call.lock().filter(|(_, since)| since.elapsed() >= SLOW_CALL)?;
    let cause = format!("has not returned from `{method}` for more than {SLOW_CALL:?}");
    let remedy = "put a time limit on calls that can hang; a restart of the program ends this call";
    Some(problem(Level::Warning, SUBJECT, format!("actor {}", entry.name), cause, remedy))
}

fn failed_timer(entry: &Entry) -> Option<ListedProblem> {
    let timers = entry.timers.lock();
    let (timer, cause) = timers.first_failure()?;
    let cause = format!("has failed at its timer {timer:?}: {cause}");
    let remedy = "remove the cause; the timer comes again by itself";
    Some(problem(Level::Warning, SUBJECT, format!("actor {}", entry.name), cause, remedy))
}

fn failed_delta(entry: &Entry) -> Option<ListedProblem> {
    let failed = entry.failed_deltas.lock();
    let (key, cause) = failed.causes().next()?;
    let cause = format!("has failed at the delta of {:?}: {cause}", key.thing);
    let remedy = "remove the cause, or change the desired state; the actor tries again by itself";
    Some(problem(Level::Warning, SUBJECT, format!("actor {}", entry.name), cause, remedy))
}

fn closed_mailbox(entry: &Entry) -> Option<ListedProblem> {
    let part = format!("mailbox {}", entry.name);
    let cause = entry.trouble.lock().clone()?;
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
