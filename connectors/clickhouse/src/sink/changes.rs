//! What each row of a change stream does.

use arrow::array::{Array as _, AsArray, RecordBatch, StringViewArray};
use arrow::compute::cast;
use arrow::datatypes::DataType;
use conveyor_model::Result;
use conveyor_model::changes::{self, CHANGE, Effect, MISSING, Op, TABLE};

use super::layout::Layout;
use crate::client::broken;
use crate::sql::{list, quoted};
use crate::table::unfit;

#[derive(Clone, PartialEq)]
pub(super) enum Action {
    Write,
    Delete,
    /// With the value of `_table`.
    Truncate(Option<String>),
    Skip,
    Refuse(&'static str),
}

fn texts(rows: &RecordBatch, name: &str) -> Result<StringViewArray> {
    let Some(column) = rows.column_by_name(name) else {
        return Ok(StringViewArray::new_null(rows.num_rows()));
    };
    cast(column, &DataType::Utf8View).map(|texts| texts.as_string_view().clone()).map_err(broken)
}

/// Adds the source tables of these rows to the layout. Fails if one table's changes could replace or delete another's rows.
pub(super) fn add_origins(rows: &RecordBatch, layout: &mut Layout, listed: &[String]) -> Result<()> {
    let tables = texts(rows, TABLE)?;
    let unnamed = listed.iter().map(String::as_str).filter(|_| tables.null_count() > 0);
    for name in tables.iter().flatten().chain(unnamed) {
        if !layout.origins.contains(name) {
            layout.origins.insert(name.to_owned());
        }
    }
    // A renamed table cannot be told from another one that takes its place.
    if layout.origins.len() > 1 && !layout.key.iter().any(|name| name == TABLE) {
        let names = list(layout.origins.iter().map(quoted));
        return Err(unfit(&layout.table, format!("its key does not keep the rows of {names} apart")).help(
            "keep `_table` in the steps, and add it to `key` if the sink gets several tables. Then, or after a rename, create the table again and use `--reset` with `snapshot: true`",
        ));
    }
    Ok(())
}

/// Whether one of these names, written as in PostgreSQL, is that of an origin.
pub(super) fn is_listed(listed: &[String], origin: &str) -> bool {
    let folded =
        |(at, part): (usize, &str)| if at % 2 == 0 { part.to_ascii_lowercase() } else { part.to_owned() };
    listed.iter().any(|written| {
        let name: String = written.split('"').enumerate().map(folded).collect();
        written == origin || [format!("public.{name}"), name].contains(&origin.replace('"', ""))
    })
}

pub(super) fn actions(rows: &RecordBatch, layout: &Layout, is_ordered: bool) -> Result<Vec<Action>> {
    let (changes, missing, tables) = (texts(rows, CHANGE)?, texts(rows, MISSING)?, texts(rows, TABLE)?);
    let action = |((change, missing), table): ((Option<&str>, Option<&str>), Option<&str>)| {
        let op = Op::of(change);
        if matches!(op, Op::Update | Op::Delete) && layout.key.is_empty() {
            return Err(unfit(&layout.table, "a row was updated or deleted, and the table has no key")
                .help("run once with the table in the source's `exclude`; to copy it, give it a primary key that is not deferrable, and drop its copy"));
        }
        Ok(match Effect::of(op, missing, &layout.key) {
            Effect::WriteExcept(names) if names.iter().any(|name| layout.has(name)) => {
                Action::Refuse(changes::LACKS_VALUES)
            }
            Effect::Write | Effect::WriteExcept(_) => Action::Write,
            Effect::Delete => Action::Delete,
            Effect::Truncate if is_ordered => Action::Truncate(table.map(str::to_owned)),
            Effect::Truncate => {
                return Err(
                    unfit(&layout.table, changes::UNORDERED_TRUNCATE).help(changes::UNORDERED_TRUNCATE_HELP)
                );
            }
            Effect::Skip => Action::Skip,
            _ => Action::Refuse(changes::UNKNOWN_CHANGE),
        })
    };
    changes.iter().zip(&missing).zip(&tables).map(action).collect()
}
