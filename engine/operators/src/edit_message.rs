//! `edit_message`: changes the JSON text of messages, and decodes the columns again whose fields it has changed.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _, BooleanArray, RecordBatch, StringViewArray};
use arrow::compute::{concat_batches, filter};
use arrow::datatypes::{Schema, SchemaRef};
use bytes::Bytes;
use conveyor_formats::ndjson::patch::{Message, Messages, Place, Scalar, Values, malformed, unexpected};
use conveyor_formats::{DecodeOptions, TextDecoder, TextFormat};
use conveyor_model::dead_letter::RowError;
use conveyor_model::facts::SchemaFact;
use conveyor_model::message::{Edit, Edits, MESSAGE, When};
use conveyor_model::step::{Extension, MaskMethod, Step};
use conveyor_model::{Batch, Result};

use crate::failed::Failed;
use crate::layout::{column_index, conform, kernel, no_such_column};
use crate::mask::Keyed;
use crate::operator::{BuildContext, Emitter, Operator};
use crate::plan_error;

/// An [`Edit`], prepared for many rows. A `String` is a path with dots.
enum Prepared {
    /// `values` is an index of [`EditMessage::written`].
    Set {
        values: usize,
        place: Place,
        when: When,
    },
    Remove(String),
    Mask(String, MaskMethod),
    Rename(String, Vec<(String, String)>),
    Move(Vec<String>, Place),
}

/// Where an output column comes from.
enum Origin {
    Input(usize),
    Message,
    Decoded(usize),
}

pub(crate) struct EditMessage {
    edits: Vec<Prepared>,
    /// The input columns whose values are written.
    written: Vec<usize>,
    message: usize,
    digest: Keyed,
    messages: Messages,
    decoder: Option<Box<dyn TextDecoder>>,
    origins: Vec<Origin>,
    output: SchemaRef,
}

pub(crate) fn build(
    step: &Step,
    extension: &Extension,
    context: &BuildContext<'_>,
) -> Result<Box<dyn Operator>> {
    let settings: Edits = extension.settings()?;
    let key = settings.key.as_ref().map(|key| context.secrets.resolve(key)).transpose();
    Ok(Box::new(EditMessage::new(step, &settings, key.map_err(|e| e.at(&step.name))?.as_deref())?))
}

impl EditMessage {
    /// `key` is the value of the settings' key.
    pub(crate) fn new(step: &Step, settings: &Edits, key: Option<&[u8]>) -> Result<Self> {
        let (mut edits, mut written) = (Vec::new(), Vec::new());
        for edit in &settings.edits {
            edits.push(match edit {
                Edit::Set { column, path, when } if !path.is_empty() => {
                    written.push(column_index(step, column)?);
                    Prepared::Set { values: written.len() - 1, place: Place::new(path), when: *when }
                }
                Edit::Remove(path) => Prepared::Remove(path.join(".")),
                Edit::Mask(path, method) => Prepared::Mask(path.join("."), method.clone()),
                Edit::Rename { parent, names } => Prepared::Rename(parent.join("."), names.clone()),
                Edit::Move { from, to } if !to.is_empty() => Prepared::Move(from.clone(), Place::new(to)),
                _ => return Err(plan_error(step, "this program does not know an edit of the message")),
            });
        }
        let (mut origins, mut decoded) = (Vec::new(), Vec::new());
        for field in step.output.fields() {
            let name = field.name().as_str();
            origins.push(if name == MESSAGE {
                Origin::Message
            } else if settings.decoded.iter().any(|column| column == name) {
                decoded.push(field.clone());
                Origin::Decoded(decoded.len() - 1)
            } else {
                let index =
                    step.input.fields().iter().position(|old| settings.new_name(old.name()) == Some(name));
                Origin::Input(index.ok_or_else(|| no_such_column(step, name))?)
            });
        }
        Ok(Self {
            edits,
            written,
            message: column_index(step, MESSAGE)?,
            digest: Keyed::new(key),
            messages: Messages::default(),
            decoder: (!decoded.is_empty()).then(|| decoder(Schema::new(decoded))).transpose()?,
            origins,
            output: step.output.clone(),
        })
    }

    /// The changed messages of the rows that do not fail.
    fn patch(&mut self, rows: &RecordBatch, failed: &mut Failed) -> Result<StringViewArray> {
        let texts = rows.column(self.message).as_string_view();
        if self.edits.is_empty() && rows.column(self.message).null_count() == 0 {
            return Ok(texts.clone());
        }
        let encode =
            |&column: &usize| Values::new(rows.schema_ref().field(column).name(), rows.column(column));
        let values = self.written.iter().map(encode).collect::<Result<Vec<_>>>()?;
        for (row, text) in texts.iter().enumerate() {
            let edit = |message: &mut Message<'_>| {
                self.edits.iter().try_for_each(|edit| match edit {
                    Prepared::Set { place, when: When::FieldMissing, .. } if message.has_value(place)? => {
                        Ok(())
                    }
                    Prepared::Set { values: of, place, when } => {
                        message.set(place, values[*of].get(row)?, *when == When::Always)
                    }
                    Prepared::Remove(path) => message.remove(path),
                    Prepared::Mask(path, MaskMethod::Nullify) => message.nullify(path),
                    Prepared::Mask(path, method) => {
                        message.mask(path, &mut |value| hide(&self.digest, path, method, value))
                    }
                    Prepared::Rename(parent, names) => message.rename(parent, names),
                    Prepared::Move(from, to) => message.relocate(from, to),
                })
            };
            if let Err(error) = text.ok_or_else(malformed).and_then(|text| self.messages.push(text, edit)) {
                failed.add_row(row, || error);
            }
        }
        self.messages.finish()
    }
}

fn decoder(mut schema: Schema) -> Result<Box<dyn TextDecoder>> {
    SchemaFact::KEEPS_MESSAGE.declare(&mut schema);
    TextFormat::Ndjson.decoder(DecodeOptions {
        projection: schema.fields().iter().map(|field| field.name().clone()).collect(),
        full_schema: Arc::new(schema),
        predicate: Default::default(),
        batch_rows: 1,
        max_record_bytes: usize::MAX,
    })
}

fn hide(
    digest: &Keyed,
    path: &str,
    method: &MaskMethod,
    value: Scalar<'_>,
) -> Result<Option<String>, RowError> {
    match (value, method) {
        (Scalar::Text(_), MaskMethod::Redact { with }) => Ok(Some(with.clone())),
        (_, MaskMethod::Redact { .. }) => Ok(None),
        (Scalar::Text(text) | Scalar::Token(text), _) => Ok(digest.hide_text(text, method)),
        _ => Err(unexpected(path, "text or a number", "an object")),
    }
}

/// The columns of the messages that do not fail.
fn decode(
    decoder: &mut dyn TextDecoder,
    messages: &StringViewArray,
    failed: &mut Failed,
) -> Result<RecordBatch> {
    let (mut lines, mut starts) = (Vec::new(), Vec::new());
    for message in messages.iter().flatten() {
        starts.push(lines.len() as u64);
        lines.extend_from_slice(message.as_bytes());
        lines.push(b'\n');
    }
    let (lines, mut done, mut parts) = (Bytes::from(lines), 0, Vec::new());
    decoder.set_batch_rows(starts.len());
    while done < lines.len() {
        let decoded = decoder.decode(&lines.slice(done..), done as u64, true)?;
        for record in decoded.rejected {
            failed.add_row(starts.partition_point(|start| *start < record.offset), || record.error);
        }
        parts.push(decoded.rows);
        done += decoded.consumed;
    }
    concat_batches(&decoder.schema(), &parts).map_err(kernel)
}

impl Operator for EditMessage {
    fn on_batch(&mut self, batch: Batch, out: &mut Emitter) -> Result<()> {
        let mut failed = Failed::default();
        let patched = self.patch(batch.rows(), &mut failed)?;
        let (mut batch, _) = failed.part(batch, Vec::new(), out)?;
        let mut messages: ArrayRef = Arc::new(patched);
        let mut decoded = Vec::new();
        if let Some(decoder) = &mut self.decoder {
            let mut failed = Failed::default();
            decoded = decode(decoder.as_mut(), messages.as_string_view(), &mut failed)?.columns().to_vec();
            if failed.len() > 0 {
                let is_good =
                    BooleanArray::from_iter((0..messages.len()).map(|row| Some(!failed.contains(row))));
                messages = filter(&messages, &is_good).map_err(kernel)?;
                (batch, _) = failed.part(batch, Vec::new(), out)?;
            }
        }
        if batch.is_empty() {
            return Ok(());
        }
        let columns = self.origins.iter().map(|origin| match origin {
            Origin::Input(index) => batch.rows().column(*index).clone(),
            Origin::Message => messages.clone(),
            Origin::Decoded(index) => decoded[*index].clone(),
        });
        let rows = conform(&self.output, columns.collect(), batch.num_rows())?;
        out.emit(batch.with_rows(rows));
        Ok(())
    }
}
