//! Decodes Arrow IPC bodies. Declared sizes are checked before the decoder allocates them.

use arrow::array::RecordBatch;
use arrow_ipc::reader::StreamReader;
use conveyor_formats::guard::guarded;
use conveyor_formats::ipc::decompressed;
use conveyor_model::{Error, Result};

use super::body::too_large;
use crate::codes;

/// Passes each batch of a stream or file to `take`. Buffers may decompress to `limit` bytes in total.
/// Fails with `BadInput` if the body is damaged or too large, and what `take` returns.
pub(super) fn read(body: &[u8], limit: usize, mut take: impl FnMut(RecordBatch) -> Result<()>) -> Result<()> {
    // A file is a stream between its padded magic and a footer.
    let stream = match body.strip_prefix(b"ARROW1") {
        Some(rest) => &rest[rest.iter().take_while(|byte| **byte == 0).count()..],
        None => body,
    };
    guarded("the body", || {
        if check(stream, limit)? > 0 && stream.len() == body.len() {
            return Err(damaged()
                .because("there is data after the end of the stream")
                .help("send one stream per request"));
        }
        let mut reader = StreamReader::try_new(stream, None).map_err(|e| damaged().because(e))?;
        reader.try_for_each(|batch| take(batch.map_err(|e| damaged().because(e))?))
    })
}

/// Returns the number of bytes after the end-of-stream marker.
fn check(mut rest: &[u8], limit: usize) -> Result<usize> {
    let mut left = limit as u64;
    while !rest.is_empty() {
        let (length, after) =
            rest.strip_prefix(&[0xff; 4]).unwrap_or(rest).split_first_chunk().ok_or_else(damaged)?;
        let (head, after) =
            after.split_at_checked(u32::from_le_bytes(*length) as usize).ok_or_else(damaged)?;
        if head.is_empty() {
            return Ok(after.len());
        }
        let message = arrow_ipc::root_as_message(head).map_err(|_| damaged())?;
        if message.header_as_schema().is_some_and(|schema| !schema.endianness().equals_to_target_endianness())
        {
            return Err(damaged().because("it has a different byte order").help("send it little-endian"));
        }
        let length = usize::try_from(message.bodyLength()).map_err(|_| damaged())?;
        let (buffers, after) = after.split_at_checked(length).ok_or_else(damaged)?;
        let size = decompressed(&message, buffers, left).ok_or_else(damaged)?;
        left = left.checked_sub(size).ok_or_else(|| too_large(limit))?;
        rest = after;
    }
    Ok(0)
}

fn damaged() -> Error {
    Error::bad_input(codes::HTTP_BODY, "the body is not a complete Arrow IPC stream or file")
        .help("check `Content-Type`, or the setting `format`")
}
