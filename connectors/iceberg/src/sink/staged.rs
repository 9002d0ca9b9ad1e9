//! What a writer stages for the committer: a description in the schema's metadata, and with it any rows.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::Schema;
use conveyor_model::manifest::StagedRef;
use conveyor_model::sink::Staging;
use conveyor_model::{Error, Result};
use serde::{Deserialize, Serialize};

use crate::codes;
use crate::errors::broken;
use crate::rest::TableName;
use crate::spec::manifest::DataFile;
use crate::spec::types::Field;

/// The number is the version of the form.
const KEY: &str = "conveyor.iceberg.1";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Part {
    /// Of the table whose field ids it uses. With `{_table}` there is none, and columns go by name.
    pub(super) uuid: Option<String>,
    /// The source's table.
    pub(super) source: Option<String>,
    pub(super) fields: Vec<Field>,
    pub(super) key: Vec<String>,
    /// Several rows may have the same key, and a delete removes one of them.
    pub(super) has_duplicates: bool,
    pub(super) step: Step,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Step {
    /// These files are written already.
    Append(Vec<DataFile>),
    /// The rows have `fields`, and then a column that is true for a delete. There may be none.
    Changes,
    Truncate,
    /// The first snapshot of the source's table follows.
    Start,
}

impl Part {
    /// The reference names the table in `publish`. There must be a batch.
    pub(super) async fn put(
        &self,
        table: &TableName,
        rows: &[RecordBatch],
        staging: &dyn Staging,
    ) -> Result<StagedRef> {
        let metadata = [(KEY.to_owned(), serde_json::to_string(self).map_err(broken)?)];
        let schema =
            Arc::new(Schema::new_with_metadata(rows[0].schema_ref().fields().clone(), metadata.into()));
        let rows: Result<Vec<_>, _> =
            rows.iter().map(|batch| batch.clone().with_schema(schema.clone())).collect();
        let staged = staging.put(&rows.map_err(broken)?).await?;
        Ok(StagedRef { publish: serde_json::to_string(table).map_err(broken)?, ..staged })
    }

    pub(super) async fn get(staged: &StagedRef, staging: &dyn Staging) -> Result<(Self, Vec<RecordBatch>)> {
        let rows = staging.get(staged).await?;
        let part =
            rows.first().and_then(|batch| serde_json::from_str(batch.schema_ref().metadata().get(KEY)?).ok());
        Ok((part.ok_or_else(unknown)?, rows))
    }
}

pub(super) fn table_of(staged: &StagedRef) -> Result<TableName> {
    serde_json::from_str(&staged.publish).map_err(|_| unknown())
}

fn unknown() -> Error {
    Error::corrupt(codes::STAGED_ROWS, "the staged rows have an unknown form")
        .help("use the release that staged them")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_stable() {
        let stored = r#"{"uuid":"u","source":null,"fields":[{"id":1,"name":"a","required":true,"type":"long"}],"key":["a"],"has_duplicates":false,"step":{"Append":[{"content":"Data","path":"s3://b/f","format":"PARQUET","spec":0,"partition":["Null",{"Decimal":-170141183460469231731687303715884105},{"Bytes":[97]}],"rows":2,"bytes":9,"counts":[{"1":5},{},{},{}],"bounds":[{"1":[0]},{}],"split_offsets":[4],"equality_ids":[],"sort_order":null,"first_row_id":null,"referenced":null,"vector":null}]}}"#;
        assert_eq!(serde_json::to_string(&serde_json::from_str::<Part>(stored).unwrap()).unwrap(), stored);
    }
}
