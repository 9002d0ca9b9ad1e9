//! ClickHouse, the queues, repairs, changes and the gRPC API: the cases in `tests/scenarios`, and the SDK's conformance suite for each broker.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};
use std::time::Duration;

use conveyor_connectors::conformance::check_queue;
use conveyor_tests::{python, workspace};
use serde_json::{Value, json};

fn requirements() -> String {
    include_str!("../../scenarios/requirements.txt").trim().replace('\n', " ")
}

fn python() -> Command {
    let mut command = Command::new(python::with(&requirements()).expect("Python"));
    command.arg("-B").current_dir(workspace::root().join("tests/scenarios"));
    command
}

fn pytest(selection: &[&str]) {
    python::scenarios(&requirements(), selection).unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn kills_and_outages() {
    pytest(&["test_kills.py"]);
}

#[test]
fn queues() {
    pytest(&["test_queues.py", "test_queue_setups.py"]);
}

#[test]
fn clickhouse_examples_and_grpc() {
    pytest(&[
        "test_clickhouse.py",
        "test_clickhouse_copies.py",
        "test_clickhouse_setups.py",
        "test_everyday_tasks.py",
        "test_examples.py",
        "test_grpc.py",
        "test_import.py",
        "test_python_tables.py",
    ]);
}

#[test]
fn joins_of_large_tables() {
    pytest(&["test_sql_joins.py"]);
}

#[test]
fn edits_of_streaming_queries() {
    pytest(&["test_sql_edits.py", "test_running_totals.py"]);
}

#[test]
fn savepoints() {
    pytest(&["test_savepoints.py", "test_runbooks.py"]);
}

#[test]
fn trash() {
    pytest(&["test_trash.py", "test_trash_tables.py", "test_later_runs.py"]);
}

#[test]
fn trash_in_a_cluster() {
    pytest(&["test_trash_cluster.py"]);
}

/// One test for each kind of target, so that a full run works on several at once.
mod trash_sequences {
    fn run(selection: &str) {
        super::pytest(&["test_trash_sequences.py", &format!("-k={selection}")]);
    }

    #[test]
    fn in_a_folder() {
        run("-folder-");
    }

    #[test]
    fn in_s3() {
        run("-s3-");
    }

    #[test]
    fn in_postgres() {
        run("-pg-");
    }

    #[test]
    fn in_clickhouse() {
        run("-ch-");
    }

    #[test]
    fn in_other_targets() {
        run("not (-folder- or -s3- or -pg- or -ch-)");
    }
}

#[test]
fn rolling_files() {
    pytest(&["test_rolling.py"]);
}

#[test]
fn messages() {
    pytest(&["test_messages.py", "test_message_sequences.py"]);
}

#[test]
fn streams() {
    pytest(&["test_streams.py"]);
}

#[test]
fn supervision() {
    pytest(&["test_supervision.py"]);
}

#[test]
fn rebuilds() {
    pytest(&["test_rebuild_inputs.py", "test_rebuild_outputs.py", "test_rebuild_ratio.py"]);
}

#[test]
fn rebuild_sequences() {
    pytest(&["test_rebuild_sequences.py"]);
}

#[test]
fn examples_of_the_guides() {
    pytest(&["test_guides.py"]);
}

#[test]
fn repairs() {
    pytest(&[
        "test_repair.py",
        "test_repair_edits.py",
        "test_repair_records.py",
        "test_repair_sequences.py",
        "test_repair_state.py",
    ]);
}

#[test]
fn starts_under_run_and_apply() {
    pytest(&["test_starts.py"]);
}

#[test]
fn data_of_level_4() {
    pytest(&["test_level_4.py"]);
}

#[test]
fn data_of_level_5() {
    pytest(&["test_level_5.py"]);
}

#[test]
fn data_of_level_6() {
    pytest(&["test_level_6.py"]);
}

#[test]
fn results_that_follow_changes_and_resets() {
    // They share their servers.
    pytest(&["test_sql_changes.py", "test_resets.py", "test_reset_targets.py"]);
}

#[test]
fn catalogs_and_columns_of_tables() {
    pytest(&["test_view_catalog.py", "test_table_columns.py"]);
}

#[test]
fn the_same_tasks_in_every_kind_of_table() {
    pytest(&["test_every_table.py", "test_source_order.py", "test_branch_order.py"]);
}

#[test]
fn incomplete_results() {
    pytest(&["test_incomplete_results.py"]);
}

#[test]
fn views_and_copies_follow_migrations() {
    pytest(&["test_views.py", "test_copy_definitions.py"]);
}

#[test]
fn iceberg() {
    pytest(&[
        "test_iceberg.py",
        "test_iceberg_commits.py",
        "test_iceberg_copies.py",
        "test_iceberg_source.py",
        "test_iceberg_setups.py",
    ]);
}

async fn conforms(kind: &str) {
    let mut broker = python()
        .args(["brokers.py", kind])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("Python runs");
    let line = BufReader::new(broker.stdout.take().expect("a pipe"))
        .lines()
        .next()
        .expect("the broker starts")
        .expect("text");
    let (connector, mut source, mut sink): (String, Value, Value) =
        serde_json::from_str(&line).expect("settings");
    let lease = Duration::from_secs(4);
    if let Some(setting) = source.get_mut("lease") {
        *setting = json!(lease.as_millis());
    }
    let key = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&key, "testing").expect("it is writable");
    for name in ["accessKeyId", "secretAccessKey"].into_iter().filter(|_| connector == "sqs") {
        source[name] = json!({"secret": {"file": key.path()}});
        sink[name] = source[name].clone();
    }
    let mut orders = broker.stdin.take().expect("a pipe");
    let disconnect = move || writeln!(orders).expect("the broker runs");
    check_queue(&conveyor_connectors::registry(), &connector, (source, sink), lease, disconnect).await;
    assert!(broker.wait().expect("it ends").success());
}

#[test]
fn each_queue_conforms() {
    let runtime = &tokio::runtime::Runtime::new().unwrap();
    std::thread::scope(|scope| {
        for kind in ["nats-workqueue", "rabbitmq-quorum", "sqs-moto", "sqs-fifo"] {
            std::thread::Builder::new()
                .name(kind.to_owned())
                .spawn_scoped(scope, move || runtime.block_on(conforms(kind)))
                .unwrap();
        }
    });
}
