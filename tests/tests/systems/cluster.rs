//! A cluster of real processes with TLS: the same rows as `run`, whatever is killed.

use conveyor_tests::cluster::{Cluster, Options};
use conveyor_tests::matrix::{Cell, Fault, Matrix, ROWS, phase_named, role_named};
use conveyor_tests::{examples, oracle, workspace};

/// Attempts per cell until its phase is reached.
const TRIES: usize = 3;

#[test]
fn the_flights_pipeline_spread_over_four_sidecars_makes_the_rows_that_duckdb_says() {
    let out = tempfile::tempdir().expect("a temporary folder");
    let manifest = examples::moved("flights", out.path()).expect("the manifest is moved");
    let text = std::fs::read_to_string(&manifest).expect("the manifest is read");
    let spread = text.replacen("spec:\n", "spec:\n  placement: {spread: true}\n", 1);
    assert_ne!(text, spread);
    std::fs::write(&manifest, spread).expect("the manifest is written");
    // All other tests leave edges uncompressed.
    let settings = vec![("EDGE_COMPRESSION".to_owned(), "zstd".to_owned())];
    let cluster =
        Cluster::start(&Options { settings, ..Options::default() }, workspace::root()).expect("a cluster");
    assert!(cluster.sidecars.iter().all(|s| s.log().contains("compression=Zstd")), "{}", cluster.logs());
    cluster.apply(&manifest).expect("the manifest is taken");
    cluster.wait_phase("late-flights", "finished").expect("the job ends");
    let data = workspace::root().join("examples").join("flights").join("data");
    oracle::judge("flights.py", &[&data, out.path()]).expect("the same rows");
    let ran = |s: &&conveyor_tests::cluster::Process| s.log().contains("running part of a pipeline");
    assert_eq!(
        cluster.sidecars.iter().filter(ran).count(),
        4,
        "every sidecar had a part\n{}",
        cluster.logs()
    );
}

/// A seeded sample of the fault matrix that a full run extends; `fault-matrix` tries all of it.
#[test]
fn what_is_killed_or_stopped_at_any_moment_loses_and_doubles_nothing() {
    let rows = if conveyor_tests::sample::is_full() { ROWS } else { ROWS / 4 };
    let mut matrix = Matrix::new(2, rows).expect("a cluster and its reference run");
    let mut cells = vec![("leader", "commit proposed", Fault::Kill), ("sink", "state upload", Fault::Zombie)];
    if conveyor_tests::sample::is_full() {
        cells.extend([
            ("sink", "applying", Fault::Kill),
            ("source", "barrier sent", Fault::Kill),
            ("operator", "aligning", Fault::Kill),
            ("follower", "all acked", Fault::Kill),
        ]);
    }
    for (role, phase, fault) in cells {
        let role = role_named(role).expect("a role");
        let phase = phase_named(phase).expect("a phase");
        let cell = Cell { role, phase, fault, seed: 2 };
        // A loaded machine may finish a job in too few epochs to reach the phase, but not three times.
        let came =
            (0..TRIES).any(|_| matrix.try_cell(&cell).unwrap_or_else(|e| panic!("{cell}: {e:#}")).happened);
        assert!(came, "{cell}: the moment did not come");
    }
}
