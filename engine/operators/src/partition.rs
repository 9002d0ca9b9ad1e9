//! Hash partitioning: key encoding, and the assignment of keys to subtasks.
//!
//! Keys are equal when SQL considers their values equal: -0.0 equals 0.0 and all NaNs are equal
//! ([`conveyor_model::floats`]). In addition, null is treated as an ordinary value.
//!
//! The hash covers the key's row encoding, so restarts, other processes and operator state all agree on it:
//! the same values of the same types hash alike on every machine and in every version.
//!
//! The function is defined here because a library's hash may vary by version or processor. The key's length
//! and then its bytes, as zero-padded little-endian 8-byte words, are mixed in with `h = fold((h ^ word) *
//! K)`, where `fold` xors the halves of the 128-bit product. The result goes through the MurmurHash3
//! finalizer.

pub mod direct;

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _, RecordBatch};
use arrow::datatypes::{Int64Type, Schema};
use arrow_row::{RowConverter, Rows, SortField};
use conveyor_model::floats::canonical;
use conveyor_model::{Error, Result};

use crate::codes;

/// Hashes one key in row encoding (`arrow_row`, default order).
#[inline]
pub fn hash_key(key: &[u8]) -> u64 {
    let mut hash = fold(SEED ^ key.len() as u64);
    let (words, rest) = key.as_chunks::<8>();
    for word in words {
        hash = fold(hash ^ u64::from_le_bytes(*word));
    }
    if !rest.is_empty() {
        hash = fold(hash ^ word_at(key, 8 * words.len()));
    }
    finish(hash)
}

/// Eight bytes as a little-endian word, with zeros beyond the end. A buffer is avoided: a wide load after narrow stores stalls the processor.
#[inline(always)]
pub(crate) fn word_at(bytes: &[u8], at: usize) -> u64 {
    let from = at.min(bytes.len().saturating_sub(8));
    let word = match bytes[from..].first_chunk() {
        Some(word) => u64::from_le_bytes(*word),
        None => bytes.iter().rfold(0, |word, byte| word << 8 | u64::from(*byte)),
    };
    word.unbounded_shr(8 * (at - from).min(8) as u32)
}

/// [`hash_key`] of up to 7 numbers. Each is encoded as a 1, then big-endian with its sign bit flipped.
#[inline]
fn hash_numbers<const N: usize>(numbers: [i64; N]) -> u64 {
    let (mut hash, mut rest) = (fold(SEED ^ (9 * N) as u64), 0);
    for (at, number) in numbers.into_iter().enumerate() {
        let bytes = (number ^ i64::MIN).swap_bytes() as u64;
        hash = fold(hash ^ (rest | (bytes << 8 | 1) << (8 * at)));
        rest = bytes >> (56 - 8 * at);
    }
    finish(fold(hash ^ rest))
}

/// Digits of pi, as an arbitrary constant.
const SEED: u64 = 0x243f_6a88_85a3_08d3;
const K: u64 = 0x9e37_79b9_7f4a_7c15;

#[inline]
fn fold(word: u64) -> u64 {
    let product = u128::from(word) * u128::from(K);
    (product >> 64) as u64 ^ product as u64
}

#[inline]
fn finish(mut hash: u64) -> u64 {
    // Keeps loops scalar: vectors have no 64-bit multiplication, and its emulation is slower.
    std::hint::black_box(());
    hash = (hash ^ (hash >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    hash = (hash ^ (hash >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    hash ^ (hash >> 33)
}

/// The subtask out of `parallelism` that a hash belongs to.
#[inline]
pub fn subtask_of(hash: u64, parallelism: u32) -> u32 {
    // Multiply-shift on the upper half spreads evenly without a division.
    (((hash >> 32) * u64::from(parallelism)) >> 32) as u32
}

/// Encodes the key columns of batches of one schema.
#[derive(Debug, Clone)]
pub struct KeyEncoder {
    columns: Vec<usize>,
    converter: Arc<RowConverter>,
}

impl KeyEncoder {
    /// An encoder of these columns.
    ///
    /// # Errors
    /// `BadInput` if a column is missing or its type cannot be a key.
    pub fn new(schema: &Schema, columns: &[String]) -> Result<Self> {
        let mut indices = Vec::with_capacity(columns.len());
        let mut fields = Vec::with_capacity(columns.len());
        for name in columns {
            let index = schema.index_of(name).map_err(|e| {
                Error::bad_input(codes::KEY_COLUMN_MISSING, format!("there is no key column {name}"))
                    .because(e)
            })?;
            indices.push(index);
            fields.push(SortField::new(schema.field(index).data_type().clone()));
        }
        let converter = RowConverter::new(fields)
            .map_err(|e| Error::bad_input(codes::KEY_TYPE, "these columns cannot be a key").because(e))?;
        Ok(Self { columns: indices, converter: Arc::new(converter) })
    }

    /// The keys of all rows, in row encoding.
    ///
    /// # Errors
    /// If the batch has another schema.
    pub fn encode(&self, rows: &RecordBatch) -> Result<Rows> {
        self.encode_columns(&self.columns(rows))
    }

    /// Encodes keys given as the key columns, in order.
    ///
    /// # Errors
    /// If they have other types.
    pub fn encode_columns(&self, columns: &[ArrayRef]) -> Result<Rows> {
        let columns: Vec<ArrayRef> = columns.iter().map(canonical).collect();
        self.converter
            .convert_columns(&columns)
            .map_err(|e| Error::runtime(codes::KEY_ENCODE, "the key columns cannot be encoded").because(e))
    }

    /// The key columns of a batch.
    pub fn columns(&self, rows: &RecordBatch) -> Vec<ArrayRef> {
        self.columns.iter().map(|&i| rows.column(i).clone()).collect()
    }

    /// The converter that decodes keys back into columns.
    pub fn converter(&self) -> &Arc<RowConverter> {
        &self.converter
    }

    /// The hash of every row's key.
    pub fn hash(&self, rows: &RecordBatch) -> Result<Vec<u64>> {
        self.hash_columns(&self.columns(rows))
    }

    /// The same for keys given as the key columns, in order.
    pub fn hash_columns(&self, columns: &[ArrayRef]) -> Result<Vec<u64>> {
        let numbers = columns
            .iter()
            .map(|column| column.as_primitive_opt::<Int64Type>().filter(|_| column.null_count() == 0));
        Ok(match Vec::from_iter(numbers)[..] {
            [Some(only)] => only.values().iter().map(|only| hash_numbers([*only])).collect(),
            [Some(a), Some(b)] => {
                a.values().iter().zip(b.values()).map(|(a, b)| hash_numbers([*a, *b])).collect()
            }
            _ => self.encode_columns(columns)?.iter().map(|row| hash_key(row.data())).collect(),
        })
    }
}

/// The hash of every row's key, for one batch; use a [`KeyEncoder`] for many.
pub fn hash_rows(rows: &RecordBatch, columns: &[String]) -> Result<Vec<u64>> {
    KeyEncoder::new(rows.schema_ref(), columns)?.hash(rows)
}

#[cfg(test)]
mod tests {
    use arrow::array::{Float64Array, Int64Array, StringViewArray};
    use arrow::datatypes::{DataType, Field};

    use super::*;

    fn batch(ids: Vec<Option<i64>>, names: Vec<&str>) -> RecordBatch {
        let schema = Schema::new(vec![
            Field::new("id", DataType::Int64, true),
            Field::new("name", DataType::Utf8View, true),
        ]);
        let columns: Vec<ArrayRef> =
            vec![Arc::new(Int64Array::from(ids)), Arc::new(StringViewArray::from(names))];
        RecordBatch::try_new(Arc::new(schema), columns).expect("columns fit the schema")
    }

    #[test]
    fn equal_keys_meet_whatever_batch_they_are_in() {
        let keys = ["id".to_owned(), "name".to_owned()];
        let all = hash_rows(&batch(vec![Some(1), None, Some(1)], vec!["a", "b", "a"]), &keys).unwrap();
        assert_eq!(all[0], all[2]);
        assert_ne!(all[0], all[1]);
        let alone = hash_rows(&batch(vec![None], vec!["b"]), &keys).unwrap();
        assert_eq!(all[1], alone[0]);
    }

    proptest::proptest! {
        #[test]
        fn numbers_hash_as_their_encoding_does(key in proptest::collection::vec(i64::MIN.., 1..4), shift in 0..64) {
            let names = Vec::from_iter((0..key.len()).map(|at| at.to_string()));
            let columns = key.iter().map(|number| Arc::new(Int64Array::from(vec![number >> shift])) as ArrayRef);
            let rows = RecordBatch::try_from_iter(names.iter().zip(columns)).unwrap();
            let encoder = KeyEncoder::new(rows.schema_ref(), &names).unwrap();
            assert_eq!(encoder.hash(&rows).unwrap(), [hash_key(encoder.encode(&rows).unwrap().row(0).data())]);
        }
    }

    #[test]
    fn equal_floats_are_one_key() {
        let nan = f64::from_bits(0xfff8_0000_0000_0000);
        let floats: ArrayRef = Arc::new(Float64Array::from(vec![0.0, -0.0, f64::NAN, nan, 1.0]));
        let rows = RecordBatch::try_from_iter([("f", floats)]).unwrap();
        let hashes = hash_rows(&rows, &["f".to_owned()]).unwrap();
        assert_eq!((hashes[0], hashes[2]), (hashes[1], hashes[3]));
        assert!(hashes[0] != hashes[2] && hashes[0] != hashes[4]);
    }

    #[test]
    fn an_operator_can_hash_its_own_encoded_keys() {
        let rows = batch(vec![Some(7)], vec!["x"]);
        let encoder = KeyEncoder::new(rows.schema_ref(), &["name".to_owned()]).unwrap();
        let key = encoder.encode(&rows).unwrap();
        assert_eq!(encoder.hash(&rows).unwrap(), [hash_key(key.row(0).data())]);
    }

    /// All processes of a cluster must agree, also those of another version: these numbers may never change.
    #[test]
    fn golden_hashes() {
        let keys: [&[u8]; 5] = [b"", b"\0", b"a", b"12345678", b"123456789"];
        expect_test::expect![[r#"
            [
                0xebecde93ce52f108,
                0x612e90697554c639,
                0x70269b34257d6912,
                0x7c22ca080e976abf,
                0x9411c1835540cd34,
            ]"#]]
        .assert_eq(&format!("{:#x?}", keys.map(hash_key)));
        let rows = batch(vec![Some(1), None, Some(-7)], vec!["a", "b", "a longer text than a view holds"]);
        let hashes = hash_rows(&rows, &["id".to_owned(), "name".to_owned()]).unwrap();
        expect_test::expect![[r#"
            [
                0x5480379420f72282,
                0x296e3c05df1a8f07,
                0x53ee4f26f6f0019e,
            ]"#]]
        .assert_eq(&format!("{hashes:#x?}"));
    }

    #[test]
    fn near_keys_spread_over_all_bits() {
        let hashes: Vec<u64> = (0u64..4096).map(|n| hash_key(&n.to_be_bytes())).collect();
        for bit in 0..64 {
            let ones = hashes.iter().filter(|h| (*h >> bit) & 1 == 1).count();
            assert!((1800..2300).contains(&ones), "bit {bit}: {ones} of 4096");
        }
        let distinct: std::collections::BTreeSet<_> = hashes.iter().collect();
        assert_eq!(distinct.len(), hashes.len());
    }

    #[test]
    fn subtasks_are_within_bounds_and_all_used() {
        let mut seen = [0u32; 3];
        for key in 0u64..3000 {
            seen[subtask_of(hash_key(&key.to_le_bytes()), 3) as usize] += 1;
        }
        assert!(seen.iter().all(|&n| n > 800), "{seen:?}");
    }

    #[test]
    fn a_missing_key_column_is_named() {
        let error = hash_rows(&batch(vec![], vec![]), &["nope".to_owned()]).unwrap_err();
        assert_eq!(error.code(), "key-column-missing");
    }
}
