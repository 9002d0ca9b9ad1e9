//! Every public path of version 0.2.0 still resolves: compiling this file is the test.
#![expect(unused_imports, reason = "the imports are the test")]

use conveyor_connectors::blackhole::Blackhole;
use conveyor_connectors::conformance::{
    SinkCase, SourceCase, TestClock, check_new_splits, check_positions, check_sink, check_source, show,
};
use conveyor_connectors::console::Console;
use conveyor_connectors::file::{
    FAILPOINTS, FileLookup, FileSinkConnector, FileSourceConnector, LEDGER_FAILPOINTS, REMOTE_FAILPOINTS,
    decoder_running as _, record_decoder, simulation,
};
use conveyor_connectors::flight::{Accepted, FlightSource, Intake, NAME, Offered, subtask_of};
use conveyor_connectors::format::csv::{CsvOptions as _, Decoder as _, Encoder as _, Multiline as _};
use conveyor_connectors::format::infer::Inferred as _;
use conveyor_connectors::format::lines::{COLUMN, Decoder as _, Encoder as _};
use conveyor_connectors::format::ndjson::{Decoder as _, Encoder as _};
use conveyor_connectors::format::{
    CsvOptions, DateOrder, DecodeOptions, Decoded, Encoder, Inferred, Multiline, OVERLONG_KEPT,
    RejectedRecord, TextDecoder, TextFormat,
};
use conveyor_connectors::generator::Generator;
use conveyor_connectors::http::{HttpLookup, HttpSink, HttpSource};
use conveyor_connectors::kafka::{KafkaSink, KafkaSource};
use conveyor_connectors::postgres::{PostgresLookup, PostgresSink, PostgresSource};
use conveyor_connectors::predicate::evaluate;
use conveyor_connectors::stdio::{Stdin, Stdout};
use conveyor_connectors::{EnvSecrets, REPLAYED_AT_FIRST, decoder_running, failpoints, registry, secret};

#[test]
fn released_connectors_are_registered() {
    let all = registry();
    let sources = ["file", "flight", "generator", "http", "kafka", "postgres", "stdin"];
    let sinks = ["blackhole", "console", "file", "http", "kafka", "postgres", "stdout"];
    assert!(sources.iter().all(|name| all.sources.contains_key(name)));
    assert!(sinks.iter().all(|name| all.sinks.contains_key(name)));
    assert!(["file", "http", "postgres"].iter().all(|name| all.lookups.contains_key(name)));
}
