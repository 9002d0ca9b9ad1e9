//! Splits: how a file is divided, which subtask reads each piece, and what its position stores.
//!
//! A split's id is the file's id, followed by `#<start>-<end>` for a piece (bytes of text, row groups of
//! Parquet, record batches of IPC). Pieces have a fixed size, so ids depend only on the data.

use std::sync::Arc;

use conveyor_model::hash::fnv1a;
use conveyor_model::{Error, Position, Result, SplitState};
use parquet::arrow::arrow_reader::ArrowReaderMetadata;
use serde::{Deserialize, Serialize};
use tokio::sync::OnceCell;

use super::fingerprint::Content;
use super::identity::Signature;
use crate::base::listing::SourceFile;
use crate::codes;

/// A piece of a file, in the units of its format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Piece {
    /// First unit.
    pub(crate) start: u64,
    /// End unit, exclusive.
    pub(crate) end: u64,
    /// Units of the whole file.
    pub(crate) total: u64,
}

/// With the version of the file that it was read from.
type SharedFooter = Arc<OnceCell<(Arc<SourceFile>, ArrowReaderMetadata)>>;

/// One split.
#[derive(Clone)]
pub(crate) struct Split {
    /// Its id.
    pub(crate) id: Arc<str>,
    /// The file.
    pub(crate) file: Arc<SourceFile>,
    /// The piece, `None` for the whole file.
    pub(crate) piece: Option<Piece>,
    /// Which of the file's splits it is.
    pub(crate) number: u64,
    /// The footer of a Parquet file, which its pieces share.
    pub(crate) footer: Option<SharedFooter>,
}

impl Split {
    /// The whole file as one split.
    pub(crate) fn whole(file: &Arc<SourceFile>) -> Self {
        Split { id: file.url.clone(), file: file.clone(), piece: None, number: 0, footer: None }
    }

    /// The pieces that begin at `starts` (ascending, the first is 0), the last of which ends at `total`.
    pub(crate) fn pieces(file: &Arc<SourceFile>, starts: &[u64], total: u64) -> Vec<Self> {
        if starts.len() < 2 {
            return vec![Split::whole(file)];
        }
        let footer = Arc::default();
        let ends = starts[1..].iter().copied().chain([total]);
        let pieces = starts.iter().copied().zip(ends).enumerate();
        pieces
            .map(|(number, (start, end))| Split {
                id: format!("{}#{start}-{end}", file.url).into(),
                file: file.clone(),
                piece: Some(Piece { start, end, total }),
                number: number as u64,
                footer: Some(Arc::clone(&footer)),
            })
            .collect()
    }

    /// The pieces of a text file: every `range_bytes`.
    pub(crate) fn ranges(file: &Arc<SourceFile>, range_bytes: u64) -> Vec<Self> {
        let step = usize::try_from(range_bytes.max(1)).unwrap_or(usize::MAX);
        let starts: Vec<u64> = (0..file.size).step_by(step).collect();
        Split::pieces(file, &starts, file.size)
    }

    /// Approximate number of the file's bytes that it covers.
    pub(crate) fn bytes(&self) -> u64 {
        match self.piece {
            None => self.file.size,
            Some(p) if p.total == self.file.size => p.end - p.start,
            Some(p) => {
                (u128::from(self.file.size) * u128::from(p.end - p.start) / u128::from(p.total.max(1))) as u64
            }
        }
    }
}

/// The content of a position. Its meaning depends on the format's reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Progress {
    /// Where the next read starts: a byte offset in (decompressed) text, a row number elsewhere.
    pub(crate) next: u64,
    /// Length of the file in bytes.
    pub(crate) size: u64,
    /// Modification time, in microseconds since the Unix epoch.
    pub(crate) modified_us: i64,
    /// For a piece, the units in the whole file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) total: Option<u64>,
    /// Identifies the file on its disk, independent of its name; 0 if unknown.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) node: u64,
    /// The file was read and then removed, so any file with its name is a new one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) gone: bool,
    /// Fingerprints that identify a file that may grow and be renamed.
    #[serde(flatten)]
    pub(crate) marks: Signature,
    /// Fingerprint of the content read. First-release positions have none.
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    pub(crate) content: Option<Content>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Progress {
    /// The position of a split that has been read up to `next`.
    pub(crate) fn of(split: &Split, next: u64) -> Self {
        Progress {
            next,
            size: split.file.size,
            modified_us: split.file.modified_us,
            total: split.piece.map(|p| p.total),
            node: split.file.node,
            gone: false,
            marks: Signature::default(),
            content: None,
        }
    }

    /// Reads a restored position.
    /// Fails with `Corrupt` if this connector did not write it.
    pub(crate) fn read(split: &str, state: &SplitState) -> Result<Self> {
        serde_json::from_value(state.position.0.clone()).map_err(|e| {
            Error::corrupt(codes::POSITION_UNREADABLE, "a restored position cannot be read")
                .in_split(split)
                .because(e)
        })
    }

    /// Converts to the form that the engine stores.
    pub(crate) fn state(self, done: bool) -> SplitState {
        let position = serde_json::to_value(self).expect("numbers can be written as JSON");
        SplitState { position: Position(position), done, event_time_max_us: None }
    }
}

/// The URL of a split id.
pub(crate) fn url_of(id: &str) -> &str {
    id.split_once('#').map_or(id, |(url, _)| url)
}

/// The id of a split's file, and its range if it is a piece.
pub(crate) fn file_and_range(id: &str) -> (&str, Option<(u64, u64)>) {
    let piece = id.rsplit_once('#').and_then(|(file, range)| {
        let (start, end) = range.split_once('-')?;
        Some((file, Some((start.parse().ok()?, end.parse().ok()?))))
    });
    piece.unwrap_or((id, None))
}

/// The subtask that reads the split with this number of the file with this id.
pub(crate) fn reader_of(id: &str, number: u64, parallelism: u32) -> u32 {
    (fnv1a(url_of(id)).wrapping_add(number) % u64::from(parallelism.max(1))) as u32
}
