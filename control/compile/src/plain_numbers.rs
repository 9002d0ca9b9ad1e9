//! PostgreSQL's `numeric` without digits is read as text, so that a copy keeps any value. Where a step needs a number, it is read as a decimal.

use std::sync::Arc;

use arrow_schema::{DataType, Field};
use conveyor_model::facts::{SchemaFact, TextOf};
use conveyor_planner::Catalog;

use crate::target_types::Declared;

/// A product of two such values still has 14 digits before the point. A value with more digits stops a result, and is otherwise a dead letter.
const DECIMAL: DataType = DataType::Decimal128(38, 12);

/// A source and its column.
pub(crate) type Column = (String, String);

/// All such columns.
pub(crate) fn columns(catalog: &Catalog) -> Vec<Column> {
    let mut all = Vec::new();
    for (source, found) in &catalog.sources {
        let kinds = SchemaFact::TEXT_COLUMNS.get(&found.schema);
        all.extend(
            kinds
                .into_iter()
                .flatten()
                .filter(|(_, of)| *of == TextOf::Number)
                .map(|(column, _)| (source.clone(), column)),
        );
    }
    all
}

/// These columns as decimals.
pub(crate) fn declared(columns: &[Column]) -> Declared {
    let mut all = Declared::new();
    for (source, column) in columns {
        all.entry(source.clone()).or_default().push(Arc::new(Field::new(column, DECIMAL, true)));
    }
    all
}
