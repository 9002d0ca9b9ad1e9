//! Decides which channel of an edge gets which rows.

use arrow::array::{ArrayRef, UInt32Array};
use arrow::datatypes::{Field, Schema};
use arrow::error::ArrowError;
use conveyor_expr::keys::{fit, join_type};
use conveyor_model::plan::{Edge, Node, Partition};
use conveyor_model::windows::Join;
use conveyor_model::{Batch, Error, Result};

use crate::partition::{KeyEncoder, direct, subtask_of};
use crate::{codes, topology};

pub(super) enum Route {
    /// Each batch to the next channel.
    Turn(usize),
    Key(KeyEncoder),
    /// By these columns, each cast to the type in which a join compares it.
    JoinKey(KeyEncoder, Vec<(usize, Field)>),
}

impl Route {
    /// The route of an edge with this many channels.
    /// Fails if a key does not fit the edge's schema.
    pub(super) fn new(edge: &Edge, receiver: &Node, channels: usize) -> Result<Self> {
        let keys = match &edge.partition {
            Partition::Hash(keys) if channels > 1 => keys,
            _ => return Ok(Route::Turn(0)),
        };
        let Some(join) = topology::settings::<Join>(receiver, Join::KEYWORD) else {
            return KeyEncoder::new(&edge.schema, keys).map(Route::Key);
        };
        // Fields are named by their number, since one column may be compared twice, in different types.
        let column = |(at, (left, right)): (usize, &(String, String))| {
            let left = receiver.steps[0].input.field_with_name(left).ok()?.data_type();
            let common = join_type(left, join.right.field_with_name(right).ok()?.data_type())?;
            Some((edge.schema.index_of(keys.get(at)?).ok()?, Field::new(at.to_string(), common, true)))
        };
        let columns: Vec<_> =
            join.on.iter().enumerate().map(column).collect::<Option<_>>().ok_or_else(|| {
                Error::runtime(codes::PLAN_MISMATCH, "the keys of an edge are not those of its join")
                    .help("compile the plan again with this version")
            })?;
        let (names, fields): (Vec<_>, Vec<_>) =
            columns.iter().map(|(_, f)| (f.name().clone(), f.clone())).unzip();
        Ok(Route::JoinKey(KeyEncoder::new(&Schema::new(fields), &names)?, columns))
    }

    /// The rows for each channel, in order within a channel. With `is_direct`, keys get the [`direct`] hash if their types allow it.
    /// Fails if the batch has another schema.
    pub(super) fn split(
        &mut self,
        batch: Batch,
        channels: usize,
        is_direct: bool,
    ) -> Result<Vec<(usize, Batch)>> {
        let (encoder, keys) = match self {
            Route::Turn(next) => {
                let to = *next % channels;
                *next = to + 1;
                return Ok(vec![(to, batch)]);
            }
            Route::Key(encoder) => (&*encoder, encoder.columns(batch.rows())),
            Route::JoinKey(encoder, columns) => {
                let cast = columns.iter().map(|(at, field)| fit(batch.rows().column(*at), field.data_type()));
                (&*encoder, cast.collect::<Result<Vec<ArrayRef>, _>>().map_err(failed)?)
            }
        };
        let hashes = is_direct
            .then(|| direct::hashes(&keys))
            .flatten()
            .map_or_else(|| encoder.hash_columns(&keys), Ok)?;
        let indices = rows_by_channel(&hashes, channels);
        if let Some(to) = indices.iter().position(|rows| rows.len() == batch.num_rows()) {
            return Ok(vec![(to, batch)]);
        }
        let parts = indices.into_iter().enumerate().filter(|(_, rows)| !rows.is_empty());
        parts.map(|(to, rows)| Ok((to, batch.take(&UInt32Array::from(rows)).map_err(failed)?))).collect()
    }
}

fn rows_by_channel(hashes: &[u64], channels: usize) -> Vec<Vec<u32>> {
    let (rows, targets) =
        (hashes.len(), hashes.iter().map(|hash| subtask_of(*hash, channels as u32)).zip(0..));
    // With few channels, each push would wait for the one before it. A pass for each channel counts in a register.
    if channels <= 3 {
        let rows_of = |channel| {
            let (mut chosen, mut count) = (vec![0; rows], 0);
            for (to, row) in targets.clone() {
                chosen[count] = row;
                count += usize::from(to == channel);
            }
            chosen.truncate(count);
            chosen
        };
        return (0..channels as u32).map(rows_of).collect();
    }
    let mut all = Vec::from_iter((0..channels).map(|_| Vec::with_capacity(rows / channels * 5 / 4)));
    targets.for_each(|(to, row)| all[to as usize].push(row));
    all
}

fn failed(error: ArrowError) -> Error {
    Error::runtime(codes::PARTITION, "rows cannot be partitioned by key").because(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn each_row_is_listed_for_its_channel(hashes in proptest::collection::vec(0_u64.., 0..50), channels in 1..6_u32) {
            let rows_of = |to| Vec::from_iter((0..hashes.len() as u32).filter(|row| subtask_of(hashes[*row as usize], channels) == to));
            assert_eq!(rows_by_channel(&hashes, channels as usize), Vec::from_iter((0..channels).map(rows_of)));
        }
    }
}
