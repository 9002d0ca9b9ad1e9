//! Only `store` and `proto` convert stored plans and checkpoints (ADR 53).

use conveyor_tests::workspace::{files, short};

use super::read;

#[test]
fn only_store_and_proto_depend_on_the_stored_forms() {
    let mut users: Vec<String> = files(&["toml"]).unwrap()
        .into_iter()
        .filter(|path| read(path).contains("conveyor-stored.workspace"))
        .map(|path| short(&path))
        .collect();
    users.sort();
    // The simulation reads checkpoints behind the store's back.
    assert_eq!(users, ["proto/Cargo.toml", "store/Cargo.toml", "tests/Cargo.toml"]);
}
