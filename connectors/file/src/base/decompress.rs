//! Streaming decompression in bounded memory, whatever the file declares, with an output limit.

use std::io::{BufReader, Read};
use std::sync::Arc;

use bytes::Bytes;
use conveyor_formats::guard::corrupt;
use conveyor_model::{Error, Result};

use super::blocking::{Blocking, ChunkRead, Emitter};
use super::chunks::Chunks;
use super::listing::SourceFile;
use super::transcode::{Transcoder, Transcoding};
use crate::codes;

/// Bytes of one decompressed piece. Samples consist of whole pieces, so another size would change inferred types.
const PIECE: usize = 1 << 20;
/// The longest incomplete line that [`decompress_lines`] moves to the next piece.
const CARRIED: usize = 64 << 10;
/// Output size from which the ratio limit applies: a few kilobytes of spaces harmlessly compress 1000:1.
const RATIO_FROM: u64 = 64 << 20;
/// Maximum zstd window size, as a power of two: 128 MiB, the default of `zstd -d`.
const ZSTD_WINDOW_LOG: u32 = 27;
/// Maximum memory of the xz decoder; `xz -9` needs half of it.
const XZ_KIB: u32 = 128 << 10;

/// A file's compression codec.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Packing {
    /// Not at all.
    None,
    /// gzip, one or more members.
    Gzip,
    /// zstd, one or more frames.
    Zstd,
    /// xz, only for reading.
    Xz,
    /// bzip2, only for reading.
    Bzip2,
}

/// What has to be done to a text file before its lines can be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Compression {
    /// Nothing.
    None,
    /// Decompress with gzip.
    Gzip,
    /// Decompress with zstd.
    Zstd,
    /// Decompress with xz.
    Xz,
    /// Decompress with bzip2.
    Bzip2,
    /// Decompress, then transcode.
    Recoded(Transcoding),
}

impl Compression {
    /// The file's compression codec.
    pub(crate) fn packed(self) -> Packing {
        match self {
            Compression::None => Packing::None,
            Compression::Gzip => Packing::Gzip,
            Compression::Zstd => Packing::Zstd,
            Compression::Xz => Packing::Xz,
            Compression::Bzip2 => Packing::Bzip2,
            Compression::Recoded(recode) => recode.packed,
        }
    }
}

/// Limits on a file's decompressed size.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// Maximum total bytes.
    pub(crate) bytes: u64,
    /// Maximum expansion ratio, applied after the first 64 MiB.
    pub(crate) ratio: u64,
}

/// Starts to decompress a file from its beginning.
pub(crate) fn decompress(file: &Arc<SourceFile>, how: Compression, limits: Limits) -> Blocking<Bytes> {
    start(file, how, limits, 0)
}

/// Like [`decompress`], but most pieces end with a line. A reader would copy a whole piece to complete one.
pub(crate) fn decompress_lines(file: &Arc<SourceFile>, how: Compression, limits: Limits) -> Blocking<Bytes> {
    start(file, how, limits, CARRIED)
}

fn start(file: &Arc<SourceFile>, how: Compression, limits: Limits, most_carried: usize) -> Blocking<Bytes> {
    let chunks = Chunks::new(file.clone(), 0, file.size, file.size, false);
    let (url, size) = (file.url.clone(), file.size);
    Blocking::spawn(file.url.clone(), chunks, move |reader, out| {
        // Kept outside the decoder, so that the store's error can be retrieved afterwards.
        let mut reader = reader;
        let recoder = match how {
            Compression::Recoded(recode) => Some(recode.start()),
            _ => None,
        };
        let pump = Pump { url: &url, size, limits, most_carried, recoder, out };
        let end = match how.packed() {
            Packing::None => pump.all(&mut reader),
            Packing::Gzip => pump.all(&mut flate2::read::MultiGzDecoder::new(&mut reader)),
            Packing::Zstd => zstd(&mut reader, pump),
            Packing::Xz => {
                pump.all(&mut lzma_rust2::XzReader::new_mem_limit(BufReader::new(&mut reader), true, XZ_KIB))
            }
            Packing::Bzip2 => pump.all(&mut bzip2::read::MultiBzDecoder::new(&mut reader)),
        };
        if let Err(e) = end {
            out.send(Err(reader.take_error().unwrap_or(e)));
        }
    })
}

fn zstd(reader: &mut ChunkRead, pump: Pump) -> Result<()> {
    let url = pump.url;
    let broken = |e| corrupt(url, "the zstd stream cannot be read").because(e);
    let mut decoder = zstd::stream::read::Decoder::with_buffer(BufReader::with_capacity(128 << 10, reader))
        .map_err(broken)?;
    decoder.window_log_max(ZSTD_WINDOW_LOG).map_err(broken)?;
    pump.all(&mut decoder)
}

/// Forwards decompressed output in pieces.
struct Pump<'a> {
    url: &'a str,
    /// Bytes of the file.
    size: u64,
    limits: Limits,
    most_carried: usize,
    recoder: Option<Transcoder>,
    out: &'a Emitter<Bytes>,
}

impl Pump<'_> {
    fn all(mut self, from: &mut impl Read) -> Result<()> {
        let mut sum = Total::new(self.size);
        let mut total: u64 = 0;
        let mut carried = Vec::new();
        loop {
            let (mut piece, before) = (vec![0; PIECE], carried.len());
            piece[..before].copy_from_slice(&std::mem::take(&mut carried));
            let (filled, failed) = fill(from, &mut piece[before..]);
            total += filled as u64;
            // Output from before the corruption is valid.
            piece.truncate(before + filled);
            let last = piece.len() < PIECE && failed.is_none();
            if piece.len() == PIECE
                && let Some(end) = memchr::memrchr(b'\n', &piece[PIECE - self.most_carried..])
            {
                carried = piece.split_off(PIECE - self.most_carried + end + 1);
            }
            if let Some(recoder) = &mut self.recoder {
                piece = recoder.push(piece, last);
            }
            if !piece.is_empty() && !self.out.send(Ok(Bytes::from(piece))) {
                return Ok(());
            }
            if let Some(e) = failed {
                return Err(corrupt(self.url, "the compressed data is damaged or truncated")
                    .because(e)
                    .at_position(format!("byte {total} of the decompressed data")));
            }
            if last {
                return Ok(());
            }
            sum.add(filled as u64, self.limits, self.url)?;
        }
    }
}

/// Reads until the piece is full, the end or an error.
fn fill(from: &mut impl Read, piece: &mut [u8]) -> (usize, Option<std::io::Error>) {
    let mut filled = 0;
    while filled < piece.len() {
        match from.read(&mut piece[filled..]) {
            Ok(0) => break,
            Ok(n) => filled += n,
            Err(e) if e.kind() == std::io::ErrorKind::Interrupted => {}
            Err(e) => return (filled, Some(e)),
        }
    }
    (filled, None)
}

/// Counts the bytes decompressed from a file.
pub(crate) struct Total {
    compressed: u64,
    out: u64,
}

impl Total {
    /// Starts counting for a file of this compressed size.
    pub(crate) fn new(compressed: u64) -> Self {
        Self { compressed, out: 0 }
    }

    /// Adds decompressed bytes.
    ///
    /// # Errors
    /// `decompression-limit` beyond the limits.
    pub(crate) fn add(&mut self, bytes: u64, limits: Limits, url: &str) -> Result<()> {
        self.out += bytes;
        let ratio = self.out / self.compressed.max(1);
        match self.out > limits.bytes || (self.out > RATIO_FROM && ratio > limits.ratio) {
            true => Err(bomb(url, self.compressed, self.out)),
            false => Ok(()),
        }
    }
}

fn bomb(url: &str, size: u64, total: u64) -> Error {
    Error::bad_input(
        codes::DECOMPRESSION_LIMIT,
        format!(
            "{size} compressed bytes expanded to more than {total}: the file may be a decompression bomb"
        ),
    )
    .in_split(url)
    .help("if the file is valid, raise `decompressedLimit` or `maxRatio`")
}
