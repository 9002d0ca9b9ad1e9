//! `dlq.sink`: a sink node with an edge from every other node, on which that node sends its dead letters.

use std::sync::Arc;

use arrow_schema::{DataType, Field, Schema, SchemaRef, TimeUnit};
use conveyor_model::facts::{EdgeName, EdgeRole};
use conveyor_model::plan::{Edge, Node, Partition};

/// The largest window of such an edge. Dead letters are few, and every subtask has a channel for them.
const WINDOW_BYTES: u64 = 1 << 20;

/// The columns that may hold values of the row that failed.
pub(crate) const WITH_VALUES: [&str; 2] = ["message", "record"];

/// The columns that the sink gets, in the order in which the engine fills them.
pub(crate) fn schema() -> SchemaRef {
    let text = |name| Field::new(name, DataType::Utf8View, true);
    let int = |name| Field::new(name, DataType::Int64, true);
    Arc::new(Schema::new(vec![
        text("pipeline_id"),
        text("operator_id"),
        text("source"),
        text("split"),
        int("position"),
        int("row_index"),
        text("code"),
        text("message"),
        text("column_name"),
        text("record"),
        Field::new("failed_at", DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())), true),
    ]))
}

/// The edge from a node to the sink, which needs its rows partitioned by `keys`, if any.
pub(crate) fn edge(from: &Node, sink: &Node, keys: Option<Vec<String>>, window_bytes: u64) -> Edge {
    Edge {
        name: EdgeName::new(&from.name, &sink.name).with_role(EdgeRole::DeadLetters).to_string(),
        role: EdgeRole::DeadLetters,
        capacity: None,
        from: from.id,
        to: sink.id,
        partition: keys.map_or(Partition::RoundRobin, Partition::Hash),
        when: None,
        projection: None,
        schema: schema(),
        window_bytes: window_bytes.min(WINDOW_BYTES),
    }
}
