//! The rules of a queue, checked as the engine would drive it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, AsArray, RecordBatch, StringViewArray};
use arrow::datatypes::{DataType, Field, Int64Type, Schema};
use conveyor_model::connector::Registry;
use conveyor_model::origin::RowIds;
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::sink::{NoStaging, SinkContext};
use conveyor_model::source::{Read, SavedRecords, Source, SourceContext};
use conveyor_model::{Batch, Epoch, Incarnation, Origin, PipelineId, Positions};
use serde_json::Value;

use super::TestClock;

const WINDOW: i64 = 20;
const TIMEOUT: Duration = Duration::from_secs(300);

/// Checks the source and the sink named `connector` on one empty queue, and panics if a message is lost or repeated.
/// The source must recognize redeliveries, and have this `lease` if it has any. `disconnect` breaks its connections.
pub async fn check_queue(
    registry: &Registry,
    connector: &str,
    (mut source, mut sink): (Value, Value),
    lease: Duration,
    mut disconnect: impl FnMut(),
) {
    (source["maxUnacknowledged"], source["commitDelay"], sink["format"]) =
        (WINDOW.into(), 3_600_000.into(), "raw".into());
    let mut case =
        Case { registry, connector, source, sink, saved: Checkpoint::default(), open: Output::default() };

    case.publish(numbered(0..5)).await;
    drop(case.read_five().await);
    case.finish("a crash before the commit", 0..5).await;

    case.publish(numbered(5..10)).await;
    let mut source = case.read_five().await;
    case.commit(&mut *source);
    drop(source);
    case.finish("a crash between commit and acknowledgement", 5..10).await;

    case.publish(numbered(10..15)).await;
    let mut source = case.read_five().await;
    let before = source.positions();
    tokio::time::sleep(3 * lease).await;
    case.read_for(&mut *source, lease).await;
    assert_eq!(source.positions(), before, "a stalled source must keep its leases");

    disconnect();
    case.read_for(&mut *source, 2 * lease).await;
    assert_eq!(case.open.rows.len(), 5, "a reconnect must not repeat rows");
    drop(source);
    case.finish("a reconnect, and a crash before the commit", 10..15).await;

    case.publish(numbered(0..10 * WINDOW).chain(["{broken".to_owned()])).await;
    let rejected =
        case.finish("ten windows, with only the checkpoints that the source asks for", 0..10 * WINDOW).await;
    assert_eq!(rejected, [b"{broken"], "an unreadable message is one dead letter");

    case.saved = Checkpoint::default();
    assert!(case.finish("all was acknowledged", 0..0).await.is_empty(), "a dead letter must leave the queue");
}

fn numbered(numbers: Range<i64>) -> impl Iterator<Item = String> {
    numbers.map(|n| format!(r#"{{"n":{n}}}"#))
}

#[derive(Default)]
struct Output {
    rows: Vec<i64>,
    rejected: Vec<Vec<u8>>,
}

#[derive(Default)]
struct Checkpoint {
    positions: Positions,
    records: BTreeMap<Arc<str>, Option<Vec<u8>>>,
    output: Output,
}

struct Case<'a> {
    registry: &'a Registry,
    connector: &'a str,
    source: Value,
    sink: Value,
    saved: Checkpoint,
    /// Since the last checkpoint.
    open: Output,
}

impl Case<'_> {
    async fn publish(&self, bodies: impl Iterator<Item = String>) {
        let bodies: ArrayRef = Arc::new(StringViewArray::from_iter_values(bodies));
        let origin = Origin::new("case".into(), "case".into(), RowIds::Range { start: 0, len: bodies.len() });
        let rows = RecordBatch::try_from_iter([("value", bodies)]).expect("one column is a batch");
        let context = SinkContext {
            pipeline: PipelineId::new("default", "case"),
            name: "case".into(),
            config: self.sink.clone(),
            schema: rows.schema(),
            incarnation: Incarnation(1),
            mode: Mode::Job,
            delivery: Delivery::AtLeastOnce,
            subtask: 0,
            parallelism: 1,
            forgotten: None,
            clock: Arc::new(TestClock::default()),
            rebuild: None,
            earlier_output: Default::default(),
        };
        let mut sink = self.registry.sinks[self.connector]
            .open(context, Arc::new(NoStaging))
            .await
            .expect("the sink opens");
        assert!(sink.write(Batch::new(rows, origin)).await.expect("the sink writes").is_empty());
        sink.prepare(Epoch(1)).await.expect("the sink flushes");
    }

    async fn restart(&mut self) -> Box<dyn Source> {
        self.open = Output::default();
        let context = SourceContext {
            pipeline: PipelineId::new("default", "case"),
            name: "case".into(),
            config: self.source.clone(),
            full_schema: Arc::new(Schema::new(vec![Field::new("n", DataType::Int64, true)])),
            projection: vec!["n".to_owned()],
            predicate: Default::default(),
            mode: Mode::Job,
            ordered: false,
            subtask: 0,
            parallelism: 1,
            batch_rows: 7,
            restore: self.saved.positions.clone(),
            clock: Arc::new(TestClock::default()),
            usage: Default::default(),
        };
        let records =
            self.saved.records.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?)));
        let saved = SavedRecords::new(records.collect(), true);
        self.registry.sources[self.connector].open(context, Some(saved)).await.expect("the source opens")
    }

    /// Returns false at the end.
    async fn read(&mut self, source: &mut dyn Source) -> bool {
        let read = source.read().await.expect("the source reads");
        if let Read::Rows(read) = &read {
            self.open.rows.extend(read.batch.rows().column(0).as_primitive::<Int64Type>().values());
            self.open.rejected.extend(read.rejected.iter().map(|record| record.bytes.clone()));
        }
        !matches!(read, Read::End)
    }

    async fn read_five(&mut self) -> Box<dyn Source> {
        let mut source = self.restart().await;
        let five = async {
            while self.open.rows.len() < 5 {
                assert!(self.read(&mut *source).await, "the source ended before the queue was empty");
            }
        };
        tokio::time::timeout(TIMEOUT, five).await.expect("messages arrive");
        source
    }

    async fn read_for(&mut self, source: &mut dyn Source, time: Duration) {
        let ended = tokio::time::timeout(time, async { while self.read(source).await {} }).await;
        assert!(ended.is_err(), "the source ended with messages that are not acknowledged");
    }

    fn commit(&mut self, source: &mut dyn Source) {
        self.saved.positions = source.positions();
        self.saved.records.extend(source.take_record_changes());
        self.saved.output.rows.append(&mut self.open.rows);
        self.saved.output.rejected.append(&mut self.open.rejected);
    }

    /// Empties the queue, compares the rows since the last call, and returns the dead letters.
    async fn finish(&mut self, after: &str, expected: Range<i64>) -> Vec<Vec<u8>> {
        let mut source = self.restart().await;
        let all = async {
            while self.read(&mut *source).await {
                assert!(
                    self.open.rows.len() as i64 <= WINDOW,
                    "{after}: more than `maxUnacknowledged` messages are held"
                );
                if source.wants_epoch() {
                    self.commit(&mut *source);
                    source.committed(Epoch(1), &self.saved.positions).await.expect("the source acknowledges");
                }
            }
        };
        assert!(tokio::time::timeout(TIMEOUT, all).await.is_ok(), "{after}: the source does not end");
        let Output { mut rows, rejected } = std::mem::take(&mut self.saved.output);
        rows.sort_unstable();
        assert_eq!(rows, Vec::from_iter(expected), "{after}");
        rejected
    }
}
