//! Blocking random access to an object in a store, for libraries that expect a file.

use std::io::{self, Read, Seek, SeekFrom};

use bytes::{Buf, Bytes};
use parquet::errors::{ParquetError, Result as ParquetResult};
use parquet::file::reader::{ChunkReader, Length};
use tokio::runtime::Handle;

use super::chunks;
use super::listing::SourceFile;

/// Bytes read at a time.
const PIECE: u64 = 8 << 20;

/// An object, to be read on a thread that may block.
#[derive(Clone)]
pub(crate) struct Remote {
    file: SourceFile,
    runtime: Handle,
    /// First byte not yet returned.
    next: u64,
    /// Bytes buffered from that offset.
    ahead: Bytes,
}

impl Remote {
    /// Opens the object at its start.
    pub(crate) fn new(file: SourceFile, runtime: Handle) -> Self {
        Self { file, runtime, next: 0, ahead: Bytes::new() }
    }

    fn get(&self, start: u64, length: u64) -> io::Result<Bytes> {
        let range = start..start.saturating_add(length).min(self.file.size);
        self.runtime.block_on(chunks::get(&self.file, range, false)).map_err(io::Error::other)
    }
}

impl Read for Remote {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.ahead.is_empty() && self.next < self.file.size {
            self.ahead = self.get(self.next, PIECE)?;
        }
        let length = out.len().min(self.ahead.len());
        self.ahead.copy_to_slice(&mut out[..length]);
        self.next += length as u64;
        Ok(length)
    }
}

impl Seek for Remote {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let (from, by) = match to {
            SeekFrom::Start(start) => (start, 0),
            SeekFrom::End(by) => (self.file.size, by),
            SeekFrom::Current(by) => (self.next, by),
        };
        let place =
            from.checked_add_signed(by).ok_or_else(|| io::Error::from(io::ErrorKind::InvalidInput))?;
        match place.checked_sub(self.next).and_then(|by| usize::try_from(by).ok()) {
            Some(by) if by <= self.ahead.len() => self.ahead.advance(by),
            _ => self.ahead.clear(),
        }
        self.next = place;
        Ok(place)
    }
}

impl Length for Remote {
    fn len(&self) -> u64 {
        self.file.size
    }
}

impl ChunkReader for Remote {
    type T = Remote;

    fn get_read(&self, start: u64) -> ParquetResult<Remote> {
        Ok(Remote { next: start, ahead: Bytes::new(), ..self.clone() })
    }

    fn get_bytes(&self, start: u64, length: usize) -> ParquetResult<Bytes> {
        let bytes = self.get(start, length as u64).map_err(ParquetError::from)?;
        match bytes.len() == length {
            true => Ok(bytes),
            false => Err(ParquetError::EOF("the object ends before the requested range".to_owned())),
        }
    }
}
