//! Splits structs and lists into their leaves, with Parquet's repetition and definition levels.

use arrow::array::{Array as _, ArrayRef, AsArray as _, BooleanArray};
use arrow::compute::filter;
use arrow::datatypes::{DataType, Field};
use parquet::errors::Result;

/// An entry for each value of a leaf, and for each null or empty list above it.
#[derive(Clone, Default)]
pub(super) struct Levels {
    pub(super) repetition: Vec<u16>,
    pub(super) definition: Vec<u16>,
}

/// The values of a leaf in some rows.
pub(crate) struct Leaf {
    /// Without nulls: one for each entry of the greatest definition level.
    pub(crate) values: ArrayRef,
    pub(super) levels: Levels,
}

/// The leaves of a column, in the order of the file. Any type but a struct or a list counts as a leaf.
pub(crate) fn leaves(field: &Field, values: &ArrayRef) -> Result<Vec<Leaf>> {
    let (zeros, mut out) = (vec![0; values.len()], Vec::new());
    split(field, values.clone(), Levels { repetition: zeros.clone(), definition: zeros }, (0, 0), &mut out)?;
    Ok(out)
}

/// `values` belong to the entries whose definition level is `defined`, and are inside of so many `lists`.
fn split(
    field: &Field,
    mut values: ArrayRef,
    mut levels: Levels,
    (lists, mut defined): (u16, u16),
    out: &mut Vec<Leaf>,
) -> Result<()> {
    if field.is_nullable() {
        let entries = levels.definition.iter_mut();
        match values.nulls().filter(|nulls| nulls.null_count() > 0) {
            Some(nulls) => {
                let entries = entries.filter(|level| **level == defined);
                entries.zip(nulls).for_each(|(level, is_valid)| *level += u16::from(is_valid));
                values = filter(&values, &BooleanArray::new(nulls.inner().clone(), None))?;
            }
            None => entries.for_each(|level| *level += u16::from(*level == defined)),
        }
        defined += 1;
    }
    match field.data_type() {
        DataType::Struct(members) => {
            for (member, values) in members.iter().zip(values.as_struct().columns()) {
                split(member, values.clone(), levels.clone(), (lists, defined), out)?;
            }
        }
        DataType::List(item) => {
            let (list, inner) = (values.as_list::<i32>(), (lists + 1, defined + 1));
            let [first, end] = [0, list.len()].map(|row| list.offsets()[row] as usize);
            let most = levels.definition.len() + end - first;
            let (mut repetition, mut definition) = (vec![inner.0; most], vec![inner.1; most]);
            let (mut lengths, mut at) = (list.offsets().lengths(), 0);
            for (repeated, level) in levels.repetition.into_iter().zip(levels.definition) {
                let length = if level == defined { lengths.next().expect("the entry has a list") } else { 0 };
                (repetition[at], definition[at]) = (repeated, level + u16::from(length > 0));
                at += length.max(1);
            }
            repetition.truncate(at);
            definition.truncate(at);
            split(
                item,
                list.values().slice(first, end - first),
                Levels { repetition, definition },
                inner,
                out,
            )?;
        }
        _ => out.push(Leaf { values, levels }),
    }
    Ok(())
}
