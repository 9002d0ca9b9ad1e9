//! A real cluster under network partitions: one leader per term, prompt elections, and the same rows.

use conveyor_tests::partitions::{CASES, Case, Partitions};

/// A router and a sidecar that are cut off, a cut in one direction, and a flapping link. `FAULT_CASES=all` tries all cases.
const SAMPLE: &[Case] =
    &[Case::LeaderFromMajority, Case::LeaderDeaf, Case::SidecarFromRouters, Case::FlappingEdge];

#[test]
fn a_cluster_that_is_cut_apart_has_one_leader_a_term_and_loses_and_doubles_nothing() {
    let mut partitions = Partitions::new(3).expect("a cluster and its reference run");
    let cases = if std::env::var("FAULT_CASES").is_ok_and(|cases| cases == "all") { CASES } else { SAMPLE };
    for &case in cases {
        let seen = partitions.try_case(case).unwrap_or_else(|e| panic!("{case:?}: {e:#}"));
        eprintln!("{case:?}: {seen:?}");
    }
}
