//! An object store job with the real file connector: read in pieces, and rerun when more objects arrive.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use conveyor_model::plan::{Mode, NodeInput, NodeOutput, Partition, Plan};
use conveyor_model::simulation::{below, happens};
use conveyor_model::step::Op;
use conveyor_store::simulation as objects;
use serde_json::json;

use crate::plan::{NodeDraft, parallelism, plan, sink, source, step};
use crate::tale::Tale;
use crate::target::Row;
use crate::watch::{Watch, compare};
use crate::world::violation;

/// The object store that it reads and writes.
pub(crate) const STORE: &str = "files";
/// The connector.
const NAME: &str = "file";

/// The job.
#[derive(Debug)]
pub(crate) struct Files {
    /// Row count of each input object.
    came: Vec<i64>,
    /// How many more times input arrives.
    more: u64,
}

impl Files {
    /// A job whose input is chosen by the seed.
    pub(crate) fn any() -> Self {
        let mut files = Self { came: Vec::new(), more: 1 + below(3) };
        (0..1 + below(3)).for_each(|_| files.come());
        files
    }

    /// Adds an input object.
    fn come(&mut self) {
        let (file, rows) = (self.came.len() as i64, 20 + below(60) as i64);
        let mut text = String::new();
        for id in 0..rows {
            writeln!(text, r#"{{"file":{file},"id":{id},"pad":"{:0>9}"}}"#, id * id)
                .expect("a string takes all that is written to it");
        }
        objects::put(STORE, &format!("in/{file}.ndjson"), text.into_bytes());
        self.came.push(rows);
    }
}

fn schema() -> SchemaRef {
    let number = |name: &str| Field::new(name, DataType::Int64, true);
    Arc::new(Schema::new(vec![number("file"), number("id"), Field::new("pad", DataType::Utf8View, true)]))
}

impl Tale for Files {
    fn plan(&self) -> Plan {
        let range = [200, 700, 1 << 20][below(3) as usize];
        let input = json!({"path": format!("sim://{STORE}/in"), "format": "ndjson", "rangeBytes": range});
        let output = json!({"path": format!("sim://{STORE}/out"), "format": "ndjson"});
        // Slow enough that faults hit the job in the middle of an object.
        let pace = Op::RateLimit { rows_per_second: 60.0 + below(60) as f64, burst: 10 };
        let parts = vec![
            NodeDraft {
                name: "in",
                parallelism: parallelism(3),
                input: source("in", NAME, input, &schema(), None),
                steps: vec![step("pace", pace, &schema())],
                output: NodeOutput::Edges,
            },
            NodeDraft {
                name: "out",
                parallelism: parallelism(2),
                input: NodeInput::Edges,
                steps: Vec::new(),
                output: sink(NAME, output),
            },
        ];
        plan("files", Mode::Job, &schema(), parts, vec![(0, 1, Partition::RoundRobin)])
    }

    fn scale(&self, plan: &mut Plan) {
        plan.nodes.iter_mut().for_each(|node| node.parallelism = parallelism(3));
    }

    fn comes_more(&mut self) -> bool {
        let more = self.more > 0;
        if more {
            self.more -= 1;
            // Sometimes it finds nothing new.
            if happens(700) {
                self.come();
            }
        }
        more
    }

    fn judge(&self, watch: &Watch) {
        let mut found: Vec<Row> = Vec::new();
        for (key, bytes) in objects::all(STORE, "out/") {
            if key.contains("/_conveyor/") {
                continue;
            }
            // `out/part-<epoch>-…`: output of a deleted pipeline of the same name remains.
            let epoch = key.split('-').nth(1).and_then(|epoch| epoch.parse::<u64>().ok());
            if epoch.is_none_or(|epoch| epoch <= watch.forgotten().0) {
                continue;
            }
            for line in bytes.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
                let row: Option<BTreeMap<String, serde_json::Value>> = serde_json::from_slice(line).ok();
                let number = |name: &str| row.as_ref()?.get(name)?.as_i64();
                match number("file").zip(number("id")) {
                    Some(row) => found.push(row),
                    None => violation(format!("{key} has the line {}", String::from_utf8_lossy(line))),
                }
            }
        }
        let wanted: Vec<Row> =
            (0..).zip(&self.came).flat_map(|(file, rows)| (0..*rows).map(move |id| (file, id))).collect();
        compare("the output of the files", &found, &wanted);
    }
}
