//! Columns that the source makes and the sink understands.

use arrow::datatypes::{DataType, Field, Fields};

/// The column of the format `raw`.
pub(crate) const VALUE: &str = "value";

// The other columns of the format `record`.
pub(crate) const KEY: &str = "_key";
pub(crate) const TOPIC: &str = "_topic";
pub(crate) const PARTITION: &str = "_partition";
pub(crate) const TIMESTAMP: &str = "_timestamp";
pub(crate) const HEADERS: &str = "_headers";

/// The members of one header.
pub(crate) fn header() -> Fields {
    vec![Field::new("key", DataType::Utf8View, true), Field::new("value", DataType::BinaryView, true)].into()
}

/// The type of a column with all headers.
pub(crate) fn headers() -> DataType {
    DataType::new_list(DataType::Struct(header()), true)
}
