//! The keys that declare parameters and give their values.

use super::shape::{Key, Shape, Table, key};

/// In the order of the variants of `parameters::value::Type`.
pub(crate) const TYPES: [&str; 6] = ["string", "int64", "float64", "bool", "date", "timestamp"];
pub(crate) const PARAMS: Key = key("params", DECLARATIONS, "Parameters, used as `${params.NAME}`.");
pub(crate) const VALUES: Key = key("values", Shape::Map(&Shape::Sql), "Values of the pipeline's parameters.");

const DECLARATIONS: Shape = Shape::Map(&Shape::Object(&PARAM));
pub(crate) static PARAM: Table = Table {
    connector: None,
    fields: &[
        key("type", Shape::OneOf(&TYPES), "`string` by default."),
        key("default", Shape::Sql, "Without it, a value is required."),
        key("description", Shape::Text, "Shown if the value is missing."),
        key(
            "identifies",
            Shape::Bool,
            "Whether a job keeps separate progress for each value; usually `true`.",
        ),
    ],
};
