//! Random chains of steps over random rows, each run with one subtask and with three, from several formats and with batches of
//! different sizes: the same rows, and the same rows among the dead letters, as DuckDB says.
//!
//! `STEPS_CASES=10000 STEPS_SEED=7 cargo test -p conveyor-tests --test it random_steps:: -- --nocapture` runs more of them, and
//! `STEPS_FIRST=123 STEPS_CASES=1` the one of that number again.

use std::path::Path;

use conveyor_tests::{binary, oracle};

#[test]
fn random_chains_of_steps_give_what_duckdb_says() {
    let setting = |name: &str, otherwise: &str| std::env::var(name).unwrap_or_else(|_| otherwise.to_owned());
    let numbers = [("STEPS_CASES", "25"), ("STEPS_SEED", "1"), ("STEPS_FIRST", "0")];
    let [cases, seed, first] = numbers.map(|(name, otherwise)| setting(name, otherwise));
    let out = tempfile::tempdir().expect("a temporary folder");
    let conveyorctl = binary::conveyorctl().expect("it builds");
    let arguments = [&conveyorctl, out.path(), Path::new(&cases), Path::new(&seed), Path::new(&first)];
    println!("{}", oracle::judge("random_steps.py", &arguments).expect("the same rows"));
}
