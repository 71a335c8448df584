//! A connection to the server of a sink, of any kind.

mod http;
#[cfg(feature = "sink-clients")]
mod nats;
#[cfg(feature = "sink-clients")]
mod postgres;
#[cfg(feature = "sink-clients")]
mod postgres_tls;

use std::error::Error;
use std::sync::Arc;

use outpost_sink_formats::{Failure, Record, influx, webhook};
use tokio::task::spawn_blocking;

use crate::{Settings, Target};

pub(crate) enum Server {
    Webhook(http::Client, webhook::Body),
    Influx(http::Client, influx::Points),
    #[cfg(feature = "sink-clients")]
    Postgres(postgres::Database),
    #[cfg(feature = "sink-clients")]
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
            #[cfg(not(feature = "sink-clients"))]
            Target::Postgres(_) | Target::Nats(_) => {
                unreachable!("the configuration needs `Target::is_built_in`")
            }
            #[cfg(feature = "sink-clients")]
            Target::Postgres(table) => {
                Self::Postgres(postgres::Database::connect(settings, login, table).await?)
            }
            #[cfg(feature = "sink-clients")]
            Target::Nats(prefix) => {
                Self::Nats(Box::new(nats::JetStream::connect(settings, login, prefix).await?))
            }
        })
    }

    /// `false`: the server has closed the idle connection.
    pub(crate) fn is_open(&self) -> bool {
        match self {
            Self::Webhook(..) | Self::Influx(..) => true,
            #[cfg(feature = "sink-clients")]
            Self::Postgres(database) => database.is_open(),
            #[cfg(feature = "sink-clients")]
            Self::Nats(stream) => stream.is_open(),
        }
    }

    /// Succeeds when the server has accepted all messages.
    pub(crate) async fn send(
        &mut self,
        settings: &Settings,
        batch: &[Record],
    ) -> Result<(), Failure> {
        let node = &*settings.node;
        match self {
            Self::Webhook(client, body) => {
                let response = client.post(body.request(node, batch)).await?;
                webhook::verdict(&response, &settings.address, settings.confirming_status)
            }
            // Each repeat renames one more of a few fields, so the loop ends.
            Self::Influx(client, points) => loop {
                let response = client.post(points.lines(node, batch)?).await?;
                if !matches!(batch, [single] if points.avoid_conflict(single, &response)) {
                    return influx::verdict(&response);
                }
            },
            #[cfg(feature = "sink-clients")]
            Self::Postgres(database) => database.insert(node, batch).await,
            #[cfg(feature = "sink-clients")]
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
