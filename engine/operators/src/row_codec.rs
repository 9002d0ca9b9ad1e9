//! Encodes any number of columns as bytes that compare as the rows do, and decodes them.

use arrow::array::{ArrayRef, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Schema};
use arrow_row::{RowConverter, Rows, SortField};
use conveyor_model::Result;
use conveyor_model::floats::canonical;

use crate::layout::kernel;

pub(crate) struct RowCodec {
    types: Vec<DataType>,
    converter: RowConverter,
    /// The columns of a key, whose floats are made canonical. A key has the bytes by which it is partitioned.
    key: Option<Vec<usize>>,
}

/// Without columns, each row is empty.
pub(crate) struct Encoded(pub(crate) Option<Rows>);

impl Encoded {
    pub(crate) fn get(&self, row: usize) -> &[u8] {
        self.0.as_ref().map_or(&[], |rows| rows.row(row).data())
    }
}

impl RowCodec {
    pub(crate) fn of_types<'a>(types: impl IntoIterator<Item = &'a DataType>) -> Result<Self> {
        let types = Vec::from_iter(types.into_iter().cloned());
        Ok(Self {
            converter: RowConverter::new(types.iter().cloned().map(SortField::new).collect())
                .map_err(kernel)?,
            types,
            key: None,
        })
    }

    pub(crate) fn of_rows(schema: &Schema) -> Result<Self> {
        Self::of_types(schema.fields().iter().map(|field| field.data_type()))
    }

    pub(crate) fn of_key(schema: &Schema, key: &[String]) -> Result<Self> {
        let key = key.iter().map(|name| schema.index_of(name).map_err(kernel)).collect::<Result<Vec<_>>>()?;
        let all = Self::of_types(key.iter().map(|at| schema.field(*at).data_type()))?;
        Ok(Self { key: Some(key), ..all })
    }

    /// The columns that it encodes.
    pub(crate) fn columns(&self, rows: &RecordBatch) -> Vec<ArrayRef> {
        self.key.as_ref().map_or_else(
            || rows.columns().to_vec(),
            |key| key.iter().map(|at| canonical(rows.column(*at))).collect(),
        )
    }

    pub(crate) fn encode_rows(&self, rows: &RecordBatch) -> Result<Encoded> {
        self.encode(&self.columns(rows))
    }

    pub(crate) fn encode(&self, columns: &[ArrayRef]) -> Result<Encoded> {
        Ok(Encoded(
            (!columns.is_empty())
                .then(|| self.converter.convert_columns(columns))
                .transpose()
                .map_err(kernel)?,
        ))
    }

    pub(crate) fn decode<'a>(&self, rows: impl Iterator<Item = &'a [u8]>) -> Result<Vec<ArrayRef>> {
        let parser = self.converter.parser();
        let columns = self.converter.convert_rows(rows.map(|row| parser.parse(row))).map_err(kernel)?;
        columns.iter().zip(&self.types).map(|(column, to)| cast(column, to).map_err(kernel)).collect()
    }
}
