//! Prunes Parquet row groups and pages whose statistics rule out a matching row.
//!
//! Pruning is conservative. Rows are kept if statistics are missing, and for ordering comparisons on floats
//! (statistics omit NaN, which Arrow sorts above all numbers).

use std::ops::Range;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, UInt64Array};
use arrow::compute::cast;
use arrow::datatypes::{Float32Type, Float64Type, SchemaRef};
use conveyor_formats::convert::canonical;
use conveyor_formats::predicate::compare;
use conveyor_model::predicate::{Comparison, Condition, Literal, Predicate};
use parquet::arrow::arrow_reader::ArrowReaderMetadata;
use parquet::arrow::arrow_reader::statistics::StatisticsConverter;
use parquet::basic::{SortOrder, Type};
use parquet::file::metadata::ColumnChunkMetaData;

/// Minimum, maximum, null count and row count of some containers.
struct Statistics {
    min: ArrayRef,
    max: ArrayRef,
    nulls: UInt64Array,
    rows: UInt64Array,
}

/// For each container whether it may hold a row for which the condition is true.
fn may_match(condition: &Condition, statistics: &Statistics) -> Vec<bool> {
    let n = statistics.rows.len();
    match condition {
        Condition::Compare { op, value, .. } => may_compare(statistics, *op, value),
        Condition::In { values, .. } => {
            let each: Vec<_> = values.iter().map(|v| may_compare(statistics, Comparison::Eq, v)).collect();
            (0..n).map(|i| each.iter().any(|v| v[i])).collect()
        }
        Condition::IsNull { negated, .. } => (0..n)
            .map(|i| match (statistics.nulls.is_valid(i), statistics.rows.is_valid(i)) {
                (true, _) if !negated => statistics.nulls.value(i) > 0,
                (true, true) => statistics.nulls.value(i) < statistics.rows.value(i),
                _ => true,
            })
            .collect(),
    }
}

fn may_compare(statistics: &Statistics, op: Comparison, value: &Literal) -> Vec<bool> {
    let all = vec![true; statistics.rows.len()];
    if statistics.min.data_type().is_floating() && op != Comparison::Eq {
        return all;
    }
    // Each entry is a comparison that, when true, rules the container out.
    let ruled_out: &[(&ArrayRef, Comparison)] = match op {
        Comparison::Eq => &[(&statistics.min, Comparison::Gt), (&statistics.max, Comparison::Lt)],
        Comparison::NotEq => &[],
        Comparison::Lt => &[(&statistics.min, Comparison::GtEq)],
        Comparison::LtEq => &[(&statistics.min, Comparison::Gt)],
        Comparison::Gt => &[(&statistics.max, Comparison::LtEq)],
        Comparison::GtEq => &[(&statistics.max, Comparison::Lt)],
    };
    let mut keep = all;
    for (bound, op) in ruled_out {
        if let Ok(out) = compare(bound, *op, value) {
            let is_usable = |i| !is_nan(&statistics.min, i) && !is_nan(&statistics.max, i);
            keep.iter_mut().enumerate().for_each(|(i, k)| *k &= !(certain(&out, i) && is_usable(i)));
        }
    }
    keep
}

/// Some writers let a NaN become a bound, which then says nothing about the other values.
fn is_nan(bound: &ArrayRef, i: usize) -> bool {
    bound.as_primitive_opt::<Float64Type>().is_some_and(|all| all.value(i).is_nan())
        || bound.as_primitive_opt::<Float32Type>().is_some_and(|all| all.value(i).is_nan())
}

fn certain(mask: &BooleanArray, i: usize) -> bool {
    mask.is_valid(i) && mask.value(i)
}

/// The conditions on columns whose type in the file is equivalent to the planned one.
fn usable<'a>(predicate: &'a Predicate, file: &'a SchemaRef) -> impl Iterator<Item = &'a Condition> {
    predicate.all.iter().filter(|c| file.field_with_name(c.column()).is_ok())
}

/// The `groups` that may contain matching rows.
pub fn groups(metadata: &ArrowReaderMetadata, predicate: &Predicate, groups: Vec<usize>) -> Vec<usize> {
    let file = metadata.schema();
    let all = metadata.metadata().row_groups();
    let mut keep = vec![true; groups.len()];
    for condition in usable(predicate, file) {
        let Ok(converter) = StatisticsConverter::try_new(condition.column(), file, metadata.parquet_schema())
        else {
            continue;
        };
        let converter = converter.with_missing_null_counts_as_zero(false);
        let of = || groups.iter().map(|&g| &all[g]);
        let (Ok(min), Ok(max), Ok(nulls)) = (
            converter.row_group_mins(of()),
            converter.row_group_maxes(of()),
            converter.row_group_null_counts(of()),
        ) else {
            continue;
        };
        let rows = groups.iter().map(|&g| u64::try_from(all[g].num_rows()).ok()).collect();
        if let Some(statistics) = in_canonical_types(min, max, nulls, rows) {
            let may = may_match(condition, &statistics);
            for ((keep, may), group) in keep.iter_mut().zip(may).zip(of()) {
                *keep &=
                    may || !converter.parquet_column_index().is_some_and(|at| is_ordered(group.column(at)));
            }
        }
    }
    groups.into_iter().zip(keep).filter_map(|(g, k)| k.then_some(g)).collect()
}

/// Whether a chunk's bounds follow the order of its values. Old writers compared all types as signed numbers or signed bytes.
fn is_ordered(column: &ColumnChunkMetaData) -> bool {
    let is_old =
        column.statistics().is_some_and(|of| of.is_min_max_deprecated() && of.min_bytes_opt().is_some());
    let is_bytes = matches!(column.column_type(), Type::BYTE_ARRAY | Type::FIXED_LEN_BYTE_ARRAY);
    match column.column_descr().sort_order() {
        SortOrder::SIGNED => !(is_old && is_bytes),
        SortOrder::UNSIGNED => !is_old,
        SortOrder::UNDEFINED => false,
    }
}

fn in_canonical_types(
    min: ArrayRef,
    max: ArrayRef,
    nulls: UInt64Array,
    rows: UInt64Array,
) -> Option<Statistics> {
    let kind = canonical(min.data_type());
    Some(Statistics { min: cast(&min, &kind).ok()?, max: cast(&max, &kind).ok()?, nulls, rows })
}

/// Whether a row group's page index is consistent in every column. The decoder trusts the index, and would
/// otherwise skip or miscount rows.
pub fn index_in_order(metadata: &ArrowReaderMetadata, group: usize) -> bool {
    let Some(columns) = metadata.metadata().offset_index().and_then(|groups| groups.get(group)) else {
        return true;
    };
    let rows = metadata.metadata().row_group(group).num_rows();
    columns.iter().all(|column| {
        let pages = column.page_locations();
        let Some((first, last)) = pages.first().zip(pages.last()) else { return true };
        let ascending = pages.windows(2).all(|two| two[0].first_row_index < two[1].first_row_index);
        first.first_row_index == 0 && ascending && last.first_row_index < rows.max(1)
    })
}

/// The rows of one row group (numbered from 0) in pages that may contain matching rows.
pub fn pages(metadata: &ArrowReaderMetadata, predicate: &Predicate, group: usize) -> Vec<Range<u64>> {
    let rows = u64::try_from(metadata.metadata().row_group(group).num_rows()).unwrap_or(0);
    let whole = std::iter::once(0..rows).collect();
    let file = metadata.schema();
    usable(predicate, file).fold(whole, |kept, condition| match pages_of(metadata, condition, group) {
        Some(ranges) => intersect(&kept, &ranges),
        None => kept,
    })
}

fn pages_of(metadata: &ArrowReaderMetadata, condition: &Condition, group: usize) -> Option<Vec<Range<u64>>> {
    let (columns, offsets) = (metadata.metadata().column_index()?, metadata.metadata().offset_index()?);
    let file = metadata.schema();
    let converter = StatisticsConverter::try_new(condition.column(), file, metadata.parquet_schema()).ok()?;
    // Page statistics exist for every group and column, or for none.
    let index = converter.parquet_column_index()?;
    if offsets.get(group)?.get(index)?.page_locations().is_empty() || columns.get(group)?.get(index).is_none()
    {
        return None;
    }
    if !is_ordered(metadata.metadata().row_group(group).column(index)) {
        return None;
    }
    let one = [group];
    let rows = converter.data_page_row_counts(offsets, metadata.metadata().row_groups(), &one).ok()??;
    let statistics = in_canonical_types(
        converter.data_page_mins(columns, offsets, &one).ok()?,
        converter.data_page_maxes(columns, offsets, &one).ok()?,
        converter.data_page_null_counts(columns, offsets, &one).ok()?,
        rows,
    )?;
    let mut start = 0;
    let mut kept = Vec::new();
    for (may, rows) in may_match(condition, &statistics).into_iter().zip(statistics.rows.values()) {
        if may {
            kept.push(start..start + rows);
        }
        start += rows;
    }
    Some(kept)
}

/// The intersection of two sorted lists of ranges.
pub fn intersect(a: &[Range<u64>], b: &[Range<u64>]) -> Vec<Range<u64>> {
    let mut out = Vec::new();
    let (mut i, mut j) = (0, 0);
    while let (Some(x), Some(y)) = (a.get(i), b.get(j)) {
        let common = x.start.max(y.start)..x.end.min(y.end);
        if common.start < common.end {
            out.push(common);
        }
        if x.end < y.end { i += 1 } else { j += 1 }
    }
    out
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::Int64Array;

    use super::*;

    #[test]
    fn only_what_is_certain_is_left_out() {
        let statistics = Statistics {
            min: Arc::new(Int64Array::from(vec![Some(1), Some(10), None])),
            max: Arc::new(Int64Array::from(vec![Some(5), Some(20), None])),
            nulls: UInt64Array::from(vec![Some(0), Some(3), None]),
            rows: UInt64Array::from(vec![3, 3, 3]),
        };
        let compare = |op, v| {
            may_match(&Condition::Compare { column: "a".into(), op, value: Literal::Int(v) }, &statistics)
        };
        assert_eq!(compare(Comparison::Eq, 5), [true, false, true]);
        assert_eq!(compare(Comparison::Lt, 10), [true, false, true]);
        assert_eq!(compare(Comparison::GtEq, 20), [false, true, true]);
        assert_eq!(compare(Comparison::Gt, 20), [false, false, true]);
        let null = |negated| may_match(&Condition::IsNull { column: "a".into(), negated }, &statistics);
        assert_eq!(null(false), [false, true, true]);
        assert_eq!(null(true), [true, false, true]);
    }

    #[test]
    fn old_bounds_count_only_for_signed_numbers() {
        use parquet::file::statistics::Statistics;
        let schema = "message m { required int32 a; required int32 b (UINT_32); required binary c (UTF8); \
                      required binary d (DECIMAL(9, 2)); }";
        let schema = parquet::schema::parser::parse_message_type(schema).unwrap();
        let schema = parquet::schema::types::SchemaDescriptor::new(Arc::new(schema));
        let usable = |at, is_old| {
            let bounds = Statistics::int32(Some(1), Some(2), None, None, is_old);
            is_ordered(
                &ColumnChunkMetaData::builder(schema.column(at)).set_statistics(bounds).build().unwrap(),
            )
        };
        assert_eq!([0, 1, 2, 3].map(|at| usable(at, true)), [true, false, false, false]);
        assert!((0..4).all(|at| usable(at, false)));
    }

    #[test]
    fn ranges_intersect() {
        assert_eq!(intersect(&[0..5, 8..10], &[3..6, 7..9]), [3..5, 8..9]);
        assert_eq!(intersect(&[0..5, 6..7], &[5..6, 8..9]), []);
    }
}
