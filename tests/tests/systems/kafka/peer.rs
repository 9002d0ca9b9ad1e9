//! The independent client: `peer.py` in a process of its own.

use std::io::{BufRead as _, BufReader, Write as _};
use std::ops::Range;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};

use conveyor_tests::python;
use serde_json::{Value, json};

const PACKAGES: &str = "confluent-kafka==2.16.2 fastavro==1.16.0 grpcio-tools==1.86.1";

/// Clones are the same client.
#[derive(Clone)]
pub(crate) struct Peer {
    pub(crate) brokers: String,
    process: Arc<Mutex<Process>>,
}

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

impl Peer {
    pub(crate) fn new(brokers: &str) -> Self {
        let mut command = Command::new(python::with(PACKAGES).unwrap());
        command.args(["-c", include_str!("peer.py"), brokers]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let peer = Self {
            brokers: brokers.to_owned(),
            process: Arc::new(Mutex::new(Process(command.spawn().unwrap()))),
        };
        peer.call(json!(["await_brokers", brokers.split(',').count()]));
        peer
    }

    /// Calls a function of the script: its name, then its arguments.
    pub(crate) fn call(&self, call: Value) -> Value {
        let mut line = String::new();
        {
            let child = &mut self.process.lock().unwrap().0;
            child.stdin.as_mut().unwrap().write_all(format!("{call}\n").as_bytes()).unwrap();
            BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        }
        let mut answer: Value = serde_json::from_str(&line).unwrap();
        assert!(answer["error"].is_null(), "{}: {}", call[0], answer["error"].as_str().unwrap());
        answer["result"].take()
    }

    pub(crate) fn create(&self, topic: &str, partitions: u32) {
        self.call(json!(["create", topic, partitions]));
    }

    /// Writes rows `{n, k}` with `k` as their key, which repeats after 97 rows.
    pub(crate) fn feed(&self, topic: &str, numbers: Range<u64>) {
        self.call(json!(["feed", topic, numbers.start, numbers.end]));
    }

    pub(crate) fn produce(&self, topic: &str, records: Value) {
        self.call(json!(["produce", topic, records]));
    }

    /// The committed records: `partition`, `key`, `value`, `headers`.
    pub(crate) fn records(&self, topic: &str) -> Vec<Value> {
        serde_json::from_value(self.call(json!(["consume", topic]))).unwrap()
    }

    /// Their values as JSON.
    pub(crate) fn rows(&self, topic: &str) -> Vec<Value> {
        self.records(topic)
            .iter()
            .map(|record| serde_json::from_str(record["value"].as_str().unwrap()).unwrap())
            .collect()
    }

    /// Their `n`, in the order of each partition.
    pub(crate) fn sequence(&self, topic: &str) -> Vec<u64> {
        serde_json::from_value(self.call(json!(["numbers", topic]))).unwrap()
    }

    /// The same, sorted.
    pub(crate) fn numbers(&self, topic: &str) -> Vec<u64> {
        let mut numbers = self.sequence(topic);
        numbers.sort_unstable();
        numbers
    }
}
