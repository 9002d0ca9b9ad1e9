//! Processes that support only the previous release's formats are replaced by current ones, one by one, while pipelines run.
//!
//! `cargo run -p conveyor-tests --bin trials -- upgrade` does the same with the binary of that release.

use conveyor_tests::upgrade::{Old, Step, upgrade};

#[test]
fn a_cluster_is_upgraded_under_load() {
    let folder = tempfile::tempdir().unwrap();
    let order = [
        Step::Router(1),
        Step::RouterBack(1),
        Step::Router(2),
        Step::Sidecar(1),
        Step::Router(1),
        Step::Sidecar(2),
        Step::Router(3),
        Step::Sidecar(3),
    ];
    let seen = upgrade(&Old::Told, &order, folder.path()).unwrap();
    assert_eq!(seen.len(), order.len());
}
