//! Any type and slice round-trips, and takes no more on the wire than its cost allows.

use std::sync::Arc;

use arrow_array::types::Int32Type;
use arrow_array::{
    Array, ArrayRef, BinaryViewArray, BooleanArray, DictionaryArray, FixedSizeListArray, GenericListArray,
    GenericListViewArray, Int32Array, Int64Array, MapArray, NullArray, OffsetSizeTrait, RecordBatch,
    RunArray, StringArray, StringViewArray, StructArray, UnionArray,
};
use arrow_buffer::{Buffer, NullBuffer, OffsetBuffer, ScalarBuffer};
use arrow_schema::{DataType, Field, FieldRef, Fields, UnionFields};
use arrow_select::filter::filter_record_batch;
use conveyor_model::credit::cost;
use proptest::prelude::*;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{Decoder, Encoder, Limits, schema_message, schema_of};
use crate::settings::Compression;

/// A type, and how its arrays are made.
#[derive(Debug, Clone)]
enum Kind {
    Null,
    Bool,
    Number,
    Text,
    TextView,
    BytesView,
    List(Box<Kind>),
    LargeList(Box<Kind>),
    ListView(Box<Kind>),
    LargeListView(Box<Kind>),
    Pairs(Box<Kind>),
    Map(Box<Kind>),
    Struct(Vec<Kind>),
    Words(Box<Kind>),
    Runs(Box<Kind>),
    Sparse(Vec<Kind>),
    Dense(Vec<Kind>),
}

fn kinds() -> impl Strategy<Value = Kind> {
    use Kind as K;
    let flat = prop_oneof![
        1 => Just(K::Null),
        1 => Just(K::Bool),
        1 => Just(K::Number),
        2 => Just(K::Text),
        4 => Just(K::TextView),
        2 => Just(K::BytesView),
    ];
    flat.prop_recursive(3, 8, 2, |inner| {
        let one = inner.clone().prop_map(Box::new);
        let some = prop::collection::vec(inner, 1..3);
        prop_oneof![
            one.clone().prop_map(K::List),
            one.clone().prop_map(K::LargeList),
            one.clone().prop_map(K::ListView),
            one.clone().prop_map(K::LargeListView),
            one.clone().prop_map(K::Pairs),
            one.clone().prop_map(K::Map),
            one.clone().prop_map(K::Words),
            one.prop_map(K::Runs),
            some.clone().prop_map(K::Struct),
            some.clone().prop_map(K::Sparse),
            some.prop_map(K::Dense),
        ]
    })
}

fn field(name: &str, column: &ArrayRef) -> FieldRef {
    Arc::new(Field::new(name, column.data_type().clone(), true))
}

fn nulls(rows: usize, rng: &mut ChaCha8Rng) -> Option<NullBuffer> {
    rng.random::<bool>().then(|| (0..rows).map(|_| rng.random_range(0..8) > 0).collect())
}

fn text(rng: &mut ChaCha8Rng) -> Option<String> {
    let length = if rng.random_range(0..4) == 0 { 5 } else { 150 };
    (rng.random_range(0..8) > 0).then(|| format!("{:>length$}", rng.random::<u16>()))
}

impl Kind {
    fn make(&self, rows: usize, rng: &mut ChaCha8Rng) -> ArrayRef {
        match self {
            Self::Null => Arc::new(NullArray::new(rows)),
            Self::Bool => {
                Arc::new(BooleanArray::new((0..rows).map(|_| rng.random()).collect(), nulls(rows, rng)))
            }
            Self::Number => {
                Arc::new(Int64Array::new((0..rows).map(|_| rng.random()).collect(), nulls(rows, rng)))
            }
            Self::Text => Arc::new((0..rows).map(|_| text(rng)).collect::<StringArray>()),
            Self::TextView => {
                let (views, buffers, _) =
                    (0..rows).map(|_| text(rng)).collect::<StringViewArray>().into_parts();
                // Nulls hide texts.
                Arc::new(StringViewArray::new(views, buffers, nulls(rows, rng)))
            }
            Self::BytesView => {
                Arc::new((0..rows).map(|_| text(rng).map(String::into_bytes)).collect::<BinaryViewArray>())
            }
            Self::List(kind) => list::<i32>(kind, rows, rng),
            Self::LargeList(kind) => list::<i64>(kind, rows, rng),
            Self::ListView(kind) => list_view::<i32>(kind, rows, rng),
            Self::LargeListView(kind) => list_view::<i64>(kind, rows, rng),
            Self::Pairs(kind) => {
                let values = kind.make(2 * rows, rng);
                Arc::new(FixedSizeListArray::new(field("item", &values), 2, values, nulls(rows, rng)))
            }
            Self::Map(kind) => map(kind, rows, rng),
            Self::Struct(kinds) => {
                let columns: Vec<ArrayRef> = kinds.iter().map(|kind| kind.make(rows, rng)).collect();
                let fields: Fields = columns.iter().map(|column| field("part", column)).collect();
                Arc::new(StructArray::new(fields, columns, nulls(rows, rng)))
            }
            Self::Words(kind) => {
                // IPC has no dictionaries of dictionaries.
                let mut kind = kind;
                while let Self::Words(inner) = &**kind {
                    kind = inner;
                }
                let keys = (0..rows).map(|_| rng.random_range(0..20)).collect();
                Arc::new(DictionaryArray::new(Int32Array::new(keys, nulls(rows, rng)), kind.make(20, rng)))
            }
            Self::Runs(kind) => {
                let ends: Vec<i32> =
                    (1..=rows as i32).filter(|end| end % 5 == 0 || *end == rows as i32).collect();
                let values = kind.make(ends.len(), rng);
                let runs = RunArray::<Int32Type>::try_new(&ends.into(), &values).unwrap();
                Arc::new(runs)
            }
            Self::Sparse(kinds) => {
                let ids = (0..rows).map(|_| rng.random_range(0..kinds.len() as i8)).collect();
                let children = kinds.iter().map(|kind| kind.make(rows, rng)).collect();
                union(ids, None, children)
            }
            Self::Dense(kinds) => {
                let ids: ScalarBuffer<i8> =
                    (0..rows).map(|_| rng.random_range(0..kinds.len() as i8)).collect();
                let mut next = vec![0; kinds.len()];
                let offsets = ids.iter().map(|id| {
                    // Some elements belong to no row.
                    next[*id as usize] += rng.random_range(1..4);
                    next[*id as usize]
                });
                let offsets = offsets.collect();
                let children = kinds.iter().zip(&next).map(|(kind, last)| kind.make(*last as usize + 3, rng));
                union(ids, Some(offsets), children.collect())
            }
        }
    }
}

/// A list that begins and ends within its child.
fn list<O: OffsetSizeTrait>(kind: &Kind, rows: usize, rng: &mut ChaCha8Rng) -> ArrayRef {
    let (offsets, values) = offsets::<O>(kind, rows, rng);
    Arc::new(GenericListArray::new(field("item", &values), offsets, values, nulls(rows, rng)))
}

fn offsets<O: OffsetSizeTrait>(
    kind: &Kind,
    rows: usize,
    rng: &mut ChaCha8Rng,
) -> (OffsetBuffer<O>, ArrayRef) {
    let mut ends = vec![rng.random_range(0..9)];
    (0..rows).for_each(|row| ends.push(ends[row] + rng.random_range(0..4)));
    let values = kind.make(ends[rows] + 9, rng);
    (OffsetBuffer::new(ends.into_iter().map(O::usize_as).collect()), values)
}

/// Lists that overlap, and leave elements out.
fn list_view<O: OffsetSizeTrait>(kind: &Kind, rows: usize, rng: &mut ChaCha8Rng) -> ArrayRef {
    let values = kind.make(rows + 9, rng);
    let starts = (0..rows).map(|_| O::usize_as(rng.random_range(0..rows))).collect();
    let sizes = (0..rows).map(|_| O::usize_as(rng.random_range(0..9))).collect();
    Arc::new(GenericListViewArray::new(field("item", &values), starts, sizes, values, nulls(rows, rng)))
}

fn map(kind: &Kind, rows: usize, rng: &mut ChaCha8Rng) -> ArrayRef {
    let (offsets, values) = offsets::<i32>(kind, rows, rng);
    let keys: ArrayRef = Arc::new(StringArray::from_iter_values((0..values.len()).map(|n| n.to_string())));
    let fields = Fields::from(vec![
        Field::new("keys", DataType::Utf8, false),
        Field::new("values", values.data_type().clone(), true),
    ]);
    let entries = StructArray::new(fields, vec![keys, values], None);
    let entry = Arc::new(Field::new("entries", entries.data_type().clone(), false));
    Arc::new(MapArray::new(entry, offsets, entries, nulls(rows, rng), false))
}

fn union(ids: ScalarBuffer<i8>, offsets: Option<ScalarBuffer<i32>>, children: Vec<ArrayRef>) -> ArrayRef {
    let fields = children.iter().enumerate().map(|(id, child)| (id as i8, field(&format!("f{id}"), child)));
    let fields = fields.collect::<UnionFields>();
    Arc::new(UnionArray::try_new(fields, ids, offsets, children).unwrap())
}

/// Sends the batches as one stream does, and gives what arrives.
fn across(batches: &[RecordBatch]) -> Result<Vec<RecordBatch>, String> {
    let schema = batches[0].schema();
    let mut encoder = Encoder::new(&schema, Compression::None).map_err(|e| e.to_string())?;
    let mut decoder = Decoder::new(schema_of(&schema_message(&schema))?, schema.clone());
    let across = |batch: &RecordBatch| {
        let encoded = encoder.encode(batch).map_err(|e| e.to_string())?;
        let pieces = encoded.dictionaries.iter().chain([&encoded.rows]).flat_map(|message| &message.body);
        let body = Buffer::from_vec(pieces.flat_map(|piece| piece.to_vec()).collect::<Vec<u8>>());
        let dictionaries = encoded.dictionaries.iter().map(|message| &message.header[..]);
        let limits = Limits::of_cost(cost(batch), &schema);
        decoder.decode(dictionaries, &encoded.rows.header, &body, limits).map(|(rows, _)| rows)
    };
    batches.iter().map(across).collect()
}

/// Some slices of the rows, and rows picked here and there.
fn parts(whole: &RecordBatch, rng: &mut ChaCha8Rng) -> Vec<RecordBatch> {
    let rows = whole.num_rows();
    let picked: BooleanArray = (0..rows).map(|_| Some(rng.random_range(0..50) == 0)).collect();
    let mut parts = vec![whole.clone(), filter_record_batch(whole, &picked).unwrap()];
    for most in [1, 3, 20, rows / 2] {
        let length = rng.random_range(0..=most);
        parts.push(whole.slice(rng.random_range(0..=rows - length), length));
    }
    parts
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_slice_of_any_type_arrives_and_takes_what_its_charge_allows(kind in kinds(), seed: u64) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let whole = RecordBatch::try_from_iter([("c", kind.make(1000, &mut rng))]).unwrap();
        let sent = parts(&whole, &mut rng);
        let got = across(&sent).map_err(TestCaseError::fail)?;
        for (sent, got) in sent.iter().zip(&got) {
            prop_assert_eq!(sent, got);
        }
    }
}

#[test]
fn a_stream_may_replace_its_dictionaries_for_ever_and_has_room_for_those_of_a_time() {
    let words = |n: usize| {
        let words: ArrayRef = Arc::new(StringArray::from(vec![format!("{n:>1000}")]));
        let column: ArrayRef = Arc::new(DictionaryArray::<Int32Type>::new(vec![0].into(), words));
        RecordBatch::try_from_iter([("a", column.clone()), ("b", column)]).unwrap()
    };
    let schema = words(0).schema();
    let mut encoder = Encoder::new(&schema, Compression::None).unwrap();
    let mut decoder = Decoder::new(schema_of(&schema_message(&schema)).unwrap(), schema);
    let mut keep = |batch: &RecordBatch, decoded| {
        let limits = Limits { rows: 10, decoded, trusted: false };
        encoder.encode(batch).unwrap().dictionaries.iter().try_for_each(|message| {
            let body =
                Buffer::from_vec(message.body.iter().flat_map(|piece| piece.to_vec()).collect::<Vec<u8>>());
            decoder.keep_dictionary(&message.header, &body, limits)
        })
    };
    for n in 0..100 {
        keep(&words(n), 2100).unwrap();
    }
    keep(&words(100), 1900).unwrap_err();
}

#[test]
fn columns_of_any_allowed_depth_arrive() {
    for levels in [1, 60, 61, conveyor_model::nested::MAX_LEVELS] {
        let around = |inner, nth| match nth % 2 {
            0 => DataType::Struct(vec![Field::new("a", inner, true)].into()),
            _ => DataType::List(Arc::new(Field::new("item", inner, true))),
        };
        let kind = (0..levels).fold(DataType::Int64, around);
        let whole = RecordBatch::try_from_iter([("c", arrow_array::new_null_array(&kind, 3))]).unwrap();
        assert_eq!(across(std::slice::from_ref(&whole)).unwrap(), [whole], "{levels} levels");
    }
}
