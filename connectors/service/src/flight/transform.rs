//! A transform: sends rows with their indices, and checks that the answer accounts for them.

use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef, AsArray as _, RecordBatch, UInt32Array};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, Schema, SchemaRef, UInt32Type};
use async_trait::async_trait;
use conveyor_model::transform::{Answer, CallError, Limits, Transform};
use conveyor_model::{Batch, Error, Result};

use super::client::{Client, Response};
use crate::contract::{Description, ROW};
use crate::failure::Failure;
use crate::{Service, codes};

/// The input columns that the service needs, in the order of the input.
pub(super) fn reads(service: &Service, description: &Description, input: &Schema) -> Result<Vec<String>> {
    let wanted = &description.input_columns;
    let names: Vec<_> = input.fields().iter().map(|field| field.name().clone()).collect();
    if let Some(missing) = wanted.iter().find(|name| *name != ROW && !names.contains(name)) {
        let message = format!("{service} reads the column `{missing}`, which the rows do not have");
        return Err(
            Error::bad_input(codes::UNKNOWN_COLUMN, message).help(format!("they have {}", names.join(", ")))
        );
    }
    let reads: Vec<_> = names.into_iter().filter(|name| wanted.is_empty() || wanted.contains(name)).collect();
    if reads.iter().any(|name| name == ROW) {
        return Err(Error::bad_input(
            codes::DUPLICATE_COLUMN,
            "the column `_row` is reserved for the row indices of a transform",
        )
        .help("rename or drop it before this step"));
    }
    Ok(reads)
}

pub(super) struct Remote {
    client: Client,
    output: SchemaRef,
}

impl Remote {
    pub(super) fn new(client: Client, output: SchemaRef) -> Self {
        Self { client, output }
    }

    async fn answer(&self, rows: &RecordBatch) -> Result<Answer, Failure> {
        let response = self.client.send(self.client.pick().await?, "transform", &indexed(rows)).await?;
        checked(response, rows.num_rows(), &self.output)
    }
}

#[async_trait]
impl Transform for Remote {
    fn limits(&self) -> Limits {
        self.client.service.limits()
    }

    async fn call(&self, rows: &Batch) -> Result<Answer, CallError> {
        Ok(self.answer(rows.rows()).await?)
    }
}

/// Appends the column `_row`.
pub(crate) fn indexed(rows: &RecordBatch) -> RecordBatch {
    let (mut fields, mut columns) = (rows.schema_ref().fields().to_vec(), rows.columns().to_vec());
    fields.push(Arc::new(Field::new(ROW, DataType::UInt32, false)));
    columns.push(Arc::new(UInt32Array::from_iter_values(0..rows.num_rows() as u32)));
    RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)
        .expect("the new column has the length of the others")
}

/// The answer in a response to `sent` rows.
fn checked(mut response: Response, sent: usize, output: &SchemaRef) -> Result<Answer, Failure> {
    let failed = response.failed(sent)?;
    let mut is_good = vec![true; sent];
    failed.iter().for_each(|(row, _)| is_good[*row as usize] = false);
    let has_indices = response.schema.as_ref().is_some_and(|schema| schema.index_of(ROW).is_ok());
    let (returned, expected) =
        (response.rows.iter().map(RecordBatch::num_rows).sum::<usize>(), sent - failed.len());
    if !has_indices && returned != expected {
        return Err(Failure::invalid(format!(
            "it has {returned} rows for {expected}, and no column `_row` that says which input row each comes from"
        )));
    }
    let mut in_order = (0..sent as u32).filter(|row| is_good[*row as usize]);
    let mut rows = Vec::new();
    for mut part in std::mem::take(&mut response.rows) {
        let origins = match part.schema_ref().index_of(ROW) {
            Ok(column) if has_indices => indices(&part.remove_column(column), &is_good)?,
            Err(_) if !has_indices => {
                UInt32Array::from_iter_values(in_order.by_ref().take(part.num_rows()).collect::<Vec<_>>())
            }
            _ => return Err(Failure::invalid("only some of its batches have the column `_row`")),
        };
        rows.push((response.decoder.fit(output, &part)?, origins));
    }
    Ok(Answer { rows, failed })
}

/// Checks that a `_row` column names only rows that were sent and did not fail.
fn indices(column: &ArrayRef, is_good: &[bool]) -> Result<UInt32Array, Failure> {
    let indices = cast(column, &DataType::UInt32)
        .ok()
        .filter(|cast| column.data_type().is_integer() && cast.null_count() == 0);
    let indices = indices.ok_or_else(|| Failure::invalid("`_row` must hold row indices, without nulls"))?;
    let indices = indices.as_primitive::<UInt32Type>();
    match indices.values().iter().find(|row| is_good.get(**row as usize) != Some(&true)) {
        Some(row) if (*row as usize) < is_good.len() => {
            Err(Failure::invalid(format!("row {row} has both an error and a result")))
        }
        Some(row) => {
            Err(Failure::invalid(format!("`_row` is {row}, but the call had {} rows", is_good.len())))
        }
        None => Ok(indices.clone()),
    }
}
