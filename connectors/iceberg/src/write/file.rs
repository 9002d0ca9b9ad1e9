//! Writes one data file or delete file.

use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringViewArray};
use arrow::datatypes::{Schema, SchemaRef};
use conveyor_data_files::encode::{Codec, FLUSH, ParquetEncoder};
use conveyor_formats::Encoder;
use conveyor_model::Result;
use roaring::RoaringTreemap;

use super::metrics;
use crate::conform::repeated;
use crate::errors::broken;
use crate::files::Output;
use crate::scan::position_fields;
use crate::spec::manifest::{Content, DataFile, FILE_PATH};
use crate::spec::types::{Field, arrow_schema};
use crate::spec::value::Value;
use crate::spec::vector;
use crate::table::Table;

const ROW_GROUP_ROWS: usize = 1 << 20;
const ROW_GROUP_BYTES: u64 = 64 << 20;

/// The size at which a data file is closed.
pub(crate) fn target_bytes(table: &Table) -> i64 {
    table.metadata.property("write.target-file-size-bytes").unwrap_or(128 << 20)
}

pub(crate) struct FileWriter {
    file: DataFile,
    fields: Vec<Field>,
    /// With required columns.
    schema: SchemaRef,
    target_bytes: i64,
    encoder: Box<dyn Encoder>,
    encoded: Vec<u8>,
    output: Output,
}

impl FileWriter {
    pub(crate) async fn create(
        table: &Table,
        fields: &[Field],
        (spec, partition): (i32, &[Value]),
    ) -> Result<Self> {
        let codec = match table.metadata.property::<String>("write.parquet.compression-codec").as_deref() {
            Some("uncompressed") => Codec::None,
            Some("snappy") => Codec::Snappy,
            _ => Codec::Zstd,
        };
        let columns = fields.iter().map(|field| field.arrow().with_nullable(!field.required));
        let (schema, path) =
            (Arc::new(Schema::new(Vec::from_iter(columns))), table.new_path("data", ".parquet"));
        Ok(Self {
            encoder: ParquetEncoder::open(&schema, codec, ROW_GROUP_ROWS, ROW_GROUP_BYTES)?,
            output: table.files.create(&path, 2 * target_bytes(table).unsigned_abs()).await?,
            file: DataFile {
                path,
                format: "PARQUET".to_owned(),
                spec,
                partition: partition.to_vec(),
                ..DataFile::default()
            },
            fields: fields.to_vec(),
            schema,
            target_bytes: target_bytes(table),
            encoded: Vec::new(),
        })
    }

    pub(crate) async fn write(&mut self, rows: &RecordBatch) -> Result<()> {
        let rows = RecordBatch::try_new(self.schema.clone(), rows.columns().to_vec()).map_err(broken)?;
        if let Some((_, why)) = self.encoder.encode(&rows, &mut self.encoded)?.pop() {
            return Err(broken(why.message));
        }
        self.file.rows += rows.num_rows() as i64;
        if self.encoded.len() >= FLUSH { self.send().await } else { Ok(()) }
    }

    async fn send(&mut self) -> Result<()> {
        self.file.bytes += self.encoded.len() as i64;
        self.output.writer.write(&mut self.encoded).await?;
        self.encoded.clear();
        Ok(())
    }

    pub(crate) fn memory(&self) -> usize {
        self.encoder.memory()
    }

    /// Closes the open row group.
    pub(crate) async fn flush(&mut self) -> Result<()> {
        while self.encoder.ease(&mut self.encoded)? {
            self.send().await?;
        }
        Ok(())
    }

    pub(crate) fn is_full(&self) -> bool {
        self.file.bytes + self.encoder.buffered() as i64 >= self.target_bytes
    }

    pub(crate) async fn finish(mut self) -> Result<DataFile> {
        self.flush().await?;
        self.encoder.finish(&mut self.encoded)?;
        metrics::add(&mut self.file, &self.encoded, &self.fields)?;
        self.send().await?;
        self.output.finish().await?;
        Ok(self.file)
    }
}

/// Writes all deleted positions of a data file: as a deletion vector in version 3, and else as Parquet.
pub(crate) async fn deletes(table: &Table, of: &DataFile, deleted: &RoaringTreemap) -> Result<DataFile> {
    let file = if table.metadata.format_version >= 3 {
        let (path, (bytes, place)) = (table.new_path("data", ".puffin"), vector::write(deleted, &of.path));
        let file = DataFile {
            format: "PUFFIN".to_owned(),
            bytes: bytes.len() as i64,
            vector: Some(place),
            ..DataFile::default()
        };
        table.files.write(&path, bytes).await?;
        DataFile { path, spec: of.spec, partition: of.partition.clone(), rows: deleted.len() as i64, ..file }
    } else {
        let (fields, path) =
            (position_fields(), Arc::new(StringViewArray::from(vec![of.path.as_str()])) as ArrayRef);
        let (mut writer, mut positions) =
            (FileWriter::create(table, &fields, (of.spec, &of.partition)).await?, deleted.iter());
        loop {
            let some = Int64Array::from_iter_values(Vec::from_iter(
                positions.by_ref().take(8192).map(|at| at as i64),
            ));
            if some.is_empty() {
                break;
            }
            let columns = vec![repeated(&path, some.len())?, Arc::new(some)];
            writer.write(&RecordBatch::try_new(arrow_schema(&fields), columns).map_err(broken)?).await?;
        }
        let mut file = writer.finish().await?;
        // Readers match the file by these, so they are not shortened.
        file.bounds.iter_mut().for_each(|bounds| drop(bounds.insert(FILE_PATH, of.path.clone().into())));
        file
    };
    Ok(DataFile { content: Content::PositionDeletes, referenced: Some(of.path.clone()), ..file })
}
