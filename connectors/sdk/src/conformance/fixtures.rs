//! Sample data and an in-memory output stream for the tests of connectors.

use std::io::Write;
use std::sync::{Arc, Mutex};

use arrow::array::{Float64Array, Int64Array, RecordBatch, StringViewArray};
use arrow::datatypes::{DataType, Field, Schema};
use conveyor_model::predicate::{Comparison, Condition, Literal, Predicate};

/// Rows `from .. from + len` of a table with an integer, a text and a float column with nulls.
pub fn rows(from: i64, len: i64) -> RecordBatch {
    let ids = from..from + len;
    let schema = Schema::new(vec![
        Field::new("id", DataType::Int64, true),
        Field::new("name", DataType::Utf8View, true),
        Field::new("amount", DataType::Float64, true),
    ]);
    let names = ids.clone().map(|i| Some(format!("name {}", i % 7)));
    let amounts = ids.clone().map(|i| (i % 5 != 0).then_some(i as f64 + 0.5));
    let columns: Vec<arrow::array::ArrayRef> = vec![
        Arc::new(Int64Array::from_iter_values(ids.clone())),
        Arc::new(StringViewArray::from_iter(names)),
        Arc::new(Float64Array::from_iter(amounts)),
    ];
    RecordBatch::try_new(Arc::new(schema), columns).expect("the columns fit the schema")
}

/// Predicates on the columns of [`rows`].
pub fn predicates() -> Vec<Predicate> {
    let compare = |column: &str, op, value| Condition::Compare { column: column.into(), op, value };
    vec![
        Predicate { all: vec![compare("id", Comparison::GtEq, Literal::Int(40))] },
        Predicate {
            all: vec![
                compare("name", Comparison::Eq, Literal::Text("name 3".into())),
                compare("amount", Comparison::Lt, Literal::Float(80.0)),
            ],
        },
        Predicate { all: vec![compare("id", Comparison::Lt, Literal::Int(-1))] },
        Predicate { all: vec![Condition::IsNull { column: "amount".into(), negated: false }] },
    ]
}

/// Six batches of ten [`rows`].
pub fn batches() -> Vec<RecordBatch> {
    (0..6).map(|b| rows(b * 10, 10)).collect()
}

/// A stream that keeps what is written to it.
#[derive(Clone, Default)]
pub struct Captured(Arc<Mutex<Vec<u8>>>);

impl Write for Captured {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().expect("no writer has panicked").extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Captured {
    /// All that was written.
    pub fn text(&self) -> String {
        String::from_utf8(self.0.lock().expect("no writer has panicked").clone())
            .expect("the output is UTF-8")
    }
}

/// [`rows`] `from .. to` as NDJSON.
pub fn ndjson(from: i64, to: i64) -> String {
    (from..to)
        .map(|i| {
            let amount = if i % 5 == 0 { "null".to_owned() } else { format!("{i}.5") };
            format!("{{\"id\":{i},\"name\":\"name {}\",\"amount\":{amount}}}\n", i % 7)
        })
        .collect()
}

/// [`rows`] `from .. to` as CSV with a header.
pub fn csv(from: i64, to: i64) -> String {
    let rows = (from..to).map(|i| {
        let amount = if i % 5 == 0 { String::new() } else { format!("{i}.5") };
        format!("{i},name {},{amount}\n", i % 7)
    });
    std::iter::once("id,name,amount\n".to_owned()).chain(rows).collect()
}
