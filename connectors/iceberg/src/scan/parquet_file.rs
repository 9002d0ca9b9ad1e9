//! Gives the Parquet reader the byte ranges of a stored file.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use conveyor_model::Error;
use conveyor_objects::{Store, store_error};
use futures::future::BoxFuture;
use object_store::ObjectStoreExt as _;
use object_store::path::Path;
use parquet::arrow::arrow_reader::ArrowReaderOptions;
use parquet::arrow::async_reader::AsyncFileReader;
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::{ParquetMetaData, ParquetMetaDataReader};

use crate::errors::damaged;

/// Most footers take one request of this size.
const FOOTER_BYTES: usize = 64 << 10;

pub(super) struct ParquetFile {
    store: Store,
    path: Path,
    bytes: u64,
}

impl ParquetFile {
    pub(super) fn new((store, path): (Store, Path), bytes: u64) -> Self {
        Self { store, path, bytes }
    }
}

fn external(error: object_store::Error) -> ParquetError {
    ParquetError::External(error.into())
}

impl AsyncFileReader for ParquetFile {
    fn get_bytes(&mut self, range: Range<u64>) -> BoxFuture<'_, Result<Bytes>> {
        Box::pin(async { self.store.objects.get_range(&self.path, range).await.map_err(external) })
    }

    fn get_byte_ranges(&mut self, ranges: Vec<Range<u64>>) -> BoxFuture<'_, Result<Vec<Bytes>>> {
        Box::pin(async move { self.store.objects.get_ranges(&self.path, &ranges).await.map_err(external) })
    }

    fn get_metadata<'a>(
        &'a mut self,
        _: Option<&'a ArrowReaderOptions>,
    ) -> BoxFuture<'a, Result<Arc<ParquetMetaData>>> {
        let (reader, bytes) =
            (ParquetMetaDataReader::new().with_prefetch_hint(Some(FOOTER_BYTES)), self.bytes);
        Box::pin(async move { reader.load_and_finish(self, bytes).await.map(Arc::new) })
    }
}

/// Tells a store that is unavailable from a file that is damaged.
pub(super) fn unreadable(path: &str, error: ParquetError) -> Error {
    let ParquetError::External(cause) = error else { return damaged(path, error) };
    match cause.downcast::<object_store::Error>().map(|error| *error) {
        Ok(object_store::Error::NotFound { .. }) => damaged(path, "it is missing"),
        Ok(error) => store_error(error, path),
        Err(cause) => damaged(path, cause),
    }
}
