//! Delays reading new files in a watched folder until they stop changing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conveyor_model::{Clock, Result};

use crate::base::chunks;
use crate::base::config::{FileFormat, SourceConfig};
use crate::base::decompress::Compression;
use crate::base::listing::SourceFile;
use crate::codes;

/// Multiplier on the settling time for a file that looks incomplete.
pub(crate) const OPEN_END: u64 = 10;

/// Files seen but not started, each with the monotonic time (microseconds) since which it is unchanged.
#[derive(Default)]
pub(crate) struct Quiescence(BTreeMap<Arc<str>, (Arc<SourceFile>, u64)>);

impl Quiescence {
    /// How long a file has been seen unchanged, in microseconds.
    pub(crate) fn seen_us(&mut self, file: &Arc<SourceFile>, clock: &dyn Clock) -> u64 {
        let now = clock.monotonic_us();
        let seen = self.0.entry(file.url.clone()).or_insert_with(|| (file.clone(), now));
        if !seen.0.same(file) {
            *seen = (file.clone(), now);
        }
        now - seen.1
    }

    /// Forgets all files but those with these URLs.
    pub(crate) fn keep_only(&mut self, urls: &BTreeSet<Arc<str>>) {
        self.0.retain(|url, _| urls.contains(url));
    }

    /// Whether a new file has been unchanged long enough to read. Never for an empty, unwritten one.
    /// Fails if the file cannot be read, or its format is unknown.
    pub(crate) async fn is_quiescent(
        &mut self,
        file: &Arc<SourceFile>,
        config: &SourceConfig,
        clock: &dyn Clock,
    ) -> Result<bool> {
        let seen_us = self.seen_us(file, clock);
        // Files that predate the pipeline need not wait, provided the clocks agree.
        let age = u64::try_from(clock.wall_us().saturating_sub(file.modified_us)).unwrap_or(0);
        let rest = age.max(seen_us);
        let least = config.poll_interval * 1000;
        let rests =
            file.size > 0 && rest >= least && (rest >= least * OPEN_END || has_end(file, config).await?);
        if rests {
            self.0.remove(&file.url);
        }
        Ok(rests)
    }
}

/// Whether the last bytes look like the end of a complete file of this format.
async fn has_end(file: &SourceFile, config: &SourceConfig) -> Result<bool> {
    // The reader will report an unknown format.
    let Ok(format) = config.format_of(&file.url) else { return Ok(true) };
    let end: &[u8] = match format {
        FileFormat::Text(_, Compression::None) => b"\n",
        FileFormat::Parquet => b"PAR1",
        FileFormat::Ipc => b"ARROW1",
        FileFormat::Text(..) | FileFormat::Avro => return Ok(true),
    };
    let start = file.size.saturating_sub(end.len() as u64);
    match chunks::get(file, start..file.size, false).await {
        Ok(bytes) => Ok(*bytes == *end),
        Err(e) if [codes::FILE_CHANGED, codes::FILE_VANISHED].contains(&e.code()) => Ok(false),
        Err(e) => Err(e),
    }
}
