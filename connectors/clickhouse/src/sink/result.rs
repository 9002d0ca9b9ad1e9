//! The table of a result that follows changes (ADR 50). If the sink has created it, its columns and its key follow the query.
//!
//! An epoch with the whole result fills a new table, which is then exchanged with the sink's.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::{ArrayRef, UInt64Array};
use arrow::datatypes::Schema;
use conveyor_model::Result;
use conveyor_model::manifest::StagedRef;
use conveyor_model::relational::is_keyed_result;

use super::committer::Publisher;
use super::config::Config;
use super::ddl;
use super::layout::{CREATED, Layout};
use super::own_columns::{is_marked, layout_mark};
use crate::sql::{TableName, literal};
use crate::table::{Table, VERSION};

/// Whether the sink has created the table, nobody has altered its columns, and an exchange would replace all its rows.
pub(super) fn is_own(config: &Config, schema: &Schema, table: &Table) -> bool {
    config.create
        && is_keyed_result(schema)
        && table.views.is_empty()
        && !table.is_replicated()
        && is_marked(table)
}

fn has_key(table: &Table, key: &[String]) -> bool {
    BTreeSet::from_iter(&table.key()) == BTreeSet::from_iter(key)
}

/// Whether the sink has created the table for other columns or another key, so that the next commit replaces it.
pub(super) fn is_outdated(config: &Config, schema: &Schema, table: &Table) -> bool {
    is_own(config, schema, table)
        && Layout::of_rows(config, schema, None).is_ok_and(|new| {
            !has_key(table, &new.key)
                || table.column(VERSION).is_some_and(|of| of.comment != layout_mark(&new))
        })
}

/// Creates the table `new` for the result, with all that users have added to the `old` one, and writes the rows with this version.
pub(super) async fn fill(
    sink: &Publisher,
    (new, old): (&TableName, &Table),
    staged: &[StagedRef],
    version: u64,
) -> Result<()> {
    let Publisher { config, client, context, staging, .. } = sink;
    let layout = Layout { table: new.clone(), ..Layout::of_rows(config, &context.schema, None)? };
    let mark = layout_mark(&layout);
    let statements = match ddl::change_columns(&layout, old).filter(|_| has_key(old, &layout.key)) {
        Some(changes) => {
            let marking = format!("ALTER TABLE {new} COMMENT COLUMN {VERSION} {}", literal(&mark));
            [vec![format!("CREATE TABLE {new} AS {}", config.name()?)], changes, vec![marking]].concat()
        }
        None => ddl::create_table(client, config, &layout, false, &mark).await?,
    };
    ddl::run(client, &statements).await?;
    if old.comment != CREATED {
        ddl::run(client, &[format!("ALTER TABLE {new} MODIFY COMMENT {}", literal(&old.comment))]).await?;
    }
    let table = Table::describe(client, new).await?.ok_or_else(|| ddl::missing(new))?;
    for (number, object) in staged.iter().enumerate() {
        for rows in staging.get(object).await? {
            // An epoch has one row for each key.
            let versions = Arc::new(UInt64Array::from_value(version, rows.num_rows())) as ArrayRef;
            let rows = sink.refitted(&Layout::of_staged(&rows)?, &table, &rows)?;
            let id = format!("{}-{number}", new.name);
            client.insert(new, &rows, vec![(VERSION, versions)], &id, &id).await?;
        }
    }
    Ok(())
}
