//! Finds the columns whose values depend on `useColumnZone`, for plans that were stored without that setting.

use arrow::datatypes::{DataType, Field, Schema};
use conveyor_model::Result;
use conveyor_model::replica::ChangedDefault;
use serde::Deserialize;

use super::config::Config;
use crate::sql::literal;
use crate::table::Table;

pub(super) const SETTING: &str = "useColumnZone";

#[derive(Deserialize)]
struct TimeColumn {
    name: String,
    kind: String,
}

/// The change, if a time without a zone goes to a column whose zone is not UTC.
pub(super) async fn changed_default(config: &Config, rows: &Schema) -> Result<Option<ChangedDefault>> {
    let is_local = |field: &Field| matches!(field.data_type(), DataType::Timestamp(_, None));
    let local_times: Vec<String> = rows
        .fields()
        .iter()
        .filter(|field| is_local(field))
        .map(|field| field.name().to_lowercase())
        .collect();
    let mut columns = Vec::new();
    if config.has_many() {
        // The plan does not have the columns of the source's tables, so each column in the target's database counts.
        let database = config.name()?.database;
        let condition = database
            .map_or("lower(database) NOT IN ('system', 'information_schema')".to_owned(), |name| {
                format!("database = {}", literal(&name))
            });
        let query = format!("SELECT name, type AS kind FROM system.columns WHERE {condition}");
        columns = config.server.client()?.rows(&query).await?;
    } else if !local_times.is_empty()
        && let Some(table) = Table::describe(&config.server.client()?, &config.name()?).await?
    {
        let written = table.columns.iter().filter(|column| local_times.contains(&column.name.to_lowercase()));
        columns.extend(
            written.map(|column| TimeColumn { name: column.name.clone(), kind: column.kind.clone() }),
        );
    }
    Ok(columns.iter().find_map(|column| {
        let zone = zone_other_than_utc(&column.kind)?;
        let effect = format!(
            "a time without a zone would count as one in {zone} in the column `{}`, not in UTC",
            column.name
        );
        Some(ChangedDefault { setting: SETTING, earlier: "false", current: "true", effect })
    }))
}

/// The zone of a type such as `Nullable(DateTime('Europe/Berlin'))`.
fn zone_other_than_utc(kind: &str) -> Option<&str> {
    let mut pieces = kind.split('\'');
    let is_time = pieces.next()?.contains("DateTime");
    pieces.next().filter(|zone| is_time && !["UTC", "Etc/UTC"].contains(zone))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_time_has_a_zone() {
        assert_eq!(zone_other_than_utc("Nullable(DateTime64(3, 'Europe/Berlin'))"), Some("Europe/Berlin"));
        for kind in ["DateTime", "DateTime64(6, 'UTC')", "Enum8('DateTime' = 1)", "String"] {
            assert_eq!(zone_other_than_utc(kind), None, "{kind}");
        }
    }
}
