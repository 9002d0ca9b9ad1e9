//! Partitions rows into folders by column values, `origin=JFK/year=2013`, as Hive, Spark and DuckDB expect.

use std::collections::HashMap;
use std::fmt::Write;

use arrow::array::{Array, ArrayRef, UInt32Array};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use conveyor_model::dead_letter::RowError;
use conveyor_model::distinct::Distinct;
use conveyor_model::sink::Refused;
use conveyor_model::{Error, Result};

use crate::codes;

/// The folder value for null and, as in Hive, for empty text.
pub const NULL: &str = "__HIVE_DEFAULT_PARTITION__";

/// Characters of a value that an error shows.
const SHOWN: usize = 40;

/// Escapes characters that are invalid in a folder name or that a reader would split on.
pub fn escape(value: &str, out: &mut String) {
    for c in value.chars() {
        let plain =
            c.is_alphanumeric() || matches!(c, '-' | '_' | '.' | ' ' | '@' | '+' | ',' | '~' | '(' | ')');
        if plain {
            out.push(c);
        } else {
            let mut bytes = [0; 4];
            for byte in c.encode_utf8(&mut bytes).bytes() {
                write!(out, "%{byte:02X}").expect("a string takes all that is written to it");
            }
        }
    }
}

/// Appends the folder name `column=value`.
fn segment(name: &str, value: Option<&str>, folder: &mut String) {
    escape(name, folder);
    folder.push('=');
    match value {
        None | Some("") => folder.push_str(NULL),
        // Text that happens to equal the null marker is not null.
        Some(NULL) => {
            folder.push_str("%5F");
            escape(&NULL[1..], folder);
        }
        Some(value) => escape(value, folder),
    }
}

/// A batch's rows by their folders.
pub struct Groups {
    /// Each folder with its row indices, in order of first appearance.
    pub folders: Vec<(String, UInt32Array)>,
    /// Rows whose values cannot form a folder name.
    pub refused: Refused,
}

/// Groups a batch's rows. `fits` returns whether a folder name is usable.
///
/// # Errors
/// If a column's type has no text form.
pub fn group(names: &[&str], columns: &[ArrayRef], fits: impl Fn(&str) -> bool) -> Result<Groups> {
    let rows = columns.first().map_or(0, Array::len);
    let (codes, firsts) = match Distinct::of(columns, rows / 4) {
        Some(distinct) => (distinct.codes, distinct.firsts.values().to_vec()),
        None => ((0..rows as u32).collect(), (0..rows as u32).collect()),
    };
    let options = FormatOptions::default();
    let unprintable =
        |e| Error::runtime(codes::PARTITION_FAILED, "a partition column cannot be shown as text").because(e);
    let formatters = columns.iter().map(|c| ArrayFormatter::try_new(c, &options).map_err(unprintable));
    let formatters = formatters.collect::<Result<Vec<_>>>()?;
    let (mut groups, mut known) = (Vec::<(String, Vec<u32>)>::new(), HashMap::new());
    let (mut folder, mut value, each) = (String::new(), String::new(), rows / firsts.len().max(1));
    let group_of = |row: u32| {
        folder.clear();
        for ((name, column), formatter) in names.iter().zip(columns).zip(&formatters) {
            if !folder.is_empty() {
                folder.push('/');
            }
            value.clear();
            let written = formatter.value(row as usize).write(&mut value);
            written
                .map_err(|error| unusable(format!("it cannot be formatted as text: {error}")).column(name))?;
            segment(name, column.is_valid(row as usize).then_some(&*value), &mut folder);
        }
        match known.get(&folder) {
            Some(&index) => Ok(index),
            None if !fits(&folder) => Err(too_long(&folder, names)),
            None => {
                known.insert(folder.clone(), groups.len());
                groups.push((folder.clone(), Vec::with_capacity(each + each / 2)));
                Ok(groups.len() - 1)
            }
        }
    };
    let (of_code, mut refused) = (Vec::from_iter(firsts.into_iter().map(group_of)), Refused::new());
    for (row, code) in codes.into_iter().enumerate() {
        match &of_code[code as usize] {
            Ok(index) => groups[*index].1.push(row as u32),
            Err(error) => refused.push((row, error.clone())),
        }
    }
    let folders = groups.into_iter().map(|(folder, rows)| (folder, UInt32Array::from(rows))).collect();
    Ok(Groups { folders, refused })
}

fn unusable(why: String) -> RowError {
    RowError::new(codes::PARTITION_VALUE, format!("the value cannot be the name of a folder: {why}"))
}

/// Names the column with the longest value.
fn too_long(folder: &str, names: &[&str]) -> RowError {
    let parts = folder.split('/').zip(names);
    let (part, name) = parts.max_by_key(|(part, _)| part.len()).expect("a folder has a part for each column");
    let shown: String = part.chars().take(SHOWN).collect();
    unusable(format!("`{shown}…` has {} bytes, which is too long", part.len())).column(name)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{Date32Array, Int64Array, StringViewArray};

    use super::*;

    #[test]
    fn values_become_folders_that_nothing_can_leave() {
        let text: ArrayRef = Arc::new(StringViewArray::from(vec![
            Some("../x"),
            None,
            Some("a b"),
            Some("../x"),
            Some(""),
            Some(NULL),
        ]));
        let year: ArrayRef = Arc::new(Int64Array::from(vec![1, 2, 1, 1, 2, 2]));
        let groups = group(&["t", "y"], &[text, year], |_| true).unwrap().folders;
        let groups: Vec<_> = groups.iter().map(|(f, r)| (f.as_str(), r.values().to_vec())).collect();
        assert_eq!(
            groups,
            [
                ("t=..%2Fx/y=1", vec![0, 3]),
                ("t=__HIVE_DEFAULT_PARTITION__/y=2", vec![1, 4]),
                ("t=a b/y=1", vec![2]),
                ("t=%5F_HIVE_DEFAULT_PARTITION__/y=2", vec![5]),
            ]
        );
    }

    #[test]
    fn a_value_that_is_no_name_refuses_its_row_alone() {
        let long = "x".repeat(300);
        let text: ArrayRef = Arc::new(StringViewArray::from(vec!["a", &long, "b"]));
        let day: ArrayRef = Arc::new(Date32Array::from(vec![1, 1, i32::MAX]));
        let groups = group(&["t", "d"], &[text, day], |folder| folder.len() < 255).unwrap();
        assert_eq!(groups.folders.iter().map(|(f, _)| f.as_str()).collect::<Vec<_>>(), ["t=a/d=1970-01-02"]);
        let refused: Vec<_> = groups.refused.iter().map(|(row, e)| (*row, e.column.as_deref())).collect();
        assert_eq!(refused, [(1, Some("t")), (2, Some("d"))]);
        let message = &groups.refused[0].1.message;
        assert!(message.contains("`t=xxx") && message.contains("302 bytes"), "{message}");
    }
}
