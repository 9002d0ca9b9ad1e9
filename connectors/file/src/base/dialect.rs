//! The dialect of a text file (format, compression, sniffed options), and a cache of recent ones.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use conveyor_formats::TextFormat;
use conveyor_formats::sniff::Sniffed;
use serde_json::Value;

use super::config::SourceConfig;
use super::decompress::Compression;
use super::listing::SourceFile;

/// Files whose shape is remembered: large ones are opened piece by piece.
const REMEMBERED: usize = 4;

/// How a text file is read.
#[derive(Debug, Clone)]
pub(crate) struct Dialect {
    pub(crate) format: TextFormat,
    pub(crate) compression: Compression,
    /// All settings of how its text is written.
    pub(crate) text: BTreeMap<String, Value>,
    /// The settings with which its name alone tells its format.
    pub(crate) own: SourceConfig,
    /// What the file has told.
    pub(crate) told: Sniffed,
}

/// The newest shapes by the file's name and time of change.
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
