//! Finds the value and file that force a column to text when all other files agree on another type,
//! and the JSON members that are text because the files disagree.

use std::collections::{BTreeSet, HashSet};

use arrow::datatypes::{DataType, Field, FieldRef, Schema};
use bytes::Bytes;
use conveyor_formats::DecodeOptions;
use conveyor_formats::convert::common;
use conveyor_model::advice;
use conveyor_model::facts::message::TextColumn;
use conveyor_model::predicate::Predicate;
use conveyor_model::types::type_name;

use super::discover::Columns;

/// Most paths named in one warning.
const NAMED: usize = 5;

/// Names the places in these JSON columns that are text although a file has another type there.
pub(crate) fn json_texts<'a>(columns: impl Iterator<Item = &'a Field>, files: &[Columns]) -> Option<String> {
    let mut paths = BTreeSet::new();
    for field in columns {
        for own in files.iter().filter_map(|file| file.schema.field_with_name(field.name()).ok()) {
            made_text(own.data_type(), field.data_type(), field.name(), &mut paths);
        }
    }
    let named: Vec<String> = paths.iter().take(NAMED).map(|path| format!("`{path:.128}`")).collect();
    let more = if paths.len() > NAMED { format!(" and {} more", paths.len() - NAMED) } else { String::new() };
    (!paths.is_empty()).then(|| {
        format!("read as JSON text, because the type differs between files: {}{more}", named.join(", "))
    })
}

fn made_text(own: &DataType, merged: &DataType, path: &str, paths: &mut BTreeSet<String>) {
    match (own, merged) {
        (DataType::Utf8View, _) => {}
        (_, DataType::Utf8View) => drop(paths.insert(path.to_owned())),
        (DataType::List(own), DataType::List(merged)) => {
            made_text(own.data_type(), merged.data_type(), path, paths)
        }
        (DataType::Struct(own), DataType::Struct(merged)) => {
            for (own, (_, merged)) in own.iter().filter_map(|own| Some((own, merged.find(own.name())?))) {
                made_text(own.data_type(), merged.data_type(), &format!("{path}.{}", own.name()), paths);
            }
        }
        _ => {}
    }
}

/// Reports each column that one file forces to text, with a suggested fix.
pub(crate) fn texts(schema: &Schema, declared: &[FieldRef], files: &[Columns]) -> Vec<String> {
    let texts = schema.fields().iter().filter(|field| *field.data_type() == DataType::Utf8View);
    let typed = files.iter().flat_map(|file| {
        file.schema.fields().iter().filter(|field| *field.data_type() != DataType::Utf8View)
    });
    let typed: HashSet<String> = typed.map(|field| folded(field.name())).collect();
    let texts = texts.filter(|field| typed.contains(&folded(field.name())));
    let open = texts.filter(|field| !declared.iter().any(|declared| alike(declared.name(), field.name())));
    open.filter_map(|field| text(field.name(), files)).collect()
}

fn alike(a: &str, b: &str) -> bool {
    folded(a) == folded(b)
}

fn folded(name: &str) -> String {
    name.trim().to_lowercase()
}

fn column<'a>(file: &'a Columns, name: &str) -> Option<&'a Field> {
    let found = file.schema.fields().iter().find(|field| alike(field.name(), name))?;
    (!file.empty.contains(found.name())).then_some(found)
}

fn text(name: &str, files: &[Columns]) -> Option<String> {
    let is_text = |field: &Field| *field.data_type() == DataType::Utf8View;
    let typed = files.iter().filter_map(|file| column(file, name)).filter(|field| !is_text(field));
    let mut types = typed.map(|field| field.data_type().clone());
    let first = types.next()?;
    let wanted = types.try_fold(first, |all, one| common(&all, &one)).filter(|kind| !kind.is_nested())?;
    let guilty = files.iter().find(|file| column(file, name).is_some_and(is_text))?;
    if guilty.warnings.iter().any(|(column, _)| alike(column, name)) {
        return None;
    }
    let (record, why) = misfit(guilty, column(guilty, name)?.name(), &wanted)?;
    let file = guilty.file.url.rsplit('/').next().unwrap_or_default();
    let wanted = type_name(&wanted);
    Some(format!(
        "{} because of record {record} of {file}: {why}. In other files it is {wanted}: set \
         `{}`, and records such as this one become dead letters",
        TextColumn::new(name),
        advice::schema(name, &wanted)
    ))
}

/// The file's first record with a value that does not fit this type, and the reason.
fn misfit(file: &Columns, name: &str, wanted: &DataType) -> Option<(usize, String)> {
    let (format, start) = file.text.as_ref()?;
    let fields = file.schema.fields().iter().map(|field| match field.name() == name {
        true => Field::new(name, wanted.clone(), true),
        false => field.as_ref().clone(),
    });
    let options = DecodeOptions {
        full_schema: Schema::new(fields.collect::<Vec<_>>()).into(),
        projection: vec![name.to_owned()],
        predicate: Predicate::default(),
        batch_rows: 1 << 16,
        max_record_bytes: start.bytes.len().max(1),
    };
    let mut decoder = format.decoder(options).ok()?;
    let decoded = decoder.decode(&Bytes::copy_from_slice(&start.bytes), 0, start.complete).ok()?;
    let bad = decoded.rejected.iter().position(|bad| bad.error.column.as_deref() == Some(name))?;
    let found = &decoded.rejected[bad];
    let before = decoded.at.iter().filter(|at| **at < found.offset).count();
    Some((before + bad + 1, found.error.detail().to_owned()))
}

/// The columns that have no value in any of these files.
pub(crate) fn empty_everywhere(files: &[Columns]) -> Vec<String> {
    let mut empty = std::collections::BTreeSet::from_iter(files.iter().flat_map(|file| &file.empty));
    empty.retain(|name| {
        files.iter().all(|file| file.empty.contains(name) || file.schema.index_of(name).is_err())
    });
    empty.into_iter().cloned().collect()
}
