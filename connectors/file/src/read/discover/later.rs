//! Sampling beyond the start of a file.

use conveyor_formats::TextFormat;
use conveyor_model::Result;

use super::{Columns, LATER, PARTS};
use crate::base::chunks;
use crate::base::config::SourceConfig;
use crate::read::merge_schemas::MergedSchema;

/// Samples later parts of a JSON file, because keys that first appear there would otherwise be dropped from
/// every row. CSV has all its columns in the header.
pub(super) async fn sample_later_parts(
    format: &TextFormat,
    config: &SourceConfig,
    from: u64,
    seen: &mut Columns,
) -> Result<()> {
    if *format != TextFormat::Ndjson {
        return Ok(());
    }
    let file = seen.file.clone();
    let mut union = MergedSchema::default();
    union.add(&seen.schema, &seen.empty);
    union.add_json(std::mem::take(&mut seen.json));
    let step = (file.size - from) / PARTS;
    for part in 1..=PARTS {
        let end = if part == PARTS { file.size } else { from + step * part };
        let start = end.saturating_sub(LATER).max(from);
        let bytes = chunks::get(&file, start..end, true).await?;
        let Some(first) = memchr::memchr(b'\n', &bytes) else { continue };
        let records = config.framing.sample(format, &bytes[first + 1..], part == PARTS);
        if let Ok(found) = format.infer(&records, part == PARTS, &[]) {
            union.add(&found.schema, &found.empty);
            union.add_json(found.json);
        }
    }
    seen.empty = union.empty();
    seen.schema = union.schema();
    seen.json = union.json;
    Ok(())
}
