//! A SQL connection. Values are sent as text, and every call has a timeout.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use conveyor_model::{Error, Result};
use futures::{FutureExt, SinkExt, StreamExt};
use serde::de::DeserializeOwned;
use tokio::task::JoinHandle;
use tokio_postgres::config::SslMode;
use tokio_postgres::{Client, CopyInSink, NoTls, SimpleQueryMessage, SimpleQueryRow, SimpleQueryStream};

use super::fault::{Fault, malformed};
use super::server::{SESSION, Server};
use super::types::Type;
use crate::codes;

/// Oldest supported major version: the first to publish partition changes under the parent table's name.
const OLDEST: u32 = 13;

/// A task that is aborted on drop.
pub(super) struct AbortOnDrop(pub(super) JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A session. Dropping it rolls its transaction back.
pub(super) struct Connection {
    pub(super) server: Arc<Server>,
    /// Such as `16.2`.
    pub(super) version: String,
    client: Client,
    _driver: AbortOnDrop,
}

impl Connection {
    /// Connects and logs in.
    pub(super) async fn open(server: &Arc<Server>) -> Result<Self> {
        let mut config = server.config.clone();
        // The stream is already encrypted if required.
        config.ssl_mode(SslMode::Disable).password(server.password()?);
        let stream = server.stream().boxed().await?;
        let login = server.connecting(config.connect_raw(stream, NoTls).boxed()).await?;
        let (client, driver) = login.map_err(|e| server.login_failed(Fault::of(e, &server.place)))?;
        server.logged_in();
        let version = driver.parameter("server_version").and_then(|v| v.split(' ').next());
        let version = version.unwrap_or_default().to_owned();
        if version.split('.').next().and_then(|major| major.parse::<u32>().ok()).is_some_and(|v| v < OLDEST) {
            return Err(Error::bad_input(
                codes::POSTGRES_VERSION,
                format!("the server is PostgreSQL {version}"),
            )
            .in_split(&server.place)
            .help("use version 13 or newer"));
        }
        let driver = AbortOnDrop(tokio::spawn(async move {
            if let Err(error) = driver.await {
                tracing::debug!(%error, "a connection to PostgreSQL has ended");
            }
        }));
        let connection = Self { server: server.clone(), version, client, _driver: driver };
        connection.run(SESSION).await?;
        Ok(connection)
    }

    /// Whether the server has ended the session.
    pub(super) fn is_closed(&self) -> bool {
        self.client.is_closed()
    }

    /// Runs statements.
    pub(super) async fn run(&self, sql: &str) -> Result<(), Fault> {
        self.call(self.client.batch_execute(sql).boxed()).await
    }

    /// All rows of statements.
    pub(super) async fn rows(&self, sql: &str) -> Result<Vec<SimpleQueryRow>, Fault> {
        let messages = self.call(self.client.simple_query(sql).boxed()).await?;
        let row = |message| if let SimpleQueryMessage::Row(row) = message { Some(row) } else { None };
        Ok(messages.into_iter().filter_map(row).collect())
    }

    /// The first value of the last row, unless it is null.
    pub(super) async fn value(&self, sql: &str) -> Result<Option<String>, Fault> {
        Ok(self.rows(sql).await?.last().and_then(|row| row.get(0)).map(str::to_owned))
    }

    /// Whether a condition is true.
    pub(super) async fn is(&self, condition: &str) -> Result<bool, Fault> {
        Ok(self.value(&format!("SELECT {condition}")).await?.as_deref() == Some("t"))
    }

    /// Deserializes a query's rows into structs whose fields match its columns.
    pub(super) async fn records<T: DeserializeOwned>(&self, query: &str) -> Result<Vec<T>> {
        let rows = self.rows(&format!("SELECT to_json(record) FROM ({query}) record")).await?;
        rows.iter()
            .map(|row| serde_json::from_str(row.get(0).unwrap_or_default()).map_err(malformed))
            .collect()
    }

    /// Names and types of a query's columns, without running it.
    pub(super) async fn describe(&self, query: &str) -> Result<Vec<(String, Type)>> {
        let statement = self.call(self.client.prepare(query).boxed()).await?;
        let columns = statement.columns().iter();
        Ok(columns.map(|c| (c.name().to_owned(), Type::of(c.type_(), c.type_modifier()))).collect())
    }

    /// Streams the rows of a query.
    pub(super) async fn stream(&self, query: &str) -> Result<RowStream<'_>> {
        let rows = Box::pin(self.call(self.client.simple_query_raw(query).boxed()).await?);
        Ok(RowStream { connection: self, rows })
    }

    /// Begins a `COPY … FROM STDIN`.
    pub(super) async fn copy(&self, statement: &str) -> Result<CopyIn<'_>, Fault> {
        Ok(CopyIn {
            connection: self,
            sink: Box::pin(self.call(self.client.copy_in(statement).boxed()).await?),
        })
    }

    async fn call<T>(
        &self,
        call: impl Future<Output = Result<T, tokio_postgres::Error>>,
    ) -> Result<T, Fault> {
        self.server.answer(call).await?.map_err(|error| Fault::of(error, &self.server.place))
    }
}

/// A stream of rows from the server.
pub(super) struct RowStream<'a> {
    connection: &'a Connection,
    rows: Pin<Box<SimpleQueryStream>>,
}

impl RowStream<'_> {
    /// The next row.
    pub(super) async fn next(&mut self) -> Result<Option<SimpleQueryRow>> {
        let server = &self.connection.server;
        loop {
            // Most rows are already buffered and need no timer.
            let message = match self.rows.next().now_or_never() {
                Some(message) => message,
                None => server.answer(self.rows.next()).await?,
            };
            match message.transpose().map_err(|error| Fault::of(error, &server.place))? {
                Some(SimpleQueryMessage::Row(row)) => return Ok(Some(row)),
                Some(_) => {}
                None => return Ok(None),
            }
        }
    }
}

/// A `COPY` in progress. Dropping it fails the statement.
pub(super) struct CopyIn<'a> {
    connection: &'a Connection,
    sink: Pin<Box<CopyInSink<Bytes>>>,
}

impl CopyIn<'_> {
    /// Sends data, without waiting for the server to read it.
    pub(super) async fn send(&mut self, data: Bytes) -> Result<(), Fault> {
        self.connection.call(self.sink.send(data)).await
    }

    /// Ends the data and waits for the server's result.
    pub(super) async fn finish(mut self) -> Result<(), Fault> {
        self.connection.call(self.sink.as_mut().finish()).await.map(drop)
    }
}
