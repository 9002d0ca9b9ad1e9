//! A SQL connection. Values are sent as text, and every call has a timeout.
//!
//! Behind a pooler, settings last for one transaction and are sent with every request.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use conveyor_model::Result;
use futures::{FutureExt, SinkExt, StreamExt};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio_postgres::config::SslMode;
use tokio_postgres::{
    Client, Config, CopyInSink, NoTls, SimpleQueryMessage, SimpleQueryRow, SimpleQueryStream,
};
use tokio_util::task::AbortOnDropHandle;

use super::fault::{Fault, malformed};
use super::server::{LoggedIn, Login, Server};
use super::session::{FIXED_STYLE, Setting, known, with_common};
use super::sql::{joined, literal};

/// A session. Dropping it rolls its transaction back.
pub(super) struct Connection {
    pub(super) server: Arc<Server>,
    /// Such as `16.2`.
    pub(super) version: String,
    /// Whether a pooler is in between. Nothing in the session may then outlast a transaction.
    pub(super) pooled: bool,
    /// Whether the time zone of the role, the database or `url` is UTC.
    pub(super) is_utc: bool,
    /// The name of that zone.
    pub(super) zone: String,
    /// Behind a pooler: the settings of each transaction.
    local: Mutex<BTreeMap<String, String>>,
    client: Client,
    _driver: AbortOnDropHandle<()>,
}

impl Connection {
    /// Opens a session in which values have the same text on every server. It is not for the user's SQL.
    pub(super) async fn open(server: &Arc<Server>) -> Result<Self> {
        Self::open_with(server, &FIXED_STYLE).await
    }

    /// Opens a session with these settings.
    pub(super) async fn open_with(server: &Arc<Server>, settings: &[Setting<'_>]) -> Result<Self> {
        let Login { stream, version, zone, pooled, .. } = Login::open(server, false).boxed().await?;
        let mut config = Config::new();
        config.user("conveyor").ssl_mode(SslMode::Disable);
        let started = config.connect_raw(LoggedIn::new(stream), NoTls).boxed().await;
        let (client, driver) = started.map_err(|error| Fault::of(error, &server.place))?;
        let driver = AbortOnDropHandle::new(tokio::spawn(async move {
            if let Err(error) = driver.await {
                tracing::debug!(%error, "a connection to PostgreSQL has ended");
            }
        }));
        let is_utc = matches!(zone.trim_start_matches("Etc/"), "UTC" | "GMT");
        let connection = Self {
            server: server.clone(),
            version,
            pooled,
            is_utc,
            zone,
            local: Mutex::default(),
            client,
            _driver: driver,
        };
        connection.set(&with_common(settings, server.application)).await?;
        Ok(connection)
    }

    /// Changes settings for all later requests. Call outside a transaction.
    pub(super) async fn set(&self, settings: &[Setting<'_>]) -> Result<(), Fault> {
        let rows = self.rows(&known(settings, !self.pooled)).await?;
        if self.pooled {
            // A transaction has read its defaults before its first statement.
            let name = |name: &str| name.replace("default_transaction_read_only", "transaction_read_only");
            self.local
                .lock()
                .extend(rows.iter().filter_map(|row| Some((name(row.get(0)?), literal(row.get(1)?)))));
        }
        Ok(())
    }

    /// Puts the local settings before statements. The statements of one request share a transaction.
    fn request<'a>(&self, sql: &'a str) -> Cow<'a, str> {
        // A failed transaction accepts nothing before its rollback.
        if !self.pooled || sql.starts_with("ROLLBACK") {
            return sql.into();
        }
        let local = self.local.lock();
        let settings = joined(local.iter().map(|(name, value)| format!("SET LOCAL {name} = {value}; ")), "");
        (settings + sql).into()
    }

    /// Whether the server has ended the session.
    pub(super) fn is_closed(&self) -> bool {
        self.client.is_closed()
    }

    /// Runs statements.
    pub(super) async fn run(&self, sql: &str) -> Result<(), Fault> {
        self.call(self.client.batch_execute(&self.request(sql)).boxed()).await
    }

    /// Runs a statement, and returns the number of rows that it has written or deleted itself.
    pub(super) async fn affected(&self, sql: &str) -> Result<u64, Fault> {
        match self.call(self.client.simple_query(&self.request(sql)).boxed()).await?.last() {
            Some(SimpleQueryMessage::CommandComplete(rows)) => Ok(*rows),
            _ => Err(malformed("a statement has no result").into()),
        }
    }

    /// All rows of statements.
    pub(super) async fn rows(&self, sql: &str) -> Result<Vec<SimpleQueryRow>, Fault> {
        let messages = self.call(self.client.simple_query(&self.request(sql)).boxed()).await?;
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

    /// Streams the rows of a query.
    pub(super) async fn stream(&self, query: &str) -> Result<RowStream<'_>> {
        let rows = Box::pin(self.call(self.client.simple_query_raw(&self.request(query)).boxed()).await?);
        Ok(RowStream { connection: self, rows })
    }

    /// Begins a `COPY … FROM STDIN`. Behind a pooler, call it within a transaction.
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
