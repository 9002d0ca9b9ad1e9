//! The `counter` source: the numbers from 0 up to a limit.

use std::sync::Arc;

use async_trait::async_trait;
use conveyor_connector_sdk::arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions, UInt64Array};
use conveyor_connector_sdk::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use conveyor_connector_sdk::settings::Settings;
use conveyor_connector_sdk::typed::TypedSource;
use conveyor_model::connector::Registry;
use conveyor_model::origin::RowIds;
use conveyor_model::source::{DiscoverRequest, Examined, Read, Source, SourceContext, SourceRows};
use conveyor_model::{Batch, Origin, Position, Positions, Result, SplitState};

/// Adds this connector to a registry.
pub fn register(registry: &mut Registry) {
    registry.add_source(Counter);
}

/// Counts from 0, in the column `n`.
#[derive(Settings)]
#[setting(connector = "counter")]
struct Config {
    /// Stops before this number.
    #[setting(default = 100)]
    up_to: u64,
}

/// A split is a part of the data that one subtask reads. This source has only one.
const SPLIT: &str = "numbers";

struct Counter;

#[async_trait]
impl TypedSource for Counter {
    type Settings = Config;

    async fn discover(&self, _: &Config, request: &DiscoverRequest, _: &Positions) -> Result<Examined> {
        Ok(Examined::new(request, schema(&["n".to_owned()]), Vec::new()))
    }

    async fn open(&self, config: Config, context: SourceContext) -> Result<Box<dyn Source>> {
        let saved = context.restore.get(SPLIT).and_then(|state| state.position.0.as_u64());
        let next = context.takes(SPLIT).then_some(saved.unwrap_or(0));
        Ok(Box::new(Reader { next, end: config.up_to, context }))
    }
}

fn schema(columns: &[String]) -> SchemaRef {
    let field = |name| Field::new(name, DataType::UInt64, false);
    Arc::new(Schema::new(columns.iter().map(field).collect::<Vec<_>>()))
}

/// One subtask.
struct Reader {
    /// `None` if another subtask reads the split.
    next: Option<u64>,
    end: u64,
    context: SourceContext,
}

#[async_trait]
impl Source for Reader {
    /// Only the columns that the pipeline uses, which may be none.
    fn schema(&self) -> SchemaRef {
        schema(&self.context.projection)
    }

    async fn read(&mut self) -> Result<Read> {
        let Some(start) = self.next.filter(|next| *next < self.end) else { return Ok(Read::End) };
        let end = self.end.min(start + self.context.batch_rows as u64);
        self.next = Some(end);
        let numbers: ArrayRef = Arc::new(UInt64Array::from_iter_values(start..end));
        let len = numbers.len();
        let columns = vec![numbers; self.context.projection.len()];
        let options = RecordBatchOptions::new().with_row_count(Some(len));
        let rows = RecordBatch::try_new_with_options(self.schema(), columns, &options)
            .expect("the columns match the schema");
        // The origin identifies each row, and is the same when the row is read again.
        let origin = Origin::new(self.context.name.clone(), SPLIT.into(), RowIds::Range { start, len });
        let batch = Batch::new(rows, origin);
        Ok(Read::Rows(SourceRows { batch, split: SPLIT.into(), rejected: Vec::new(), pruned: 0, bytes: 0 }))
    }

    /// Saved with each checkpoint, and handed back in `context.restore` after a restart.
    fn positions(&self) -> Positions {
        let state = |next: u64| SplitState {
            position: Position(next.into()),
            done: next >= self.end,
            event_time_max_us: None,
        };
        self.next.map(|next| (SPLIT.to_owned(), state(next))).into_iter().collect()
    }

    fn positions_are_whole(&self) -> bool {
        true
    }

    /// An endless source stops taking new data here. This one ends by itself.
    fn drain(&mut self) {}
}

#[cfg(test)]
mod tests {
    use conveyor_connector_sdk::conformance::{SourceCase, check_source};

    use super::*;

    #[tokio::test]
    async fn it_conforms() {
        let case = SourceCase::new(Arc::new(Counter), serde_json::json!({"upTo": 500}));
        check_source(&case.expect_rows(500).job_only()).await;
    }
}
