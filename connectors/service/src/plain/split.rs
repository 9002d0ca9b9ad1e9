//! The only split of a source: its stored position, and the rows of its records.

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use bytes::Bytes;
use conveyor_model::dead_letter::Rejected;
use conveyor_model::origin::RowIds;
use conveyor_model::position::{Position, SplitState};
use conveyor_model::source::{Reread, Rereader, SourceContext, SourceRows};
use conveyor_model::{Batch, Error, Origin, Positions, Result, RowRef};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::rows;
use super::wire::common::Record;
use crate::codes;

const SPLIT: &str = "records";

/// The stored position.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct State {
    /// Records that were read. It numbers the rows.
    pub(super) records: u64,
    /// The service's own position; empty at the beginning, and for pushed records.
    pub(super) position: String,
}

impl State {
    pub(super) fn of(positions: &Positions) -> Result<Self> {
        let Some(stored) = positions.get(SPLIT) else { return Ok(Self::default()) };
        serde_json::from_value(stored.position.0.clone()).map_err(|e| {
            Error::bad_input(codes::SERVICE_CONTRACT, "the saved position is not that of a plain gRPC source")
                .because(e)
                .help("give the source another name, which reads it from the beginning")
        })
    }
}

/// One subtask's view of the split.
pub(super) struct Split {
    pub(super) state: State,
    pub(super) schema: SchemaRef,
    /// Whether this subtask reads it.
    pub(super) is_ours: bool,
    source: Arc<str>,
    full: SchemaRef,
}

impl Split {
    pub(super) fn new(context: &SourceContext) -> Result<Self> {
        Ok(Self {
            state: State::of(&context.restore)?,
            schema: rows::projected(&context.full_schema, &context.projection)?,
            is_ours: context.takes(SPLIT),
            source: context.name.clone(),
            full: context.full_schema.clone(),
        })
    }

    pub(super) fn positions(&self) -> Positions {
        let state =
            SplitState { position: Position(json!(self.state)), done: false, event_time_max_us: None };
        self.is_ours.then(|| (SPLIT.to_owned(), state)).into_iter().collect()
    }

    /// Converts the next records, and counts them.
    pub(super) fn deliver(&mut self, records: &[Record]) -> Result<SourceRows> {
        let incoming = rows::decode(records, &self.full, &self.schema)?;
        let (split, first): (Arc<str>, _) = (SPLIT.into(), self.state.records);
        self.state.records += records.len() as u64;
        let rejected = incoming.rejected.into_iter().map(|(at, error)| Rejected {
            row: RowRef {
                source: self.source.clone(),
                split: split.clone(),
                position: first + at as u64,
                sub: 0,
            },
            error,
            bytes: records[at].payload.clone(),
        });
        let rejected = rejected.collect();
        let ids =
            RowIds::Listed { at: incoming.from.iter().map(|at| first + *at as u64).collect(), sub: None };
        let batch = Batch::new(incoming.rows, Origin::new(self.source.clone(), split.clone(), ids));
        let bytes = records.iter().map(|record| record.payload.len() as u64).sum();
        Ok(SourceRows { batch: batch.with_unplanned(incoming.unplanned), split, rejected, pruned: 0, bytes })
    }
}

/// Parses the payloads of dead letters again.
pub(super) struct Payloads {
    pub(super) full: SchemaRef,
    pub(super) wanted: SchemaRef,
}

impl Rereader for Payloads {
    fn reread(&mut self, payload: &Bytes) -> Result<Reread> {
        let record = Record { payload: payload.to_vec(), ..Record::default() };
        let incoming = rows::decode(&[record], &self.full, &self.wanted)?;
        let rejected = incoming.rejected.into_iter().map(|(_, error)| (error, payload.clone())).collect();
        Ok(Reread { rows: incoming.rows, rejected })
    }
}
