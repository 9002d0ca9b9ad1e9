//! Detects a log replaced by an older copy of itself, in which case only appended data is new.

use std::sync::Arc;

use conveyor_model::{Result, SplitState};
use serde_json::json;

use super::LogSource;
use crate::base::chunks;
use crate::base::config::FileFormat;
use crate::base::decompress::Compression;
use crate::base::listing::SourceFile;
use crate::read::fingerprint::{Content, repeats};
use crate::read::identity::{self, HEAD, SignatureWindow, TAIL};
use crate::read::split::{Progress, Split};

/// Maximum number of pause points kept per log.
const MOST: usize = 16;
/// The field of a position that stores them.
const FIELD: &str = "pauses";

/// Offsets at which a log was fully read, each with its prefix sum; a copy would end at one. Recent ones are
/// kept more densely.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Pauses(Vec<(u64, u64)>);

impl Pauses {
    /// Reads them from a position. First-release positions have none.
    pub(super) fn read(state: &SplitState) -> Self {
        let found = state.position.0.get(FIELD).cloned().unwrap_or_default();
        Self(serde_json::from_value(found).unwrap_or_default())
    }

    /// Adds them to a position.
    pub(super) fn write(&self, state: &mut SplitState) {
        if let Some(fields) = state.position.0.as_object_mut().filter(|_| !self.0.is_empty()) {
            fields.insert(FIELD.to_owned(), json!(self.0));
        }
    }

    /// Records that the log was fully read at offset `next`.
    pub(super) fn add(&mut self, next: u64, content: Option<Content>) {
        let Some(sum) =
            content.and_then(Content::whole).filter(|_| self.0.last().is_none_or(|(last, _)| *last < next))
        else {
            return;
        };
        self.0.push((next, sum));
        if self.0.len() > MOST {
            // Pick the one whose neighbours are closest together, relative to the distance from the end.
            let gap = |at: &usize| {
                let (before, behind) = (self.0[at - 1].0, self.0[at + 1].0);
                u128::from(behind - before) * (1 << 32) / u128::from(next - before)
            };
            let least = (1..self.0.len() - 1).min_by_key(gap).unwrap_or(0);
            self.0.remove(least);
        }
    }
}

impl LogSource {
    /// Where to start a new file: at 0, unless it shares a prefix with the log that it replaced.
    pub(super) async fn start_of(&mut self, file: &Arc<SourceFile>) -> Result<Progress> {
        let begin = Progress::of(&Split::whole(file), 0);
        let is_plain = matches!(file.format(&self.config), Ok(FileFormat::Text(_, Compression::None)));
        let before =
            self.newest(&file.url).and_then(|newest| self.logs.get(&*identity::id(&file.url, newest)));
        // If the old log is elsewhere, it was renamed and this file is its successor.
        let before = before.filter(|log| is_plain && log.place.is_none()).map(|log| log.pauses.clone());
        let Some(Pauses(before)) = before else { return Ok(begin) };
        let Some((next, content)) = repeats(file, &before).await? else { return Ok(begin) };
        let first = chunks::get(file, 0..next.min(HEAD), true).await?;
        let last = chunks::get(file, next.saturating_sub(TAIL)..next, true).await?;
        tracing::warn!(file = %file.url, position = next,
            "a followed file was replaced by an older copy: what was already read is not read again");
        Ok(Progress {
            next,
            marks: SignatureWindow::of(&first, &last).marks(),
            content: Some(content),
            ..begin
        })
    }
}

#[cfg(test)]
mod tests {
    use conveyor_model::Position;

    use super::*;

    #[test]
    fn the_newest_places_are_the_closest() {
        let mut pauses = Pauses::default();
        (1..=1000).for_each(|next| pauses.add(next, Some(Content::default())));
        let at: Vec<u64> = pauses.0.iter().map(|(next, _)| *next).collect();
        assert_eq!(at.len(), MOST);
        assert!(at[0] == 1 && at.ends_with(&[999, 1000]), "{at:?}");
        let mut state =
            SplitState { position: Position(json!({"next": 1000})), done: false, event_time_max_us: None };
        pauses.write(&mut state);
        assert_eq!(Pauses::read(&state), pauses);
    }
}
