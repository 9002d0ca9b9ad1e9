//! A table's metadata, as far as it is used here. The catalog keeps the rest.

use std::collections::BTreeMap;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::partition::{PartitionField, Spec};
use super::types::{Field, Schema, Type, path};

/// Ends the name of a file with a table's metadata.
pub(crate) const SUFFIX: &str = ".metadata.json";

pub(crate) const MAIN: &str = "main";
/// The property is `false` if the catalog has refused identifier fields, as Unity does.
pub(crate) const HAS_IDENTIFIERS: &str = "conveyor.identifier-fields";

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Metadata {
    pub(crate) format_version: u8,
    #[serde(default)]
    pub(crate) table_uuid: String,
    pub(crate) location: String,
    #[serde(default)]
    pub(crate) last_sequence_number: i64,
    pub(crate) last_updated_ms: i64,
    pub(crate) last_column_id: i32,
    pub(crate) schemas: Vec<Schema>,
    pub(crate) current_schema_id: i32,
    pub(crate) partition_specs: Vec<Spec>,
    pub(crate) default_spec_id: i32,
    #[serde(default)]
    pub(crate) properties: BTreeMap<String, String>,
    current_snapshot_id: Option<i64>,
    /// Sorted by id.
    #[serde(default)]
    pub(crate) snapshots: Vec<Snapshot>,
    #[serde(default)]
    pub(crate) refs: BTreeMap<String, Reference>,
    metadata_log: Option<Vec<EarlierVersion>>,
    next_row_id: Option<i64>,
    #[serde(default)]
    sort_orders: Vec<SortOrder>,
    #[serde(default)]
    default_sort_order_id: i64,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct SortOrder {
    pub(crate) order_id: i64,
    pub(crate) fields: Vec<SortField>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct SortField {
    #[serde(default)]
    pub(crate) source_id: i32,
    pub(crate) transform: super::partition::Transform,
    pub(crate) direction: String,
    pub(crate) null_order: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Snapshot {
    pub(crate) snapshot_id: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) parent_snapshot_id: Option<i64>,
    #[serde(default)]
    pub(crate) sequence_number: i64,
    pub(crate) timestamp_ms: i64,
    pub(crate) manifest_list: String,
    #[serde(default)]
    pub(crate) summary: BTreeMap<String, String>,
    pub(crate) schema_id: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) first_row_id: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) added_rows: Option<i64>,
}

/// A metadata file that has been replaced.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct EarlierVersion {
    /// Its `last-updated-ms`.
    pub(crate) timestamp_ms: i64,
    pub(crate) metadata_file: String,
}

/// A branch or a tag.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Reference {
    pub(crate) snapshot_id: i64,
    /// Its type and retention.
    #[serde(flatten)]
    pub(crate) more: serde_json::Map<String, serde_json::Value>,
}

impl Metadata {
    /// Prepares it for use; `None` if it names a schema, spec or snapshot that it lacks.
    pub(crate) fn checked(mut self) -> Option<Self> {
        self.snapshots.sort_by_key(|snapshot| snapshot.snapshot_id);
        self.current_snapshot_id.take_if(|id| *id == -1);
        self.spec(self.default_spec_id)?;
        let has_schema = self.schemas.iter().any(|schema| schema.schema_id == self.current_schema_id);
        (has_schema && self.current_snapshot_id.is_some() == self.current().is_some()).then_some(self)
    }

    pub(crate) fn schema(&self) -> &Schema {
        self.schemas.iter().find(|schema| schema.schema_id == self.current_schema_id).expect("it is checked")
    }

    /// Makes a schema the current one, under the id that the catalog will give it.
    pub(crate) fn set_schema(&mut self, mut schema: Schema) {
        let is_same = |known: &&Schema| {
            (&known.fields, &known.identifier_field_ids) == (&schema.fields, &schema.identifier_field_ids)
        };
        let known = self.schemas.iter().find(is_same).map(|known| known.schema_id);
        let next = self.schemas.iter().map(|known| known.schema_id + 1).max().unwrap_or(0);
        (schema.schema_id, self.current_schema_id) = (next, known.unwrap_or(next));
        self.schemas.extend(known.is_none().then_some(schema));
    }

    pub(crate) fn spec(&self, id: i32) -> Option<&Spec> {
        self.partition_specs.iter().find(|spec| spec.spec_id == id)
    }

    pub(crate) fn default_spec(&self) -> &Spec {
        self.spec(self.default_spec_id).expect("it is checked")
    }

    /// The order of new files, if there is one and its transforms are known.
    pub(crate) fn sort_order(&self) -> Option<&SortOrder> {
        let is_known = |of: &SortField| {
            path(&self.schema().fields, of.source_id)
                .and_then(|steps| of.transform.result(&steps.last()?.kind))
                .is_some()
        };
        self.sort_orders.iter().find(|order| {
            order.order_id == self.default_sort_order_id
                && !order.fields.is_empty()
                && order.fields.iter().all(is_known)
        })
    }

    /// As [`path`], in the newest schema that has the field.
    pub(crate) fn field(&self, id: i32) -> Option<Vec<&Field>> {
        [self.schema()]
            .into_iter()
            .chain(self.schemas.iter().rev())
            .find_map(|schema| path(&schema.fields, id))
    }

    /// Each field of a spec with the type of its values, if that is known.
    pub(crate) fn partition_types(&self, spec: i32) -> Vec<(&PartitionField, Option<Type>)> {
        let fields = self.spec(spec).map_or(&[][..], |spec| &spec.fields);
        let kind =
            |field: &PartitionField| field.transform.result(&self.field(field.source_id)?.last()?.kind);
        fields.iter().map(|field| (field, kind(field))).collect()
    }

    pub(crate) fn snapshot(&self, id: i64) -> Option<&Snapshot> {
        self.snapshots
            .binary_search_by_key(&id, |snapshot| snapshot.snapshot_id)
            .ok()
            .map(|at| &self.snapshots[at])
    }

    pub(crate) fn current(&self) -> Option<&Snapshot> {
        self.snapshot(self.current_snapshot_id?)
    }

    /// A snapshot and its parents that have not expired, the newest first.
    pub(crate) fn ancestors<'a>(&'a self, of: Option<&'a Snapshot>) -> impl Iterator<Item = &'a Snapshot> {
        std::iter::successors(of, |snapshot| self.snapshot(snapshot.parent_snapshot_id?))
            .take(self.snapshots.len())
    }

    /// The oldest first. The table keeps only the last few.
    pub(crate) fn earlier_versions(&self) -> &[EarlierVersion] {
        self.metadata_log.as_deref().unwrap_or_default()
    }

    /// The first row id of the next snapshot; `None` before version 3.
    pub(crate) fn first_new_row_id(&self) -> Option<i64> {
        (self.format_version >= 3).then(|| self.next_row_id.unwrap_or(0))
    }

    /// Where new files of `data` or `metadata` go.
    pub(crate) fn folder(&self, kind: &str) -> String {
        match self.properties.get(&format!("write.{kind}.path")) {
            Some(folder) => folder.trim_end_matches('/').to_owned(),
            None => format!("{}/{kind}", self.location.trim_end_matches('/')),
        }
    }

    pub(crate) fn property<T: FromStr>(&self, name: &str) -> Option<T> {
        self.properties.get(name)?.to_lowercase().parse().ok()
    }
}
