//! A connection to PostgreSQL. Each batch is one transaction.

use outpost_sink_formats::postgres::{self, Columns, TRY_JSONB, Table};
use outpost_sink_formats::{Failure, Record};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_postgres::config::SslMode;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Config, Error};

use super::postgres_tls::Tls;
use super::unavailable;
use crate::{Credentials, Settings};

pub(crate) struct Database {
    client: Client,
    begin: String,
    insert: String,
    /// Drives the socket, and closes it when dropped.
    _connection: JoinSet<Result<(), Error>>,
}

impl Database {
    pub(super) async fn connect(
        settings: &Settings,
        login: Credentials,
        table: &Table,
    ) -> Result<Self, Failure> {
        let address = &settings.address;
        let socket =
            TcpStream::connect((&*address.host, address.port)).await.map_err(unavailable)?;
        socket.set_nodelay(true).map_err(unavailable)?;
        let mut config = Config::new();
        config.user(login.username.unwrap_or_default()).password(login.password);
        config.dbname(&address.path).application_name("outpost");
        config.ssl_mode(if address.has_tls { SslMode::Require } else { SslMode::Disable });
        let tls = Tls { config: login.tls, host: address.host.clone() };
        let (client, connection) = config.connect_raw(socket, tls).await.map_err(unavailable)?;
        let mut task = JoinSet::new();
        task.spawn(connection);
        let begin = postgres::begin(settings.timeout.as_millis());
        prepare(&client, &begin, table).await.map_err(unavailable)?;
        Ok(Self { client, begin, insert: table.insert(), _connection: task })
    }

    pub(super) fn is_open(&self) -> bool {
        !self.client.is_closed()
    }

    /// A payload that this server's `jsonb` cannot hold goes into `raw`.
    pub(super) async fn insert(&self, node: &str, batch: &[Record]) -> Result<(), Failure> {
        let columns = Columns::of(batch);
        let Err(failure) = self.commit(node, &columns).await else { return Ok(()) };
        if let [Some(json)] = columns.payload[..]
            && failure.blame.is_rejection()
            && let Err(error) = self.client.execute_typed(TRY_JSONB, &[(&json, Type::TEXT)]).await
        {
            return match failure_of(error) {
                refusal if refusal.blame.is_rejection() => {
                    self.commit(node, &Columns::all_raw(batch)).await
                }
                outage => Err(outage),
            };
        }
        Err(failure)
    }

    async fn commit(&self, node: &str, columns: &Columns<'_>) -> Result<(), Failure> {
        let parameters: [(&(dyn ToSql + Sync), Type); 7] = [
            (&node, Type::TEXT),
            (&columns.wall_ms, Type::INT8_ARRAY),
            (&columns.seq, Type::INT8_ARRAY),
            (&columns.topic, Type::TEXT_ARRAY),
            (&columns.client_id, Type::TEXT_ARRAY),
            (&columns.payload, Type::TEXT_ARRAY),
            (&columns.raw, Type::BYTEA_ARRAY),
        ];
        // The three are sent at once and in this order, so a batch takes one round trip. After an error, COMMIT rolls back.
        let (begun, inserted, committed) = tokio::join!(
            biased;
            self.client.batch_execute(&self.begin),
            self.client.execute_typed(&self.insert, &parameters),
            self.client.batch_execute("COMMIT"),
        );
        begun.map_err(unavailable)?;
        inserted.and(committed).map_err(failure_of)
    }
}

fn failure_of(error: Error) -> Failure {
    match error.as_db_error() {
        Some(said) => {
            postgres::failure(said.code().code(), said.message(), said.detail().unwrap_or_default())
        }
        None => unavailable(error),
    }
}

async fn prepare(client: &Client, begin: &str, table: &Table) -> Result<(), Error> {
    // `IF NOT EXISTS` alone needs the right to create tables.
    let name = table.quoted();
    let missing = "SELECT WHERE to_regclass($1) IS NULL";
    if client.execute_typed(missing, &[(&name, Type::TEXT)]).await? > 0 {
        client.batch_execute(&format!("{begin}; {}; COMMIT", table.create())).await?;
    }
    Ok(())
}
