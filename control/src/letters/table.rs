//! Dead letters as one table: their stored columns, what has become of them, and the fields of their rows.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, StringViewArray, TimestampMicrosecondArray};
use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef, TimeUnit};
use conveyor_model::Result;
use conveyor_store::dlq::{Corrected, DeadLetterFile, schema};
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};

use super::fields::{ANNOTATIONS, beside_letters, columns, unbuilt, unify};
use super::{Condition, FieldDecoder, LetterLocation, Standings, filtered, owners};

/// Columns, and rows as they are read.
pub(crate) type RowStream = (SchemaRef, BoxStream<'static, Result<RecordBatch>>);

/// The corrections of dead letters, as columns.
#[derive(Default)]
pub(crate) struct Annotations(Corrected);

impl Annotations {
    pub(crate) async fn add(&mut self, place: &LetterLocation, files: &[DeadLetterFile]) -> Result<()> {
        for pipeline in owners(files) {
            place.reader.read_corrections(&pipeline, &mut self.0).await?;
        }
        Ok(())
    }

    pub(crate) fn fields() -> [FieldRef; 3] {
        let ([_, by, at, what], time) =
            (ANNOTATIONS, DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())));
        [(by, DataType::Utf8View), (at, time), (what, DataType::Utf8View)]
            .map(|(name, of)| Arc::new(Field::new(name, of, true)))
    }

    pub(crate) fn columns(&self, letters: &RecordBatch) -> Result<[ArrayRef; 3]> {
        let notes = self.0.of(letters)?;
        let notes = || notes.iter().copied();
        Ok([
            Arc::new(StringViewArray::from_iter(notes().map(|note| Some(&note?.by)))),
            Arc::new(
                TimestampMicrosecondArray::from_iter(notes().map(|note| Some(note?.at_us)))
                    .with_timezone("UTC"),
            ),
            Arc::new(StringViewArray::from_iter(
                notes().map(|note| Some(note?.sql.as_deref().unwrap_or("edited by hand"))),
            )),
        ])
    }
}

/// The dead letters that were stored when it was opened.
pub struct LetterTable {
    places: Vec<(LetterLocation, Standings)>,
    /// Each with the index of its place.
    files: Vec<(usize, DeadLetterFile)>,
    annotations: Annotations,
    condition: Condition,
    all: bool,
}

impl LetterTable {
    /// Those that `condition` selects: the open ones, or `all`.
    pub async fn open(places: Vec<LetterLocation>, condition: Condition, all: bool) -> Result<Arc<Self>> {
        let mut table = Self {
            places: Vec::new(),
            files: Vec::new(),
            annotations: Annotations::default(),
            condition,
            all,
        };
        for (number, place) in places.into_iter().enumerate() {
            let files = place.files().await?;
            let standing = place.standing(&files).await?;
            if all {
                table.annotations.add(&place, &files).await?;
            }
            table.files.extend(
                files
                    .into_iter()
                    .filter(|file| table.condition.admits_step(&file.operator))
                    .map(|file| (number, file)),
            );
            table.places.push((place, standing));
        }
        Ok(Arc::new(table))
    }

    /// The selected dead letters, each batch with the index of its file.
    fn letters(self: Arc<Self>) -> BoxStream<'static, Result<(usize, RecordBatch)>> {
        let numbers = 0..self.files.len();
        let of_file = move |number: usize| {
            let (table, (place, file)) = (self.clone(), self.files[number].clone());
            self.places[place].0.reader.stream(vec![file.clone()]).map(move |letters| {
                let letters = letters?;
                let letters = if table.all {
                    letters
                } else {
                    filtered(&letters, &table.places[place].1.open(&file, &letters)?)?
                };
                Ok((number, table.condition.pick(&letters)?))
            })
        };
        stream::iter(numbers).flat_map(of_file).boxed()
    }

    /// Streams all columns but `row_schema`, which is long and says nothing that the fields do not.
    pub async fn exported(self: Arc<Self>, decoder: FieldDecoder) -> Result<RowStream> {
        let (all, rows) = self.rows(Some(decoder)).await?;
        let kept =
            Vec::from_iter((0..all.fields().len()).filter(|at| all.field(*at).name() != schema::ROW_SCHEMA));
        Ok((
            all.project(&kept).map_err(unbuilt)?.into(),
            rows.map(move |rows| rows?.project(&kept).map_err(unbuilt)).boxed(),
        ))
    }

    /// Streams the table. With a decoder it has the fields too, and reads all rows beforehand to learn their types.
    pub(super) async fn rows(self: Arc<Self>, decoder: Option<FieldDecoder>) -> Result<RowStream> {
        let mut fields = Vec::new();
        if let Some(decoder) = &decoder {
            let mut all = self.clone().letters();
            while let Some((_, letters)) = all.try_next().await? {
                // The typed rows of a file all have the same types.
                let rows = if letters[schema::ROW_JSON].null_count() == 0 {
                    letters.num_rows().min(1)
                } else {
                    letters.num_rows()
                };
                decoder
                    .parts(&letters.slice(0, rows))?
                    .iter()
                    .for_each(|part| unify(&mut fields, part.rows.schema_ref()));
            }
            self.condition.renew_time();
        }
        let mut names = schema::schema().fields().to_vec();
        names.push(Arc::new(Field::new(ANNOTATIONS[0], DataType::Utf8View, false)));
        names.extend(Annotations::fields().into_iter().chain(fields.iter().map(beside_letters)));
        let schema = Arc::new(Schema::new(names));
        let of_rows = schema.clone();
        let rows = self.clone().letters().map(move |read| {
            let (number, letters) = read?;
            let ((place, file), mut all) = (&self.files[number], letters.columns().to_vec());
            all.push(Arc::new(StringViewArray::from(self.places[*place].1.statuses(file, &letters)?)));
            all.extend(self.annotations.columns(&letters)?);
            if let Some(decoder) = &decoder {
                all.extend(columns(&decoder.parts(&letters)?, &fields, letters.num_rows())?);
            }
            RecordBatch::try_new(of_rows.clone(), all).map_err(unbuilt)
        });
        Ok((schema, rows.boxed()))
    }
}
