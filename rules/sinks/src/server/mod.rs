//! A connection to the server of a sink, of any kind.

mod http;
mod http_tls;
mod nats;
mod postgres;
mod postgres_tls;

use std::error::Error;
use std::sync::Arc;

use outpost_sink::{Failure, Record, influx, webhook};
use tokio::task::spawn_blocking;

use crate::{Settings, Target};

pub(crate) enum Server {
    Webhook(http::Client, webhook::Body),
    Influx(http::Client, influx::Points),
    Postgres(postgres::Database),
    Nats(Box<nats::JetStream>),
}

impl Server {
    pub(crate) async fn connect(settings: &Settings) -> Result<Self, Failure> {
        let read = Arc::clone(&settings.credentials);
        let login = spawn_blocking(move || read()).await.map_err(unavailable)?;
        let login = login.map_err(Failure::unavailable)?;
        Ok(match &settings.target {
            Target::Webhook(body) => {
                Self::Webhook(http::Client::new(settings, login, "Bearer")?, *body)
            }
            Target::Influx(points) => {
                Self::Influx(http::Client::new(settings, login, "Token")?, points.clone())
            }
            Target::Postgres(table) => {
                Self::Postgres(postgres::Database::connect(settings, login, table).await?)
            }
            Target::Nats(prefix) => {
                Self::Nats(Box::new(nats::JetStream::connect(settings, login, prefix).await?))
            }
        })
    }

    /// `false`: the server has closed the idle connection.
    pub(crate) fn is_open(&self) -> bool {
        match self {
            Self::Webhook(..) | Self::Influx(..) => true,
            Self::Postgres(database) => database.is_open(),
            Self::Nats(stream) => stream.is_open(),
        }
    }

    /// Succeeds when the server has accepted all messages.
    pub(crate) async fn send(&self, node: &str, batch: &[Record]) -> Result<(), Failure> {
        match self {
            Self::Webhook(client, body) => client.post(body.request(node, batch)).await?.verdict(),
            Self::Influx(client, points) => {
                influx::verdict(&client.post(points.lines(node, batch)?).await?)
            }
            Self::Postgres(database) => database.insert(node, batch).await,
            Self::Nats(stream) => stream.publish(node, batch).await,
        }
    }
}

/// Some libraries have the cause only in an error's source, and others repeat it there.
fn unavailable(error: impl Error) -> Failure {
    let sources = std::iter::successors(error.source(), |error| (*error).source());
    let text = sources.map(ToString::to_string).fold(error.to_string(), |all, source| {
        if all.contains(&source) { all } else { format!("{all}: {source}") }
    });
    Failure::unavailable(text)
}
