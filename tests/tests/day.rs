//! Simulated days of a user with one pipeline: every row is output once, and every refusal gives a reason.

use std::fmt::Write as _;

use conveyor_tests::day;

/// Days of the ordinary run, unless `DAY_SEEDS` is set.
const DAYS: u64 = 6;
/// Days run in parallel. A run mostly waits for the disk and its rate limit.
const AT_ONCE: u64 = 4;

#[test]
fn whatever_is_done_to_a_pipeline_every_row_is_there_once() {
    let mut said = String::new();
    let days = std::env::var("DAY_SEEDS").map_or(DAYS, |days| days.parse().expect("a number"));
    for (seed, failure) in day::all(0..days, AT_ONCE) {
        writeln!(
            said,
            "seed {seed}: {failure:#}\n    again: cargo run -p conveyor-tests --bin trials -- day --seed {seed}"
        )
        .expect("a string takes all that is written to it");
    }
    assert!(said.is_empty(), "{said}");
}
