//! The table that records what each sink has written. A sink's row with the greatest `revision` counts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use conveyor_connector_sdk::lineage;
use conveyor_connector_sdk::staged::Entry;
use conveyor_model::sink::SinkContext;
use conveyor_model::{Epoch, Error, Incarnation, Result};
use serde::{Deserialize, Serialize};

use super::config::Config;
use super::ddl;

use crate::client::{Client, broken};
use crate::codes;
use crate::sql::{TableName, literal};

/// A revision has the incarnation above these bits, so the writes of an older one have no effect.
const COUNTER_BITS: u32 = 40;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct State {
    pub(super) entry: Entry,
    /// The first start that has claimed it. The progress of an earlier one was lost.
    #[serde(default)]
    pub(super) since: Option<Incarnation>,
    /// The staged object that may be partly written. Those before it in its epoch are complete.
    pub(super) current: Option<Current>,
    /// The tables that were written since the reset at this epoch, each with the table that it copies.
    pub(super) reset: Option<Epoch>,
    pub(super) tables: BTreeMap<String, Option<String>>,
    /// The `origins` of all layouts since that reset.
    pub(super) origins: BTreeSet<String>,
    /// The `tables` of the source at the last write.
    pub(super) listed: Vec<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Current {
    pub(super) object: String,
    /// Set before its rows are first sent, if they must not arrive twice. Only earlier releases use the content.
    #[serde(rename = "marks")]
    pub(super) sent: Option<Vec<serde_json::Value>>,
    /// The `_insert` of its first attempt, if the table had that column. Each resend adds one.
    #[serde(default)]
    pub(super) first_mark: Option<u64>,
    /// Part of the token, since the table may remember an earlier one without having its rows.
    pub(super) resends: u64,
}

impl Current {
    /// What a user decides on, so that a decision applies to no other insert.
    pub(super) fn id(&self) -> String {
        format!("{:.21}-{}", self.object, self.resends)
    }
}

pub(super) struct Ledger {
    client: Client,
    pub(super) table: TableName,
    writer: String,
    /// The greatest that was sent, and that the server has confirmed.
    revision: u64,
    confirmed: u64,
    exists: bool,
    /// The greatest `_version` that any sink of this ledger has reserved. It is at least the server's time in nanoseconds, which orders the writes of different ledgers.
    pub(super) version: u64,
}

impl Ledger {
    pub(super) fn new(client: Client, config: &Config, context: &SinkContext) -> Result<Self> {
        let TableName { database, name } = config.name()?;
        // Only `ledger` puts tables of several databases into one ledger.
        let database = if database == config.ledger()?.database { None } else { database };
        let writer = format!("{}/{}/{}", context.pipeline, context.name, TableName { database, name });
        let revision = context.incarnation.0 << COUNTER_BITS;
        Ok(Self {
            client,
            table: config.ledger()?,
            writer,
            revision,
            confirmed: 0,
            exists: false,
            version: 0,
        })
    }

    /// The [lineage] of the sink's table.
    pub(super) fn of_lineage(client: Client, config: &Config, context: &SinkContext) -> Result<Self> {
        let context =
            SinkContext { pipeline: lineage::pipeline(), name: lineage::SINK.into(), ..context.clone() };
        Self::new(client, config, &context)
    }

    /// Stores an entry without further state, unless it is the current one.
    pub(super) async fn replace(&mut self, entry: Entry) -> Result<()> {
        if self.read().await?.entry == entry {
            return Ok(());
        }
        self.write(&State { entry, ..State::default() }).await
    }

    /// Behind a load balancer, a read can reach a replica that lacks the last write.
    pub(super) async fn read(&mut self) -> Result<State> {
        if !self.exists {
            self.sync().await?;
        }
        for pause_ms in [20, 200, 1000, 4000] {
            if let Some(state) = self.try_read().await? {
                return Ok(state);
            }
            self.sync().await?;
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        }
        self.try_read().await?.ok_or_else(|| self.behind())
    }

    async fn sync(&self) -> Result<()> {
        let Some(table) = crate::table::Table::describe(&self.client, &self.table).await? else {
            return Ok(());
        };
        ddl::sync_replica(&self.client, &self.table, &table).await
    }

    /// `None` if it lacks a write that was confirmed.
    async fn try_read(&mut self) -> Result<Option<State>> {
        let ours = format!("writer = {}", literal(&self.writer));
        let query = format!(
            "SELECT argMaxIf(state, revision, {ours}), maxIf(revision, {ours}), greatest(max(version), toUInt64(toUnixTimestamp64Nano(now64(9)))) FROM {}",
            self.table
        );
        let found = self.client.row::<(String, u64, u64)>(&query).await;
        self.exists = found.is_ok();
        let (state, revision, version) = match found {
            Err(error) if error.code() == codes::CLICKHOUSE_NO_TABLE => Default::default(),
            other => other?,
        };
        if revision < self.confirmed {
            return Ok(None);
        }
        (self.revision, self.version) = (self.revision.max(revision), self.version.max(version));
        if state.is_empty() {
            Ok(Some(State::default()))
        } else {
            serde_json::from_str(&state).map_err(broken)
        }
    }

    pub(super) async fn write(&mut self, state: &State) -> Result<()> {
        if !self.exists {
            let columns = "writer String, revision UInt64, version UInt64, state String";
            let statements = ddl::create(
                &self.client,
                &self.table,
                columns,
                "ReplacingMergeTree(revision) ORDER BY writer",
                false,
                "",
            )
            .await?;
            ddl::run(&self.client, &statements).await?;
        }
        self.revision += 1;
        let row = serde_json::json!([
            self.writer,
            self.revision,
            self.version,
            serde_json::to_string(state).map_err(broken)?
        ]);
        let insert = format!(
            "INSERT INTO {} (writer, revision, version, state) FORMAT JSONCompactEachRow\n{row}",
            self.table
        );
        self.client.run(&[("async_insert", "0")], insert).await?;
        (self.confirmed, self.exists) = (self.revision, true);
        Ok(())
    }

    pub(super) fn release(&self) -> String {
        format!(
            "empty the table, run `DELETE FROM {} WHERE writer = {}`, and use `--reset`",
            self.table,
            literal(&self.writer)
        )
    }

    pub(super) fn behind(&self) -> Error {
        Error::bad_input(codes::CLICKHOUSE_LEDGER_BEHIND, format!("{} lacks checkpoints that were written, so rows may be missing too", self.table)).help(
            "behind a load balancer, the ledger must be replicated like the table. If the server has lost data, empty the table and use `--reset`",
        )
    }
}
