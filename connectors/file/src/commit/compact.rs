//! Merges parts into one columnar file. Unlike text, Parquet, IPC and Avro parts cannot be concatenated, so
//! their rows are read back and rewritten, or their [row groups](row_groups) are copied.

use std::io::BufReader;
use std::sync::Arc;

use ::parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReaderBuilder,
};
use ::parquet::file::reader::ChunkReader;
use arrow::array::RecordBatch;
use arrow::datatypes::Schema;
use arrow::error::ArrowError;
use arrow_avro::reader::ReaderBuilder;
use arrow_ipc::reader::FileReader;
use conveyor_model::{Error, Result};
use conveyor_objects::{Pieces, Writer};
use tokio::task::spawn_blocking;

use super::row_groups;
use crate::base::decompress::Limits;
use crate::base::listing::SourceFile;
use crate::codes;
use crate::read::parquet;
use crate::write::config::{Encoding, SinkPlan};
use crate::write::target::{self, PartReader, Target};
use conveyor_data_files::reconcile::conform_to_schema;
use conveyor_formats::Encoder;
use conveyor_formats::columnar;
use conveyor_formats::portable::Form;

/// Rows of one batch of a part.
const BATCH_ROWS: usize = 8192;

type Batches = Box<dyn Iterator<Item = std::result::Result<RecordBatch, ArrowError>>>;

fn form(encoding: &Encoding) -> Form {
    match encoding {
        Encoding::Parquet(_) => Form::Parquet,
        Encoding::Ipc(_) => Form::Ipc,
        Encoding::Avro(_) | Encoding::Text(..) => Form::Avro,
    }
}

fn parquet_batches<T: ChunkReader + 'static>(part: T) -> std::result::Result<Batches, ArrowError> {
    let found = ArrowReaderMetadata::load(&part, ArrowReaderOptions::new())?;
    let found = parquet::typed(&found, ArrowReaderOptions::new())?;
    let rows = parquet::batch_rows(
        found.metadata().row_groups().iter(),
        &::parquet::arrow::ProjectionMask::all(),
        BATCH_ROWS,
    );
    let builder = ParquetRecordBatchReaderBuilder::new_with_metadata(part, found);
    Ok(Box::new(builder.with_batch_size(rows).build()?))
}

fn batches(part: PartReader, encoding: &Encoding) -> std::result::Result<Batches, ArrowError> {
    Ok(match (encoding, part) {
        (Encoding::Parquet(_), PartReader::File(file)) => parquet_batches(file)?,
        (Encoding::Parquet(_), PartReader::Remote(object)) => parquet_batches(object)?,
        (Encoding::Ipc(_), PartReader::File(file)) => Box::new(FileReader::try_new_buffered(file, None)?),
        (Encoding::Ipc(_), PartReader::Remote(object)) => Box::new(FileReader::try_new(object, None)?),
        (_, PartReader::File(file)) => {
            Box::new(ReaderBuilder::new().with_batch_size(BATCH_ROWS).build(BufReader::new(file))?)
        }
        (_, PartReader::Remote(object)) => {
            Box::new(ReaderBuilder::new().with_batch_size(BATCH_ROWS).build(BufReader::new(object))?)
        }
    })
}

/// The columns of a columnar file as the sink would get them.
pub(crate) async fn columns(target: &Target, plan: &SinkPlan, name: &str) -> Result<Schema> {
    columns_of(target::file(target, name).await?, plan).await
}

/// As [`columns`].
pub(crate) async fn columns_of(file: SourceFile, plan: &SinkPlan) -> Result<Schema> {
    let file = Arc::new(file);
    let found = match &plan.encoding {
        Encoding::Parquet(_) => parquet::schema(&file).await,
        Encoding::Ipc(_) => crate::read::ipc::schema(&file).await,
        _ => crate::read::avro::schema(&file, Limits { bytes: u64::MAX, ratio: u64::MAX }).await,
    };
    let form = form(&plan.encoding);
    let found = columnar::canonical_schema(&found?)?;
    let fields = found.fields().iter().map(|field| {
        let ours =
            plan.file_schema.fields().iter().find(|ours| form.column_name(ours.name()) == *field.name());
        field.as_ref().clone().with_name(ours.map_or(field.name(), |ours| ours.name()))
    });
    Ok(Schema::new(fields.collect::<Vec<_>>()))
}

fn encode(
    part: PartReader,
    name: &str,
    plan: &SinkPlan,
    encoder: &mut dyn Encoder,
    out: &mut Vec<u8>,
) -> Result<()> {
    fn broken(e: impl Into<Box<dyn std::error::Error + Send + Sync>>, name: &str) -> Error {
        Error::runtime(codes::PART_UNREADABLE, "a part of the single output file cannot be read").because(e).in_split(name).help(
            "a part left by an earlier run has different columns, or was changed: move it away, or write to \
             another path",
        )
    }
    for rows in batches(part, &plan.encoding).map_err(|e| broken(e, name))? {
        let rows = conform_to_schema(&rows.map_err(|e| broken(e, name))?, &plan.file_schema)
            .map_err(|e| broken(e, name))?;
        let refused = encoder.encode(&rows, out)?;
        if let Some((_, error)) = refused.first() {
            return Err(Error::runtime(
                codes::PART_REFUSED,
                format!("rows of a part were rejected: {error:?}"),
            )
            .in_split(name));
        }
    }
    Ok(())
}

async fn rewrite(target: &Target, plan: &SinkPlan, parts: &[String], writer: &mut Writer) -> Result<()> {
    let mut encoder = crate::write::encode::encoder(plan, true)?;
    let mut buffer = Vec::new();
    for name in parts {
        let part = target::part(target, name).await?;
        let (plan, shown) = (plan.clone(), target.display(name));
        let work = move || {
            encode(part, &shown, &plan, &mut *encoder, &mut buffer)?;
            Ok::<_, Error>((encoder, buffer))
        };
        let stopped = |e| Error::runtime(codes::WRITE_STOPPED, "a file operation was cancelled").because(e);
        (encoder, buffer) = spawn_blocking(work).await.map_err(stopped)??;
        writer.write(&mut buffer).await?;
    }
    encoder.finish(&mut buffer)?;
    writer.write(&mut buffer).await
}

/// Atomically writes the rows of `parts`, about `size` bytes, to the object `to`.
/// Fails if a part cannot be read or the target cannot be written.
pub(crate) async fn merge_parts(
    target: &Target,
    plan: &SinkPlan,
    parts: &[String],
    size: u64,
    scratch: &str,
    to: &str,
) -> Result<()> {
    if let [_] = parts {
        // Already a complete file.
        let whole = Pieces { parts: parts.to_vec(), ..Pieces::default() };
        return target.concatenate(whole, scratch, to).await;
    }
    // An object appears when it is complete, a local file when it is renamed.
    let fresh = if target.is_local() { scratch } else { to };
    target.delete(scratch).await?;
    let mut writer = target.create(fresh, size).await?;
    if matches!(plan.encoding, Encoding::Parquet(_))
        && let Some(footers) = row_groups::footers(target, parts).await?
    {
        row_groups::copy(target, parts, footers, &mut writer).await?;
    } else {
        rewrite(target, plan, parts, &mut writer).await?;
    }
    writer.finish().await?;
    fail::fail_point!("file-join-before-rename");
    if fresh != to && !target.rename(fresh, to, size).await? {
        return Err(Error::runtime(
            codes::SINK_LOST_FILE,
            "the assembled file was deleted before it got its name",
        )
        .in_split(target.display(fresh))
        .help("run the pipeline again"));
    }
    fail::fail_point!("file-join-after-rename");
    target.sync(to.rsplit_once('/').map_or("", |(folder, _)| folder)).await
}
