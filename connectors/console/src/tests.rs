//! Conformance tests.

use std::sync::Arc;

use conveyor_connector_sdk::conformance::fixtures::{Captured, batches};
use conveyor_connector_sdk::conformance::{SinkCase, check_sink};
use conveyor_connector_sdk::plain::Output;
use conveyor_model::plan::Mode;
use futures::FutureExt;
use serde_json::json;

use crate::Console;

#[tokio::test]
async fn the_console_shows_the_first_rows_and_counts_all() {
    let kept = Captured::default();
    let sink = Arc::new(Console::to(Output::new(kept.clone())));
    let back = kept.clone();
    let limit = 60;
    let back = move || {
        let text = back.text();
        let rows = text.lines().filter(|l| l.starts_with('|') && !l.contains("| id "));
        let rows: Vec<String> = rows
            .map(|l| {
                let cells: Vec<&str> = l.trim_matches('|').split('|').map(str::trim).collect();
                format!("id={}|name={}|amount={}", cells[0], cells[1], cells[2])
            })
            .collect();
        async move { rows }.boxed()
    };
    let case = SinkCase::new(sink, json!({"limit": limit}), Mode::Job, batches(), Arc::new(back));
    check_sink(&case).await;
    expect_test::expect!["case: 60 rows"].assert_eq(kept.text().lines().last().unwrap());
}
