//! Logical replication messages: `pgoutput` version 1, with values as text.

use bytes::{Buf, Bytes, TryGetError};
use conveyor_model::{Error, Result};

use crate::fault::malformed;
use crate::sql::{TableName, joined};
use crate::types::{MILLENNIUM_US, Type};

/// A value of a row.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Cell {
    Null,
    /// A TOASTed value that an update did not change, which the server does not send.
    Unchanged,
    Text(Bytes),
    /// Text that is not UTF-8, with its invalid bytes as `\xNN`.
    Invalid(Box<str>),
}

impl Cell {
    /// Its text, if it has one. [`parse`] has checked that it is UTF-8.
    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Self::Text(bytes) => simdutf8::basic::from_utf8(bytes).ok(),
            Self::Invalid(text) => Some(text),
            _ => None,
        }
    }
}

/// A transaction that has committed.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Transaction {
    /// Where its commit record begins.
    pub(super) lsn: u64,
    pub(super) time_us: i64,
    pub(super) xid: u32,
}

/// A column as described in the WAL.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Attribute {
    pub(super) name: String,
    pub(super) kind: Type,
}

/// A message from the server.
#[derive(Debug, PartialEq)]
pub(super) enum Message {
    /// The server has read its WAL up to this LSN.
    Keepalive(u64),
    Begin(Transaction),
    /// A commit, with the end of its record.
    Commit(u64),
    /// The columns of the following changes. `key` lists those that identify a row, unless all do.
    Relation {
        oid: u32,
        /// The table's name at that LSN.
        name: TableName,
        columns: Vec<Attribute>,
        key: Option<Vec<usize>>,
    },
    /// `tag` is `I`, `U` or `D`. An update has an old row only if its key has changed or the replica identity is full.
    Row {
        tag: u8,
        oid: u32,
        old: Option<Vec<Cell>>,
        new: Option<Vec<Cell>>,
    },
    Truncate(Vec<u32>),
    /// Origins and names of types.
    Other,
}

/// A message is truncated, or has a part unknown to the protocol.
struct Broken;

impl From<TryGetError> for Broken {
    fn from(_: TryGetError) -> Self {
        Self
    }
}

/// Reads the content of a `CopyData` message.
pub(super) fn parse(mut data: Bytes) -> Result<Message, Error> {
    message(&mut data).map_err(|Broken| malformed("a logical replication message is malformed"))
}

fn message(data: &mut Bytes) -> Result<Message, Broken> {
    match data.try_get_u8()? {
        b'k' => return Ok(Message::Keepalive(data.try_get_u64()?)),
        // Skip two LSNs and the send time.
        b'w' => data.try_copy_to_slice(&mut [0; 24])?,
        _ => return Err(Broken),
    }
    Ok(match data.try_get_u8()? {
        b'B' => Message::Begin(Transaction {
            lsn: data.try_get_u64()?,
            time_us: data.try_get_i64()?.saturating_add(MILLENNIUM_US),
            xid: data.try_get_u32()?,
        }),
        b'C' => {
            let (_flags, _lsn) = (data.try_get_u8()?, data.try_get_u64()?);
            Message::Commit(data.try_get_u64()?)
        }
        b'R' => relation(data)?,
        tag @ (b'I' | b'U' | b'D') => {
            let (oid, mut old, mut new) = (data.try_get_u32()?, None, None);
            while let Ok(which) = data.try_get_u8() {
                *(if which == b'N' { &mut new } else { &mut old }) = Some(row(data)?);
            }
            Message::Row { tag, oid, old, new }
        }
        b'T' => {
            let (count, _options) = (data.try_get_u32()?, data.try_get_u8()?);
            Message::Truncate((0..count).map(|_| data.try_get_u32()).collect::<Result<_, _>>()?)
        }
        b'O' | b'Y' => Message::Other,
        _ => return Err(Broken),
    })
}

fn relation(data: &mut Bytes) -> Result<Message, Broken> {
    let (oid, schema, table, identity) = (data.try_get_u32()?, name(data)?, name(data)?, data.try_get_u8()?);
    let (mut columns, mut key) = (Vec::new(), Vec::new());
    for number in 0..usize::from(data.try_get_u16()?) {
        if data.try_get_u8()? & 1 == 1 {
            key.push(number);
        }
        columns.push(Attribute {
            name: name(data)?,
            kind: Type { oid: data.try_get_u32()?, modifier: data.try_get_i32()? },
        });
    }
    Ok(Message::Relation {
        oid,
        name: TableName { schema, name: table },
        columns,
        key: (identity != b'f').then_some(key),
    })
}

fn name(data: &mut Bytes) -> Result<String, Broken> {
    let length = memchr::memchr(0, data).ok_or(Broken)?;
    Ok(String::from_utf8_lossy(&data.split_to(length + 1)[..length]).into_owned())
}

fn row(data: &mut Bytes) -> Result<Vec<Cell>, Broken> {
    let width = usize::from(data.try_get_u16()?);
    let mut cells = Vec::with_capacity(width);
    for _ in 0..width {
        cells.push(match data.try_get_u8()? {
            b'n' => Cell::Null,
            b'u' => Cell::Unchanged,
            b't' => {
                let length = data.try_get_u32()? as usize;
                let is_valid = simdutf8::basic::from_utf8(data.get(..length).ok_or(Broken)?).is_ok();
                let bytes = data.split_to(length);
                if is_valid { Cell::Text(bytes) } else { Cell::Invalid(escaped(&bytes).into()) }
            }
            _ => return Err(Broken),
        });
    }
    Ok(cells)
}

fn escaped(bytes: &[u8]) -> String {
    joined(
        bytes.utf8_chunks().map(|chunk| format!("{}{}", chunk.valid(), chunk.invalid().escape_ascii())),
        "",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_is_read_and_a_cut_one_is_an_error() {
        let data = Bytes::from([&b"w"[..], &[0; 24], b"U\0\0\0\x07N\0\x03t\0\0\0\x0242un"].concat());
        let new = Some(vec![Cell::Text("42".into()), Cell::Unchanged, Cell::Null]);
        assert_eq!(parse(data.clone()).unwrap(), Message::Row { tag: b'U', oid: 7, old: None, new });
        assert!((31..data.len()).all(|length| parse(data.slice(..length)).is_err()));
    }
}
