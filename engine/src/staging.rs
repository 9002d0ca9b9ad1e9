//! Stages sink rows in the state store until their epoch commits.
//!
//! The epoch's manifest lists them like state objects, so they are retained while it can be published and are
//! cleaned up with it.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::buffer::Buffer;
use arrow::error::ArrowError;
use arrow::ipc::reader::StreamDecoder;
use arrow::ipc::writer::StreamWriter;
use async_trait::async_trait;
use conveyor_model::credit::column_cost;
use conveyor_model::facts::StateKey;
use conveyor_model::manifest::StagedRef;
use conveyor_model::sink::Staging;
use conveyor_model::state::{StateRef, StateStore};
use conveyor_model::{Error, Incarnation, PipelineId, Result, TaskId};

use crate::codes;

/// Keeps the rows of one subtask of a sink.
pub(crate) struct Rows {
    pub(crate) store: Arc<dyn StateStore>,
    pub(crate) pipeline: PipelineId,
    pub(crate) incarnation: Incarnation,
    pub(crate) task: TaskId,
}

/// The objects that hold staged rows, keyed for the manifest's state map.
pub(crate) fn objects(staged: &[StagedRef]) -> BTreeMap<StateKey, StateRef> {
    let all = staged.iter().filter_map(StagedRef::store_object);
    all.map(|object| (StateKey::StagedRows(object.key.clone()), object)).collect()
}

#[async_trait]
impl Staging for Rows {
    async fn put(&self, rows: &[RecordBatch]) -> Result<StagedRef> {
        let bytes = written(rows)
            .map_err(|e| Error::runtime(codes::STAGED_ROWS, "rows cannot be staged").because(e))?;
        let series = StateKey::StagedRows(String::new()).to_string();
        let object =
            self.store.put_rows(&self.pipeline, self.incarnation, self.task, &series, bytes.into()).await?;
        let count = rows.iter().map(|batch| batch.num_rows() as u64).sum();
        Ok(StagedRef::in_store(object, count))
    }

    async fn get(&self, staged: &StagedRef) -> Result<Vec<RecordBatch>> {
        let damaged = || Error::corrupt(codes::STAGED_ROWS, "staged rows cannot be read");
        let object = staged.store_object().ok_or_else(|| damaged().in_split(&staged.staged))?;
        let bytes = self.store.get(&object).await?;
        read(Buffer::from(bytes)).map_err(|e| damaged().in_split(&object.key).because(e))
    }
}

/// Zero-copy: the columns point into `bytes`.
pub(crate) fn read(mut bytes: Buffer) -> Result<Vec<RecordBatch>, ArrowError> {
    let (mut decoder, mut rows) = (StreamDecoder::new(), Vec::new());
    while let Some(batch) = decoder.decode(&mut bytes)? {
        rows.push(batch);
    }
    decoder.finish().map(|()| rows)
}

pub(crate) fn written(rows: &[RecordBatch]) -> Result<Vec<u8>, ArrowError> {
    let Some(first) = rows.first() else {
        return Err(ArrowError::InvalidArgumentError("there are no rows".to_owned()));
    };
    let columns = rows.iter().flat_map(RecordBatch::columns);
    let room: usize = columns.map(|c| column_cost(c) as usize + c.len() / 8 + 1024).sum();
    let mut writer = StreamWriter::try_new(Vec::with_capacity(room + room / 64), first.schema_ref())?;
    rows.iter().try_for_each(|batch| writer.write(batch))?;
    writer.into_inner()
}
