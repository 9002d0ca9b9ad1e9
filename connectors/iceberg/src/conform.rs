//! Converts columns to the types of a table's fields, matching members by name or by id.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray as _, FixedSizeBinaryArray, ListArray, MapArray, StringViewArray, StructArray,
    UInt32Array, make_array, new_null_array,
};
use arrow::buffer::OffsetBuffer;
use arrow::compute::{cast, take};
use arrow::datatypes::{DataType, Field as ArrowField, Fields, Float32Type, Float64Type};
use conveyor_connector_sdk::tables::parse;
use conveyor_formats::convert::convert_checked;
use conveyor_model::Result;
use serde_json::Value as Json;

use crate::errors::broken;
use crate::spec::types::{Field, Type, id_of};

/// The names that each field id has in files without ids.
pub(crate) type NameMapping = HashMap<i32, Vec<String>>;

#[derive(Clone, Copy)]
pub(crate) enum By<'a> {
    /// For rows that are written.
    Name,
    /// For rows that are read.
    Id(&'a NameMapping),
}

/// The index of the name that stands for one of `others`: the same, or else one that differs only in case and is not taken.
pub(crate) fn same_name<'a>(
    name: &str,
    mut among: impl Iterator<Item = &'a String> + Clone,
    others: impl Iterator<Item = &'a String> + Clone,
) -> Option<usize> {
    let is_free = |one: &String| !others.clone().any(|other| other == one);
    let exact = among.clone().position(|one| one == name);
    exact.or_else(|| among.position(|one| one.eq_ignore_ascii_case(name) && is_free(one)))
}

impl By<'_> {
    /// Where the values of one of `all` fields are.
    pub(crate) fn find(self, field: &Field, all: &[Field], among: &Fields) -> Option<usize> {
        match self {
            Self::Name => {
                same_name(&field.name, among.iter().map(|one| one.name()), all.iter().map(|one| &one.name))
            }
            Self::Id(mapping) => among.iter().position(|one| match id_of(one) {
                Some(id) => id == field.id,
                None => mapping.get(&field.id).is_some_and(|names| names.contains(one.name())),
            }),
        }
    }

    /// The values of a field that the rows lack.
    pub(crate) fn absent(self, field: &Field, rows: usize) -> Result<ArrayRef> {
        let default =
            field.more.get(if matches!(self, Self::Name) { "write-default" } else { "initial-default" });
        let text = match default.filter(|_| field.kind.members().is_empty()) {
            None | Some(Json::Null) => return Ok(new_null_array(&field.kind.arrow(), rows)),
            Some(Json::String(text)) => text.clone(),
            Some(other) => other.to_string(),
        };
        let mut one: ArrayRef = Arc::new(StringViewArray::from(vec![text.clone()]));
        if matches!(field.kind, Type::Binary | Type::Fixed(_)) {
            one = parse(&StringViewArray::from(vec![format!("\\x{text}")]), &DataType::BinaryView)?;
        }
        let (one, lost) = conform(&one, field, self)?;
        if !lost.is_empty() {
            return Err(broken(format!("the default `{text}` of `{}` is no {}", field.name, field.kind)));
        }
        repeated(&one, rows)
    }
}

pub(crate) fn repeated(one: &ArrayRef, rows: usize) -> Result<ArrayRef> {
    take(one, &UInt32Array::from_value(0, rows), None).map_err(broken)
}

/// The column in the field's type, and the rows in which a value would change or a required one is null. Rows may repeat.
pub(crate) fn conform(column: &ArrayRef, field: &Field, by: By<'_>) -> Result<(ArrayRef, Vec<usize>)> {
    let (converted, mut lost) = match (column.data_type(), &field.kind) {
        (DataType::Null, kind) => (new_null_array(&kind.arrow(), column.len()), Vec::new()),
        (DataType::Dictionary(_, plain), _) => conform(&cast(column, plain).map_err(broken)?, field, by)?,
        (DataType::Struct(_), Type::Struct(members)) => structs(column.as_struct(), members, by)?,
        (DataType::LargeList(item) | DataType::FixedSizeList(item, _), _) => {
            conform(&cast(column, &DataType::List(item.clone())).map_err(broken)?, field, by)?
        }
        (DataType::List(_), Type::List(item)) => {
            let lists = column.as_list::<i32>();
            let (items, lost) = conform(lists.values(), &item[0], by)?;
            let converted = ListArray::try_new(
                item[0].arrow().into(),
                lists.offsets().clone(),
                items,
                lists.nulls().cloned(),
            );
            (Arc::new(converted.map_err(broken)?) as ArrayRef, owners(lost, lists.offsets(), column))
        }
        (DataType::Map(..), Type::Map(pair)) => maps(column, pair, field, by)?,
        _ => leaves(column, field, by)?,
    };
    if field.required && converted.null_count() > 0 && matches!(by, By::Name) {
        lost.extend((0..converted.len()).filter(|row| converted.is_null(*row)));
    }
    Ok((converted, lost))
}

/// The rows that have these items.
fn owners(items: Vec<usize>, offsets: &OffsetBuffer<i32>, column: &ArrayRef) -> Vec<usize> {
    let rows = items
        .into_iter()
        .filter_map(|item| offsets.partition_point(|at| *at as usize <= item).checked_sub(1));
    rows.filter(|row| *row < column.len() && column.is_valid(*row)).collect()
}

fn structs(column: &StructArray, members: &[Field], by: By<'_>) -> Result<(ArrayRef, Vec<usize>)> {
    let (mut columns, mut all_lost) = (Vec::new(), Vec::new());
    for member in members {
        let found = by.find(member, members, column.fields()).map(|at| Ok(column.column(at).clone()));
        let (converted, lost) =
            conform(&found.unwrap_or_else(|| by.absent(member, column.len()))?, member, by)?;
        all_lost.extend(lost.into_iter().filter(|row| column.is_valid(*row)));
        columns.push(converted);
    }
    let converted =
        StructArray::try_new(members.iter().map(Field::arrow).collect(), columns, column.nulls().cloned());
    Ok((Arc::new(converted.map_err(broken)?), all_lost))
}

fn maps(column: &ArrayRef, pair: &[Field; 2], field: &Field, by: By<'_>) -> Result<(ArrayRef, Vec<usize>)> {
    let (maps, DataType::Map(entries, _)) = (column.as_map(), field.kind.arrow()) else {
        unreachable!("it is a map")
    };
    let DataType::Struct(fields) = entries.data_type().clone() else { unreachable!("entries are pairs") };
    let (mut keys, mut lost) = conform(maps.keys(), &pair[0], by)?;
    let (values, more) = conform(maps.values(), &pair[1], by)?;
    // Their rows are lost, but must have some key until they are removed.
    if keys.null_count() > 0 {
        keys = make_array(keys.to_data().into_builder().nulls(None).build().map_err(broken)?);
    }
    lost.extend(more);
    let pairs = StructArray::try_new(fields, vec![keys, values], None).map_err(broken)?;
    let converted = MapArray::try_new(entries, maps.offsets().clone(), pairs, maps.nulls().cloned(), false);
    Ok((Arc::new(converted.map_err(broken)?), owners(lost, maps.offsets(), column)))
}

fn leaves(column: &ArrayRef, field: &Field, by: By<'_>) -> Result<(ArrayRef, Vec<usize>)> {
    let (mut column, kind) = (column.clone(), field.kind.arrow());
    match (column.data_type(), &kind) {
        (from, to) if from == to => return Ok((column, Vec::new())),
        (from, _) if from.is_string() && field.kind == Type::Uuid => {
            let texts = cast(&column, &DataType::Utf8View).map_err(broken)?;
            let ids = texts
                .as_string_view()
                .iter()
                .map(|text| Some(uuid::Uuid::try_parse(text?).ok()?.into_bytes()));
            let ids = FixedSizeBinaryArray::try_from_sparse_iter_with_size(ids, 16).map_err(broken)?;
            let lost = (0..ids.len()).filter(|row| ids.is_null(*row) && texts.is_valid(*row)).collect();
            return Ok((Arc::new(ids), lost));
        }
        // A number that is written the same counts as unchanged.
        (DataType::Float64, DataType::Float32) => {
            let doubles = column.as_primitive::<Float64Type>();
            let is_kept = |of: f64| {
                of.is_nan() || f64::from(of as f32) == of || (of as f32).to_string().parse() == Ok(of)
            };
            let lost =
                (0..doubles.len()).filter(|row| doubles.is_valid(*row) && !is_kept(doubles.value(*row)));
            return Ok((Arc::new(doubles.unary::<_, Float32Type>(|of| of as f32)), lost.collect()));
        }
        // The table says whether a stored time has a zone.
        (DataType::Timestamp(unit, _), DataType::Timestamp(_, zone)) if matches!(by, By::Id(_)) => {
            let relabeled =
                column.to_data().into_builder().data_type(DataType::Timestamp(*unit, zone.clone()));
            column = make_array(relabeled.build().map_err(broken)?);
        }
        _ => {}
    }
    let named = |kind: &DataType| ArrowField::new(&field.name, kind.clone(), true);
    convert_checked(&column, &named(column.data_type()), &named(&kind))
}
