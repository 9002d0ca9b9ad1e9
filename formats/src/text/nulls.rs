//! The length of a column and its nulls. Unlike with a bitmap, a value costs only an increment.

use arrow::array::BooleanBufferBuilder;
use arrow::buffer::NullBuffer;

#[derive(Debug, Default)]
pub(super) struct Nulls {
    pub(super) len: usize,
    /// The rows that are null, in order. An input has fewer than 2^31 values.
    rows: Vec<u32>,
}

impl Nulls {
    #[inline]
    pub(super) fn append_null(&mut self) {
        self.rows.push(self.len as u32);
        self.len += 1;
    }

    pub(super) fn truncate(&mut self, len: usize) {
        self.len = self.len.min(len);
        while self.rows.pop_if(|row| *row as usize >= len).is_some() {}
    }

    /// The bitmap, unless there is no null. It is empty again.
    pub(super) fn finish(&mut self) -> Option<NullBuffer> {
        let Self { len, rows } = std::mem::take(self);
        (!rows.is_empty()).then(|| {
            let mut valid = BooleanBufferBuilder::new(len);
            valid.append_n(len, true);
            rows.into_iter().for_each(|row| valid.set_bit(row as usize, false));
            NullBuffer::new(valid.finish())
        })
    }
}
