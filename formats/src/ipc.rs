//! Arrow IPC: the decompressed size of a message, checked before the decoder allocates it.

use std::io::Read as _;

/// Decompressed size of a message's buffers, counted until it exceeds `most`; `None` if one is corrupt.
pub fn decompressed(message: &arrow::ipc::Message<'_>, buffers: &[u8], most: u64) -> Option<u64> {
    let batch = message.header_as_record_batch().or_else(|| message.header_as_dictionary_batch()?.data());
    let Some((batch, codec)) = batch.and_then(|batch| Some((batch, batch.compression()?.codec()))) else {
        return Some(0);
    };
    let mut total = 0_u64;
    for buffer in batch.buffers().iter().flatten().filter(|buffer| buffer.length() != 0) {
        let (offset, length) =
            (usize::try_from(buffer.offset()).ok()?, usize::try_from(buffer.length()).ok()?);
        let (declared, bytes) = buffers.get(offset..)?.get(..length)?.split_first_chunk()?;
        // -1 means "not compressed".
        let declared = u64::try_from(i64::from_le_bytes(*declared)).unwrap_or(0);
        total = total.saturating_add(declared);
        if total > most {
            break;
        }
        // The library reads an LZ4 frame to its end, whatever was declared.
        if codec == arrow::ipc::CompressionType::LZ4_FRAME && declared > 0 {
            let mut frame = lz4_flex::frame::FrameDecoder::new(bytes).take(declared + 1);
            std::io::copy(&mut frame, &mut std::io::sink()).ok().filter(|size| *size == declared)?;
        }
    }
    Some(total)
}
