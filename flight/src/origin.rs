//! The wire format of row origins, preserved exactly, segment by segment.

use std::sync::Arc;

use arrow_buffer::{ArrowNativeType, Buffer, ScalarBuffer};
use conveyor_model::Origin;
use conveyor_model::origin::RowIds;
use conveyor_proto::v1;

// Positions travel as they are in memory.
const _: () = assert!(cfg!(target_endian = "little"), "edges between processes need a little-endian machine");

/// Maximum rows that one segment may declare.
const MOST_ROWS: u64 = u32::MAX as u64;

/// The segments of an origin; listed positions, marks and sequence numbers are appended to `body`, whose length must be a multiple of 8.
pub(crate) fn to_wire(origin: &Origin, body: &mut Vec<Buffer>) -> Vec<v1::EdgeSegment> {
    let mut first = 0;
    let segments = origin
        .segments()
        .iter()
        .map(|segment| {
            let mut wire = v1::EdgeSegment {
                source: segment.source.to_string(),
                split: segment.split.to_string(),
                rows: segment.rows.len() as u64,
                start: None,
                sub: false,
                marks: origin.marks().is_some(),
            };
            match &segment.rows {
                RowIds::Range { start, .. } => wire.start = Some(*start),
                RowIds::Listed { at, sub } => {
                    body.push(at.inner().clone());
                    if let Some(sub) = sub {
                        wire.sub = true;
                        body.push(sub.inner().clone());
                        body.extend((sub.len() % 2 == 1).then(|| Buffer::from(&[0_u8; 4])));
                    }
                }
            }
            body.extend(origin.marks().map(|marks| marks.slice(first, segment.rows.len()).into_inner()));
            first += segment.rows.len();
            wire
        })
        .collect();
    body.extend(origin.sequence().map(|sequence| sequence.inner().clone()));
    segments
}

/// Names seen last: most batches of a channel have the same ones.
#[derive(Debug, Default)]
pub(crate) struct Names(Option<Arc<str>>, Option<Arc<str>>);

impl Names {
    fn get(slot: &mut Option<Arc<str>>, name: &str) -> Arc<str> {
        match slot {
            Some(last) if **last == *name => last.clone(),
            _ => slot.insert(name.into()).clone(),
        }
    }
}

/// Decodes an origin whose listed positions are in `body`.
pub(crate) fn from_wire(
    segments: &[v1::EdgeSegment],
    body: &Buffer,
    names: &mut Names,
) -> Result<Origin, String> {
    let mut at = 0;
    let mut parts = Vec::with_capacity(segments.len());
    for segment in segments {
        let rows = usize::try_from(segment.rows).ok().filter(|_| segment.rows <= MOST_ROWS);
        let rows = rows.ok_or_else(|| format!("a segment of {} rows", segment.rows))?;
        let ids = match segment.start {
            Some(start) => {
                start.checked_add(rows as u64).ok_or("positions beyond the last one")?;
                RowIds::Range { start, len: rows }
            }
            None => {
                let positions = values(body, &mut at, rows)?;
                let sub = if segment.sub { Some(values(body, &mut at, rows)?) } else { None };
                RowIds::Listed { at: positions, sub }
            }
        };
        let marks = segment.marks.then(|| values(body, &mut at, rows)).transpose()?;
        let source = Names::get(&mut names.0, &segment.source);
        parts.push(Origin::new(source, Names::get(&mut names.1, &segment.split), ids).with_marks(marks));
    }
    let origin = Origin::concat(&parts);
    let has_sequence = body.len() - at == origin.len() * size_of::<u64>();
    let sequence = has_sequence.then(|| values(body, &mut at, origin.len())).transpose()?;
    if at != body.len() {
        return Err(format!("{} bytes that belong to no segment", body.len() - at));
    }
    Ok(origin.with_sequence(sequence))
}

fn values<T: ArrowNativeType>(body: &Buffer, at: &mut usize, rows: usize) -> Result<ScalarBuffer<T>, String> {
    let length = rows * size_of::<T>();
    let padded = length.next_multiple_of(8);
    if body.len() - *at < padded {
        return Err("fewer positions than rows".into());
    }
    let values = body.slice_with_length(*at, length);
    *at += padded;
    let aligned = values.as_ptr().align_offset(align_of::<T>()) == 0;
    Ok(ScalarBuffer::new(if aligned { values } else { Buffer::from(values.as_slice()) }, 0, rows))
}
