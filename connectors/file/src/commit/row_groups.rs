//! Joins Parquet parts by copying their row groups, without decoding them.

use std::sync::Arc;

use conveyor_model::{Error, Result};
use conveyor_objects::Writer;
use parquet::column::writer::ColumnCloseResult;
use parquet::errors::ParquetError;
use parquet::file::metadata::{PageIndexPolicy, ParquetMetaData, ParquetMetaDataReader};
use parquet::file::page_index::column_index::ColumnIndexMetaData;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use tokio::task::spawn_blocking;

use crate::base::chunks::stopped;
use crate::codes;
use crate::write::target::{self, PartReader, Target};

/// Parts with fewer rows on average are rewritten, because many small row groups are slow to read.
const LEAST_ROWS: i64 = 10_000;

/// The footers of the parts, if their row groups can be copied: they are large, and have the same columns and compression.
pub(super) async fn footers(target: &Target, parts: &[String]) -> Result<Option<Vec<ParquetMetaData>>> {
    let mut all = Vec::new();
    for name in parts {
        let (part, reader) = (
            target::part(target, name).await?,
            ParquetMetaDataReader::new().with_page_index_policy(PageIndexPolicy::Optional),
        );
        let read = spawn_blocking(move || match part {
            PartReader::File(file) => reader.parse_and_finish(&file),
            PartReader::Remote(object) => reader.parse_and_finish(&object),
        });
        let Ok(footer) = read.await.map_err(stopped)? else { return Ok(None) };
        all.push(footer);
    }
    let rows: i64 = all.iter().map(|footer| footer.file_metadata().num_rows()).sum();
    let are_alike = all.iter().all(|footer| form(footer) == form(&all[0]));
    Ok((are_alike && rows > LEAST_ROWS * all.len() as i64).then_some(all))
}

fn form(footer: &ParquetMetaData) -> impl PartialEq {
    let (file, first) =
        (footer.file_metadata(), footer.row_groups().iter().flat_map(|group| group.columns()).next());
    (file.schema(), file.key_value_metadata(), file.created_by(), first.map(|column| column.compression()))
}

/// Writes a whole file. It holds one row group at a time.
pub(super) async fn copy(
    target: &Target,
    parts: &[String],
    footers: Vec<ParquetMetaData>,
    out: &mut Writer,
) -> Result<()> {
    let failed = |e: ParquetError, name: &str| {
        Error::runtime(codes::PART_UNREADABLE, "a part of the single output file cannot be copied")
            .because(e)
            .in_split(target.display(name))
            .help("run the pipeline again")
    };
    let first = footers[0].file_metadata();
    let properties = WriterProperties::builder()
        .set_key_value_metadata(first.key_value_metadata().cloned())
        .set_created_by(first.created_by().unwrap_or_default().to_owned());
    let mut file = SerializedFileWriter::new(
        Vec::new(),
        first.schema_descr().root_schema_ptr(),
        Arc::new(properties.build()),
    )
    .map_err(|e| failed(e, &parts[0]))?;
    for (name, footer) in parts.iter().zip(footers.into_iter().map(Arc::new)) {
        let mut part = target::part(target, name).await?;
        for group in 0..footer.num_row_groups() {
            let footer = footer.clone();
            let copied =
                spawn_blocking(move || copy_group(&part, &footer, group, &mut file).map(|()| (part, file)));
            (part, file) = copied.await.map_err(stopped)?.map_err(|e| failed(e, name))?;
            out.write(file.inner_mut()).await?;
        }
    }
    out.write(&mut file.into_inner().map_err(|e| failed(e, &parts[0]))?).await
}

fn copy_group(
    part: &PartReader,
    footer: &ParquetMetaData,
    group: usize,
    file: &mut SerializedFileWriter<Vec<u8>>,
) -> Result<(), ParquetError> {
    let mut writer = file.next_row_group()?;
    for (at, column) in footer.row_group(group).columns().iter().enumerate() {
        let index = footer.column_index().and_then(|all| all.get(group)?.get(at).cloned());
        let closed = ColumnCloseResult {
            bytes_written: column.compressed_size().try_into()?,
            rows_written: footer.row_group(group).num_rows().try_into()?,
            metadata: column.clone(),
            bloom_filter: None,
            column_index: index.filter(|index| !matches!(index, ColumnIndexMetaData::NONE)),
            offset_index: footer.offset_index().and_then(|all| all.get(group)?.get(at).cloned()),
        };
        match part {
            PartReader::File(file) => writer.append_column(file, closed)?,
            PartReader::Remote(object) => writer.append_column(object, closed)?,
        }
    }
    writer.close().map(drop)
}
