//! Estimates the size of a source from the footer of its largest Parquet file, or from the bytes of small files in other formats.

use conveyor_model::statistics::Statistics;
use parquet::arrow::arrow_reader::ArrowReaderOptions;
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::statistics::Statistics as Bounds;

use super::discover::Found;
use crate::base::config::FileFormat;

/// The assumed size of a record in other formats.
const ROW_BYTES: f64 = 100.0;
/// A dictionary of at most this size is taken to have all values of its column.
const SMALL_DICTIONARY_BYTES: i64 = 4096;

/// `None` for a large source in another format: without distinct counts, an estimated order of joins could be far worse than the written one.
pub(crate) async fn of(found: &Found, has_declared_types: bool) -> Option<Statistics> {
    let (mut all, largest) = (Statistics::default(), found.files.iter().max_by_key(|file| file.size)?);
    let bytes = found.files.iter().map(|file| file.size).sum::<u64>() as f64;
    all.rows = bytes / ROW_BYTES;
    if !matches!(largest.format(&found.config), Ok(FileFormat::Parquet)) {
        return (all.rows < Statistics::LARGE_ROWS).then_some(all);
    }
    let footer = super::parquet::footer(largest, ArrowReaderOptions::new()).await.ok()?;
    let (rows, groups) =
        (footer.metadata().file_metadata().num_rows().max(1) as f64, footer.metadata().row_groups());
    all.rows = rows * bytes / largest.size as f64;
    all.is_cheap_to_read = !has_declared_types && found.warnings.is_empty();
    for (leaf, column) in footer.parquet_schema().columns().iter().enumerate() {
        let chunks = || groups.iter().filter_map(|group| group.columns().get(leaf));
        let range = chunks().filter_map(bounds).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)));
        if let Some(distinct) =
            range.map(|(low, high)| high - low + 1.0).or_else(|| dictionary_entries(chunks().next()?))
        {
            // A column that is unique in one file has other values in the others.
            all.distinct
                .insert(column.path().string(), if distinct >= rows { all.rows } else { distinct.max(1.0) });
        }
    }
    Some(all)
}

fn bounds(chunk: &ColumnChunkMetaData) -> Option<(f64, f64)> {
    match chunk.statistics()? {
        Bounds::Int32(of) => Some(((*of.min_opt()?).into(), (*of.max_opt()?).into())),
        Bounds::Int64(of) => Some((*of.min_opt()? as f64, *of.max_opt()? as f64)),
        _ => None,
    }
}

fn dictionary_entries(chunk: &ColumnChunkMetaData) -> Option<f64> {
    let bytes = chunk.data_page_offset().checked_sub(chunk.dictionary_page_offset()?)?;
    let entries = chunk
        .statistics()
        .and_then(Bounds::distinct_count_opt)
        .map_or(bytes as f64 / 10.0, |count| count as f64);
    (bytes <= SMALL_DICTIONARY_BYTES).then_some(entries)
}
