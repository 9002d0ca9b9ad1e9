//! Gives a partitioned destination table the partitions that the source's has gained, and removes those that it has lost.

use conveyor_model::Result;

use super::create::{is_contained, optional, required};
use super::naming;
use super::piece::Original;
use crate::connection::Connection;
use crate::layout::{Layout, Partition};
use crate::sink::Settings;
use crate::sql::TableName;

fn table((schema, name): &(String, String)) -> TableName {
    TableName { schema: schema.clone(), name: name.clone() }
}

/// `before` has the source's earlier partitions. Only empty ones are dropped.
pub(super) async fn follow(
    connection: &Connection,
    settings: &Settings,
    original: &Original,
    ours: &Layout,
    before: &[Partition],
) -> Result<()> {
    let Some(now) = original.partitions.as_ref().filter(|_| ours.partitioned) else { return Ok(()) };
    let counterpart = |theirs: &Partition| {
        let parent = naming::destination(settings, &table(&theirs.parent)).ok()?;
        ours.partitions.iter().find(|of| of.bounds == theirs.bounds && table(&of.parent) == parent)
    };
    let is_in = |all: &[Partition], one: &Partition| {
        all.iter().any(|of| (&of.parent, &of.bounds) == (&one.parent, &one.bounds))
    };
    for old in before.iter().rev() {
        if let Some(name) = counterpart(old).filter(|_| !is_in(now, old)).map(|of| table(&of.name).sql())
            && connection.is(&format!("NOT EXISTS (SELECT FROM {name})")).await?
        {
            optional(connection, "", &format!("DROP TABLE {name}")).await?;
        }
    }
    for new in now {
        if counterpart(new).is_some()
            || !is_contained(&new.bounds)
            || is_in(before, new) && !original.starts_snapshot()
        {
            continue;
        }
        let mut name = naming::destination(settings, &table(&new.name))?;
        // The copy of a table that was attached keeps its name.
        if connection.is(&name.exists()).await? {
            name = name.sibling(&format!("{:.40}_{}", name.name, new.oid));
        }
        let parent = naming::destination(settings, &table(&new.parent))?.sql();
        optional(
            connection,
            "",
            &format!("CREATE TABLE {} PARTITION OF {parent} {}", name.sql(), new.bounds),
        )
        .await?;
    }
    Ok(())
}

/// A partition that the source has detached is copied as a table of its own. Its counterpart makes room for that,
/// and keeps its rows until its parent is rebuilt.
pub(super) async fn free_name(connection: &Connection, settings: &Settings, name: &TableName) -> Result<()> {
    let root = format!(
        "SELECT nspname, relname, part FROM (SELECT oid AS part {} AND relispartition) found
            JOIN pg_class c ON c.oid = pg_partition_root(part) JOIN pg_namespace n ON n.oid = relnamespace",
        name.in_catalog()
    );
    let rows = connection.rows(&root).await?;
    let Some(row) = rows.first() else { return Ok(()) };
    let [schema, root, oid] = [0, 1, 2].map(|at: usize| row.get(at).unwrap_or_default().to_owned());
    let root = TableName { schema, name: root };
    if !naming::recorded(connection, settings).await?.values().any(|copy| *copy == root) {
        return Ok(());
    }
    let aside = crate::sql::quoted(&format!("{:.40}_{oid}", name.name));
    required(connection, "", &format!("ALTER TABLE {} RENAME TO {aside}", name.sql())).await
}
