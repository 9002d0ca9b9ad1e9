//! The task side of a `flight` source: reads queued batches one at a time.

use std::sync::Arc;
use std::time::Duration;

use arrow::datatypes::{Schema, SchemaRef};
use async_trait::async_trait;
use conveyor_formats::convert::pick;
use conveyor_model::origin::RowIds;
use conveyor_model::source::{Read, Source, SourceContext, SourceRows};
use conveyor_model::{Batch, Epoch, Error, Origin, Positions, Result};
use tokio::time::{Instant, timeout};

use super::intake::{Intake, Mailbox};
use super::ledger::{Ledger, Share};
use crate::{Config, codes};

/// Longest wait before [`Read::Idle`].
const IDLE: Duration = Duration::from_millis(100);
/// The default of `commitDelay`. A producer that keeps sending does not wait for its acknowledgements.
const COMMIT_DELAY: Duration = Duration::from_millis(100);

/// Opens a subtask. Each producer belongs to one subtask, so that its batches stay ordered.
pub(super) fn open(intake: &Intake, context: SourceContext, config: &Config) -> Result<Box<dyn Source>> {
    let full = &context.full_schema;
    let fields = context.projection.iter().map(|name| {
        full.field_with_name(name).cloned().map_err(|e| {
            Error::bad_input(codes::COLUMN_UNKNOWN, format!("the source has no column `{name}`")).because(e)
        })
    });
    let schema = Arc::new(Schema::new(fields.collect::<Result<Vec<_>>>()?));
    let share = Share { subtask: context.subtask, subtasks: context.parallelism };
    let desk = Arc::new(Mailbox::new(full.clone(), config, Ledger::restore(&context.restore, share)?));
    intake.open(&context.pipeline, &context.name, &desk);
    Ok(Box::new(Reader {
        name: context.name,
        schema,
        desk,
        delay: config.commit_delay.unwrap_or(COMMIT_DELAY),
        last_read: None,
    }))
}

struct Reader {
    name: Arc<str>,
    schema: SchemaRef,
    desk: Arc<Mailbox>,
    delay: Duration,
    last_read: Option<Instant>,
}

#[async_trait]
impl Source for Reader {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    async fn read(&mut self) -> Result<Read> {
        let next = match timeout(IDLE, self.desk.next()).await {
            Err(_) => return Ok(Read::Idle),
            Ok(None) => return Ok(Read::End),
            Ok(Some(next)) => next,
        };
        self.last_read = Some(Instant::now());
        if next.rows.num_rows() == 0 {
            return Ok(Read::Idle);
        }
        // Never split a batch: deduplication needs it to be entirely in one epoch.
        let rows = pick(&next.rows, &self.schema)?;
        let ids = RowIds::Range { start: next.start, len: rows.num_rows() };
        Ok(Read::Rows(SourceRows {
            batch: Batch::new(rows, Origin::new(self.name.clone(), next.split.clone(), ids)),
            split: next.split,
            rejected: Vec::new(),
            pruned: 0,
            bytes: next.cost,
        }))
    }

    fn read_is_cancel_safe(&self) -> bool {
        true
    }

    fn wants_epoch(&self) -> bool {
        self.last_read.is_some_and(|at| at.elapsed() >= self.delay) && self.desk.is_awaited()
    }

    fn positions_are_whole(&self) -> bool {
        true
    }

    fn positions(&self) -> Positions {
        self.desk.positions()
    }

    async fn committed(&mut self, epoch: Epoch, positions: &Positions) -> Result<()> {
        self.desk.commit(epoch, positions);
        Ok(())
    }

    fn drain(&mut self) {
        self.desk.drain();
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.desk.close();
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{Int64Array, RecordBatch};
    use arrow::datatypes::{DataType, Field};
    use conveyor_connector_sdk::conformance::TestClock;
    use conveyor_model::PipelineId;
    use conveyor_model::plan::Mode;
    use conveyor_model::predicate::Predicate;
    use futures::FutureExt;

    use super::super::{Accepted, Offered};
    use super::*;

    fn context(restore: Positions, subtask: u32) -> SourceContext {
        let full = Arc::new(Schema::new(vec![Field::new("n", DataType::Int64, true)]));
        SourceContext {
            pipeline: id(),
            name: "in".into(),
            config: serde_json::Value::Null,
            full_schema: full,
            projection: vec!["n".into()],
            predicate: Predicate::default(),
            mode: Mode::Streaming,
            ordered: false,
            subtask,
            parallelism: 2,
            batch_rows: 10,
            restore,
            clock: Arc::new(TestClock::default()),
            usage: Default::default(),
        }
    }

    fn config(buffer_bytes: u64, commit_delay: Option<Duration>) -> Config {
        Config { buffer_bytes, commit_delay, optional: None, compare_resends: None }
    }

    fn id() -> PipelineId {
        PipelineId::new("default", "p")
    }

    fn offer(producer: Option<&str>, sequence: Option<u64>, rows: usize) -> Offered {
        let numbers = Int64Array::from_iter_values(0..rows as i64);
        let rows = RecordBatch::try_from_iter([("n", Arc::new(numbers) as _)]).unwrap();
        Offered { source: "in".into(), producer: producer.map(str::to_owned), sequence, rows }
    }

    /// The producer belongs to the first subtask of two.
    async fn put(intake: &Intake, sequence: u64, rows: usize) -> Result<Accepted> {
        let accepted = intake.put(&id(), offer(Some("a"), Some(sequence), rows)).await?;
        Ok(accepted.expect("its subtask is here"))
    }

    async fn rows(source: &mut dyn Source) -> usize {
        match source.read().await.unwrap() {
            Read::Rows(rows) => rows.batch.num_rows(),
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn a_put_is_answered_once_its_epoch_is_committed_and_not_before() {
        let intake = Intake::default();
        let mut source = open(&intake, context(Positions::new(), 0), &config(1 << 20, None)).unwrap();
        let mut idle = open(&intake, context(Positions::new(), 1), &config(1 << 20, None)).unwrap();
        assert!(matches!(idle.read().await.unwrap(), Read::Idle));
        assert!(idle.positions().is_empty());
        let mut first = put(&intake, 1, 3).await.unwrap().committed;
        let mut again = put(&intake, 1, 3).await.unwrap().committed;
        assert_eq!(rows(&mut *source).await, 3);
        let positions = source.positions();
        let mut second = put(&intake, 2, 2).await.unwrap().committed;
        assert_eq!(rows(&mut *source).await, 2);
        assert!((&mut first).now_or_never().is_none() && (&mut again).now_or_never().is_none());
        source.committed(Epoch(7), &positions).await.unwrap();
        assert_eq!((first.await.unwrap(), again.await.unwrap()), (Some(Epoch(7)), Some(Epoch(7))));
        assert!((&mut second).now_or_never().is_none());
        assert_eq!(put(&intake, 1, 3).await.unwrap().committed.await.unwrap(), None);
        // The task ends; its successor accepts the uncommitted batch again.
        drop(source);
        assert_eq!(second.await.unwrap_err().code(), "source-ended");
        assert!(intake.put(&id(), offer(Some("a"), Some(2), 2)).await.unwrap().is_none(), "it is nowhere");
        let mut source = open(&intake, context(positions, 0), &config(1 << 20, None)).unwrap();
        put(&intake, 2, 2).await.unwrap();
        assert_eq!(rows(&mut *source).await, 2);
    }

    #[tokio::test]
    async fn an_epoch_is_wanted_when_a_client_has_stopped_sending_and_waits() {
        for (delay, wanted) in [(Duration::ZERO, true), (Duration::from_secs(3600), false)] {
            let intake = Intake::default();
            let mut source =
                open(&intake, context(Positions::new(), 0), &config(1 << 20, Some(delay))).unwrap();
            let _accepted = put(&intake, 1, 3).await.unwrap();
            assert!(!source.wants_epoch(), "nothing is read");
            rows(&mut *source).await;
            assert_eq!(source.wants_epoch(), wanted);
            source.committed(Epoch(1), &source.positions()).await.unwrap();
            assert!(!source.wants_epoch());
        }
    }

    #[tokio::test]
    async fn clients_that_come_back_again_and_again_leave_nothing_behind() {
        let context = context(Positions::new(), 0);
        let share = Share { subtask: 0, subtasks: 1 };
        let ledger = Ledger::restore(&context.restore, share).unwrap();
        let desk = Arc::new(Mailbox::new(context.full_schema, &config(1 << 20, None), ledger));
        let intake = Intake::default();
        intake.open(&id(), "in", &desk);
        let first = put(&intake, 1, 3).await.unwrap();
        for _ in 0..10_000 {
            drop(put(&intake, 1, 3).await.unwrap());
        }
        assert!(desk.listeners() < 200, "{}", desk.listeners());
        assert!(desk.next().await.is_some());
        desk.commit(Epoch(4), &desk.positions());
        assert_eq!(first.committed.await.unwrap(), Some(Epoch(4)), "who is there is told");
    }

    #[tokio::test]
    async fn a_put_waits_for_room_and_a_drain_ends_the_waiting() {
        let intake = Intake::default();
        let mut source = open(&intake, context(Positions::new(), 0), &config(100, None)).unwrap();
        let taken = put(&intake, 1, 20).await.unwrap();
        let mut waits = Box::pin(put(&intake, 2, 20));
        assert!((&mut waits).now_or_never().is_none());
        assert_eq!(rows(&mut *source).await, 20);
        let second = waits.await.unwrap();
        let mut waits = Box::pin(put(&intake, 3, 20));
        assert!((&mut waits).now_or_never().is_none());
        source.drain();
        assert_eq!(waits.await.err().unwrap().code(), "source-ended");
        // Accepted batches are still read, committed and acknowledged.
        assert_eq!(rows(&mut *source).await, 20);
        assert!(matches!(source.read().await.unwrap(), Read::End));
        source.committed(Epoch(1), &source.positions()).await.unwrap();
        assert_eq!(taken.committed.await.unwrap(), Some(Epoch(1)));
        assert_eq!(second.committed.await.unwrap(), Some(Epoch(1)));
    }

    #[tokio::test]
    async fn producers_are_spread_over_the_subtasks_and_other_batches_stay_in_order() {
        let intake = Intake::default();
        let mut both =
            [0, 1].map(|n| open(&intake, context(Positions::new(), n), &config(1 << 20, None)).unwrap());
        for name in ["a", "b", "c", "d", "a", "b", "c", "d"] {
            intake.put(&id(), offer(Some(name), None, 1)).await.unwrap().expect("its subtask is here");
        }
        for _ in 0..4 {
            intake.put(&id(), offer(None, None, 1)).await.unwrap().expect("any subtask takes it");
        }
        let mut seen = Positions::new();
        for (source, batches) in both.iter_mut().zip([8, 4]) {
            for _ in 0..batches {
                assert_eq!(rows(&mut **source).await, 1);
            }
            seen.extend(source.positions());
        }
        let taken: Vec<_> = seen.values().map(|state| state.position.0["sequence"].as_u64()).collect();
        assert_eq!(taken, [2, 2, 2, 2, 4].map(Some), "{seen:?}");
    }

    #[tokio::test]
    async fn an_unnamed_split_that_gets_no_rows_holds_back_no_window() {
        let (intake, config) = (Intake::default(), config(1 << 20, None));
        let mut source = open(&intake, context(Positions::new(), 0), &config).unwrap();
        intake.put(&id(), offer(None, None, 0)).await.unwrap();
        assert!(matches!(source.read().await.unwrap(), Read::Idle));
        assert!(source.positions()["puts"].done);
        drop(source);

        let state = serde_json::json!({"position": {"sequence": 1, "rows": 5}});
        let stored: Positions =
            serde_json::from_value(serde_json::json!({"puts": state, "puts/1": state})).unwrap();
        let both = [0, 1].map(|n| open(&intake, context(stored.clone(), n), &config).unwrap());
        intake.put(&id(), offer(None, None, 1)).await.unwrap();
        assert!(!both[0].positions()["puts"].done && both[1].positions()["puts/1"].done);
    }
}
