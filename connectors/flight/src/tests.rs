//! Conformance tests.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field};
use conveyor_connector_sdk::conformance::{SourceCase, check_positions};
use conveyor_model::{Position, SplitState};
use serde_json::json;

use crate::{FlightSource, Intake};

#[tokio::test]
async fn what_was_put_stays_known_at_any_parallelism() {
    let state = |sequence: u64| SplitState {
        position: Position(json!({"sequence": sequence, "rows": sequence * 2})),
        done: false,
        event_time_max_us: None,
    };
    let names = ["puts", "puts/1", "puts/2", "puts/7", "producer/a", "producer/b", "producer/c"];
    let positions = names.iter().zip(1..).map(|(name, n)| ((*name).to_owned(), state(n))).collect();
    let source = Arc::new(FlightSource::new(Arc::new(Intake::default())));
    let columns = vec![Arc::new(Field::new("n", DataType::Int64, true))];
    check_positions(&SourceCase::new(source, json!({})).declare(columns), &positions).await;
}
