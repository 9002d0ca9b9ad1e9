//! Conformance tests.

use std::sync::Arc;

use conveyor_connector_sdk::conformance::fixtures::{batches, rows};
use conveyor_connector_sdk::conformance::{SinkCase, TestClock, check_sink};
use conveyor_model::plan::Mode;
use conveyor_model::sink::{NoStaging, SinkConnector};
use serde_json::json;

use crate::Blackhole;

#[tokio::test]
async fn a_black_hole_conforms() {
    let sink: Arc<dyn SinkConnector> = Arc::new(Blackhole);
    for config in [json!({}), json!({"bytesPerSecond": 1 << 30})] {
        check_sink(&SinkCase::blind(sink.clone(), config, Mode::Streaming, batches())).await;
    }
    assert!(sink.check_schema(&json!({"bytesPerSecond": "fast"}), &rows(0, 1).schema(), Mode::Job).is_err());
}

#[tokio::test(start_paused = true)]
async fn a_black_hole_takes_only_so_much_a_second() {
    let config = json!({"bytesPerSecond": 1000});
    let batch = rows(0, 100);
    let context = conveyor_model::sink::SinkContext {
        pipeline: conveyor_model::PipelineId::new("default", "p"),
        name: "s".into(),
        config,
        schema: batch.schema(),
        incarnation: conveyor_model::Incarnation(1),
        mode: Mode::Job,
        forgotten: None,
        delivery: conveyor_model::plan::Delivery::ExactlyOnce,
        subtask: 0,
        parallelism: 1,
        clock: Arc::new(TestClock::default()),
        rebuild: None,
        earlier_output: Default::default(),
    };
    let mut hole = Blackhole.open(context, Arc::new(NoStaging)).await.unwrap();
    let began = tokio::time::Instant::now();
    for _ in 0..5 {
        let ids = conveyor_model::origin::RowIds::Range { start: 0, len: 100 };
        let origin = conveyor_model::Origin::new("s".into(), "x".into(), ids);
        assert!(hole.write(conveyor_model::Batch::new(batch.clone(), origin)).await.unwrap().is_empty());
    }
    // The last batch is accepted before the rate limit delays for it.
    let paid = hole.bytes() * 4 / 5;
    let seconds = began.elapsed().as_secs_f64();
    assert!(paid > 4000 && (seconds - paid as f64 / 1000.0).abs() < 0.1, "{paid} bytes in {seconds} s");
}
