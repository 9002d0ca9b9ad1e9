//! Reads the data files of a table by field id, and finds their deleted rows.

mod parquet_file;

use std::collections::HashMap;
use std::sync::Arc;

use ahash::HashSet;
use arrow::array::{Array as _, ArrayRef, AsArray as _, BooleanArray, Int64Array, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::datatypes::Int64Type;
use arrow::row::{RowConverter, SortField};
use conveyor_model::Result;
use conveyor_model::batch::record_batch;
use conveyor_model::cold_sort::ColdSort as _;
use futures::TryStreamExt as _;
use parquet::arrow::arrow_reader::ArrowReaderOptions;
use parquet::arrow::async_reader::ParquetRecordBatchStream;
use parquet::arrow::{ParquetRecordBatchStreamBuilder, ProjectionMask};
use roaring::RoaringTreemap;
use serde_json::Value as Json;

use self::parquet_file::{ParquetFile, unreadable};
use crate::conform::{By, NameMapping, conform, repeated};
use crate::errors::{broken, damaged, unfit};
use crate::spec::manifest::{Content, DataFile, Entry, FILE_PATH, POSITION};
use crate::spec::partition::Transform;
use crate::spec::types::{Field, Type, arrow_schema, id_of};
use crate::spec::vector;
use crate::table::Table;

/// The reserved ids of a row's lineage in version 3.
const ROW_ID: i32 = i32::MAX - 107;
const LAST_UPDATED: i32 = i32::MAX - 108;
const BATCH_ROWS: u64 = 8192;
/// Fewer rows are read at once if they would take more than this.
const BATCH_BYTES: u64 = 8 << 20;

fn reserved(id: i32, name: &str, kind: Type) -> Field {
    Field { id, ..Field::new(name, kind) }
}

pub(crate) fn lineage_fields() -> [Field; 2] {
    [
        reserved(ROW_ID, "_row_id", Type::Long),
        reserved(LAST_UPDATED, "_last_updated_sequence_number", Type::Long),
    ]
}

pub(crate) fn position_fields() -> [Field; 2] {
    [reserved(FILE_PATH, "file_path", Type::String), reserved(POSITION, "pos", Type::Long)]
        .map(|field| Field { required: true, ..field })
}

/// A data file, and the delete files that apply to it.
#[derive(Clone)]
pub(crate) struct Task {
    pub(crate) data: Arc<Entry>,
    pub(crate) deletes: Vec<Arc<Entry>>,
}

impl Task {
    /// One for each data file, sorted by path.
    pub(crate) fn all(table: &Table, live: &[Arc<Entry>]) -> Vec<Self> {
        let (mut of_file, mut shared) = (HashMap::<_, Vec<_>>::new(), HashMap::<_, Vec<_>>::new());
        for entry in live.iter().filter(|entry| entry.file.content != Content::Data) {
            let DataFile { content, spec, partition, .. } = &entry.file;
            let fields = table.metadata.spec(*spec).map_or(&[][..], |spec| &spec.fields);
            let is_global = *content == Content::EqualityDeletes
                && fields.iter().all(|field| field.transform == Transform::Void);
            match entry.file.only_target().filter(|_| *content == Content::PositionDeletes) {
                Some(path) => of_file.entry(path).or_default().push(entry),
                None => shared.entry((!is_global).then_some((*spec, partition))).or_default().push(entry),
            }
        }
        let task = |data: &Arc<Entry>| {
            let lists = [
                of_file.get(&*data.file.path),
                shared.get(&Some((data.file.spec, &data.file.partition))),
                shared.get(&None),
            ];
            let applies = |delete: &&&Arc<Entry>| {
                delete.sequence >= data.sequence + i64::from(delete.file.content == Content::EqualityDeletes)
            };
            let deletes =
                lists.into_iter().flatten().flatten().filter(applies).map(|delete| Arc::clone(delete));
            Self { data: data.clone(), deletes: deletes.collect() }
        };
        let mut all =
            Vec::from_iter(live.iter().filter(|entry| entry.file.content == Content::Data).map(task));
        all.cold_sort_by(|a, b| a.data.file.path.cmp(&b.data.file.path));
        all
    }

    /// The delete files that apply to no other data file.
    pub(crate) fn own_deletes(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.deletes
            .iter()
            .filter(|of| of.file.content == Content::PositionDeletes && of.file.only_target().is_some())
    }

    /// The positions of the deleted rows.
    pub(crate) async fn deleted(&self, table: &Table) -> Result<RoaringTreemap> {
        let mut deleted = RoaringTreemap::new();
        for delete in self.deletes.iter().filter(|delete| delete.file.content == Content::PositionDeletes) {
            let path = &delete.file.path;
            if let Some((offset, length)) = delete.file.vector {
                let (store, place) = table.files.place(path)?;
                let blob = store.range(&place, offset as u64..(offset + length) as u64, None).await?;
                deleted |=
                    vector::read(&blob).ok_or_else(|| damaged(path, "its deletion vector is damaged"))?;
                continue;
            }
            let mut file = FileRows::open(table, delete, &position_fields(), 0).await?;
            while let Some((_, rows)) = file.next().await? {
                let pairs =
                    rows.column(0).as_string_view().iter().zip(rows.column(1).as_primitive::<Int64Type>());
                let own = pairs.filter(|(path, _)| *path == Some(&self.data.file.path));
                deleted.extend(own.filter_map(|(_, position)| u64::try_from(position?).ok()));
            }
        }
        let mut equal =
            Vec::from_iter(self.deletes.iter().filter(|of| of.file.content == Content::EqualityDeletes));
        equal.cold_sort_by_key(|delete| &delete.file.equality_ids);
        for deletes in equal.chunk_by(|a, b| a.file.equality_ids == b.file.equality_ids) {
            self.add_equal(table, deletes, &mut deleted).await?;
        }
        Ok(deleted)
    }

    /// Adds the rows that equal one in these delete files, which have the same columns.
    async fn add_equal(
        &self,
        table: &Table,
        deletes: &[&Arc<Entry>],
        deleted: &mut RoaringTreemap,
    ) -> Result<()> {
        let field = |id: &i64| match table.metadata.field(*id as i32).as_deref() {
            Some([field]) => Ok(Field::clone(field)),
            _ => Err(unfit(&table.name, "it has equality deletes on a member of a struct")
                .help("compact it with the engine that wrote them")),
        };
        let fields: Vec<_> = deletes[0].file.equality_ids.iter().map(field).collect::<Result<_>>()?;
        let (converter, mut keys) = (converter(&fields)?, HashSet::<Box<[u8]>>::default());
        for delete in deletes {
            let mut file = FileRows::open(table, delete, &fields, 0).await?;
            while let Some((_, rows)) = file.next().await? {
                keys.extend(
                    converter
                        .convert_columns(rows.columns())
                        .map_err(broken)?
                        .iter()
                        .map(|key| key.data().into()),
                );
            }
        }
        let mut file = FileRows::open(table, &self.data, &fields, 0).await?;
        while let Some((start, rows)) = file.next().await? {
            let own = converter.convert_columns(rows.columns()).map_err(broken)?;
            deleted.extend(
                (start..)
                    .zip(&own)
                    .filter(|(_, key)| keys.contains(key.data()))
                    .map(|(position, _)| position),
            );
        }
        Ok(())
    }
}

/// Makes bytes of these columns that are equal if the values are.
pub(crate) fn converter(fields: &[Field]) -> Result<RowConverter> {
    RowConverter::new(fields.iter().map(|field| SortField::new(field.kind.arrow())).collect()).map_err(broken)
}

/// The rows that are not deleted, of those from the position `start` on.
pub(crate) fn without(deleted: &RoaringTreemap, start: u64, rows: RecordBatch) -> Result<RecordBatch> {
    if deleted.is_empty() {
        return Ok(rows);
    }
    let kept = BooleanArray::from_iter(
        (start..).take(rows.num_rows()).map(|position| Some(!deleted.contains(position))),
    );
    filter_record_batch(&rows, &kept).map_err(broken)
}

/// Some columns of a Parquet file.
pub(crate) struct FileRows {
    stream: ParquetRecordBatchStream<ParquetFile>,
    table: Table,
    entry: Arc<Entry>,
    fields: Vec<Field>,
    mapping: NameMapping,
    position: u64,
}

fn add_names(mapped: &Json, all: &mut NameMapping) {
    for field in mapped.as_array().into_iter().flatten() {
        let names = serde_json::from_value(field["names"].clone()).ok();
        all.extend(field["field-id"].as_i64().map(|id| id as i32).zip(names));
        add_names(&field["fields"], all);
    }
}

impl FileRows {
    /// Reads from the row at `position` on.
    pub(crate) async fn open(
        table: &Table,
        entry: &Arc<Entry>,
        fields: &[Field],
        position: u64,
    ) -> Result<Self> {
        let DataFile { path, format, bytes, rows, .. } = &entry.file;
        if !format.eq_ignore_ascii_case("parquet") {
            return Err(unfit(&table.name, format!("it has a file in the format {format}"))
                .in_split(path)
                .help("rewrite its files as Parquet"));
        }
        let file = ParquetFile::new(table.files.place(path)?, *bytes as u64);
        let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
        let builder = ParquetRecordBatchStreamBuilder::new_with_options(file, options)
            .await
            .map_err(|e| unreadable(path, e))?;
        let (stored, mut mapping) = (builder.schema().fields(), NameMapping::new());
        if builder.metadata().file_metadata().num_rows() != *rows {
            return Err(damaged(path, format!("it does not have the {rows} rows that its manifest lists")));
        }
        if stored.iter().all(|field| id_of(field).is_none()) {
            let text = table.metadata.properties.get("schema.name-mapping.default");
            let mapped = text.and_then(|text| serde_json::from_str(text).ok());
            add_names(
                &mapped.ok_or_else(|| damaged(path, "it has no field ids, and the table no name mapping"))?,
                &mut mapping,
            );
        }
        let roots = fields.iter().filter_map(|field| By::Id(&mapping).find(field, fields, stored));
        let columns = ProjectionMask::roots(builder.parquet_schema(), roots);
        let plain_bytes: i64 =
            builder.metadata().row_groups().iter().map(|group| group.total_byte_size()).sum();
        let batch_rows = (BATCH_BYTES / (plain_bytes / (*rows).max(1)).max(1) as u64).clamp(1, BATCH_ROWS);
        let builder = builder
            .with_projection(columns)
            .with_batch_size(batch_rows as usize)
            .with_offset(position as usize);
        let stream = builder.build().map_err(|e| unreadable(path, e))?;
        Ok(Self {
            stream,
            table: table.clone(),
            entry: entry.clone(),
            fields: fields.to_vec(),
            mapping,
            position,
        })
    }

    /// The next rows, deleted ones included, after the position of the first.
    pub(crate) async fn next(&mut self) -> Result<Option<(u64, RecordBatch)>> {
        let Some(rows) = self.stream.try_next().await.map_err(|e| unreadable(&self.entry.file.path, e))?
        else {
            return Ok(None);
        };
        let columns = self.fields.iter().map(|field| self.column(field, &rows)).collect::<Result<_>>()?;
        let (start, count) = (self.position, rows.num_rows());
        self.position += count as u64;
        Ok(Some((start, record_batch(arrow_schema(&self.fields), columns, count).map_err(broken)?)))
    }

    fn column(&self, field: &Field, rows: &RecordBatch) -> Result<ArrayRef> {
        let (by, file, count) = (By::Id(&self.mapping), &self.entry.file, rows.num_rows());
        let stored = by.find(field, &self.fields, rows.schema_ref().fields()).map(|at| rows.column(at));
        if [ROW_ID, LAST_UPDATED].contains(&field.id) {
            let stored = stored.and_then(|column| column.as_primitive_opt::<Int64Type>());
            let inherited = |row: usize| match field.id {
                ROW_ID => Some(file.first_row_id? + (self.position + row as u64) as i64),
                _ => file.first_row_id.map(|_| self.entry.sequence),
            };
            let value =
                |row| stored.filter(|of| of.is_valid(row)).map(|of| of.value(row)).or_else(|| inherited(row));
            return Ok(Arc::new(Int64Array::from_iter((0..count).map(value))));
        }
        if let Some(stored) = stored {
            let (column, lost) = conform(stored, field, by).map_err(|error| error.in_split(&file.path))?;
            let why = || damaged(&file.path, format!("a value of `{}` is no {}", field.name, field.kind));
            return lost.is_empty().then_some(column).ok_or_else(why);
        }
        let spec = self.table.metadata.spec(file.spec).map_or(&[][..], |spec| &spec.fields);
        match spec
            .iter()
            .zip(&file.partition)
            .find(|(of, _)| of.source_id == field.id && of.transform == Transform::Identity)
        {
            Some((_, value)) => repeated(&value.column(&field.kind).map_err(broken)?, count),
            None => by.absent(field, count),
        }
    }
}
