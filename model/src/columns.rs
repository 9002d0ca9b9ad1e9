//! Column lookup by name, for callers that look up many: a schema does a linear scan for each.

use std::collections::HashMap;

use arrow_schema::{FieldRef, Schema};

/// A schema's columns indexed by name. With duplicate names the first wins, as in the schema.
#[derive(Debug, Clone)]
pub struct Columns<'a> {
    schema: &'a Schema,
    places: HashMap<&'a str, usize>,
}

impl<'a> Columns<'a> {
    /// Indexes the columns of `schema`.
    pub fn of(schema: &'a Schema) -> Self {
        let mut places = HashMap::with_capacity(schema.fields().len());
        for (place, field) in schema.fields().iter().enumerate() {
            places.entry(field.name().as_str()).or_insert(place);
        }
        Self { schema, places }
    }

    /// The index of the named column.
    pub fn place(&self, name: &str) -> Option<usize> {
        self.places.get(name).copied()
    }

    /// The named column.
    pub fn get(&self, name: &str) -> Option<&'a FieldRef> {
        self.place(name).map(|place| &self.schema.fields()[place])
    }

    /// Whether a column has this name.
    pub fn has(&self, name: &str) -> bool {
        self.places.contains_key(name)
    }
}

#[cfg(test)]
mod tests {
    use arrow_schema::{DataType, Field};

    use super::*;

    #[test]
    fn the_first_of_a_name_counts() {
        let field = |name, kind| Field::new(name, kind, true);
        let schema = Schema::new(vec![
            field("a", DataType::Int64),
            field("b", DataType::Utf8),
            field("a", DataType::Utf8),
        ]);
        let columns = Columns::of(&schema);
        for name in ["a", "b", "c"] {
            assert_eq!(columns.place(name), schema.index_of(name).ok());
            assert_eq!(columns.get(name).map(AsRef::as_ref), schema.field_with_name(name).ok());
            assert_eq!(columns.has(name), name != "c");
        }
    }
}
