//! Maps a file's columns to the schema's.

use std::cell::LazyCell;
use std::collections::{HashMap, HashSet};

use arrow::datatypes::Schema;
use conveyor_model::{Error, Result};

use crate::{codes, unplanned};

/// The schema index of each of a file's columns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Layout {
    /// For each file column: its schema index, [`NOWHERE`] or [`IN_FOLDER`].
    pub(super) places: Vec<usize>,
    /// Whether the file has the schema's columns in its order.
    pub(super) as_planned: bool,
}

/// Marks an unnamed column that is not in the schema, caused by trailing delimiters. It must be empty.
pub(super) const NOWHERE: usize = usize::MAX;

/// Marks a column whose value comes from a partition folder.
const IN_FOLDER: usize = usize::MAX - 1;

impl Layout {
    /// Maps columns by position.
    pub(super) fn planned(schema: &Schema) -> Self {
        Self { places: (0..schema.fields().len()).collect(), as_planned: true }
    }

    /// Maps columns by name, falling back on ignoring letter case and surrounding spaces.
    /// Fails with `csv-header` for a column that the schema does not know, or if none is known.
    pub(super) fn of(names: &[String], schema: &Schema) -> Result<Self> {
        let known: Vec<&str> = schema.fields().iter().map(|f| f.name().as_str()).collect();
        let by_name = crate::places(schema);
        let named: HashSet<&str> = names.iter().map(String::as_str).collect();
        let plain = |name: &str| name.trim().to_lowercase();
        // Index by normalized name, which only some files need.
        let alike = LazyCell::new(|| {
            let mut alike: HashMap<String, Vec<usize>> = HashMap::new();
            for (at, name) in known.iter().enumerate() {
                alike.entry(plain(name)).or_default().push(at);
            }
            alike
        });
        let mut places = Vec::with_capacity(names.len());
        let mut taken = vec![false; known.len()];
        for (number, name) in names.iter().enumerate() {
            let near = || match alike.get(&plain(name)).map(Vec::as_slice) {
                Some([only]) if !named.contains(known[*only]) => Some(*only),
                _ => None,
            };
            match by_name.get(name.as_str()).copied().or_else(near).filter(|at| !taken[*at]) {
                Some(at) => {
                    taken[at] = true;
                    places.push(at);
                }
                None if number > 0 && *name == unnamed(number) => places.push(NOWHERE),
                None if unplanned::elsewhere(schema).any(|held| plain(held) == plain(name)) => {
                    places.push(IN_FOLDER);
                }
                None => return Err(unknown(name, names, &known)),
            }
        }
        let as_planned = places.len() == known.len() && places.iter().enumerate().all(|(a, b)| a == *b);
        Ok(Self { places, as_planned })
    }
}

/// The name for a column with an empty header, from its zero-based index.
pub(crate) fn unnamed(place: usize) -> String {
    format!("column{}", place + 1)
}

fn unknown(name: &str, names: &[String], known: &[&str]) -> Error {
    let known = known.join(", ");
    let separated = [(';', ";"), ('\t', "\\t"), ('|', "|"), (',', ",")];
    if let ([only], Some((_, delimiter))) = (names, separated.iter().find(|(c, _)| name.contains(*c))) {
        let message =
            format!("the header is one value, `{only}`, but the schema was made for the columns {known}");
        return Error::bad_input(codes::CSV_HEADER, message).help(format!(
            "the values seem to be separated by another character: set `delimiter: \"{delimiter}\"`"
        ));
    }
    let message = format!("the file has a column `{name}`, but the schema was made for {known}");
    Error::bad_input(codes::CSV_HEADER, message).help(format!(
        "declare it (`{}`), or read files with different columns as a separate source",
        conveyor_model::advice::schema(name, "string")
    ))
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::{DataType, Field};

    use super::*;

    fn places(names: &[&str]) -> Result<Layout, String> {
        let schema = Schema::new(vec![
            Field::new("id", DataType::Int64, true),
            Field::new("Name", DataType::Utf8View, true),
            Field::new("name", DataType::Utf8View, true),
        ]);
        let names: Vec<String> = names.iter().map(|n| (*n).to_owned()).collect();
        Layout::of(&names, &schema).map_err(|e| e.to_string())
    }

    #[test]
    fn names_lead_and_letter_case_matters_only_where_it_must() {
        assert_eq!(places(&["id", "Name", "name"]), Ok(Layout { places: vec![0, 1, 2], as_planned: true }));
        assert_eq!(places(&["name", " ID "]), Ok(Layout { places: vec![2, 0], as_planned: false }));
        assert_eq!(places(&["id", "column2"]), Ok(Layout { places: vec![0, NOWHERE], as_planned: false }));
        assert!(places(&["NAME"]).is_err_and(|e| e.contains("a column `NAME`")));
        assert!(places(&["id", "more"]).is_err_and(|e| e.contains("schema: {more: string}")));
        assert!(places(&["id;name"]).is_err_and(|e| e.contains("delimiter: \";\"")));
    }
}
