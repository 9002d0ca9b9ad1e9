//! Compression of record batches.

use conveyor_connector_sdk::settings::Settings;
use std::io::{self, Read, Write};

/// Maximum decompressed size of a batch.
const MAX_BYTES: usize = 256 << 20;
/// The magic of Java's Snappy stream format; two version numbers follow.
const XERIAL: &[u8] = b"\x82SNAPPY\0";

/// A compression codec, with its number in a batch's attributes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings)]
pub(crate) enum Codec {
    None = 0,
    Gzip = 1,
    Snappy = 2,
    Lz4 = 3,
    Zstd = 4,
}

impl Codec {
    /// All codecs, indexed by number.
    pub(super) const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    /// Appends the compressed bytes.
    pub(super) fn compress(self, plain: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
        match self {
            Self::None => out.write_all(plain),
            Self::Gzip => {
                let mut encoder = flate2::write::GzEncoder::new(out, flate2::Compression::default());
                encoder.write_all(plain)?;
                encoder.try_finish()
            }
            Self::Snappy => out.write_all(&snap::raw::Encoder::new().compress_vec(plain)?),
            Self::Lz4 => {
                let frame = lz4_flex::frame::FrameInfo::new().block_size(lz4_flex::frame::BlockSize::Max64KB);
                let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(frame, out);
                encoder.write_all(plain)?;
                Ok(encoder.try_finish()?)
            }
            Self::Zstd => out.write_all(&zstd::bulk::compress(plain, zstd::DEFAULT_COMPRESSION_LEVEL)?),
        }
    }

    pub(super) fn decompress(self, packed: &[u8]) -> io::Result<Vec<u8>> {
        let reader: Box<dyn Read> = match self {
            Self::None => Box::new(packed),
            Self::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(packed)),
            Self::Snappy => return snappy(packed),
            Self::Lz4 => Box::new(lz4_flex::frame::FrameDecoder::new(packed)),
            Self::Zstd => Box::new(zstd::Decoder::with_buffer(packed)?),
        };
        let mut plain = Vec::with_capacity(packed.len() * 2);
        within(reader.take(MAX_BYTES as u64 + 1).read_to_end(&mut plain)?)?;
        Ok(plain)
    }
}

fn within(bytes: usize) -> io::Result<usize> {
    match bytes {
        ..=MAX_BYTES => Ok(bytes),
        _ => {
            Err(io::Error::other(format!("it has more than {} MiB when it is decompressed", MAX_BYTES >> 20)))
        }
    }
}

/// One block as librdkafka writes it, or Java's stream of blocks.
fn snappy(packed: &[u8]) -> io::Result<Vec<u8>> {
    let mut plain = Vec::new();
    let mut add = |block: &[u8]| -> io::Result<usize> {
        let at = plain.len();
        plain.resize(within(at + snap::raw::decompress_len(block)?)?, 0);
        Ok(snap::raw::Decoder::new().decompress(block, &mut plain[at..])?)
    };
    let Some(mut rest) = packed.strip_prefix(XERIAL).and_then(|rest| rest.get(8..)) else {
        add(packed)?;
        return Ok(plain);
    };
    while let Some((length, behind)) = rest.split_first_chunk() {
        let (block, behind) = behind
            .split_at_checked(u32::from_be_bytes(*length) as usize)
            .ok_or(io::ErrorKind::UnexpectedEof)?;
        add(block)?;
        rest = behind;
    }
    Ok(plain)
}
