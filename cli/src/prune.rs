//! `outpost client prune`: ends the sessions of clients that have been away for long.

use clap::Args;
use outpost_actors::ports::{BRIDGE_CLIENTS, FEED_CLIENTS};
use outpost_api::Route;
use outpost_api::clients::{Client, ClientsQuery, KickClient, KickQuery, ListClients};
use outpost_model::counted;

use crate::api::Api;
use crate::client::PAGE;
use crate::failure::Failure;
use crate::finding::{duration, size};
use crate::fleet::seconds;
use crate::output;

/// End the sessions of clients that have been away for long, with their subscriptions and queues
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  outpost client prune --away-for 14d --dry-run\n  outpost client prune --away-for 2h --prefix app-"
)]
pub(super) struct Prune {
    /// Only clients that have been away for so long, such as 90m or 14d
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    away_for: u32,
    /// Only client ids with this prefix
    #[arg(long, value_name = "TEXT", default_value = "")]
    prefix: String,
    /// List the sessions, and end none
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    api: Api,
}

impl Prune {
    pub(super) fn run(self) -> Result<(), Failure> {
        let (mut sessions, mut messages, mut bytes) = (0, 0, 0);
        for (client, away_s) in self.stale()? {
            if self.dry_run || self.end(&client)? {
                let Client { client_id, queued, queued_bytes, .. } = client;
                let id = client_id.escape_debug();
                output::print(&format!("{id}: away for {}, {queued} queued\n", duration(away_s)))?;
                (sessions, messages, bytes) =
                    (sessions + 1, messages + u64::from(queued), bytes + queued_bytes);
            }
        }
        let verb = if self.dry_run { "would end" } else { "ended" };
        let (sessions, messages) = (counted(sessions, "session"), counted(messages, "message"));
        output::print(&format!("{verb} {sessions} with {messages} ({})\n", size(bytes)))
    }

    /// The clients that fit, with the seconds since they left.
    fn stale(&self) -> Result<Vec<(Client, u64)>, Failure> {
        let (mut found, mut next) = (Vec::new(), Some(0));
        while let Some(after) = next {
            let query = ClientsQuery {
                prefix: Some(self.prefix.clone()),
                connected: Some(false),
                user: None,
                listener: None,
                queued: false,
                after,
                limit: Some(PAGE),
            };
            let page = self.api.call(ListClients::call().query(&query))?;
            found.extend(page.clients.into_iter().filter_map(|client| {
                let away_s =
                    u64::from(client.session_expiry_s).saturating_sub(client.session_ends_in_s?);
                let is_own = [BRIDGE_CLIENTS, FEED_CLIENTS]
                    .iter()
                    .any(|it| client.client_id.starts_with(it));
                (away_s >= u64::from(self.away_for) && !is_own).then_some((client, away_s))
            }));
            next = page.next.filter(|next| *next > after);
        }
        found.sort_by(|a, b| a.0.client_id.cmp(&b.0.client_id));
        Ok(found)
    }

    /// The node checks the time again, because the client may have come back since it was listed.
    fn end(&self, client: &Client) -> Result<bool, Failure> {
        let id = client.client_id.clone();
        let query = KickQuery { id, end_session: true, if_away_s: Some(self.away_for.into()) };
        let reply = self.api.attempt(KickClient::call().query(&query))?;
        // The session may have expired meanwhile.
        Ok(reply.status != 404 && reply.accepted()?.read()?.session_ended)
    }
}
