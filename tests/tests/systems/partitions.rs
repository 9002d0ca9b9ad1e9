//! A real cluster under network partitions: one leader per term, prompt elections, and the same rows.

use conveyor_tests::partitions::{CASES, Case, Partitions, ROWS};

/// A router and a sidecar that are cut off.
const SAMPLE: &[Case] = &[Case::LeaderFromMajority, Case::SidecarFromRouters];

#[test]
fn a_cluster_that_is_cut_apart_has_one_leader_a_term_and_loses_and_doubles_nothing() {
    let rows = if conveyor_tests::sample::is_full() { ROWS } else { ROWS / 4 };
    let mut partitions = Partitions::new(3, rows).expect("a cluster and its reference run");
    let cases = if conveyor_tests::sample::is_full() { CASES } else { SAMPLE };
    for &case in cases {
        let seen = partitions.try_case(case).unwrap_or_else(|e| panic!("{case:?}: {e:#}"));
        eprintln!("{case:?}: {seen:?}");
    }
}
