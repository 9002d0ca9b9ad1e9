//! Bodies of Arrow IPC. What their messages claim to hold is checked before the decoder allocates it.

use std::io::Read as _;

use arrow::array::RecordBatch;
use arrow_ipc::reader::StreamReader;
use arrow_ipc::{CompressionType, Message};
use conveyor_model::{Error, Result};

use super::body::too_large;
use crate::file::guarded;

/// Hands the batches of a stream or a file to `take`. Compressed buffers may hold `limit` bytes in all.
///
/// # Errors
/// `BadInput` if the body is damaged or too large, and what `take` returns.
pub(super) fn read(body: &[u8], limit: usize, mut take: impl FnMut(RecordBatch) -> Result<()>) -> Result<()> {
    // A file is a stream between its padded magic and a footer.
    let stream = match body.strip_prefix(b"ARROW1") {
        Some(rest) => &rest[rest.iter().take_while(|byte| **byte == 0).count()..],
        None => body,
    };
    guarded("the body", || {
        check(stream, limit)?;
        let mut reader = StreamReader::try_new(stream, None).map_err(|e| damaged().because(e))?;
        reader.try_for_each(|batch| take(batch.map_err(|e| damaged().because(e))?))
    })
}

fn check(mut rest: &[u8], limit: usize) -> Result<()> {
    let mut left = limit as u64;
    while !rest.is_empty() {
        let (length, after) =
            rest.strip_prefix(&[0xff; 4]).unwrap_or(rest).split_first_chunk().ok_or_else(damaged)?;
        let (head, after) =
            after.split_at_checked(u32::from_le_bytes(*length) as usize).ok_or_else(damaged)?;
        if head.is_empty() {
            break;
        }
        let message = arrow_ipc::root_as_message(head).map_err(|_| damaged())?;
        let length = usize::try_from(message.bodyLength()).map_err(|_| damaged())?;
        let (buffers, after) = after.split_at_checked(length).ok_or_else(damaged)?;
        let size = decompressed(&message, buffers, left).ok_or_else(damaged)?;
        left = left.checked_sub(size).ok_or_else(|| too_large(limit))?;
        rest = after;
    }
    Ok(())
}

/// Bytes in the compressed buffers of a message, counted until they are over `most`; `None` if one is damaged.
fn decompressed(message: &Message<'_>, buffers: &[u8], most: u64) -> Option<u64> {
    let batch = message.header_as_record_batch().or_else(|| message.header_as_dictionary_batch()?.data());
    let Some((batch, codec)) = batch.and_then(|batch| Some((batch, batch.compression()?.codec()))) else {
        return Some(0);
    };
    let mut total = 0_u64;
    for buffer in batch.buffers().iter().flatten().filter(|buffer| buffer.length() != 0) {
        let (offset, length) =
            (usize::try_from(buffer.offset()).ok()?, usize::try_from(buffer.length()).ok()?);
        let (declared, bytes) = buffers.get(offset..)?.get(..length)?.split_first_chunk()?;
        // -1 stands for "not compressed".
        let declared = u64::try_from(i64::from_le_bytes(*declared)).unwrap_or(0);
        total = total.saturating_add(declared);
        if total > most {
            break;
        }
        // The library reads an LZ4 frame to its end, whatever was declared.
        if codec == CompressionType::LZ4_FRAME && declared > 0 {
            let mut frame = lz4_flex::frame::FrameDecoder::new(bytes).take(declared + 1);
            std::io::copy(&mut frame, &mut std::io::sink()).ok().filter(|size| *size == declared)?;
        }
    }
    Some(total)
}

fn damaged() -> Error {
    Error::bad_input("http-body", "the body is not a whole Arrow IPC stream or file")
        .help("check `Content-Type`, or the setting `format`")
}
