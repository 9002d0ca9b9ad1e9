//! Overrides the Arrow types used to decode Parquet columns, where the default is lossy or needs a copy.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, Fields, Schema, SchemaRef, TimeUnit};
use conveyor_model::types::MEANING;
use parquet::arrow::arrow_reader::ArrowReaderMetadata;
use parquet::basic::{ConvertedType, LogicalType, Type as Physical};
use parquet::schema::types::Type;

/// The schema to decode a file with.
pub fn of(found: &ArrowReaderMetadata) -> SchemaRef {
    let schema = found.schema();
    let columns = found.parquet_schema().root_schema().get_fields();
    let fields = schema.fields().iter().enumerate().map(|(at, field)| match columns.get(at) {
        Some(column) if column.name() == field.name() => hinted(field, column),
        _ => field.as_ref().clone(),
    });
    Arc::new(Schema::new_with_metadata(fields.collect::<Vec<_>>(), schema.metadata().clone()))
}

fn hinted(field: &Field, column: &Type) -> Field {
    if super::intervals::is_interval(column) {
        let mut field = field.clone().with_data_type(DataType::FixedSizeBinary(12));
        field.metadata_mut().insert(MEANING.to_owned(), "interval".to_owned());
        return field;
    }
    let kind = match (field.data_type(), column.is_primitive()) {
        // Decode text directly to views, avoiding a copy.
        (DataType::Utf8 | DataType::LargeUtf8, true) => DataType::Utf8View,
        // Enum values are text.
        (DataType::Binary | DataType::LargeBinary | DataType::BinaryView, true) if is_enum(column) => {
            DataType::Utf8View
        }
        // Spark, Hive and Impala timestamps: as nanoseconds they would overflow after 2262.
        (DataType::Timestamp(..), true) if column.get_physical_type() == Physical::INT96 => {
            DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()))
        }
        (DataType::Struct(fields), false) if fields.len() == column.get_fields().len() => {
            let members = fields.iter().zip(column.get_fields()).map(|(f, c)| hinted(f, c));
            DataType::Struct(members.collect::<Fields>())
        }
        (DataType::List(item), false) => match element(column) {
            Some(element) => DataType::List(Arc::new(hinted(item, element))),
            None => field.data_type().clone(),
        },
        (kind, _) => kind.clone(),
    };
    field.clone().with_data_type(kind)
}

/// A list's element as the specification defines it: a repeated group with one field.
fn element(column: &Type) -> Option<&Type> {
    let [repeated] = column.get_fields() else { return None };
    match repeated.is_group().then(|| repeated.get_fields()) {
        Some([element]) => Some(element),
        _ => None,
    }
}

fn is_enum(column: &Type) -> bool {
    let info = column.get_basic_info();
    info.logical_type_ref() == Some(&LogicalType::Enum) || info.converted_type() == ConvertedType::ENUM
}
