//! The ledger: a table property for each sink, which changes with the same commit as the rows. Expiry would remove a snapshot's summary.

use conveyor_connector_sdk::staged::Entry;
use conveyor_model::{Error, PipelineId, Result};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::codes;
use crate::snapshot::Edit;
use crate::table::Table;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    #[serde(flatten)]
    pub(super) entry: Entry,
    /// The snapshot that came with it.
    pub(super) snapshot: i64,
    /// Other tables of this epoch are committed after this one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) more: bool,
    /// With `{_table}`: how many tables the sink has. If fewer exist, one was dropped together with its ledger.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) tables: Option<usize>,
    /// The source's table whose changes it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) source: Option<String>,
    /// With `{_table}`: the ids of the columns that this table has now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) columns: Vec<i32>,
    /// All members of its writer can replace the rows of a result. Earlier releases drop this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) replaces: bool,
}

/// The table property with its [lineage](conveyor_connector_sdk::lineage). A snapshot that has it in its summary sets it.
pub(super) const LINEAGE: &str = "conveyor.lineage";

pub(super) struct Ledger {
    /// The start of the properties of all sinks of the pipeline.
    prefix: String,
    pub(super) property: String,
}

impl Ledger {
    pub(super) fn new(pipeline: &PipelineId, sink: &str) -> Self {
        let prefix = format!("conveyor.{pipeline}/");
        Self { property: format!("{prefix}{sink}"), prefix }
    }

    /// The [lineage](conveyor_connector_sdk::lineage) of the table.
    pub(super) fn of_lineage() -> Self {
        Self { prefix: String::new(), property: LINEAGE.to_owned() }
    }

    /// Makes an edit empty the table's lineage, if it has one.
    pub(super) fn forget_lineage(table: &Table, edit: &mut Edit) {
        if table.metadata.properties.contains_key(LINEAGE) {
            edit.summary.insert(LINEAGE.to_owned(), json!(Record::default()).to_string());
        }
    }

    pub(super) fn read(&self, table: &Table) -> Result<Option<Record>> {
        let text = table.metadata.properties.get(&self.property);
        text.map(|text| serde_json::from_str(text)).transpose().map_err(|error| {
            Error::corrupt(
                codes::ICEBERG_DAMAGED,
                format!("the table property `{}` cannot be read", self.property),
            )
            .in_split(&table.name)
            .because(error)
            .help("restore it from the summary of the sink's last snapshot")
        })
    }

    pub(super) fn update(&self, record: &Record) -> Value {
        json!({"action": "set-properties", "updates": {&self.property: json!(record).to_string()}})
    }

    /// The other sinks of the pipeline that have written to a table.
    pub(super) fn others(&self, table: &Table) -> Vec<String> {
        let has_written =
            |text: &str| serde_json::from_str::<Record>(text).is_ok_and(|of| of.entry.epoch.is_some());
        let others = table
            .metadata
            .properties
            .iter()
            .filter(|(name, text)| **name != self.property && has_written(text));
        others.filter_map(|(name, _)| Some(name.strip_prefix(&self.prefix)?.to_owned())).collect()
    }

    pub(super) fn release(&self) -> String {
        format!("drop the sink's tables, or remove their property `{}`", self.property)
    }
}
