//! A connection to PostgreSQL. Each batch is one statement, and so one transaction.

use outpost_sink::postgres::{Columns, Table, is_rejection};
use outpost_sink::{Failure, Record};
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
        prepare(&client, settings, table).await.map_err(unavailable)?;
        Ok(Self { client, insert: table.insert(), _connection: task })
    }

    pub(super) fn is_open(&self) -> bool {
        !self.client.is_closed()
    }

    pub(super) async fn insert(&self, node: &str, batch: &[Record]) -> Result<(), Failure> {
        let columns = Columns::of(batch);
        let parameters: [(&(dyn ToSql + Sync), Type); 7] = [
            (&node, Type::TEXT),
            (&columns.wall_ms, Type::INT8_ARRAY),
            (&columns.seq, Type::INT8_ARRAY),
            (&columns.topic, Type::TEXT_ARRAY),
            (&columns.client_id, Type::TEXT_ARRAY),
            (&columns.payload, Type::TEXT_ARRAY),
            (&columns.raw, Type::BYTEA_ARRAY),
        ];
        self.client.execute_typed(&self.insert, &parameters).await.map(drop).map_err(|error| {
            let is_rejection = error.code().is_some_and(|state| is_rejection(state.code()));
            Failure { is_rejection, ..unavailable(error) }
        })
    }
}

/// An answer must mean that the rows are on disk, and a statement behind a lock must end with its connection.
async fn prepare(client: &Client, settings: &Settings, table: &Table) -> Result<(), Error> {
    let session = format!(
        "SET statement_timeout = {}; \
         SELECT set_config('synchronous_commit', 'on', false) WHERE current_setting('synchronous_commit') = 'off'",
        settings.timeout.as_millis()
    );
    client.batch_execute(&session).await?;
    // `IF NOT EXISTS` alone needs the right to create tables.
    let name = table.quoted();
    let missing = "SELECT WHERE to_regclass($1) IS NULL";
    if client.execute_typed(missing, &[(&name, Type::TEXT)]).await? > 0 {
        client.batch_execute(&table.create()).await?;
    }
    Ok(())
}
