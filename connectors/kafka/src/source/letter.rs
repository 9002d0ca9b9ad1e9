//! Encodes records as dead letters, and decodes them for replay.
//!
//! A dead letter is the record's value. If columns need more than that, it is prefixed with one line:
//! `kafka/1 ` and a JSON object with the rest of the record, key and headers in base64.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use conveyor_model::Result;
use conveyor_model::source::{Reread, Rereader};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::rows::Rows;
use crate::wire::batch::Record;

const MARK: &[u8] = b"kafka/1 ";

#[derive(Serialize, Deserialize)]
struct Head {
    offset: i64,
    timestamp: i64,
    key: Option<String>,
    headers: String,
    tombstone: bool,
}

pub(super) fn write(record: &Record, whole: bool) -> Vec<u8> {
    let value = record.value.as_deref().unwrap_or_default();
    if !whole && !value.starts_with(MARK) {
        return value.to_vec();
    }
    let head = Head {
        offset: record.offset,
        timestamp: record.time_ms,
        key: record.key.as_ref().map(|key| STANDARD.encode(key)),
        headers: STANDARD.encode(&record.headers),
        tombstone: record.value.is_none(),
    };
    [MARK, &serde_json::to_vec(&head).expect("numbers and text are JSON"), b"\n", value].concat()
}

pub(super) fn read(letter: &Bytes) -> Record {
    let whole = || {
        let end = memchr::memchr(b'\n', letter)?;
        let head: Head = serde_json::from_slice(letter[..end].strip_prefix(MARK)?).ok()?;
        Some(Record {
            offset: head.offset,
            time_ms: head.timestamp,
            key: head.key.map(|key| STANDARD.decode(key)).transpose().ok()?.map(Bytes::from),
            value: (!head.tombstone).then(|| letter.slice(end + 1..)),
            headers: STANDARD.decode(head.headers).ok()?.into(),
        })
    };
    whole().unwrap_or_else(|| Record {
        offset: -1,
        time_ms: -1,
        value: Some(letter.clone()),
        ..Record::default()
    })
}

/// Decodes the dead letters of one split.
pub(super) struct Letters {
    pub(super) rows: Arc<Mutex<Rows>>,
    pub(super) split: String,
}

impl Rereader for Letters {
    fn reread(&mut self, letter: &Bytes) -> Result<Reread> {
        let (records, rows, split) = ([read(letter)], &mut *self.rows.lock(), &self.split);
        if rows.needs_schemas(split, &records) {
            conveyor_codecs::fetch_blocking(rows.fetch_schemas(split, &records))?;
        }
        let piece = rows.decode(split, &records)?;
        Ok(Reread {
            rows: piece.rows,
            rejected: piece.rejected.into_iter().map(|bad| (bad.error, letter.clone())).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_letter_has_the_whole_record_in_a_form_that_stays() {
        let record = Record {
            offset: 3,
            time_ms: 5,
            key: Some("k".into()),
            value: Some("a\nb".into()),
            headers: "\0".into(),
        };
        let letter = Bytes::from(write(&record, true));
        assert_eq!(
            letter,
            "kafka/1 {\"offset\":3,\"timestamp\":5,\"key\":\"aw==\",\"headers\":\"AA==\",\"tombstone\":false}\na\nb"
        );
        assert_eq!(read(&letter), record);
        assert_eq!(write(&record, false), b"a\nb");
        let looks_like_one = Record { value: Some(letter), ..record };
        assert_eq!(read(&write(&looks_like_one, false).into()), looks_like_one);
    }
}
