//! Refuses truncations whose order among the other changes was lost in a topic with several partitions.
//!
//! The ledger records the partitions that a table's changes have come from, before those changes are staged.
//! The record is shared by all pipelines and replays that write the table.

use std::collections::BTreeSet;

use arrow::array::{Array, AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::DataType;
use conveyor_model::dead_letter::RowError;
use conveyor_model::sink::Refused;
use conveyor_model::{Origin, Result};

use super::{Settings, WriteMode};
use crate::changes::TABLE;
use crate::codes;
use crate::connection::Connection;
use crate::rows::broken;
use crate::sql::{list, literal};

/// A topic, the source table that the changes name (or an empty string), and a partition.
type Route = (String, String, u32);

/// The routes and truncations of a batch.
#[derive(Default)]
pub(super) struct Arrivals {
    routes: BTreeSet<Route>,
    truncations: Vec<(usize, Route)>,
}

impl Arrivals {
    /// Empty unless the rows are changes from a topic.
    pub(super) fn of(settings: &Settings, rows: &RecordBatch, origin: &Origin) -> Result<Self> {
        let (mut arrivals, mut end) = (Self::default(), 0);
        if settings.mode != WriteMode::Changes
            || origin.segments().iter().all(|of| partition(&of.split).is_none())
        {
            return Ok(arrivals);
        }
        let texts = |name: &str| {
            rows.column_by_name(name)
                .map(|column| cast(column, &DataType::Utf8View))
                .transpose()
                .map_err(broken)
        };
        let (Some(changes), tables) = (texts(&settings.change_column)?, texts(TABLE)?) else {
            return Ok(arrivals);
        };
        let (changes, tables) =
            (changes.as_string_view(), tables.as_ref().map(|tables| tables.as_string_view()));
        for segment in origin.segments() {
            let start = end;
            end += segment.rows.len();
            let Some((topic, number)) = partition(&segment.split) else { continue };
            let (route, mut seen) =
                (|table: &str| (topic.to_owned(), table.to_owned(), number), BTreeSet::new());
            for row in start..end {
                let table = tables.filter(|of| of.is_valid(row)).map_or("", |of| of.value(row));
                seen.insert(table);
                if changes.is_valid(row) && changes.value(row) == "truncate" {
                    arrivals.truncations.push((row, route(table)));
                }
            }
            arrivals.routes.extend(seen.into_iter().map(route));
        }
        Ok(arrivals)
    }
}

/// The routes that the sink has recorded, and those by which it has accepted a truncation.
#[derive(Default)]
pub(super) struct Routes {
    recorded: BTreeSet<Route>,
    truncated: BTreeSet<Route>,
}

impl Routes {
    /// Whether [`Routes::check`] has anything to do.
    pub(super) fn must_check(&self, arrivals: &Arrivals) -> bool {
        !arrivals.truncations.is_empty() || !arrivals.routes.is_subset(&self.recorded)
    }

    /// Records new routes, and returns the truncations of tables that have several. Call outside a transaction.
    pub(super) async fn check(
        &mut self,
        connection: &Connection,
        settings: &Settings,
        arrivals: &Arrivals,
    ) -> Result<Refused> {
        let (ledger, target) = (settings.ledger.sql(), literal(&settings.table.to_string()));
        let name = |(topic, table, number): &Route| format!("{topic}/{number} {}", table.replace('\0', ""));
        let values = list(
            arrivals
                .routes
                .iter()
                .map(|route| format!("({target}, '', {}, 1, '', 0, '')", literal(&name(route)))),
        );
        let ours = format!("FROM {ledger} WHERE (target, pipeline) = ({target}, '')");
        let record = format!(
            "INSERT INTO {ledger} (target, pipeline, sink, format, life, incarnation, start) VALUES {values}
            ON CONFLICT DO NOTHING; SELECT sink {ours}"
        );
        let parse = |name: &str| {
            let (split, table) = name.split_once(' ')?;
            partition(split).map(|(topic, number)| (topic.to_owned(), table.to_owned(), number))
        };
        let recorded: BTreeSet<Route> =
            connection.rows(&record).await?.iter().filter_map(|row| parse(row.get(0)?)).collect();
        let has_others = |route: &Route| {
            recorded.iter().any(|other| (&other.0, &other.1) == (&route.0, &route.1) && other.2 != route.2)
        };
        let table = &settings.table;
        for (topic, ..) in self.truncated.iter().filter(|route| has_others(route)) {
            tracing::warn!(
                "{table} was truncated, and now gets changes from another partition of `{topic}`, which may be older \
                 than the truncation: {ADVICE}"
            );
        }
        self.truncated.retain(|route| !has_others(route));
        let mut refused = Refused::new();
        for (row, route) in &arrivals.truncations {
            if !has_others(route) {
                self.truncated.insert(route.clone());
                continue;
            }
            let message = format!(
                "a truncation of {table} is not applied, because the changes come from several partitions of `{}` and \
                 it could delete newer rows. The table keeps its older rows: {ADVICE}. If the topic is in order \
                 already, run `DELETE {ours}`",
                route.0
            );
            tracing::warn!("{message}");
            refused.push((*row, RowError::new(codes::POSTGRES_TRUNCATION_ORDER, message)));
        }
        self.recorded = recorded;
        Ok(refused)
    }
}

const ADVICE: &str =
    "empty it and copy the source again, through a new topic with one partition or with `key: _table`";

/// The topic and the number of a split that is a partition.
fn partition(split: &str) -> Option<(&str, u32)> {
    let (topic, number) = split.split_once('/')?;
    (!topic.is_empty() && !topic.contains([' ', ':'])).then_some((topic, number.parse().ok()?))
}
