//! The subset of Thrift's compact protocol that Parquet uses.

use conveyor_formats::varint;

/// Maximum nesting of a skipped value.
const MAX_DEPTH: u32 = 8;

/// The bytes that remain to be read. Methods return `None` for invalid ones.
pub(super) struct Thrift<'a>(pub(super) &'a [u8]);

impl Thrift<'_> {
    /// The next field's number and type; type 0 ends a structure.
    pub(super) fn field(&mut self, before: i64) -> Option<(i64, u8)> {
        let head = self.byte()?;
        let kind = head & 0x0f;
        match head >> 4 {
            _ if head == 0 => Some((before, 0)),
            0 => Some((self.long()?, kind)),
            delta => Some((before.checked_add(delta.into())?, kind)),
        }
    }

    pub(super) fn skip(&mut self, kind: u8, depth: u32) -> Option<()> {
        match kind {
            // Booleans are encoded in the field type.
            1 | 2 => {}
            3 => self.take(1)?,
            4..=6 => self.long().map(drop)?,
            7 => self.take(8)?,
            8 => {
                let length = varint::unsigned(&mut self.0)?;
                self.take(length)?;
            }
            9 | 10 if depth < MAX_DEPTH => {
                let (count, kind) = self.list()?;
                for _ in 0..count {
                    // In a list, unlike in a structure, a boolean is a byte of its own.
                    if kind <= 2 { self.take(1)? } else { self.skip(kind, depth + 1)? }
                }
            }
            12 if depth < MAX_DEPTH => {
                let mut id = 0;
                loop {
                    let (next, kind) = self.field(id)?;
                    if kind == 0 {
                        break;
                    }
                    self.skip(kind, depth + 1)?;
                    id = next;
                }
            }
            _ => return None,
        }
        Some(())
    }

    /// The length of a list and the type of its items.
    pub(super) fn list(&mut self) -> Option<(u64, u8)> {
        let head = self.byte()?;
        Some((
            if head >> 4 == 15 { varint::unsigned(&mut self.0)? } else { u64::from(head >> 4) },
            head & 0x0f,
        ))
    }

    fn byte(&mut self) -> Option<u8> {
        let (first, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(*first)
    }

    fn take(&mut self, count: u64) -> Option<()> {
        self.0 = self.0.get(usize::try_from(count).ok()?..)?;
        Some(())
    }

    pub(super) fn long(&mut self) -> Option<i64> {
        varint::signed(&mut self.0)
    }
}
