//! The dialect of a text file (format, compression, sniffed options), and a cache of recent ones.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use conveyor_formats::TextFormat;
use conveyor_formats::sniff::Sniffed;
use serde_json::Value;

use super::config::SourceConfig;
use super::decompress::Compression;
use super::listing::SourceFile;

/// Number of files whose dialect is cached: a large file is opened once per piece.
const REMEMBERED: usize = 4;

/// The resolved dialect of a text file.
#[derive(Debug, Clone)]
pub(crate) struct Dialect {
    pub(crate) format: TextFormat,
    pub(crate) compression: Compression,
    /// All text format settings.
    pub(crate) text: BTreeMap<String, Value>,
    /// Settings under which the file's name alone determines its format.
    pub(crate) own: SourceConfig,
    /// What sniffing detected.
    pub(crate) told: Sniffed,
}

/// Recently sniffed dialects, by file name and modification time.
#[derive(Debug, Clone, Default)]
pub(crate) struct DialectCache(Arc<Mutex<Vec<CachedDialect>>>);

type CachedDialect = (Arc<str>, i64, Dialect);

impl DialectCache {
    pub(crate) fn get(&self, file: &SourceFile) -> Option<Dialect> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known
            .iter()
            .find(|(url, at, _)| *url == file.url && *at == file.modified_us)
            .map(|(.., shaped)| shaped.clone())
    }

    pub(crate) fn put(&self, file: &SourceFile, shaped: Dialect) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if known.len() >= REMEMBERED {
            known.remove(0);
        }
        known.push((file.url.clone(), file.modified_us, shaped));
    }
}
