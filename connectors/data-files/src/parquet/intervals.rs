//! Parquet intervals: months, days and milliseconds in twelve bytes. The library supports only some of the
//! three, so these columns are handled as raw bytes.

use std::sync::Arc;

use arrow::datatypes::Schema;
use conveyor_formats::convert::Meaning;
use parquet::arrow::ArrowSchemaConverter;
use parquet::basic::ConvertedType;
use parquet::errors::Result;
use parquet::file::metadata::{FileMetaData, ParquetMetaData, ParquetMetaDataBuilder};
use parquet::schema::types::{SchemaDescriptor, Type, TypePtr};

/// Whether a column holds intervals.
pub(super) fn is_interval(column: &Type) -> bool {
    column.is_primitive() && column.get_basic_info().converted_type() == ConvertedType::INTERVAL
}

fn has_any(node: &Type) -> bool {
    is_interval(node) || node.is_group() && node.get_fields().iter().any(|part| has_any(part))
}

/// A twelve-byte column, annotated as an interval or not.
fn bytes(column: &Type, kind: ConvertedType) -> Result<TypePtr> {
    let info = column.get_basic_info();
    let built = Type::primitive_type_builder(column.name(), column.get_physical_type())
        .with_repetition(info.repetition())
        .with_id(info.has_id().then(|| info.id()))
        .with_length(12)
        .with_converted_type(kind)
        .build()?;
    Ok(Arc::new(built))
}

fn group(node: &Type, fields: Vec<TypePtr>) -> Result<TypePtr> {
    let info = node.get_basic_info();
    let mut built = Type::group_type_builder(node.name())
        .with_converted_type(info.converted_type())
        .with_logical_type(info.logical_type_ref().cloned())
        .with_id(info.has_id().then(|| info.id()))
        .with_fields(fields);
    if info.has_repetition() {
        built = built.with_repetition(info.repetition());
    }
    Ok(Arc::new(built.build()?))
}

fn plain(node: &TypePtr) -> Result<TypePtr> {
    match node.is_group() {
        _ if !has_any(node) => Ok(node.clone()),
        false => bytes(node, ConvertedType::NONE),
        true => group(node, node.get_fields().iter().map(plain).collect::<Result<_>>()?),
    }
}

/// A footer in which intervals are bytes.
pub fn as_bytes(footer: &Arc<ParquetMetaData>) -> Result<Arc<ParquetMetaData>> {
    let file = footer.file_metadata();
    let root = file.schema_descr().root_schema_ptr();
    if !has_any(&root) {
        return Ok(footer.clone());
    }
    let file = FileMetaData::new(
        file.version(),
        file.num_rows(),
        file.created_by().map(str::to_owned),
        file.key_value_metadata().cloned(),
        Arc::new(SchemaDescriptor::new(plain(&root)?)),
        file.column_orders().cloned(),
    );
    let built = ParquetMetaDataBuilder::new(file)
        .set_row_groups(footer.row_groups().to_vec())
        .set_column_index(footer.column_index().cloned())
        .set_offset_index(footer.offset_index().cloned());
    Ok(Arc::new(built.build()))
}

/// The Parquet schema to write, if any column is an interval.
///
/// # Errors
/// If Parquet lacks a type.
pub fn written(schema: &Schema) -> Result<Option<SchemaDescriptor>> {
    let means = |at: usize| Meaning::of(schema.field(at)) == Some(Meaning::Interval);
    if !(0..schema.fields().len()).any(means) {
        return Ok(None);
    }
    let found = ArrowSchemaConverter::new().convert(schema)?;
    let root = found.root_schema();
    let fields = root.get_fields().iter().enumerate().map(|(at, column)| match means(at) {
        true => bytes(column, ConvertedType::INTERVAL),
        false => Ok(column.clone()),
    });
    Ok(Some(SchemaDescriptor::new(group(root, fields.collect::<Result<_>>()?)?)))
}
