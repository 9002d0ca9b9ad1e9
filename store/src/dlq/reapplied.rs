//! The corrections that each run of a rebuild applies again: the content of dead letters before and after.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{AsArray, BinaryArray, RecordBatch};
use arrow::datatypes::{DataType, Field, Int64Type, Schema, SchemaRef};
use conveyor_model::rebuild::{Content, Corrections};
use conveyor_model::{PipelineId, Result, RowRef};

use super::schema::{OPERATOR_ID, POSITION, RAW, ROW_JSON, ROW_SCHEMA, SPLIT};
use super::{DeadLetterReader, file, json_rows, retype};
use crate::objects::Objects;
use crate::paths;

/// The columns of the corrected dead letter. [`BEFORE`] follows them.
const COLUMNS: &[&str] = &[OPERATOR_ID, SPLIT, POSITION, RAW, ROW_JSON, ROW_SCHEMA];
const BEFORE: &str = "before";

fn schema() -> SchemaRef {
    let all = super::schema::schema();
    let kept = all.fields().iter().filter(|field| COLUMNS.contains(&field.name().as_str())).cloned();
    Arc::new(Schema::new(Vec::from_iter(kept.chain([Arc::new(Field::new(BEFORE, DataType::Binary, false))]))))
}

/// A dead letter's row as JSON, or else its record.
pub(super) fn content(letters: &RecordBatch, row: usize) -> &[u8] {
    match letters[ROW_JSON].is_valid(row) {
        true => letters[ROW_JSON].as_string_view().value(row).as_bytes(),
        false => letters[RAW].as_binary::<i32>().value(row),
    }
}

/// Collects corrections in one file.
pub struct CorrectionWriter(file::Encoder);

impl CorrectionWriter {
    /// An empty one.
    pub fn new() -> Result<Self> {
        file::Encoder::new(schema(), "").map(Self)
    }

    /// Adds the same dead letters before and after their correction.
    pub fn add(&mut self, before: &RecordBatch, after: &RecordBatch) -> Result<()> {
        let mut columns = file::project(after, Some(COLUMNS))?.columns().to_vec();
        columns.push(Arc::new(BinaryArray::from_iter_values(
            (0..before.num_rows()).map(|row| content(before, row)),
        )));
        self.0.write(&RecordBatch::try_new(schema(), columns).expect("the columns are those of the schema"))
    }

    /// Stores them. They take precedence over those of an earlier time.
    pub async fn store(self, reader: &DeadLetterReader, pipeline: &PipelineId, at_us: i64) -> Result<()> {
        let key =
            format!("{}{at_us:020}-{}.parquet", paths::reapplied(pipeline), uuid::Uuid::new_v4().simple());
        reader.objects.create(&key, self.0.finish()?).await.map(drop)
    }
}

#[derive(Default)]
struct Loaded {
    /// Oldest first.
    batches: Vec<RecordBatch>,
    /// By [`key`].
    index: HashMap<Vec<u8>, Stored>,
}

/// The index of a batch, and of a row in it.
type Stored = (usize, usize);

fn key(operator: &str, split: &str, position: Option<u64>, content: &[u8]) -> Vec<u8> {
    [format!("{operator:?} {split:?} {position:?} ").as_bytes(), content].concat()
}

pub(super) async fn load(
    objects: &dyn Objects,
    pipeline: &PipelineId,
) -> Result<Option<Arc<dyn Corrections>>> {
    let (mut all, mut files) = (Loaded::default(), objects.list(&paths::reapplied(pipeline)).await?);
    files.sort();
    for (name, _) in files {
        let Some(bytes) = objects.get(&name).await? else { continue };
        for batch in file::batches(&name, bytes, schema(), None)? {
            all.add(batch?);
        }
    }
    Ok((!all.index.is_empty()).then(|| Arc::new(all) as _))
}

impl Loaded {
    fn add(&mut self, batch: RecordBatch) {
        let [operators, splits] = [OPERATOR_ID, SPLIT].map(|name| batch[name].as_string_view());
        let (positions, before) =
            (batch[POSITION].as_primitive::<Int64Type>(), batch[BEFORE].as_binary::<i32>());
        for row in 0..batch.num_rows() {
            for position in [None, Some(positions.value(row) as u64)] {
                self.index.insert(
                    key(operators.value(row), splits.value(row), position, before.value(row)),
                    (self.batches.len(), row),
                );
            }
        }
        self.batches.push(batch);
    }
}

impl Corrections for Loaded {
    fn find(
        &self,
        operator: &str,
        place: &RowRef,
        failed: &Content,
        is_whole: bool,
    ) -> Result<Option<Content>> {
        let find = |content: &[u8]| {
            let at = |position| self.index.get(&key(operator, &place.split, position, content)).copied();
            at(Some(place.position)).or_else(|| at(None).filter(|_| is_whole))
        };
        let first = match failed {
            Content::Record(bytes) => find(bytes),
            Content::Row(row) => find(json_rows(row)?.value(0).as_bytes()),
            _ => None,
        };
        // A corrected row may have failed again, and got a later correction.
        let later =
            |&(batch, row): &Stored| find(content(&self.batches[batch], row)).filter(|next| next.0 > batch);
        let Some((batch, row)) = std::iter::successors(first, later).last() else { return Ok(None) };
        let letter = self.batches[batch].slice(row, 1);
        Ok(Some(retype(&letter)?.map_or_else(|| Content::Record(content(&letter, 0).to_vec()), Content::Row)))
    }
}
