//! `example`: caps the values of an integer column.

use conveyor_model::step::Properties;
use serde::{Deserialize, Serialize};

use crate::codes;
use crate::steps::prelude::*;

pub(crate) const KIND: StepKind = StepKind::extension::<Written, Planned>(key(
    "example",
    Shape::Object(&SETTINGS),
    "Caps the values of an integer column.",
));

static SETTINGS: Table = Table {
    connector: None,
    fields: &[
        required("column", Shape::Text, "An `int64` column."),
        key("max", Shape::Integer { min: 0, max: i64::MAX }, "The largest value; 100 by default."),
    ],
};

/// As in the manifest, with places for diagnostics.
#[derive(Debug)]
struct Written {
    column: Located<String>,
    max: i64,
}

impl Definition for Written {
    fn read(_: &mut Checker<'_>, node: &Node) -> Option<Self> {
        Some(Self { column: text(node, "column")?, max: integer(node, "max").unwrap_or(100) })
    }

    fn identity(&self) -> Vec<&str> {
        vec![&self.column.value]
    }

    fn check(&self, cx: &mut Context<'_>) -> Option<Op> {
        // Reports a column that does not exist.
        let found = cx.column(&self.column)?;
        if found != DataType::Int64 {
            let message = format!("`{}` is {}, not int64", self.column.value, type_name(&found));
            cx.diags.error(codes::TYPE_MISMATCH, &self.column.at, message);
            return None;
        }
        let planned = Planned { column: self.column.value.clone(), max: self.max };
        Some(Op::extension(KIND.key.name, &planned, Properties::STATELESS))
    }
}

/// As in the plan; the operator reads the same fields.
#[derive(Serialize, Deserialize)]
struct Planned {
    column: String,
    max: i64,
}

impl Operation for Planned {
    fn output(&self, input: &Input<'_>) -> Result<SchemaRef, TypeError> {
        let mut fields = input.fields();
        // Replaces the column of this name, or appends one.
        fields.put(column(&self.column, DataType::Int64));
        fields.finish()
    }

    fn needs(&self, columns: &mut BTreeSet<String>, _: &SchemaRef) {
        columns.insert(self.column.clone());
    }

    fn describe(&self) -> String {
        format!("{} at most {}", self.column, self.max)
    }
}
