//! Describes the files at the start of a rebuild, so that the next run can tell whether one is gone or overwritten (ADR 55).

use std::sync::Arc;

use conveyor_model::source::InputFiles;

use crate::base::config::{FileFormat, SourceConfig};
use crate::base::decompress::Compression;
use crate::base::listing::SourceFile;

/// A source with more files gets its deliveries under new names, so their lines are not worth reading.
const MOST_SAMPLED_FILES: usize = 16;
/// The start of a file from which its sample is taken.
const SAMPLED_BYTES: u64 = 256 << 10;

pub(crate) async fn describe(config: &SourceConfig, files: &[Arc<SourceFile>]) -> InputFiles {
    let mut all = InputFiles::default();
    for file in files {
        all.insert(&file.url, file.size);
        if files.len() > MOST_SAMPLED_FILES || !has_lines(config, file) {
            continue;
        }
        // The run reports a file that cannot be read.
        if let Ok(start) = file.store.range(&file.path, 0..file.size.min(SAMPLED_BYTES), None).await {
            let lines =
                start.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).filter(|line| !line.is_empty());
            // Each delivery of a CSV file has the same first line.
            all.sample(&file.url, lines.skip(1));
        }
    }
    all
}

/// Whether a file is plain text whose start is cheap to read. A web server may send all of it for any range.
fn has_lines(config: &SourceConfig, file: &SourceFile) -> bool {
    matches!(file.format(config), Ok(FileFormat::Text(_, Compression::None))) && !file.url.starts_with("http")
}
