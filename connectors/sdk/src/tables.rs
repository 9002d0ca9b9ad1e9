//! Rows of many tables in one schema, and how a sink takes them apart.
//!
//! Each row has its values in [`ROW`] and its table's [`Definition`] in [`DEFINITION`], so a new table or column
//! needs no new plan. See `docs/adr/0033-rows-of-many-tables.md`.

mod definition;
mod text;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, RecordBatch, StringViewArray, StringViewBuilder, UInt32Array,
};
use arrow::compute::{cast, filter_record_batch, take};
use arrow::datatypes::{DataType, Schema};
use arrow::error::ArrowError;
use conveyor_model::changes;
use conveyor_model::dead_letter::RowError;
use conveyor_model::sink::Refused;
use conveyor_model::{Error, Result};
use serde::Deserialize;

pub use self::definition::{Column, Definition, Generated, Phase, TypeKind, UserType};
pub use self::text::parse;
use crate::codes;

/// Stands for a row's table in a sink's settings.
pub const PLACEHOLDER: &str = "{_table}";
/// The column with `insert`, `update`, `delete`, `truncate` or [`CREATE`].
pub const CHANGE: &str = changes::CHANGE;
/// The column with [`Definition::qualified`].
pub const TABLE: &str = changes::TABLE;
/// The column with a JSON object of the values, each a string in PostgreSQL's text form, or null. A value that
/// is not known is absent.
pub const ROW: &str = "_row";
/// The column with a [`Definition`] as JSON.
pub const DEFINITION: &str = "_definition";
/// The change that announces a table, which may stay empty. It has no values.
pub const CREATE: &str = "create";

/// Checks that a sink whose `setting` has the [`PLACEHOLDER`] gets such rows.
///
/// # Errors
/// `table-rows`, with the setting that the source needs.
pub fn check(schema: &Schema, setting: &str) -> Result<()> {
    let is_text = |name: &str| schema.field_with_name(name).is_ok_and(|field| field.data_type().is_string());
    let Some(name) = [ROW, DEFINITION, CHANGE].into_iter().find(|name| !is_text(name)) else { return Ok(()) };
    let message =
        format!("`{PLACEHOLDER}` in `{setting}` needs the text column `{name}`, which the rows lack");
    Err(Error::bad_input(codes::TABLE_ROWS, message).help(
        "give the PostgreSQL source a pattern such as `tables: [public.*]`, or `separateTables: true`, and keep \
         `_change`, `_row` and `_definition` in all steps",
    ))
}

/// Rows of one table that have the same definition.
#[derive(Debug)]
pub struct Part {
    /// Their table.
    pub definition: Arc<Definition>,
    /// The table's columns, then those of the input except [`ROW`] and [`DEFINITION`]. [`CREATE`] rows are left
    /// out, so there may be none.
    pub rows: RecordBatch,
    /// The index that each row has in the input.
    pub indices: Vec<usize>,
}

/// Splits a batch by table, with each column in its own type. The changes of a table keep their order. Rows
/// that are malformed, or have a value that its type cannot hold, are refused.
///
/// # Errors
/// If the schema does not pass [`check`].
pub fn split(batch: &RecordBatch) -> Result<(Vec<Part>, Refused)> {
    split_as(batch, true)
}

/// Like [`split`], but the tables' columns are `Utf8View` with the source's text, which holds any value.
///
/// # Errors
/// If the schema does not pass [`check`].
pub fn split_texts(batch: &RecordBatch) -> Result<(Vec<Part>, Refused)> {
    split_as(batch, false)
}

/// The values in a [`ROW`], by column.
pub type Values<'a> = BTreeMap<Cow<'a, str>, Option<Cow<'a, str>>>;

/// Reads a [`ROW`].
///
/// # Errors
/// If it is not an object of strings and nulls.
pub fn values(row: &str) -> Result<Values<'_>, RowError> {
    #[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
    struct Text<'a>(#[serde(borrow)] Cow<'a, str>);
    let values: BTreeMap<Text<'_>, Option<Text<'_>>> =
        serde_json::from_str(row).map_err(|error| malformed(ROW, error))?;
    Ok(values.into_iter().map(|(name, value)| (name.0, value.map(|text| text.0))).collect())
}

fn split_as(batch: &RecordBatch, typed: bool) -> Result<(Vec<Part>, Refused)> {
    let texts = |name| -> Result<StringViewArray> {
        let column = batch.column(batch.schema_ref().index_of(name).map_err(broken)?);
        Ok(cast(column, &DataType::Utf8View).map_err(broken)?.as_string_view().clone())
    };
    let (definitions, changes, rows) = (texts(DEFINITION)?, texts(CHANGE)?, texts(ROW)?);
    let (mut parsed, mut newest, mut refused) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
    let mut groups: Vec<(Arc<Definition>, Vec<usize>)> = Vec::new();
    for (row, (text, change)) in definitions.iter().zip(&changes).enumerate() {
        let text = text.unwrap_or_default();
        let parse = || {
            read_definition(text, batch.schema_ref())
                .map(|of| (Arc::<str>::from(of.qualified()), Arc::new(of)))
        };
        match parsed.entry(text).or_insert_with(parse) {
            Err(error) => drop(refused.insert(row, error.clone())),
            Ok((name, definition)) => {
                let group = newest.entry(name.clone()).or_insert(groups.len());
                if groups.get(*group).is_none_or(|(known, _)| !Arc::ptr_eq(known, definition)) {
                    *group = groups.len();
                    groups.push((definition.clone(), Vec::new()));
                }
                groups[*group].1.extend((change != Some(CREATE)).then_some(row));
            }
        }
    }
    let parts = groups.into_iter().map(|group| part(batch, &rows, group, typed, &mut refused));
    Ok((parts.collect::<Result<_>>()?, refused.into_iter().collect()))
}

fn read_definition(text: &str, input: &Schema) -> Result<Definition, RowError> {
    let definition = Definition::parse(text)?;
    let is_taken = |name: &str| ![ROW, DEFINITION].contains(&name) && input.fields().find(name).is_some();
    let Some(Column { name, .. }) = definition.columns.iter().find(|column| is_taken(&column.name)) else {
        return Ok(definition);
    };
    let table = definition.qualified();
    let message =
        format!("both the table `{table}` and the pipeline have a column `{name}`: rename one of them");
    Err(RowError::new(codes::TABLE_ROWS, message).column(name))
}

fn part(
    batch: &RecordBatch,
    rows: &StringViewArray,
    (definition, mut indices): (Arc<Definition>, Vec<usize>),
    typed: bool,
    refused: &mut BTreeMap<usize, RowError>,
) -> Result<Part> {
    let mut builders: Vec<_> =
        definition.columns.iter().map(|_| StringViewBuilder::with_capacity(indices.len())).collect();
    for &row in &indices {
        let mut values =
            values(if rows.is_valid(row) { rows.value(row) } else { "{}" }).unwrap_or_else(|error| {
                refused.insert(row, error);
                Values::new()
            });
        for (builder, column) in builders.iter_mut().zip(&definition.columns) {
            builder.append_option(values.remove(column.name.as_str()).flatten());
        }
        if let Some(name) = values.keys().next() {
            refused.insert(row, malformed(ROW, format!("the table has no column `{name}`")));
        }
    }
    let (mut fields, mut arrays) = (Vec::new(), Vec::<ArrayRef>::new());
    for (mut builder, column) in builders.into_iter().zip(&definition.columns) {
        let field = if typed { column.field() } else { column.field().with_data_type(DataType::Utf8View) };
        let texts = builder.finish();
        let array = parse(&texts, field.data_type())?;
        if array.null_count() > texts.null_count() {
            for at in (0..texts.len()).filter(|at| texts.is_valid(*at) && array.is_null(*at)) {
                refused.entry(indices[at]).or_insert_with(|| misfit(&definition, column, texts.value(at)));
            }
        }
        fields.push(Arc::new(field));
        arrays.push(array);
    }
    let taken = UInt32Array::from_iter_values(indices.iter().map(|row| *row as u32));
    for (field, array) in batch.schema_ref().fields().iter().zip(batch.columns()) {
        if ![ROW, DEFINITION].contains(&field.name().as_str()) {
            fields.push(field.clone());
            arrays.push(take(array, &taken, None).map_err(broken)?);
        }
    }
    let all = RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays).map_err(broken)?;
    let kept: BooleanArray = indices.iter().map(|row| Some(!refused.contains_key(row))).collect();
    indices.retain(|row| !refused.contains_key(row));
    Ok(Part { definition, rows: filter_record_batch(&all, &kept).map_err(broken)?, indices })
}

fn misfit(definition: &Definition, Column { name, kind, .. }: &Column, value: &str) -> RowError {
    let message = format!(
        "column `{name}` of `{}`: {kind} cannot hold `{value:.60}`; list the column in the source's `stringColumns` \
         to keep such values",
        definition.qualified()
    );
    RowError::new(codes::TABLE_VALUE, message).column(name)
}

fn malformed(column: &str, why: impl std::fmt::Display) -> RowError {
    let message =
        format!("`{column}` is malformed ({why}): steps must keep the form that the source gives it");
    RowError::new(codes::TABLE_ROWS, message).column(column)
}

fn broken(error: ArrowError) -> Error {
    Error::runtime(codes::TABLE_ROWS, "the rows of a table cannot be converted").because(error)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn tables_keep_their_order_and_types_and_bad_rows_are_refused() {
        let table = |name, kind| {
            json!({"schema": "s", "name": name, "columns": [{"name": "v", "sql": "", "type": kind}]})
                .to_string()
        };
        let (dates, lists, empty) =
            (table("a", "date"), table("a", "list<decimal(5, 2)>"), table("b.c", "bool"));
        let rows = [
            ["insert", &dates, r#"{"v":"2024-01-02"}"#],
            [CREATE, &empty, "{}"],
            ["insert", &dates, r#"{"v":"infinity"}"#],
            ["insert", &lists, r#"{"v":"{1.25}"}"#],
            ["delete", &dates, r#"{"v":null}"#],
            ["insert", &dates, r#"{"w":"1"}"#],
            ["insert", "", "{}"],
        ];
        let column =
            |at: usize| Arc::new(StringViewArray::from_iter_values(rows.map(|row| row[at]))) as ArrayRef;
        let batch =
            RecordBatch::try_from_iter([(CHANGE, column(0)), (DEFINITION, column(1)), (ROW, column(2))])
                .unwrap();
        let (parts, refused) = split(&batch).unwrap();
        let shown = parts.iter().map(|part| {
            let kind = conveyor_model::types::type_name(part.rows.column(0).data_type()).replace(' ', "");
            format!("{} {kind} {:?}", part.definition.qualified(), part.indices)
        });
        assert_eq!(
            shown.collect::<Vec<_>>(),
            ["s.a date [0]", "s.\"b.c\" bool []", "s.a list<decimal(5,2)> [3]", "s.a date [4]"]
        );
        assert_eq!(refused.iter().map(|(row, _)| *row).collect::<Vec<_>>(), [2, 5, 6]);
        assert_eq!(split_texts(&batch).unwrap().0[0].indices, [0, 2]);
    }
}
