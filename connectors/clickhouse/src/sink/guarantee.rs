//! Decides how an interrupted insert into a table is recovered, and says what that guarantees.

use std::collections::BTreeSet;

use conveyor_model::Result;

use crate::client::Client;
use crate::codes;
use crate::sql::{TableName, list};
use crate::table::{INSERT, Table};

const PLAIN_WINDOW: &str = "non_replicated_deduplication_window";

/// Of a table that rows are appended to, and of the targets of its materialized views.
pub(super) struct Guarantee {
    table: TableName,
    /// The rows of one insert can be counted in the table.
    pub(super) is_counted: bool,
    /// It could be counted, if it had the column for that.
    keeps_rows: bool,
    has_views: bool,
    /// The tables that would take a repeated insert twice.
    without_tokens: Vec<TableName>,
    /// The views and targets that the user may not see.
    pub(super) hidden: Vec<TableName>,
}

async fn remembers_tokens(client: &Client, table: &Table) -> Result<bool> {
    let stored = table.stored();
    if !stored.engine().0.ends_with("MergeTree") || table.sharding_columns().is_none() {
        return Ok(false);
    }
    let name = if stored.is_replicated() { "replicated_deduplication_window" } else { PLAIN_WINDOW };
    if let Some(own) = stored.setting(name) {
        return Ok(own > 0);
    }
    match client
        .value(&format!("SELECT toBool(value != '0') FROM system.merge_tree_settings WHERE name = '{name}'"))
        .await
    {
        // Without the grant, these are the defaults of ClickHouse.
        Err(error) if error.code() == codes::CLICKHOUSE_REFUSED => Ok(stored.is_replicated()),
        other => other,
    }
}

impl Guarantee {
    pub(super) async fn of(client: &Client, name: &TableName, table: &Table) -> Result<Self> {
        let mut views = Vec::from_iter(table.views.iter().chain(&table.stored().views).cloned());
        let mut found = Self {
            table: name.clone(),
            is_counted: table.marks_inserts() && table.keeps_rows(),
            keeps_rows: table.keeps_rows(),
            has_views: !views.is_empty(),
            without_tokens: Vec::new(),
            hidden: Vec::new(),
        };
        found.add(client, name, table).await?;
        let mut seen = BTreeSet::new();
        while let Some((database, name)) = views.pop() {
            let name = TableName { database: Some(database), name };
            if !seen.insert(name.clone()) {
                continue;
            }
            let Some(view) = Table::describe(client, &name).await? else {
                found.hidden.push(name);
                continue;
            };
            let Some(target) = view.target(&name)? else { continue };
            let Some(table) = Table::describe(client, &target).await? else {
                found.hidden.push(target);
                continue;
            };
            found.add(client, &target, &table).await?;
            views.extend(table.views.into_iter().chain(view.views));
        }
        Ok(found)
    }

    async fn add(&mut self, client: &Client, name: &TableName, table: &Table) -> Result<()> {
        if !table.stored().replaces()
            && table.engine().0 != "Null"
            && !remembers_tokens(client, table).await?
        {
            self.without_tokens.push(name.clone());
        }
        Ok(())
    }

    /// Whether to repeat an insert although the table has all its rows: a view may lack them, and no table would take them twice.
    pub(super) fn repeats_for_views(&self) -> bool {
        self.has_views && self.without_tokens.is_empty() && self.hidden.is_empty()
    }

    /// The real guarantee, unless it is exactly once whatever happens.
    pub(super) fn limit(&self) -> Option<String> {
        let names = |all: &[TableName]| list(all.iter().map(ToString::to_string));
        let (table, windows) = (&self.table, format!("`{PLAIN_WINDOW} = 10000`"));
        if self.is_counted {
            let advice = if self.repeats_for_views() {
                String::new()
            } else {
                format!(". With {windows} in their targets, they recover from more of those")
            };
            return self.has_views.then(|| format!("{table} gets each row once, but its materialized views can miss or repeat rows if the server fails during an insert{advice}"));
        }
        let limit = if !self.hidden.is_empty() {
            format!(
                "an interrupted insert stops the pipeline, because the user may not see {} (`GRANT SHOW TABLES`)",
                names(&self.hidden)
            )
        } else if !self.without_tokens.is_empty() {
            format!(
                "rows are written at least once to {}: without {windows} or a column that marks inserts, an interrupted insert can arrive twice",
                names(&self.without_tokens)
            )
        } else {
            format!(
                "{table} gets each row once only if it recognizes the repeat of an interrupted insert, which a crash of the server or many other inserts can prevent"
            )
        };
        Some(match self.keeps_rows {
            true => format!(
                "{limit}. For exactly once, run `ALTER TABLE {} ADD COLUMN {}, ADD {}`",
                table.to_string().replace('`', "\""),
                insert_column("")[0],
                insert_column("")[1]
            ),
            false => limit,
        })
    }
}

/// The definitions of the column that marks inserts, and of its index. `SELECT *` and the inserts of others do not see it.
pub(super) fn insert_column(comment: &str) -> [String; 2] {
    let comment =
        if comment.is_empty() { String::new() } else { format!(" COMMENT {}", crate::sql::literal(comment)) };
    [
        format!("{INSERT} UInt64 MATERIALIZED 0{comment}"),
        format!("INDEX {INSERT} {INSERT} TYPE minmax GRANULARITY 1"),
    ]
}
