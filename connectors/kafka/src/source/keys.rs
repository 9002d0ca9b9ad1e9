//! The key column of a source with a registry: keys with a schema id are decoded, others are taken as they are.

use arrow::array::{ArrayRef, new_null_array};
use arrow::datatypes::SchemaRef;
use conveyor_model::Result;
use conveyor_model::batch::record_batch;
use conveyor_model::dead_letter::RowError;
use conveyor_model::sink::Refused;

use super::extras::Extra;
use crate::codes;
use crate::wire::batch::Record;
use conveyor_codecs::{Decoded, SchemaReader, framed, internal};

pub(super) struct Keys {
    /// The key column alone.
    pub(super) schema: SchemaRef,
    pub(super) reader: SchemaReader,
}

/// The keys that begin with a schema id, each with the index of its record.
pub(super) fn registered<'a>(records: impl IntoIterator<Item = &'a Record>) -> Vec<(usize, &'a [u8])> {
    let keys = records.into_iter().enumerate().filter_map(|(at, record)| Some((at, record.key.as_deref()?)));
    keys.filter(|(_, key)| framed(key).is_some()).collect()
}

impl Keys {
    /// The column of these records, and the rows whose key cannot be read.
    pub(super) fn column(&mut self, place: (&str, i32), records: &[&Record]) -> Result<(ArrayRef, Refused)> {
        let (field, mut decoded) = (self.schema.field(0), Decoded::default());
        self.reader.decode(place.0, &registered(records.iter().copied()), &mut decoded);
        let mut bad = decoded.take_rejected();
        for (_, error) in &mut bad {
            let why = format!("the key: {}; the type `binary` accepts any key", error.message);
            *error = RowError { message: why, ..error.clone() }.column(field.name());
        }
        let mut nulls: Vec<usize> = bad.iter().map(|(at, _)| *at).collect();
        let mut plain: Vec<usize> =
            (0..records.len()).filter(|at| records[*at].key.as_deref().and_then(framed).is_none()).collect();
        if field.data_type().is_nested() {
            let why =
                "the key does not begin with a zero byte and a schema id; the type `binary` accepts any key";
            let keyed = plain.iter().filter(|at| records[**at].key.is_some());
            bad.extend(
                keyed.map(|at| (*at, RowError::new(codes::SCHEMA_ID_MISSING, why).column(field.name()))),
            );
            nulls.append(&mut plain);
        }
        let mut add = |column: ArrayRef, from: Vec<usize>| {
            record_batch(self.schema.clone(), vec![column], from.len())
                .map(|rows| decoded.add(rows, from))
                .map_err(internal)
        };
        if !plain.is_empty() {
            let (column, lost) =
                Extra::Key.column(field, place, &plain.iter().map(|at| records[*at]).collect::<Vec<_>>())?;
            bad.extend(lost.into_iter().map(|(row, error)| (plain[row], error)));
            add(column, plain)?;
        }
        nulls.sort_unstable();
        add(new_null_array(field.data_type(), nulls.len()), nulls)?;
        Ok((decoded.merged(&self.schema)?.0.column(0).clone(), bad))
    }
}
