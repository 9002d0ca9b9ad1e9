//! Row provenance: the source, split and position of every row, preserved through filters and joins.
//!
//! A row's identity is `(source, split, position, sub)`, independent of batch boundaries and parallelism. The
//! position is a record's byte offset in a text file, its row number in a columnar file, or its log offset.

mod segments;

use std::sync::Arc;

use arrow_buffer::{ArrowNativeType, BooleanBuffer, ScalarBuffer};

use self::segments::Segments;

/// Positions of consecutive rows of one split.
#[derive(Debug, Clone, PartialEq)]
pub enum RowIds {
    /// Rows `start, start + 1, …`.
    Range {
        /// Position of the first row.
        start: u64,
        /// Number of rows.
        len: usize,
    },
    /// One position per row. `sub` numbers the rows expanded from one record, and is absent if all are 0.
    Listed {
        /// Position of each row.
        at: ScalarBuffer<u64>,
        /// Number within the record.
        sub: Option<ScalarBuffer<u32>>,
    },
}

impl RowIds {
    /// Number of rows.
    pub fn len(&self) -> usize {
        match self {
            RowIds::Range { len, .. } => *len,
            RowIds::Listed { at, .. } => at.len(),
        }
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn get(&self, row: usize) -> (u64, u32) {
        match self {
            RowIds::Range { start, .. } => (start + row as u64, 0),
            RowIds::Listed { at, sub } => (at[row], sub.as_ref().map_or(0, |s| s[row])),
        }
    }

    fn slice(&self, offset: usize, length: usize) -> Self {
        match self {
            RowIds::Range { start, .. } => RowIds::Range { start: start + offset as u64, len: length },
            RowIds::Listed { at, sub } => RowIds::Listed {
                at: at.slice(offset, length),
                sub: sub.as_ref().map(|s| s.slice(offset, length)),
            },
        }
    }

    fn pick(&self, rows: impl Iterator<Item = usize> + Clone) -> Self {
        let at = match self {
            RowIds::Range { start, .. } => rows.clone().map(|r| start + r as u64).collect(),
            RowIds::Listed { at, .. } => rows.clone().map(|r| at[r]).collect(),
        };
        let sub = match self {
            RowIds::Listed { sub: Some(sub), .. } => Some(rows.map(|r| sub[r]).collect()),
            _ => None,
        };
        RowIds::Listed { at, sub }
    }
}

/// Consecutive rows of a batch that come from one split.
#[derive(Debug, Clone, PartialEq)]
pub struct Segment {
    /// Name of the source in the manifest.
    pub source: Arc<str>,
    /// The split: a file's URL, a partition.
    pub split: Arc<str>,
    /// Positions of the rows.
    pub rows: RowIds,
}

/// Source, split and position of one row.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RowRef {
    /// Name of the source in the manifest.
    pub source: Arc<str>,
    /// The split.
    pub split: Arc<str>,
    /// Position of the record in the split.
    pub position: u64,
    /// Number of the row within its record.
    pub sub: u32,
}

/// Where each row of a batch came from, as runs of rows of one split. Cheap to clone and to slice.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Origin {
    segments: Segments,
    marks: Option<ScalarBuffer<i64>>,
    sequence: Option<ScalarBuffer<u64>>,
}

/// The mark of a row that was not behind the watermark of its split.
pub const NO_MARK: i64 = i64::MIN;

impl Origin {
    /// The origin of rows that all come from one split.
    pub fn new(source: Arc<str>, split: Arc<str>, rows: RowIds) -> Self {
        Self { segments: Segments::Known(vec![Segment { source, split, rows }]), ..Self::default() }
    }

    /// The same for `len` rows whose positions are costly. They are computed on first use, which may never come.
    pub fn lazy(
        source: Arc<str>,
        split: Arc<str>,
        len: usize,
        rows: impl FnOnce() -> RowIds + Send + 'static,
    ) -> Self {
        Self::deferred((source.clone(), split.clone()), len, || Self::new(source, split, rows()))
    }

    /// As [`Self::lazy`], for rows of any splits, without marks. `last` is the result of [`Self::last_split`].
    #[doc(hidden)]
    pub fn deferred(
        last: (Arc<str>, Arc<str>),
        len: usize,
        origin: impl FnOnce() -> Self + Send + 'static,
    ) -> Self {
        Self { segments: Segments::lazy(last.0, last.1, len, Box::new(origin)), ..Self::default() }
    }

    /// The approximate memory of its positions. It does not compute a lazy origin.
    pub fn bytes(&self) -> usize {
        8 * self.len() + 64 * if let Segments::Known(all) = &self.segments { all.len() } else { 1 }
    }

    /// The names under which a selection of `len` rows stays lazy. A few rows would keep too much else in memory.
    fn lazy_split(&self, len: usize) -> Option<(Arc<str>, Arc<str>)> {
        let has_only_segments = self.marks.is_none() && self.sequence.is_none();
        let stays = matches!(self.segments, Segments::Lazy(_)) && has_only_segments && len > self.len() / 8;
        stays.then(|| self.last_split())?
    }

    /// The source and split of the last row.
    pub fn last_split(&self) -> Option<(Arc<str>, Arc<str>)> {
        match &self.segments {
            Segments::Known(all) => all.last().map(|last| (last.source.clone(), last.split.clone())),
            Segments::Lazy(lazy) => Some((lazy.source.clone(), lazy.split.clone())),
        }
    }

    /// For each row, the watermark that its split had just before it if the row was behind that, else [`NO_MARK`].
    /// `None` if no row has a mark. Sources set marks only if a later step decides by them which rows are late.
    pub fn marks(&self) -> Option<&ScalarBuffer<i64>> {
        self.marks.as_ref()
    }

    /// Replaces the [marks](Self::marks).
    ///
    /// # Panics
    /// If there is not one for each row.
    #[must_use]
    pub fn with_marks(self, marks: Option<ScalarBuffer<i64>>) -> Self {
        assert!(marks.as_ref().is_none_or(|marks| marks.len() == self.len()), "every row needs one mark");
        Self { marks: marks.filter(|marks| marks.iter().any(|&mark| mark != NO_MARK)), ..self }
    }

    /// For each row, its sequence number, or 0. The engine numbers the rows of a source whose branches meet again (ADR 59).
    #[doc(hidden)]
    pub fn sequence(&self) -> Option<&ScalarBuffer<u64>> {
        self.sequence.as_ref()
    }

    /// Replaces the sequence numbers.
    ///
    /// # Panics
    /// If there is not one for each row.
    #[doc(hidden)]
    #[must_use]
    pub fn with_sequence(self, sequence: Option<ScalarBuffer<u64>>) -> Self {
        assert!(sequence.as_ref().is_none_or(|all| all.len() == self.len()), "every row needs one number");
        Self { sequence: sequence.filter(|all| !all.is_empty()), ..self }
    }

    /// An origin of `segments`, which are these rows of `self`.
    fn selection(&self, segments: Vec<Segment>, rows: impl Iterator<Item = usize>) -> Self {
        let selected = Self { segments: Segments::Known(segments), ..Self::default() };
        if self.marks.is_none() && self.sequence.is_none() {
            return selected;
        }
        let rows = Vec::from_iter(rows);
        selected
            .with_marks(self.marks.as_ref().map(|all| rows.iter().map(|&row| all[row]).collect()))
            .with_sequence(self.sequence.as_ref().map(|all| rows.iter().map(|&row| all[row]).collect()))
    }

    /// The runs, in row order.
    pub fn segments(&self) -> &[Segment] {
        &self.segments
    }

    /// Number of rows.
    pub fn len(&self) -> usize {
        match &self.segments {
            Segments::Known(all) => all.iter().map(|s| s.rows.len()).sum(),
            Segments::Lazy(lazy) => lazy.len,
        }
    }

    /// Whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Where row `row` came from.
    ///
    /// # Panics
    /// If `row` is out of bounds.
    pub fn get(&self, row: usize) -> RowRef {
        let mut row = row;
        for s in self.segments() {
            if row < s.rows.len() {
                let (position, sub) = s.rows.get(row);
                return RowRef { source: s.source.clone(), split: s.split.clone(), position, sub };
            }
            row -= s.rows.len();
        }
        panic!("row out of bounds of its origin");
    }

    /// Rows `offset .. offset + length`.
    #[must_use]
    pub fn slice(&self, offset: usize, length: usize) -> Self {
        let mut segments = Vec::with_capacity(1);
        let (mut skip, mut want) = (offset, length);
        for s in self.segments() {
            let n = s.rows.len();
            if skip >= n {
                skip -= n;
                continue;
            }
            let take = want.min(n - skip);
            if take == 0 {
                break;
            }
            segments.push(Segment { rows: s.rows.slice(skip, take), ..s.clone() });
            want -= take;
            skip = 0;
        }
        self.selection(segments, offset..offset + length - want)
    }

    /// The rows whose bit is set.
    #[must_use]
    pub fn filter(&self, keep: &BooleanBuffer) -> Self {
        let len = keep.count_set_bits();
        let Some(last) = self.lazy_split(len) else { return self.filter_now(keep) };
        let (all, keep) = (self.clone(), keep.clone());
        Self::deferred(last, len, move || all.filter_now(&keep))
    }

    fn filter_now(&self, keep: &BooleanBuffer) -> Self {
        let mut segments = Vec::with_capacity(self.segments.len());
        let mut at = 0;
        for s in self.segments() {
            let n = s.rows.len();
            let rows = s.rows.pick(keep.slice(at, n).set_indices().collect::<Vec<_>>().into_iter());
            at += n;
            if !rows.is_empty() {
                segments.push(Segment { rows, ..s.clone() });
            }
        }
        self.selection(segments, keep.set_indices())
    }

    /// The rows at `indices`, in that order. Repeating an index turns one record into several rows.
    ///
    /// Consecutive repeats get increasing `sub` numbers, starting at the row's own.
    #[must_use]
    pub fn take(&self, indices: &[u32]) -> Self {
        let Some(last) = self.lazy_split(indices.len()) else { return self.take_now(indices) };
        let (all, indices) = (self.clone(), indices.to_vec());
        Self::deferred(last, indices.len(), move || all.take_now(&indices))
    }

    fn take_now(&self, indices: &[u32]) -> Self {
        let rows = indices.iter().map(|&index| index as usize);
        if let ([only], [_, later @ ..]) = (&self.segments[..], indices)
            && !indices.iter().zip(later).fold(false, |repeats, (a, b)| repeats | (a == b))
            && !matches!(only.rows, RowIds::Listed { sub: Some(_), .. })
        {
            return self
                .selection(vec![Segment { rows: only.rows.pick(rows.clone()), ..only.clone() }], rows);
        }
        let starts: Vec<usize> = self
            .segments
            .iter()
            .scan(0, |at, s| {
                let start = *at;
                *at += s.rows.len();
                Some(start)
            })
            .collect();
        let mut segments: Vec<Segment> = Vec::with_capacity(self.segments.len());
        let mut run: Vec<(u64, u32)> = Vec::new();
        let mut run_of = usize::MAX;
        let mut previous = None;
        for &index in indices {
            let index = index as usize;
            let of = starts.partition_point(|&s| s <= index) - 1;
            if of != run_of && !run.is_empty() {
                segments.push(self.listed(run_of, std::mem::take(&mut run)));
            }
            run_of = of;
            let (position, sub) = self.segments[of].rows.get(index - starts[of]);
            let sub = match (previous, run.last()) {
                (Some(p), Some(&(_, last))) if p == index => last + 1,
                _ => sub,
            };
            run.push((position, sub));
            previous = Some(index);
        }
        if !run.is_empty() {
            segments.push(self.listed(run_of, run));
        }
        self.selection(segments, rows)
    }

    /// The rows at `indices`, in that order, with consecutive rows of one record numbered from 0 in `sub`.
    /// `last` carries the last numbered row across calls, so a record that spans batches is numbered
    /// continuously, even if an earlier step had already expanded it.
    #[must_use]
    pub fn expand(&self, indices: &[u32], last: &mut Option<RowRef>) -> Self {
        let mut expanded = match &self.segments[..] {
            // The numbers within records are replaced below, so repeated rows need none yet.
            [only] if !indices.is_empty() => {
                let rows = indices.iter().map(|&index| index as usize);
                self.selection(vec![Segment { rows: only.rows.pick(rows.clone()), ..only.clone() }], rows)
            }
            _ => self.take(indices),
        };
        for segment in expanded.segments.to_mut() {
            let Segment { source, split, rows } = &*segment;
            let at = Vec::from_iter((0..rows.len()).map(|row| rows.get(row).0));
            let continued = last.as_ref().filter(|last| (&last.source, &last.split) == (source, split));
            let mut previous = continued.map(|last| (last.position, last.sub));
            let subs = Vec::from_iter(at.iter().map(|&position| {
                let sub = previous.filter(|(before, _)| *before == position).map_or(0, |(_, sub)| sub + 1);
                previous = Some((position, sub));
                sub
            }));
            if let Some((position, sub)) = previous {
                *last = Some(RowRef { source: source.clone(), split: split.clone(), position, sub });
            }
            let sub = subs.iter().any(|sub| *sub != 0).then(|| subs.into());
            segment.rows = RowIds::Listed { at: at.into(), sub };
        }
        expanded
    }

    fn listed(&self, segment: usize, rows: Vec<(u64, u32)>) -> Segment {
        let sub = rows.iter().any(|r| r.1 != 0).then(|| rows.iter().map(|r| r.1).collect());
        let rows = RowIds::Listed { at: rows.iter().map(|r| r.0).collect(), sub };
        Segment { rows, ..self.segments[segment].clone() }
    }

    /// Concatenates `parts`.
    pub fn concat<'a>(parts: impl IntoIterator<Item = &'a Origin>) -> Self {
        let (mut segments, mut marks, mut sequence, mut rows) = (Vec::new(), Vec::new(), Vec::new(), 0);
        for part in parts {
            segments.extend_from_slice(&part.segments);
            if let Some(more) = &part.marks {
                marks.resize(rows, NO_MARK);
                marks.extend_from_slice(more);
            }
            if let Some(more) = &part.sequence {
                sequence.resize(rows, 0);
                sequence.extend_from_slice(more);
            }
            rows += part.len();
        }
        Self {
            segments: Segments::Known(segments),
            marks: padded(marks, rows, NO_MARK),
            sequence: padded(sequence, rows, 0),
        }
    }
}

/// One value for each row, or `None` if there are no values.
fn padded<T: ArrowNativeType>(mut values: Vec<T>, rows: usize, absent: T) -> Option<ScalarBuffer<T>> {
    (!values.is_empty()).then(|| {
        values.resize(rows, absent);
        values.into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn two_files() -> Origin {
        let a = Origin::new("s".into(), "a".into(), RowIds::Range { start: 10, len: 3 });
        let listed = RowIds::Listed { at: vec![0, 7, 20].into(), sub: None };
        let b = Origin::new("s".into(), "b".into(), listed);
        Origin::concat([&a, &b])
    }

    fn places(o: &Origin) -> Vec<(String, u64, u32)> {
        (0..o.len()).map(|i| o.get(i)).map(|r| (r.split.to_string(), r.position, r.sub)).collect()
    }

    #[test]
    fn slice_filter_and_take_follow_the_rows() {
        let o = two_files();
        assert_eq!(places(&o.slice(2, 2)), [("a".into(), 12, 0), ("b".into(), 0, 0)]);
        let keep = BooleanBuffer::from(vec![true, false, false, false, true, true]);
        assert_eq!(places(&o.filter(&keep)), [("a".into(), 10, 0), ("b".into(), 7, 0), ("b".into(), 20, 0)]);
        assert_eq!(
            places(&o.take(&[5, 0, 0])),
            [("b".into(), 20, 0), ("a".into(), 10, 0), ("a".into(), 10, 1)]
        );
    }

    #[test]
    fn marks_follow_their_rows_and_are_absent_where_no_row_has_one() {
        let marks = |origin: Origin| origin.marks().map(|marks| marks.to_vec());
        let o = two_files().with_marks(Some(vec![NO_MARK, 5, NO_MARK, NO_MARK, 7, NO_MARK].into()));
        assert_eq!(marks(o.slice(1, 2)), Some(vec![5, NO_MARK]));
        assert_eq!(marks(o.slice(2, 2)), None);
        let keep = BooleanBuffer::from(vec![true, false, false, false, true, false]);
        assert_eq!(marks(o.filter(&keep)), Some(vec![NO_MARK, 7]));
        assert_eq!(marks(o.expand(&[4, 4, 1], &mut None)), Some(vec![7, 7, 5]));
        let parts = [o.slice(0, 1), o.slice(4, 1), o.slice(5, 1)];
        assert_eq!(marks(Origin::concat(&parts)), Some(vec![NO_MARK, 7, NO_MARK]));
    }

    #[test]
    fn sequence_numbers_follow_their_rows() {
        let sequence = |origin: Origin| origin.sequence().map(|all| all.to_vec());
        let o = two_files().with_sequence(Some((1..7).collect()));
        assert_eq!(sequence(o.slice(2, 2)), Some(vec![3, 4]));
        let keep = BooleanBuffer::from(vec![true, false, false, false, true, false]);
        assert_eq!(sequence(o.filter(&keep)), Some(vec![1, 5]));
        assert_eq!(sequence(o.expand(&[4, 4, 1], &mut None)), Some(vec![5, 5, 2]));
        let plain = two_files().slice(0, 1);
        assert_eq!(sequence(Origin::concat([&plain, &o.slice(5, 1), &plain])), Some(vec![0, 6, 0]));
    }

    #[test]
    fn rows_that_become_several_twice_have_numbers_of_their_own() {
        let o = two_files();
        let once = o.expand(&[0, 0, 0, 1], &mut None);
        assert_eq!(places(&once)[..3], [("a".into(), 10, 0), ("a".into(), 10, 1), ("a".into(), 10, 2)]);
        let indices = [0, 0, 1, 1, 2, 3, 3];
        let twice = places(&once.expand(&indices, &mut None));
        assert_eq!(
            twice.iter().map(|p| (p.1, p.2)).collect::<Vec<_>>()[..5],
            [(10, 0), (10, 1), (10, 2), (10, 3), (10, 4)]
        );
        let distinct: std::collections::BTreeSet<_> = twice.iter().collect();
        assert_eq!(distinct.len(), twice.len());
        // The same, cut into batches of one row.
        let mut last = None;
        let mut cut = Vec::new();
        for row in 0..4 {
            let repeats: Vec<u32> = indices.iter().filter(|i| **i == row).map(|_| 0).collect();
            cut.extend(places(&once.slice(row as usize, 1).expand(&repeats, &mut last)));
        }
        assert_eq!(cut, twice);
    }
}
