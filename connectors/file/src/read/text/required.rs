//! `requireColumns`: refuses a CSV file whose header lacks a column that the pipeline uses.

use std::collections::BTreeSet;

use conveyor_formats::read::ReadRequest;
use conveyor_model::{Error, Result, advice};

use crate::base::config::SourceConfig;
use crate::codes;

/// All columns that are read are required, except these.
pub(super) struct Columns {
    optional: Vec<String>,
}

impl Columns {
    /// `None` without the setting.
    pub(super) fn of(config: &SourceConfig, wanted: &ReadRequest) -> Option<Self> {
        // Later files may add columns to a copy of whole rows. A renamed column still stops it, because they lack the earlier name.
        let reads_all = wanted.projection.len() == wanted.full_schema.fields().len();
        let is_copied =
            |name: &&String| reads_all && wanted.predicate.all.iter().all(|test| test.column() != *name);
        let optional = config.optional_columns.iter().chain(config.added_columns.iter().filter(is_copied));
        config.require_columns.then(|| Self { optional: optional.cloned().collect() })
    }

    pub(super) fn check(&self, absent: &[&str]) -> Result<()> {
        let Some(name) = absent.iter().find(|name| self.optional.iter().all(|optional| optional != *name))
        else {
            return Ok(());
        };
        let all = BTreeSet::from_iter(self.optional.iter().map(String::as_str).chain(absent.iter().copied()));
        let all = Vec::from_iter(all.into_iter().map(advice::yaml)).join(", ");
        Err(Error::bad_input(codes::COLUMN_MISSING, format!("a file has no column `{name}`, which the pipeline uses")).help(format!(
            "correct its header. To read nulls instead, set `optionalColumns: [{all}]` next to `path`, or in a script `read_csv('…', union_by_name = true)`"
        )))
    }
}
