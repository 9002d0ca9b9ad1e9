//! Record batches (format 2), read without copying and written in place.

use bytes::{Buf as _, Bytes};
use conveyor_model::{Error, Result};
use krafka::__private::util::crc32c;
use serde::{Deserialize, Serialize};

use super::codec::Codec;
use crate::codes;
use conveyor_codecs::varint::{put_signed, signed, signed_len};

/// Offsets of the fields in a batch header.
mod at {
    pub(super) const LENGTH: usize = 8;
    pub(super) const LEADER_EPOCH: usize = 12;
    pub(super) const MAGIC: usize = 16;
    pub(super) const CRC: usize = 17;
    pub(super) const ATTRIBUTES: usize = 21;
    pub(super) const FLAGS: usize = 22;
    pub(super) const LAST_DELTA: usize = 23;
    pub(super) const FIRST_TIME: usize = 27;
    pub(super) const MAX_TIME: usize = 35;
    pub(super) const PRODUCER: usize = 43;
    pub(super) const PRODUCER_EPOCH: usize = 51;
    pub(super) const SEQUENCE: usize = 53;
    pub(super) const COUNT: usize = 57;
}

const HEADER: usize = 61;
const CODEC: u8 = 0x07;
const APPEND_TIME: u8 = 0x08;
const TRANSACTIONAL: u8 = 0x10;
const CONTROL: u8 = 0x20;

/// The headers of a record that has none.
pub(crate) const NO_HEADERS: &[u8] = &[0];

/// A producer's id and epoch, as the brokers have assigned them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProducerId {
    pub(crate) id: i64,
    pub(crate) epoch: i16,
}

impl ProducerId {
    /// Of a producer that is not idempotent.
    pub(super) const NONE: Self = Self { id: -1, epoch: -1 };

    /// Whether this is a later epoch of the same producer.
    pub(crate) fn fences(self, other: Self) -> bool {
        self.id == other.id && self.epoch > other.epoch
    }
}

/// How a transaction ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Commit,
    Abort,
}

/// One record.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) offset: i64,
    /// Milliseconds since 1970; -1 for none.
    pub(crate) time_ms: i64,
    pub(crate) key: Option<Bytes>,
    /// `None` for a tombstone.
    pub(crate) value: Option<Bytes>,
    /// In wire format: a count, then names and values.
    pub(crate) headers: Bytes,
}

impl conveyor_codecs::Message for Record {
    fn value(&self) -> Option<&[u8]> {
        self.value.as_deref()
    }

    fn key(&self) -> Option<&[u8]> {
        self.key.as_deref()
    }

    fn offset(&self) -> i64 {
        self.offset
    }
}

impl Record {
    /// The value of the last header of this name.
    pub(crate) fn header(&self, name: &str) -> Option<&[u8]> {
        self.all_headers().filter(|(key, _)| *key == name.as_bytes()).last()?.1
    }

    /// The names and values of its headers, in order.
    pub(crate) fn all_headers(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        let mut rest = &self.headers[..];
        (0..signed(&mut rest).unwrap_or(0))
            .map_while(move |_| Some((field(&mut rest)?.unwrap_or_default(), field(&mut rest)?)))
    }

    /// The parts that the producer supplied.
    pub(crate) fn content(&self) -> Content<'_> {
        Content {
            time_ms: self.time_ms,
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers: &self.headers,
        }
    }
}

/// A record to write; the fields are those of [`Record`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Content<'a> {
    pub(crate) time_ms: i64,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: Option<&'a [u8]>,
    pub(crate) headers: &'a [u8],
}

impl Content<'_> {
    /// Bytes of key, value and headers with their lengths.
    pub(crate) fn size(&self) -> usize {
        let of = |bytes: Option<&[u8]>| bytes.map_or(1, |bytes| signed_len(bytes.len() as i64) + bytes.len());
        of(self.key) + of(self.value) + self.headers.len()
    }

    /// Size of a batch with only this record. It adds less than that to any other batch.
    pub(crate) fn size_alone(&self) -> usize {
        let length = 3 + self.size();
        HEADER + signed_len(length as i64) + length
    }
}

/// A whole batch as a broker stores it.
#[derive(Debug, Clone)]
pub(crate) struct RawBatch(Bytes);

impl RawBatch {
    /// Splits off the first batch; `None` if it is truncated, as the last one of a fetch often is.
    pub(crate) fn split(bytes: &mut Bytes) -> Result<Option<Self>> {
        if bytes.len() <= at::MAGIC {
            return Ok(None);
        }
        let length = at::LEADER_EPOCH + (&bytes[at::LENGTH..]).get_u32() as usize;
        if bytes[at::MAGIC] != 2 || length < HEADER {
            return Err(damaged((&bytes[..]).get_i64(), "it is not in the format of Kafka 0.11 and later"));
        }
        Ok((length <= bytes.len()).then(|| Self(bytes.split_to(length))))
    }

    pub(crate) fn bytes(&self) -> &Bytes {
        &self.0
    }

    pub(super) fn verify(&self) -> Result<()> {
        match crc32c(&self.0[at::ATTRIBUTES..]) == self.field(at::CRC).get_u32() {
            true => Ok(()),
            false => Err(damaged(self.first_offset(), "its checksum is wrong")),
        }
    }

    /// The offset after the batch, even if compaction has removed its last records.
    pub(super) fn next_offset(&self) -> i64 {
        self.first_offset().saturating_add(i64::from(self.field(at::LAST_DELTA).get_i32()) + 1)
    }

    pub(super) fn count(&self) -> i32 {
        self.field(at::COUNT).get_i32()
    }

    pub(crate) fn producer(&self) -> ProducerId {
        ProducerId { id: self.field(at::PRODUCER).get_i64(), epoch: self.field(at::PRODUCER_EPOCH).get_i16() }
    }

    pub(crate) fn is_transactional(&self) -> bool {
        self.0[at::FLAGS] & TRANSACTIONAL != 0
    }

    /// For a transaction marker, whether the transaction committed.
    pub(crate) fn outcome(&self) -> Result<Option<Outcome>> {
        if self.0[at::FLAGS] & CONTROL == 0 {
            return Ok(None);
        }
        let key = self.open(self.count())?.next().transpose()?.and_then(|marker| marker.key);
        Ok(match key.as_deref() {
            Some([_, _, 0, 0, ..]) => Some(Outcome::Abort),
            Some([_, _, 0, 1, ..]) => Some(Outcome::Commit),
            _ => None,
        })
    }

    /// Its records; a marker has none.
    pub(crate) fn records(&self) -> Result<Records> {
        self.open(if self.0[at::FLAGS] & CONTROL == 0 { self.count() } else { 0 })
    }

    fn open(&self, left: i32) -> Result<Records> {
        let (flags, offset) = (self.0[at::FLAGS], self.first_offset());
        let bytes = match Codec::ALL.get(usize::from(flags & CODEC)) {
            _ if left <= 0 => Bytes::new(),
            Some(Codec::None) => self.0.slice(HEADER..),
            Some(codec) => {
                codec.decompress(&self.0[HEADER..]).map_err(|e| damaged(offset, &e.to_string()))?.into()
            }
            None => return Err(damaged(offset, "its compression is not known")),
        };
        let appended_ms = (flags & APPEND_TIME != 0).then(|| self.field(at::MAX_TIME).get_i64());
        Ok(Records { bytes, left, offset, time_ms: self.field(at::FIRST_TIME).get_i64(), appended_ms })
    }

    fn first_offset(&self) -> i64 {
        self.field(0).get_i64()
    }

    fn field(&self, at: usize) -> &[u8] {
        &self.0[at..]
    }
}

/// The records of a batch that are not read yet.
#[derive(Debug, Default)]
pub(crate) struct Records {
    bytes: Bytes,
    left: i32,
    offset: i64,
    time_ms: i64,
    appended_ms: Option<i64>,
}

impl Records {
    fn read(&mut self) -> Option<Record> {
        let mut rest = &self.bytes[..];
        let mut body = field(&mut rest)??.get(1..)?;
        let time_ms = self.time_ms.wrapping_add(signed(&mut body)?);
        let record = Record {
            time_ms: self.appended_ms.unwrap_or(time_ms),
            offset: self.offset.checked_add(signed(&mut body)?)?,
            key: field(&mut body)?.map(|key| self.bytes.slice_ref(key)),
            value: field(&mut body)?.map(|value| self.bytes.slice_ref(value)),
            headers: if body == NO_HEADERS {
                Bytes::from_static(NO_HEADERS)
            } else {
                self.bytes.slice_ref(body)
            },
        };
        self.bytes.advance(self.bytes.len() - rest.len());
        Some(record)
    }
}

impl Iterator for Records {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.left <= 0 {
            return None;
        }
        let record = self.read();
        self.left = if record.is_some() { self.left - 1 } else { 0 };
        Some(record.ok_or_else(|| damaged(self.offset, "a record is truncated")))
    }
}

/// A batch that is being written.
pub(crate) struct Builder {
    bytes: Vec<u8>,
    count: i32,
    first_ms: i64,
    max_ms: i64,
}

impl Builder {
    pub(crate) fn with_capacity(capacity: usize) -> Self {
        let mut bytes = Vec::with_capacity(capacity);
        bytes.resize(HEADER, 0);
        Self { bytes, count: 0, first_ms: 0, max_ms: i64::MIN }
    }

    /// The size so far, an upper bound for the finished batch.
    pub(crate) fn size(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn memory(&self) -> usize {
        self.bytes.capacity()
    }

    pub(crate) fn push(&mut self, record: Content<'_>) {
        if self.count == 0 {
            self.first_ms = record.time_ms;
        }
        self.max_ms = self.max_ms.max(record.time_ms);
        let (time, offset, out) = (record.time_ms - self.first_ms, i64::from(self.count), &mut self.bytes);
        put_signed(out, (1 + signed_len(time) + signed_len(offset) + record.size()) as i64);
        out.push(0);
        put_signed(out, time);
        put_signed(out, offset);
        put_field(out, record.key);
        put_field(out, record.value);
        out.extend_from_slice(record.headers);
        self.count += 1;
    }

    /// The batch, still without what [`set_producer`] adds. It stays uncompressed where that is smaller.
    pub(crate) fn finish(self, codec: Codec) -> RawBatch {
        let mut bytes = self.bytes;
        if codec != Codec::None {
            let mut packed = vec![0; HEADER];
            if codec.compress(&bytes[HEADER..], &mut packed).is_ok() && packed.len() < bytes.len() {
                packed[at::FLAGS] = codec as u8;
                bytes = packed;
            }
        }
        // Memory accounting uses its length, so drop excess capacity.
        if bytes.capacity() / 2 > bytes.len() {
            bytes.shrink_to_fit();
        }
        let length = (bytes.len() - at::LEADER_EPOCH) as i32;
        set(&mut bytes, at::LENGTH, length.to_be_bytes());
        set(&mut bytes, at::LEADER_EPOCH, (-1_i32).to_be_bytes());
        set(&mut bytes, at::MAGIC, [2]);
        set(&mut bytes, at::LAST_DELTA, (self.count - 1).to_be_bytes());
        set(&mut bytes, at::FIRST_TIME, self.first_ms.to_be_bytes());
        set(&mut bytes, at::MAX_TIME, self.max_ms.to_be_bytes());
        set(&mut bytes, at::COUNT, self.count.to_be_bytes());
        RawBatch(bytes.into())
    }
}

/// Writes the producer's identity and the checksum into a batch.
pub(super) fn set_producer(
    batch: &mut [u8],
    ProducerId { id, epoch }: ProducerId,
    sequence: i32,
    transactional: bool,
) {
    batch[at::FLAGS] |= if transactional { TRANSACTIONAL } else { 0 };
    set(batch, at::PRODUCER, id.to_be_bytes());
    set(batch, at::PRODUCER_EPOCH, epoch.to_be_bytes());
    set(batch, at::SEQUENCE, if id < 0 { -1 } else { sequence }.to_be_bytes());
    let sum = crc32c(&batch[at::ATTRIBUTES..]);
    set(batch, at::CRC, sum.to_be_bytes());
}

/// Appends a key, a value or a part of a header with its length.
pub(crate) fn put_field(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    put_signed(out, bytes.map_or(-1, |bytes| bytes.len() as i64));
    out.extend_from_slice(bytes.unwrap_or_default());
}

fn field<'a>(bytes: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match usize::try_from(signed(bytes)?) {
        Ok(length) => bytes.split_off(..length).map(Some),
        Err(_) => Some(None),
    }
}

fn set<const N: usize>(batch: &mut [u8], at: usize, value: [u8; N]) {
    batch[at..at + N].copy_from_slice(&value);
}

fn damaged(offset: i64, why: &str) -> Error {
    Error::corrupt(codes::KAFKA_BATCH, format!("a record batch cannot be read: {why}"))
        .at_position(format_args!("offset {offset}"))
        .help("let another replica lead the partition, or delete the records up to there and set `onDataLoss: continue`")
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::option::of;
    use proptest::prelude::*;

    use super::*;

    fn records() -> impl Strategy<Value = Vec<Record>> {
        let bytes = || of(vec(0_u8..3, 0..200).prop_map(Bytes::from));
        let record = |((time_ms, key, value), offset)| Record {
            offset,
            time_ms,
            key,
            value,
            headers: NO_HEADERS.into(),
        };
        vec((0_i64..1 << 42, bytes(), bytes()), 1..10)
            .prop_map(move |all| all.into_iter().zip(0..).map(record).collect())
    }

    fn written(records: &[Record], codec: Codec) -> Vec<u8> {
        let mut builder = Builder::with_capacity(0);
        records.iter().for_each(|record| builder.push(record.content()));
        let mut bytes = builder.finish(codec).0.to_vec();
        set_producer(&mut bytes, ProducerId { id: 7, epoch: 1 }, 0, true);
        bytes
    }

    proptest! {
        #[test]
        fn records_are_read_as_they_were_written(records in records(), codec in 0_usize..5) {
            let mut bytes = Bytes::from(written(&records, Codec::ALL[codec]));
            prop_assert!(RawBatch::split(&mut bytes.slice(..bytes.len() - 1)).unwrap().is_none());
            let batch = RawBatch::split(&mut bytes).unwrap().unwrap();
            batch.verify().unwrap();
            prop_assert_eq!(written(&records[..1], Codec::None).len(), records[0].content().size_alone());
            prop_assert_eq!(batch.records().unwrap().collect::<Result<Vec<_>>>().unwrap(), records);
        }

        #[test]
        fn damage_is_found_and_never_a_panic(records in records(), place: usize, bits in 1_u8..) {
            let mut bytes = written(&records, Codec::None);
            let place = at::CRC + place % (bytes.len() - at::CRC);
            bytes[place] ^= bits;
            let batch = RawBatch::split(&mut bytes.into()).unwrap().unwrap();
            prop_assert!(batch.verify().is_err());
            batch.records().into_iter().flatten().for_each(drop);
        }
    }
}
