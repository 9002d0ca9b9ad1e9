//! Splits rows by table, and reads all that `_definition` says about each.

use std::sync::Arc;

use arrow::array::RecordBatch;
use conveyor_connector_sdk::tables::{self, CHANGE, CREATE, DEFINITION, Definition, Part, TypeKind};
use conveyor_model::Result;
use conveyor_model::sink::Refused;
use serde::Deserialize;

use super::texts;
use crate::layout::{Attribute, Layout, Partition, Phase};
use crate::sink::Settings;
use crate::sink::rejected_keys::Change;

/// A table of the source.
#[derive(Clone)]
pub(super) struct Original {
    /// The value of `_definition`.
    pub(super) text: String,
    pub(super) definition: Arc<Definition>,
    /// It has exactly the definition's columns.
    pub(super) layout: Layout,
    pub(super) phase: Option<Phase>,
    pub(super) partitions: Option<Vec<Partition>>,
}

impl Original {
    pub(super) fn new(text: &str, definition: Arc<Definition>) -> Self {
        #[derive(Default, Deserialize)]
        struct Further {
            layout: Layout,
            phase: Option<Phase>,
            partitions: Option<Vec<Partition>>,
        }
        let Further { mut layout, phase, partitions } = serde_json::from_str(text).unwrap_or_default();
        let column = |name: &String, sql: &String, not_null, expression| Attribute {
            name: name.clone(),
            sql: sql.clone(),
            not_null,
            expression,
            ..layout.column(name).cloned().unwrap_or_default()
        };
        let mut columns: Vec<_> =
            definition.columns.iter().map(|of| column(&of.name, &of.sql, of.not_null, None)).collect();
        for of in &definition.generated {
            let generated = column(&of.name, &of.sql, false, Some(of.expression.clone()));
            columns.insert(of.position.min(columns.len()), generated);
        }
        layout.columns = columns;
        Self { text: text.to_owned(), definition, layout, phase, partitions }
    }

    /// Rows of earlier releases have only a definition.
    pub(super) fn has_layout(&self) -> bool {
        self.layout.oid != 0
    }

    /// Whether both describe the table alike, in whichever phase.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        self.definition == other.definition && self.layout == other.layout
    }

    /// Whether all rows of the table are about to be sent.
    pub(super) fn starts_snapshot(&self) -> bool {
        matches!(self.phase, Some(Phase::First | Phase::Begin))
    }

    pub(super) fn is_rebuilt(&self) -> bool {
        matches!(self.phase, Some(Phase::Begin | Phase::Rebuild | Phase::End))
    }

    /// Each enum label with its object id and the index of its type.
    pub(super) fn labels(&self) -> Vec<(u32, usize, &String)> {
        let mut labels = Vec::new();
        for (at, of) in self.definition.types.iter().enumerate() {
            if let TypeKind::Enum(texts) = &of.kind {
                labels.extend(texts.iter().map(|text| (at, text)));
            }
        }
        self.layout.labels.iter().zip(labels).map(|(oid, (at, text))| (*oid, at, text)).collect()
    }
}

/// Changes of one table, or one `create`.
pub(super) struct Piece {
    pub(super) original: Original,
    pub(super) part: Part,
    /// The index of the `create`, which `part` leaves out.
    pub(super) marker: Option<usize>,
}

/// The pieces of a table keep their order. Replayed rows have lost their place in it, and so their phase.
pub(super) fn split(rows: &RecordBatch, is_replay: bool) -> Result<(Vec<Piece>, Refused)> {
    let (changes, definitions) = (texts(rows, CHANGE)?, texts(rows, DEFINITION)?);
    let markers: Vec<bool> = changes.iter().map(|change| change == Some(CREATE)).collect();
    let (mut pieces, mut refused, mut start) = (Vec::new(), Refused::new(), 0);
    for run in markers.chunk_by(|one, next| !one && !next) {
        let (parts, malformed) = tables::split_texts(&rows.slice(start, run.len()))?;
        refused.extend(malformed.into_iter().map(|(row, why)| (start + row, why)));
        let marker = run[0].then_some(start);
        for mut part in parts {
            part.indices.iter_mut().for_each(|row| *row += start);
            let Some(row) = marker.or(part.indices.first().copied()) else { continue };
            let mut original = Original::new(definitions.value(row), part.definition.clone());
            if original.phase == Some(Phase::Outdated) {
                continue;
            }
            original.phase = original.phase.filter(|_| !is_replay);
            pieces.push(Piece { original, part, marker });
        }
        start += run.len();
    }
    Ok((pieces, refused))
}

/// What the rows of these pieces change.
pub(super) fn changes(settings: &Settings, pieces: &[Piece]) -> Result<Vec<Change>> {
    let mut all = Vec::new();
    for Piece { part, .. } in pieces {
        let table = super::source(&part.definition).to_string();
        for mut change in Change::all(settings, &part.rows, Some(&table), &part.definition.key)? {
            change.row = part.indices[change.row];
            all.push(change);
        }
    }
    Ok(all)
}
