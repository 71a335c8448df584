//! `outpost client`: the clients of a node, connected or away, and commands for them.

use clap::{Args, Subcommand};
use outpost_api::Route;
use outpost_api::clients::{
    self, ClientDetail, ClientQuery, ClientsQuery, GetClient, KickClient, KickQuery, ListClients,
    Refusal,
};
use outpost_node::system::clock::utc;

use super::api::{Api, SiteApi};
use super::failure::Failure;
use super::output::{self, Paint};
use super::prune::Prune;
use super::queue::Queue;

/// Entries in one request.
pub(super) const PAGE: usize = 1_000;

/// See and manage the clients of a node
#[derive(Debug, Args)]
pub struct Client {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Ls(Ls),
    Show(Show),
    Kick(Kick),
    Prune(Prune),
    Queue(Queue),
}

/// List clients, connected or away
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  outpost client ls\n  outpost client ls --away --queued\n  outpost client ls --prefix plant- --json | jq '.clients[].client_id'"
)]
struct Ls {
    /// Only client ids with this prefix
    #[arg(long, value_name = "TEXT", default_value = "")]
    prefix: String,
    /// Only clients with a connection
    #[arg(long, conflicts_with = "away")]
    connected: bool,
    /// Only clients without a connection
    #[arg(long)]
    away: bool,
    /// Only clients of this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Only clients that connected to this listener
    #[arg(long, value_name = "NAME")]
    listener: Option<String>,
    /// Only clients with queued messages
    #[arg(long)]
    queued: bool,
    /// Clients shown, at most
    #[arg(long, value_name = "COUNT", default_value_t = 100)]
    limit: usize,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    asked: SiteApi,
}

/// Show one client: connection, counts, subscriptions, recent refusals and drops
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  outpost client show sensor-7")]
struct Show {
    /// The client id
    id: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    api: Api,
}

/// Disconnect clients (MQTT 5: 0x98, Administrative action); their wills are published
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  outpost client kick sensor-7\n  outpost client kick --end-session old-phone"
)]
struct Kick {
    /// The client ids
    #[arg(required = true)]
    ids: Vec<String>,
    /// End the session too, with its subscriptions and queue
    #[arg(long)]
    end_session: bool,
    #[command(flatten)]
    api: Api,
}

impl Client {
    pub fn run(self) -> Result<(), Failure> {
        match self.verb {
            Verb::Ls(verb) => verb.run(),
            Verb::Show(verb) => verb.run(),
            Verb::Kick(verb) => verb.run(),
            Verb::Prune(verb) => verb.run(),
            Verb::Queue(verb) => verb.run(),
        }
    }
}

impl Ls {
    fn run(self) -> Result<(), Failure> {
        let (api, mut found, mut next) = (self.asked.api(), Vec::new(), Some(0));
        // The answer of a site must fit its link.
        let page_max = if api.site.is_some() { 200 } else { PAGE };
        while let Some(after) = next.filter(|_| found.len() < self.limit) {
            let query = self.query(after, (self.limit - found.len()).min(page_max));
            let reply = api.fetch(ListClients::call().query(&query))?;
            let page = reply.read()?;
            found.extend(page.clients.into_iter().zip(reply.entries("clients").to_vec()));
            // A loop in the node's answers ends here.
            next = page.next.filter(|next| *next > after);
        }
        found.sort_by(|a, b| a.0.client_id.cmp(&b.0.client_id));
        let (clients, as_sent): (Vec<_>, Vec<_>) = found.into_iter().unzip();
        if self.json {
            let body = serde_json::json!({ "clients": as_sent, "more": next.is_some() });
            return output::print(&format!("{body:#}\n"));
        }
        let mut text = table(&clients, Paint::for_stdout());
        if next.is_some() {
            text.push_str("there may be more (--limit)\n");
        }
        output::print(&text)
    }

    fn query(&self, after: usize, limit: usize) -> ClientsQuery {
        ClientsQuery {
            prefix: Some(self.prefix.clone()),
            connected: (self.connected || self.away).then_some(self.connected),
            user: self.user.clone(),
            listener: self.listener.clone(),
            queued: self.queued,
            after,
            limit: Some(limit),
        }
    }
}

fn table(clients: &[clients::Client], paint: Paint) -> String {
    let mut rows = vec![
        ["CLIENT", "STATE", "MQTT", "ADDRESS", "SUBS", "QUEUED", "IN", "OUT", "DROPPED", "IDLE"]
            .map(str::to_owned),
    ];
    for client in clients {
        let link = client.connection.as_ref();
        let of_link = |cell: fn(&clients::Connection) -> String| link.map_or("-".to_owned(), cell);
        rows.push([
            client.client_id.clone(),
            if link.is_some() { "connected" } else { "away" }.to_owned(),
            of_link(|link| link.gateway.as_ref().unwrap_or(&link.version).clone()),
            of_link(|link| link.address.clone()),
            client.subscriptions.to_string(),
            format!("{}{}", client.queued, if client.full { " full" } else { "" }),
            of_link(|link| link.publishes_received.iter().sum::<u64>().to_string()),
            of_link(|link| link.publishes_sent.iter().sum::<u64>().to_string()),
            client.dropped.values().sum::<u64>().to_string(),
            of_link(|link| format!("{}s", link.idle_s)),
        ]);
    }
    output::columns(&rows, paint)
}

impl Show {
    fn run(self) -> Result<(), Failure> {
        let reply = self.api.fetch(GetClient::call().query(&ClientQuery { id: self.id }))?;
        if self.json {
            return reply.print();
        }
        output::print(&shown(&reply.read()?, Paint::for_stdout()))
    }
}

pub(super) fn shown(detail: &ClientDetail, paint: Paint) -> String {
    use std::fmt::Write;
    let client = &detail.client;
    let mut out = String::new();
    let mut line = |key: &str, value: String| {
        let _ = writeln!(out, "{:<14} {value}", paint.faint(key));
    };
    line("client", client.client_id.clone());
    line("user", client.user.as_deref().unwrap_or("-").to_owned());
    if let Some(link) = &client.connection {
        line(
            "connected",
            format!(
                "for {} s from {} by listener {}, {}, keep alive {} s, last packet {} s ago",
                link.connected_s,
                link.address,
                link.listener,
                link.gateway.clone().unwrap_or_else(|| format!("MQTT {}", link.version)),
                link.keep_alive_s,
                link.idle_s
            ),
        );
        let traffic = |bytes: u64, [qos_0, qos_1, qos_2]: [u64; 3]| {
            format!("{bytes} B, PUBLISH QoS 0/1/2: {qos_0}/{qos_1}/{qos_2}")
        };
        line("received", traffic(link.bytes_received, link.publishes_received));
        let sent = traffic(link.bytes_sent, link.publishes_sent);
        line("sent", format!("{sent}, {} B unwritten", link.unwritten_bytes));
        if link.held_back != 0 {
            line("held back", format!("{} publishes: a receiver is full", link.held_back));
        }
    } else {
        let end = client.session_ends_in_s.map(|left_s| format!("ends in {left_s} s"));
        line("away", format!("its session {}", end.as_deref().unwrap_or("does not end")));
    }
    line("session", format!("expires {} s after the connection", client.session_expiry_s));
    line(
        "queue",
        format!(
            "{} of {} messages, {} of {} B, {} in flight{}",
            client.queued,
            detail.queue_messages_limit,
            client.queued_bytes,
            detail.queue_bytes_limit,
            client.in_flight,
            if client.full { ", FULL" } else { "" }
        ),
    );
    line("will", detail.will_topic.as_deref().unwrap_or("none").to_owned());
    for (reason, count) in &client.dropped {
        line("dropped", format!("{count} {reason}"));
    }
    line("subscriptions", format!("{} of {}", client.subscriptions, detail.subscriptions_limit));
    for subscription in &detail.filters {
        line("", format!("QoS {} {}", subscription.qos, subscription.filter));
    }
    out.push_str(&recent(&detail.recent, paint));
    out
}

/// Decisions, the newest first.
pub(super) fn recent(decisions: &[Refusal], paint: Paint) -> String {
    use std::fmt::Write;
    let mut out = String::new();
    for decision in decisions {
        let (when, kind) = (utc(decision.wall_ms), decision.kind.replace('_', " "));
        let _ = write!(out, "{} {kind}: {}", paint.faint(&when), paint.fair(&decision.reason));
        for (before, text) in [
            (" client ", &decision.client_id),
            (" user ", &decision.user),
            (" topic ", &decision.topic),
            (", ", &decision.detail),
        ] {
            if !text.is_empty() {
                let _ = write!(out, "{before}{}", printable(text));
            }
        }
        if decision.count > 1 {
            let _ = write!(out, " ({} times)", decision.count);
        }
        out.push('\n');
    }
    out
}

/// Text from a client, without control characters for the terminal.
pub(super) fn printable(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}

impl Kick {
    fn run(self) -> Result<(), Failure> {
        for id in &self.ids {
            let query =
                KickQuery { id: id.clone(), end_session: self.end_session, if_away_s: None };
            let kicked = self.api.call(KickClient::call().query(&query))?;
            let was = if kicked.disconnected { "cut off" } else { "was away" };
            let session =
                if kicked.session_ended { "its session has ended" } else { "its session is kept" };
            output::print(&format!("{id}: {was}; {session}\n"))?;
        }
        Ok(())
    }
}
