//! Conformance tests.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use conveyor_connector_sdk::conformance::fixtures::{Captured, batches, csv, ndjson, predicates, rows};
use conveyor_connector_sdk::conformance::{SinkCase, SourceCase, check_sink, check_source, show};
use conveyor_connector_sdk::plain::Output;
use conveyor_formats::{CsvOptions, DecodeOptions, TextFormat};
use conveyor_model::plan::Mode;
use futures::FutureExt;
use serde_json::{Value, json};

use crate::{Stdin, Stdout};

/// Standard input that holds the data after the restored positions.
fn piped(text: String, config: serde_json::Value) -> SourceCase {
    let from = Arc::new(AtomicUsize::new(0));
    let (start, whole) = (from.clone(), Arc::new(text));
    let stream = move || -> Box<dyn std::io::Read + Send> {
        // A pipe gives what it has, not what was asked for.
        let rest = whole.as_bytes()[start.load(Ordering::SeqCst)..].to_vec();
        Box::new(Short(std::io::Cursor::new(rest)))
    };
    SourceCase::new(Arc::new(Stdin::of(Arc::new(stream))), config).lay_out(move |positions| {
        let at = positions.get("stdin").map_or(0, |state| state.position.0.as_u64().unwrap());
        from.store(at as usize, Ordering::SeqCst);
    })
}

struct Short(std::io::Cursor<Vec<u8>>);

impl std::io::Read for Short {
    fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
        let most = out.len().min(37);
        self.0.read(&mut out[..most])
    }
}

#[tokio::test]
async fn standard_input_conforms() {
    let fields = rows(0, 1).schema().fields().iter().cloned().collect::<Vec<_>>();
    let mut bad = ndjson(0, 60);
    bad.push_str("{\"id\": 1, \"name\": \n\n");
    bad.push_str(ndjson(60, 100).trim_end());
    let case = piped(bad, json!({"format": "ndjson"})).declare(fields.clone());
    check_source(&case.expect_rows(100).expect_rejected(1).predicates(predicates())).await;

    let rows: String = csv(0, 50).lines().skip(1).map(|line| format!("{line}\n")).collect();
    let case = piped(rows, json!({"format": "csv", "header": false, "nullValues": [""]})).declare(fields);
    check_source(&case.expect_rows(50).predicates(predicates())).await;

    let lines: String = (0..50).map(|i| format!("line {i}\n")).collect();
    check_source(&piped(lines, json!({"format": "lines"})).expect_rows(50)).await;
}

#[tokio::test]
async fn standard_output_conforms() {
    let kept = Captured::default();
    let sink = Arc::new(Stdout::to(Output::new(kept.clone())));
    let back = kept.clone();
    let back = move || {
        let rows = read_csv(back.text());
        async move { rows }.boxed()
    };
    let case = SinkCase::new(sink, json!({"format": "csv"}), Mode::Job, batches(), Arc::new(back));
    check_sink(&case).await;
    assert_eq!(kept.text().matches("id,name,amount").count(), 1, "one header");
}

#[tokio::test]
async fn standard_output_conforms_as_json_too() {
    let kept = Captured::default();
    let sink = Arc::new(Stdout::to(Output::new(kept.clone())));
    let back = move || {
        let kept = kept.clone();
        async move {
            let rows = kept.text();
            let rows = rows.lines().map(|line| {
                let row: Value = serde_json::from_str(line).unwrap();
                let amount = row.get("amount").map_or_else(|| "null".to_owned(), ToString::to_string);
                format!("id={}|name={}|amount={amount}", row["id"], row["name"].as_str().unwrap())
            });
            rows.collect()
        }
        .boxed()
    };
    check_sink(&SinkCase::new(sink, json!({}), Mode::Streaming, batches(), Arc::new(back))).await;
}

fn read_csv(text: String) -> Vec<String> {
    if text.is_empty() {
        return Vec::new();
    }
    let full_schema = rows(0, 1).schema();
    let options = DecodeOptions {
        projection: full_schema.fields().iter().map(|f| f.name().clone()).collect(),
        full_schema,
        predicate: Default::default(),
        batch_rows: 1000,
        max_record_bytes: 1000,
    };
    let mut decoder = TextFormat::Csv(CsvOptions::default()).decoder(options).unwrap();
    let decoded = decoder.decode(&text.into(), 0, true).unwrap();
    assert_eq!(decoded.rejected, []);
    show(&decoded.rows)
}
