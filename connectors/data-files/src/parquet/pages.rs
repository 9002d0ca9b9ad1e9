//! Validates Parquet page headers before decompression: the decoder allocates whatever a header declares, and
//! inflates gzip without a limit.

use std::io::Read;

use super::PAGE_BYTES;
use super::thrift::Thrift;

/// Maximum expansion ratio of deflate.
const DEFLATE_RATIO: u64 = 1032;

/// The sizes that a page's header gives.
#[derive(Debug, Default, PartialEq)]
struct Page {
    uncompressed: Option<i64>,
    compressed: Option<i64>,
}

/// Checks the pages in `bytes`, which start at a header. Unparsable ones are left for the decoder to report.
///
/// # Errors
/// The decompressed size of a page that exceeds [`PAGE_BYTES`].
pub fn check(bytes: &[u8], gzip: bool) -> Result<(), u64> {
    check_up_to(PAGE_BYTES, bytes, gzip)
}

fn check_up_to(most: u64, mut bytes: &[u8], gzip: bool) -> Result<(), u64> {
    while !bytes.is_empty() {
        let mut header = Thrift(bytes);
        let Some(page) = header.page() else { return Ok(()) };
        let (Some(uncompressed), Some(compressed)) = (page.uncompressed, page.compressed) else {
            return Ok(());
        };
        let body = header.0;
        let length = usize::try_from(compressed).unwrap_or(usize::MAX).min(body.len());
        let (body, rest) = body.split_at(length);
        let claimed = u64::try_from(uncompressed).unwrap_or(0);
        if claimed > most {
            return Err(claimed);
        }
        // A small page cannot become too large whatever it holds.
        if gzip && body.len() as u64 * DEFLATE_RATIO > most {
            let decoder = flate2::read::MultiGzDecoder::new(body);
            let unpacked = std::io::copy(&mut decoder.take(most + 1), &mut std::io::sink());
            if let Some(unpacked) = unpacked.ok().filter(|unpacked| *unpacked > most) {
                return Err(unpacked);
            }
        }
        bytes = rest;
    }
    Ok(())
}

impl Thrift<'_> {
    fn page(&mut self) -> Option<Page> {
        let mut page = Page::default();
        let mut id = 0;
        loop {
            let (next, kind) = self.field(id)?;
            match (next, kind) {
                (_, 0) => return Some(page),
                (2, 5) => page.uncompressed = Some(self.long()?),
                (3, 5) => page.compressed = Some(self.long()?),
                (_, kind) => self.skip(kind, 0)?,
            }
            id = next;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    /// A version 1 data page: type, sizes, inner header, body.
    fn page(uncompressed: u64, body: &[u8]) -> Vec<u8> {
        let mut out = vec![0x15, 0, 0x15];
        let number = |out: &mut Vec<u8>, value: u64| {
            let mut rest = value << 1;
            while rest >= 0x80 {
                out.push(rest as u8 | 0x80);
                rest >>= 7;
            }
            out.push(rest as u8);
        };
        number(&mut out, uncompressed);
        out.push(0x15);
        number(&mut out, body.len() as u64);
        // The data page's header: number of values, three encodings.
        out.extend_from_slice(&[0x2c, 0x15, 20, 0x15, 0, 0x15, 6, 0x15, 6, 0, 0]);
        out.extend_from_slice(body);
        out
    }

    #[test]
    fn every_page_of_a_chunk_is_looked_at() {
        let good = [page(100, b"small"), page(PAGE_BYTES, b"large")].concat();
        assert_eq!(check(&good, false), Ok(()));
        assert_eq!(check(&[good, page(PAGE_BYTES + 1, b"x")].concat(), false), Err(PAGE_BYTES + 1));
        assert_eq!(check(b"no header at all", true), Ok(()), "the decoder says what is wrong with it");
    }

    #[test]
    fn gzip_is_unpacked_as_far_as_the_limit() {
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        let zeros = vec![0; 1 << 20];
        for _ in 0..3 {
            gzip.write_all(&zeros).unwrap();
        }
        let bomb = page(10, &gzip.finish().unwrap());
        assert_eq!(check_up_to(1 << 20, &bomb, true), Err((1 << 20) + 1));
        assert_eq!(check_up_to(1 << 20, &bomb, false), Ok(()), "other codecs keep to what the header says");
    }
}
