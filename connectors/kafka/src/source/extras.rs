//! Columns taken directly from a record, without a format: key, headers, location, time and raw value.

use std::sync::Arc;

use arrow::array::{
    ArrayRef, BinaryViewArray, BooleanArray, Int32Array, Int64Array, ListArray, StringViewArray, StructArray,
    TimestampMicrosecondArray,
};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::{DataType, Field, TimeUnit};
use conveyor_formats::convert::convert;
use conveyor_model::Result;
use conveyor_model::dead_letter::RowError;
use conveyor_model::sink::Refused;
use conveyor_model::types::type_name;

use crate::wire::batch::Record;
use crate::{codes, columns};
use conveyor_codecs::framed;

#[derive(Debug, Clone)]
pub(super) enum Extra {
    Value,
    Key,
    Header(String),
    Headers,
    Topic,
    Partition,
    Offset,
    Timestamp,
    Tombstone,
}

impl Extra {
    /// Its type unless another is declared.
    pub(super) fn data_type(&self) -> DataType {
        match self {
            Self::Value => DataType::BinaryView,
            Self::Key | Self::Header(_) | Self::Topic => DataType::Utf8View,
            Self::Headers => columns::headers(),
            Self::Partition => DataType::Int32,
            Self::Offset => DataType::Int64,
            Self::Timestamp => DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
            Self::Tombstone => DataType::Boolean,
        }
    }

    /// The column of these records, and the rows whose value the field's type cannot hold.
    pub(super) fn column(
        &self,
        field: &Field,
        place: (&str, i32),
        records: &[&Record],
    ) -> Result<(ArrayRef, Refused)> {
        let to = |column: &ArrayRef, field: &Field| {
            convert(column, &Field::new(field.name(), column.data_type().clone(), true), field)
        };
        let found = self.found(place, records, field.data_type().is_binary());
        let column = match found.data_type().is_binary() && !field.data_type().is_binary() {
            true => to(&to(&found, &Field::new(field.name(), DataType::Utf8View, true))?, field)?,
            false => to(&found, field)?,
        };
        let rows = if column.null_count() > found.null_count() { column.len() } else { 0 };
        let lost = (0..rows).filter(|row| column.is_null(*row) && found.is_valid(*row));
        let error = || {
            let (name, kind) = (field.name(), type_name(field.data_type()));
            let why = format!("`{name}` is not a valid {kind}; the type `binary` accepts any bytes");
            RowError::new(codes::CAST_FAILED, why).column(name)
        };
        let lost = lost.map(|row| (row, error())).collect();
        Ok((column, lost))
    }

    fn found(&self, (topic, partition): (&str, i32), records: &[&Record], raw: bool) -> ArrayRef {
        let all = records.iter();
        match self {
            Self::Value => Arc::new(BinaryViewArray::from_iter(all.map(|record| record.value.as_deref()))),
            Self::Key if raw => Arc::new(BinaryViewArray::from_iter(all.map(|record| record.key.as_deref()))),
            Self::Key => {
                Arc::new(BinaryViewArray::from_iter(all.map(|record| record.key.as_deref().map(json_key))))
            }
            Self::Header(name) => Arc::new(BinaryViewArray::from_iter(all.map(|record| record.header(name)))),
            Self::Headers => headers(records),
            Self::Topic => Arc::new(StringViewArray::from_iter_values(all.map(|_| topic))),
            Self::Partition => Arc::new(Int32Array::from_value(partition, records.len())),
            Self::Offset => Arc::new(Int64Array::from_iter_values(all.map(|record| record.offset))),
            Self::Timestamp => {
                let times =
                    all.map(|record| record.time_ms.checked_mul(1000).filter(|_| record.time_ms != -1));
                Arc::new(TimestampMicrosecondArray::from_iter(times).with_timezone("UTC"))
            }
            Self::Tombstone => {
                Arc::new(BooleanArray::from_iter(all.map(|record| Some(record.value.is_none()))))
            }
        }
    }
}

fn headers(records: &[&Record]) -> ArrayRef {
    let all = || records.iter().flat_map(|record| record.all_headers());
    let names = StringViewArray::from_iter_values(all().map(|(name, _)| String::from_utf8_lossy(name)));
    let values = BinaryViewArray::from_iter(all().map(|(_, value)| value));
    let items = StructArray::new(columns::header(), vec![Arc::new(names), Arc::new(values)], None);
    let offsets = OffsetBuffer::from_lengths(records.iter().map(|record| record.all_headers().count()));
    let item = Field::new_list_field(DataType::Struct(columns::header()), true);
    Arc::new(ListArray::new(item.into(), offsets, Arc::new(items), None))
}

/// A key without the schema id that a registry's serializer puts before JSON.
fn json_key(key: &[u8]) -> &[u8] {
    let json = framed(key).map(|(_, json)| json);
    json.filter(|json| serde_json::from_slice::<serde::de::IgnoredAny>(json).is_ok()).unwrap_or(key)
}
