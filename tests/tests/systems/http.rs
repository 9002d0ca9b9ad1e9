//! The `http` connector against servers and clients on loopback that share no code with it.

mod apis;
mod failures;
mod lookup;
pub(crate) mod peer;
mod poll;
mod secrets;
mod server;
mod sink;
mod webhooks;

use serde_json::Value;

use crate::rig::Rig;

/// A sink that [`written`] reads.
const TO_FILES: &str = "sink: {name: out, file: {path: out, format: ndjson}}";
/// Quick checkpoints, and no limit on dead letters.
const QUICK: &str = "checkpoint: {interval: 200ms}\ndlq: {maxRatio: 1.0}\nparallelism: 2";

/// The rows that are published in the folder `out`.
fn written(rig: &Rig) -> Vec<Value> {
    written_to(rig, "out")
}

fn written_to(rig: &Rig, folder: &str) -> Vec<Value> {
    let files = std::fs::read_dir(rig.path(folder))
        .into_iter()
        .flatten()
        .map(|entry| entry.expect("an entry").path());
    let files = files.filter(|path| path.extension().is_some_and(|end| end == "ndjson"));
    let text: String = files.map(|path| std::fs::read_to_string(path).expect("a published file")).collect();
    text.lines().map(|line| serde_json::from_str(line).expect("a row")).collect()
}

fn id(row: &Value) -> u64 {
    row["id"].as_u64().unwrap_or_else(|| panic!("{row} has no id"))
}

/// Atomically puts a file into the rig's folder.
fn put(rig: &Rig, name: &str, text: &str) {
    let path = rig.path(name);
    std::fs::create_dir_all(path.parent().expect("a folder")).expect("the folder is made");
    std::fs::write(rig.path("new"), text).expect("the file is written");
    std::fs::rename(rig.path("new"), path).expect("the file is renamed");
}

/// Rows of NDJSON with a number and one of 16 keys.
fn lines(ids: impl IntoIterator<Item = u64>) -> String {
    ids.into_iter().map(|id| format!("{{\"id\":{id},\"key\":{}}}\n", id % 16)).collect()
}

/// Panics unless the numbers of each key of [`lines`] grow.
pub(crate) fn assert_in_order(ids: impl IntoIterator<Item = u64>) {
    let mut last = [None; 16];
    for id in ids {
        let before = last[id as usize % 16].replace(id);
        assert!(before < Some(id), "row {id} comes after row {before:?} of the same key");
    }
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(work)
}
