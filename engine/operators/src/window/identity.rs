//! Row identities as stored columns, and the identities of results.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, DictionaryArray, StringArray, UInt32Array, UInt64Array};
use arrow::buffer::ScalarBuffer;
use arrow::datatypes::{DataType, Field, UInt32Type, UInt64Type};
use conveyor_model::Origin;
use conveyor_model::origin::RowIds;

use crate::digit_sort::{self, Term};
use crate::labels;
use crate::layout::zeros;
use crate::partition::hash_key;

/// Between the names of source and split. It sorts first, so the text sorts as the pair does.
const SEPARATOR: char = '\0';
/// The one split of a step's results.
const RESULTS: &str = "results";

/// The columns of an identity: source and split, position, and number within the record.
pub(crate) fn fields() -> [Field; 3] {
    [
        Field::new_dictionary("#split", DataType::UInt32, DataType::Utf8, true),
        Field::new("#position", DataType::UInt64, true),
        Field::new("#sub", DataType::UInt32, true),
    ]
}

/// The identities of rows, as the columns of [`fields`].
pub(crate) fn columns(origin: &Origin) -> [ArrayRef; 3] {
    let rows = origin.len();
    if let [only] = origin.segments()
        && let RowIds::Listed { at, sub: None } = &only.rows
    {
        return in_one_split(
            &format!("{}{SEPARATOR}{}", only.source, only.split),
            Arc::new(UInt64Array::new(at.clone(), None)),
        );
    }
    let (mut names, mut known) = (Vec::new(), HashMap::<_, _, ahash::RandomState>::default());
    let (mut splits, mut subs) = (Vec::with_capacity(rows), Vec::<u32>::with_capacity(rows));
    let mut positions = Vec::with_capacity(rows);
    for segment in origin.segments() {
        let split = *known.entry((&segment.source, &segment.split)).or_insert_with(|| {
            names.push(format!("{}{SEPARATOR}{}", segment.source, segment.split));
            names.len() as u32 - 1
        });
        match &segment.rows {
            RowIds::Range { start, len } => positions.extend(*start..start + *len as u64),
            RowIds::Listed { at, sub } => {
                positions.extend_from_slice(at);
                subs.extend_from_slice(sub.as_deref().unwrap_or_default());
            }
        }
        splits.resize(positions.len(), split);
        subs.resize(positions.len(), 0);
    }
    let splits = DictionaryArray::new(UInt32Array::from(splits), Arc::new(StringArray::from(names)));
    [Arc::new(splits), Arc::new(UInt64Array::from(positions)), Arc::new(UInt32Array::from(subs))]
}

/// The same for rows that differ only in their positions. The other two columns use shared zeros.
pub(crate) fn in_one_split(name: &str, positions: ArrayRef) -> [ArrayRef; 3] {
    let none = UInt32Array::new(zeros(positions.len()), None);
    [
        Arc::new(DictionaryArray::new(none.clone(), Arc::new(StringArray::from(vec![name])))),
        positions,
        Arc::new(none),
    ]
}

/// The inverse of [`columns`].
pub(crate) fn origin(columns: &[ArrayRef]) -> Origin {
    let all = Identities::new(columns);
    let Some(last) = all.splits.last() else { return Origin::default() };
    let (source, split) = all.names.value(*last as usize).split_once(SEPARATOR).unwrap_or_default();
    // Sorted rows of several files need a segment each, and most sinks never ask for them.
    Origin::deferred((source.into(), split.into()), all.splits.len(), || segments(all))
}

fn segments(Identities { names, splits, positions, subs, .. }: Identities) -> Origin {
    let mut parsed: Vec<Option<(Arc<str>, Arc<str>)>> = vec![None; names.len()];
    let (mut parts, mut from) = (Vec::new(), 0);
    for run in splits.chunk_by(|&a, &b| a == b || names.value(a as usize) == names.value(b as usize)) {
        let (source, split) = parsed[run[0] as usize].get_or_insert_with(|| {
            let (source, split) = names.value(run[0] as usize).split_once(SEPARATOR).unwrap_or_default();
            (source.into(), split.into())
        });
        let sub = Some(subs.slice(from, run.len())).filter(|sub| sub.iter().any(|&sub| sub != 0));
        let rows = RowIds::Listed { at: positions.slice(from, run.len()), sub };
        parts.push(Origin::new(source.clone(), split.clone(), rows));
        from += run.len();
    }
    Origin::concat(&parts)
}

/// A typed view of the columns of [`fields`].
#[derive(Clone)]
pub(crate) struct Identities {
    names: StringArray,
    splits: ScalarBuffer<u32>,
    positions: ScalarBuffer<u64>,
    subs: ScalarBuffer<u32>,
    has_labels: bool,
}

impl Identities {
    pub(crate) fn new(columns: &[ArrayRef]) -> Self {
        let splits = columns[0].as_dictionary::<UInt32Type>();
        let names = splits.values().as_string::<i32>().clone();
        Self {
            has_labels: names.value_data().contains(&(labels::START as u8)),
            names,
            splits: splits.keys().values().clone(),
            positions: columns[1].as_primitive::<UInt64Type>().values().clone(),
            subs: columns[2].as_primitive::<UInt32Type>().values().clone(),
        }
    }

    /// Terms that sort as [`Self::get`] does. `row_of` maps the indices of the sort to its rows.
    pub(crate) fn terms<'a>(&'a self, row_of: impl Fn(usize) -> usize + Copy + 'a) -> [Term<'a>; 4] {
        let names = Vec::from_iter(
            self.names.iter().map(Option::unwrap_or_default).map(|name| (labels::plain(name), name)),
        );
        let sorted = Vec::from_iter(BTreeSet::from_iter(names.iter().copied()));
        let rank = |name: (&str, &str)| sorted.partition_point(|other| *other < name) as u64;
        let (plain, labelled) = names.iter().map(|name| (rank((name.0, "")), rank(*name))).unzip();
        let by_rank =
            |ranks: Vec<u64>| digit_sort::numbers(move |at| ranks[self.splits[row_of(at)] as usize]);
        [
            by_rank(plain),
            digit_sort::numbers(move |at| self.positions[row_of(at)]),
            digit_sort::numbers(move |at| self.subs[row_of(at)].into()),
            by_rank(labelled),
        ]
    }

    /// The name of its split, if its rows differ only in their positions.
    pub(crate) fn only_split(&self) -> Option<&str> {
        (self.names.len() == 1 && self.subs.iter().fold(0, |any, sub| any | sub) == 0)
            .then(|| self.names.value(0))
    }

    /// A row's identity, which sorts as its `RowRef` does, with the labels of its split last.
    pub(crate) fn get(&self, row: usize) -> (&str, u64, u32, &str) {
        let name = self.names.value(self.splits[row] as usize);
        let plain = if self.has_labels { labels::plain(name) } else { name };
        (plain, self.positions[row], self.subs[row], &name[plain.len()..])
    }
}

/// A hash of each identity that is the same in every process and version.
pub(crate) fn hashes(columns: &[ArrayRef]) -> Vec<u64> {
    let Identities { names, splits, positions, subs, .. } = Identities::new(columns);
    let names: Vec<u64> = names.iter().map(|name| hash_key(name.unwrap_or_default().as_bytes())).collect();
    let rows = splits.iter().zip(positions.iter());
    // Short loops let the processor overlap the multiplications of more rows.
    let mut hashes: Vec<u64> = match names[..] {
        [name] => positions.iter().map(move |position| combine(name, *position)).collect(),
        _ => rows.map(|(split, position)| combine(names[*split as usize], *position)).collect(),
    };
    hashes.iter_mut().zip(subs.iter()).for_each(|(hash, sub)| *hash = combine(*hash, (*sub).into()));
    hashes
}

/// The position of a result, from its key's hash and its window's start, or from two [`hashes`]. It has 63 bits,
/// because dead letters store it as `int64`.
#[inline]
pub(crate) fn combine(a: u64, b: u64) -> u64 {
    hash_key([a.to_le_bytes(), b.to_le_bytes()].as_flattened()) >> 1
}

/// The origin of results of the step with this name.
pub(crate) fn results(step: &Arc<str>, positions: Vec<u64>, sub: Option<Vec<u32>>) -> Origin {
    Origin::new(
        step.clone(),
        RESULTS.into(),
        RowIds::Listed { at: positions.into(), sub: sub.map(Into::into) },
    )
}

/// The same, computed only if it is used: rows that go straight into an aggregate never need it.
pub(crate) fn lazy_results(
    step: &Arc<str>,
    len: usize,
    positions: impl FnOnce() -> Vec<u64> + Send + 'static,
) -> Origin {
    Origin::lazy(step.clone(), RESULTS.into(), len, move || RowIds::Listed {
        at: positions().into(),
        sub: None,
    })
}
