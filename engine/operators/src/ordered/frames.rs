//! Evaluates window functions over sorted rows, which may be only a part of their partitions.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef, Float64Array, Int64Array, RecordBatch, make_comparator};
use arrow::compute::{interleave, partition};
use conveyor_expr::over::{Bound, Call, Function, Over, Pick, Rank};
use conveyor_expr::{AggregateCall, Expr};
use conveyor_model::Result;
use conveyor_model::dead_letter::RowError;
use conveyor_model::floats::canonical;

use super::sliding::Sliding;
use super::sorter::first_where;
use crate::codec;
use crate::layout::kernel;
use crate::row_codec::RowCodec;

/// Failed rows among the due ones.
type Failures = Vec<(usize, RowError)>;

/// Consecutive rows of one partition.
pub(super) struct Partition {
    pub(super) rows: Range<usize>,
    /// Those that get their results now.
    pub(super) due: Range<usize>,
    /// The first that later results need.
    pub(super) kept: usize,
    pub(super) carry: Carry,
}

/// What is known of the rows of a partition that are no longer held.
#[derive(Default)]
pub(super) struct Carry {
    dropped: u64,
    /// For each call: the last rank, a picked value, or how many rows an accumulator covers and its state.
    calls: Vec<(u64, Vec<u8>)>,
}

impl Carry {
    pub(super) fn write(&self) -> Vec<u8> {
        let mut out = Vec::new();
        codec::put_unsigned(self.dropped, &mut out);
        for (number, bytes) in &self.calls {
            codec::put_unsigned(*number, &mut out);
            codec::put_bytes(bytes, &mut out);
        }
        out
    }

    pub(super) fn read(mut stored: &[u8]) -> Result<Self> {
        let dropped = codec::unsigned(&mut stored).ok_or_else(codec::unreadable)?;
        let calls =
            std::iter::from_fn(|| Some((codec::unsigned(&mut stored)?, codec::bytes(&mut stored)?.to_vec())))
                .collect();
        Ok(Self { dropped, calls })
    }
}

impl Partition {
    /// How many rows of the whole partition come before this one.
    fn before(&self, row: usize) -> u64 {
        self.carry.dropped + (row - self.rows.start) as u64
    }
}

/// The ranges of consecutive rows that are equal in these columns.
pub(super) fn equal_ranges(columns: &[ArrayRef], rows: usize) -> Result<Vec<Range<usize>>> {
    match columns {
        [] => Ok(std::iter::once(0..rows).collect()),
        _ => Ok(partition(&Vec::from_iter(columns.iter().map(canonical))).map_err(kernel)?.ranges()),
    }
}

/// Gives one end of a row's frame, within the rows of its partition.
type Edge<'a> = Box<dyn Fn(usize, Range<usize>) -> usize + 'a>;

pub(super) struct Sorted<'a> {
    typed: &'a Over,
    rows: &'a RecordBatch,
    terms: Vec<ArrayRef>,
    peers: Vec<Range<u32>>,
}

impl<'a> Sorted<'a> {
    pub(super) fn new(typed: &'a Over, rows: &'a RecordBatch, key: &[ArrayRef]) -> Result<Self> {
        let terms = Vec::from_iter(typed.order.iter().map(|(term, _)| term.evaluate(rows).values));
        let groups = equal_ranges(&[key, &terms].concat(), rows.num_rows())?.into_iter();
        let peers = groups
            .flat_map(|group| std::iter::repeat_n(group.start as u32..group.end as u32, group.len()))
            .collect();
        Ok(Self { typed, rows, terms, peers })
    }

    /// The rows that are equal to this one in the order.
    pub(super) fn peers(&self, row: usize) -> Range<usize> {
        self.peers[row].start as usize..self.peers[row].end as usize
    }

    /// The value of each call for all due rows. It sets what the partitions keep and carry.
    pub(super) fn evaluate(&self, partitions: &mut [Partition]) -> Result<(Vec<ArrayRef>, Failures)> {
        for partition in partitions.iter_mut() {
            partition.kept =
                if partition.due.is_empty() { partition.rows.start } else { partition.due.end - 1 };
            partition.carry.calls.resize(self.typed.calls.len(), Default::default());
        }
        let (mut values, mut failures) = (Vec::new(), Vec::new());
        for (at, call) in self.typed.calls.iter().enumerate() {
            values.push(match &call.function {
                Function::Rank(rank) => self.ranks(at, *rank, partitions),
                Function::Pick { row, values, ignores_nulls } => {
                    self.picks(at, *row, *ignores_nulls, values, partitions)?
                }
                Function::Aggregate(of, extended) => self.aggregates(
                    at,
                    of,
                    Sliding::new(of, extended.as_ref(), self.rows)?,
                    partitions,
                    &mut failures,
                )?,
            });
        }
        for bound in self.typed.calls.iter().filter_map(|call| call.earliest.as_ref()) {
            let earliest = self.edge(bound, false)?;
            for partition in partitions.iter_mut().filter(|partition| !partition.due.is_empty()) {
                partition.kept = partition.kept.min(earliest(partition.due.end - 1, partition.rows.clone()));
            }
        }
        partitions
            .iter_mut()
            .for_each(|partition| partition.carry.dropped = partition.before(partition.kept));
        Ok((values, failures))
    }

    fn edge(&self, bound: &Bound, is_end: bool) -> Result<Edge<'_>> {
        let side = move |rows: Range<usize>| if is_end { rows.end } else { rows.start };
        Ok(match bound {
            Bound::Unbounded => Box::new(move |_, rows| side(rows)),
            Bound::Peers => Box::new(move |row, _| side(self.peers(row))),
            &Bound::Rows(shift) => Box::new(move |row, rows| {
                (row + usize::from(is_end)).saturating_add_signed(shift as isize).clamp(rows.start, rows.end)
            }),
            Bound::Value { limit, .. } => {
                let terms = canonical(&conveyor_expr::cast(&self.terms[0], limit.data_type(), "").values);
                let compare = make_comparator(
                    &terms,
                    &canonical(&limit.evaluate(self.rows).values),
                    self.typed.order[0].1,
                )
                .map_err(kernel)?;
                Box::new(move |row, rows| {
                    first_where(rows, |other| {
                        if is_end { compare(other, row).is_gt() } else { compare(other, row).is_ge() }
                    })
                })
            }
        })
    }

    fn frames(&self, call: &Call) -> Result<impl Fn(usize, &Partition) -> Range<usize>> {
        let (start, end) = (self.edge(&call.frame[0], false)?, self.edge(&call.frame[1], true)?);
        Ok(move |row, partition: &Partition| {
            let start = start(row, partition.rows.clone());
            start..end(row, partition.rows.clone()).max(start)
        })
    }

    fn ranks(&self, at: usize, rank: Rank, partitions: &mut [Partition]) -> ArrayRef {
        let (mut numbers, mut shares) = (Vec::new(), Vec::new());
        for partition in partitions {
            let (mut last, all) = (partition.carry.calls[at].0, partition.before(partition.rows.end));
            for row in partition.due.clone() {
                let (before, peers) = (partition.before(row), self.peers(row));
                last = match rank {
                    Rank::Row => before + 1,
                    Rank::Cumulative => partition.before(peers.end),
                    // The first `all % tiles` tiles have one row more.
                    Rank::Tile(tiles) => {
                        1 + (before / (all / tiles + 1))
                            .max(before.saturating_sub(all % tiles) / (all / tiles).max(1))
                    }
                    _ if peers.start < row => last,
                    Rank::Dense => last + 1,
                    Rank::Sparse | Rank::Percent => before + 1,
                };
                match rank {
                    Rank::Percent => shares.push((last - 1) as f64 / (all - 1).max(1) as f64),
                    Rank::Cumulative => shares.push(last as f64 / all as f64),
                    _ => numbers.push(last as i64),
                }
            }
            partition.carry.calls[at].0 = last;
        }
        if shares.is_empty() {
            Arc::new(Int64Array::from(numbers))
        } else {
            Arc::new(Float64Array::from(shares))
        }
    }

    fn picks(
        &self,
        at: usize,
        pick: Pick,
        ignores_nulls: bool,
        values: &[Expr; 2],
        partitions: &mut [Partition],
    ) -> Result<ArrayRef> {
        let (call, [values, defaults]) =
            (&self.typed.calls[at], values.each_ref().map(|of| of.evaluate(self.rows).values));
        let (frame_of, codec) = (self.frames(call)?, RowCodec::of_types([values.data_type()])?);
        let is_growing = matches!(call.frame[0], Bound::Unbounded);
        let encoded = (is_growing && matches!(pick, Pick::Nth(_)))
            .then(|| codec.encode(std::slice::from_ref(&values)))
            .transpose()?;
        let nulls = values.logical_nulls().filter(|_| ignores_nulls);
        let (mut picked, mut carried) = (Vec::new(), Vec::new());
        for partition in partitions {
            if !partition.carry.calls[at].1.is_empty() {
                picked.extend(partition.due.clone().map(|_| (2, carried.len())));
                carried.push(partition.carry.calls[at].1.clone());
                continue;
            }
            let counted = Vec::from_iter(
                partition.rows.clone().filter(|row| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(*row))),
            );
            let first = partition.rows.start;
            let before = |row: usize| {
                if nulls.is_some() { counted.partition_point(|other| *other < row) } else { row - first }
            };
            let shifted =
                |from: usize, by: i64| counted.get(before(from).checked_add_signed(by as isize)?).copied();
            let (mut found, mut needed) = (None, partition.kept);
            for row in partition.due.clone() {
                let frame = frame_of(row, partition);
                found = match pick {
                    Pick::Shifted(0) => Some(row),
                    Pick::Shifted(by @ ..0) => shifted(row, by),
                    Pick::Shifted(by) => shifted(row + 1, by - 1),
                    Pick::Nth(nth) => shifted(frame.start, nth as i64).filter(|row| frame.contains(row)),
                    Pick::Last => shifted(frame.end, -1).filter(|row| frame.contains(row)),
                };
                needed = match pick {
                    Pick::Shifted(_) => found.or(counted.first().copied()).unwrap_or(row),
                    Pick::Nth(_) => frame.start,
                    Pick::Last => found.unwrap_or(frame.end),
                };
                picked.push(found.map_or((1, row), |found| (0, found)));
            }
            match encoded.as_ref().zip(found) {
                Some((encoded, found)) => partition.carry.calls[at].1 = encoded.get(found).to_vec(),
                None => partition.kept = partition.kept.min(needed),
            }
        }
        let carried = codec.decode(carried.iter().map(Vec::as_slice))?;
        interleave(&[&values, &defaults, &carried[0]], &picked).map_err(kernel)
    }

    fn aggregates(
        &self,
        at: usize,
        of: &AggregateCall,
        mut sliding: Sliding,
        partitions: &mut [Partition],
        failures: &mut Failures,
    ) -> Result<ArrayRef> {
        let call = &self.typed.calls[at];
        let frame_of = self.frames(call)?;
        for partition in partitions.iter_mut().filter(|partition| !partition.due.is_empty()) {
            let (start, (covered, state)) = (partition.rows.start, &partition.carry.calls[at]);
            sliding.start(start..start + covered.saturating_sub(partition.carry.dropped) as usize, state)?;
            partition.due.clone().try_for_each(|row| sliding.push(frame_of(row, partition)))?;
            let last = frame_of(partition.due.end - 1, partition);
            if let Bound::Unbounded = call.frame[0] {
                partition.carry.calls[at] = (partition.before(last.end), sliding.state());
                partition.kept = partition.kept.min(last.end);
            } else {
                partition.kept = partition.kept.min(last.start);
            }
        }
        sliding.finish(of, failures)
    }
}
