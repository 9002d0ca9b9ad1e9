//! `balance: key`: divides each batch among the instances of a service, whatever its protocol.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, UInt32Array};
use arrow::compute::{concat_batches, take_record_batch};
use arrow::error::ArrowError;
use arrow::row::{RowConverter, SortField};
use async_trait::async_trait;
use conveyor_model::hash::{fnv1a, mix64};
use conveyor_model::lookup::KeyedTable;
use conveyor_model::manifest::StagedRef;
use conveyor_model::plan::Retry;
use conveyor_model::sink::{Refused, Sink};
use conveyor_model::transform::{Answer, CallError, Limits, Transform};
use conveyor_model::waits::Waiting;
use conveyor_model::{Batch, Epoch, Error, Result};
use futures::future::try_join_all;

use crate::Service;
use crate::settings::{Config, Target, invalid};

/// Checks that `key` names columns that the service gets.
pub(crate) fn check(settings: &Config, columns: &[String]) -> Result<()> {
    match settings.key.iter().find(|key| !columns.contains(key)) {
        Some(key) => Err(invalid(format!("`key` names the column `{key}`, which the service does not get"))
            .help(format!("choose among {}", columns.join(", ")))),
        None => Ok(()),
    }
}

/// The service once for each instance that a key can select; just once with another `balance`.
pub(crate) fn parts(service: &Service) -> Vec<Service> {
    let count = match &service.settings.target {
        Target::Endpoints(all) if !service.settings.key.is_empty() => all.len(),
        _ => 1,
    };
    (0..count).map(|index| Service { pool: service.pool.preferring(index), ..service.clone() }).collect()
}

/// One transform from those opened for the [`parts`].
pub(crate) fn transform(service: &Service, mut parts: Vec<Arc<dyn Transform>>) -> Arc<dyn Transform> {
    if parts.len() == 1 {
        parts.remove(0)
    } else {
        Arc::new(ByKey { key: service.settings.key.clone(), parts })
    }
}

/// One sink from those opened for the [`parts`].
pub(crate) fn sink(service: &Service, mut parts: Vec<Box<dyn Sink>>) -> Box<dyn Sink> {
    if parts.len() == 1 {
        parts.remove(0)
    } else {
        Box::new(ByKey { key: service.settings.key.clone(), parts })
    }
}

/// One table from those opened for the [`parts`].
pub(crate) fn table(service: &Service, mut parts: Vec<Arc<dyn KeyedTable>>) -> Arc<dyn KeyedTable> {
    if parts.len() == 1 {
        parts.remove(0)
    } else {
        Arc::new(ByKey { key: service.settings.key.clone(), parts })
    }
}

/// The ascending row indices for each of `count` instances.
fn shares(key: &[String], rows: &RecordBatch, count: usize) -> Result<Vec<UInt32Array>> {
    let column = |name: &String| Ok(rows.column(rows.schema_ref().index_of(name)?).clone());
    let columns: Vec<ArrayRef> =
        key.iter().map(column).collect::<Result<_, ArrowError>>().map_err(not_divided)?;
    let fields = columns.iter().map(|column| SortField::new(column.data_type().clone())).collect();
    let keys =
        RowConverter::new(fields).and_then(|rows| rows.convert_columns(&columns)).map_err(not_divided)?;
    let mut shares = vec![Vec::new(); count];
    for (row, key) in (0_u32..).zip(keys.iter()) {
        shares[(mix64(fnv1a(key.data())) % count as u64) as usize].push(row);
    }
    Ok(shares.into_iter().map(UInt32Array::from).collect())
}

fn not_divided(cause: ArrowError) -> Error {
    invalid("the rows cannot be divided by `key`").because(cause).help("use columns of simple types as `key`")
}

struct ByKey<P> {
    key: Vec<String>,
    parts: Vec<P>,
}

impl ByKey<Arc<dyn KeyedTable>> {
    /// The index of each table that gets keys, with these keys.
    fn divided(&self, keys: &RecordBatch) -> Result<Vec<(usize, RecordBatch)>> {
        let shares = shares(&self.key, keys, self.parts.len())?.into_iter().enumerate();
        shares
            .filter(|(_, share)| !share.is_empty())
            .map(|(part, share)| Ok((part, take_record_batch(keys, &share).map_err(not_divided)?)))
            .collect()
    }
}

#[async_trait]
impl KeyedTable for ByKey<Arc<dyn KeyedTable>> {
    async fn find(&self, keys: &RecordBatch) -> Result<Vec<RecordBatch>> {
        let divided = self.divided(keys)?;
        let queries: Vec<_> = divided.iter().map(|(part, keys)| self.parts[*part].find(keys)).collect();
        Ok(try_join_all(queries).await?.concat())
    }

    async fn call(&self, keys: &RecordBatch) -> Result<Vec<RecordBatch>, CallError> {
        let divided = self.divided(keys).map_err(CallError::Failed)?;
        let queries: Vec<_> = divided.iter().map(|(part, keys)| self.parts[*part].call(keys)).collect();
        Ok(try_join_all(queries).await?.concat())
    }
}

#[async_trait]
impl Transform for ByKey<Arc<dyn Transform>> {
    fn limits(&self) -> Limits {
        self.parts[0].limits()
    }

    async fn call(&self, rows: &Batch) -> Result<Answer, CallError> {
        let shares = shares(&self.key, rows.rows(), self.parts.len()).map_err(CallError::Failed)?;
        let mut calls = Vec::new();
        for (part, share) in self.parts.iter().zip(shares).filter(|(_, share)| !share.is_empty()) {
            let rows = rows.take(&share).map_err(|e| CallError::Failed(not_divided(e)))?;
            calls.push(async move { part.call(&rows).await.map(|answer| (share, answer)) });
        }
        merged(try_join_all(calls).await?).map_err(|e| CallError::Failed(not_divided(e)))
    }
}

/// Joins the answers to the shares of a batch, in the order of its rows.
fn merged(answers: Vec<(UInt32Array, Answer)>) -> Result<Answer, ArrowError> {
    let (mut batches, mut origins, mut failed) = (Vec::new(), Vec::new(), Vec::new());
    for (share, answer) in answers {
        failed.extend(answer.failed.into_iter().map(|(row, error)| (share.value(row as usize), error)));
        for (rows, from) in answer.rows {
            origins.extend(from.values().iter().map(|row| share.value(*row as usize)));
            batches.push(rows);
        }
    }
    failed.sort_by_key(|(row, _)| *row);
    let Some(first) = batches.first() else { return Ok(Answer { rows: Vec::new(), failed }) };
    let mut order: Vec<u32> = (0..origins.len() as u32).collect();
    order.sort_by_key(|row| origins[*row as usize]);
    origins.sort_unstable();
    let rows = take_record_batch(&concat_batches(first.schema_ref(), &batches)?, &UInt32Array::from(order))?;
    Ok(Answer { rows: vec![(rows, origins.into())], failed })
}

#[async_trait]
impl Sink for ByKey<Box<dyn Sink>> {
    async fn write(&mut self, batch: Batch) -> Result<Refused> {
        let shares = shares(&self.key, batch.rows(), self.parts.len())?;
        let mut refused = Refused::new();
        let mut writes = Vec::new();
        for (part, share) in self.parts.iter_mut().zip(shares) {
            if !share.is_empty() {
                let rows = batch.take(&share).map_err(not_divided)?;
                writes.push(async move { part.write(rows).await.map(|refused| (share, refused)) });
            }
        }
        for (share, own) in try_join_all(writes).await? {
            refused.extend(own.into_iter().map(|(row, error)| (share.value(row) as usize, error)));
        }
        refused.sort_by_key(|(row, _)| *row);
        Ok(refused)
    }

    async fn prepare(&mut self, epoch: Epoch) -> Result<Vec<StagedRef>> {
        let mut staged = Vec::new();
        for part in &mut self.parts {
            staged.extend(part.prepare(epoch).await?);
        }
        Ok(staged)
    }

    fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.bytes()).sum()
    }

    fn gathers(&self) -> usize {
        self.parts[0].gathers()
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.parts.iter_mut().for_each(|part| part.set_waiting(waiting.another()));
    }

    fn set_row_retry(&mut self, retry: Retry) {
        self.parts.iter_mut().for_each(|part| part.set_row_retry(retry));
    }
}
