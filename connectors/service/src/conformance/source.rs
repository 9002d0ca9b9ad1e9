//! Checks of a source, on the first rows of its first splits.

use arrow::datatypes::SchemaRef;
use serde_json::Value;

use super::compare::{self, lines, shown};
use super::wire::{self, Sizes};
use super::{Seen, Suite, fail, output_schema, skip};
use crate::contract::{Ack, DEFAULT_SPLIT, Progress, ReadRequest, action};

/// Splits that are read.
const SPLITS: usize = 4;
/// Positions that one read collects.
const POSITIONS: usize = 8;
/// Few rows a batch give several positions.
const FEW_ROWS: u32 = 4;

/// The start of a split, or of its rest after a position.
#[derive(Default)]
struct Part {
    /// The rows up to each position.
    chunks: Vec<(Vec<String>, Value)>,
    done: bool,
    sizes: Sizes,
}

impl Part {
    fn rows(&self, from_chunk: usize) -> Vec<String> {
        self.chunks.iter().skip(from_chunk).flat_map(|(rows, _)| rows.clone()).collect()
    }
}

pub(super) async fn check(suite: &Suite) -> Option<()> {
    if !suite.is_flight() {
        return suite.record("read", super::plain::read(suite).await);
    }
    let (schema, splits) = suite.keep("schema", describe(suite).await)?;
    let reader = Reader { suite, schema };
    let (split, part) = suite.keep("read", reader.first_rows(&splits).await)?;
    suite.record("resume", reader.resume(split, &part).await);
    suite.record("message-size", reader.message_size(split).await);
    suite.record("ack", ack(suite, split, &part).await)
}

async fn describe(suite: &Suite) -> Seen<((Option<SchemaRef>, Vec<String>), String)> {
    let description = suite.describe_stage(None).await?;
    let schema = output_schema(&description)?;
    let seen = match &schema {
        Some(schema) => format!("returns {}", compare::columns(schema)),
        None => "it declares no columns, so manifests must list them in `schema`".to_owned(),
    };
    let splits =
        if description.splits.is_empty() { vec![DEFAULT_SPLIT.to_owned()] } else { description.splits };
    Ok(((schema, splits), seen))
}

struct Reader<'a> {
    suite: &'a Suite,
    schema: Option<SchemaRef>,
}

impl Reader<'_> {
    /// One call, until it has enough positions, ends, or reaches the deadline.
    async fn read(&self, split: &str, position: Option<Value>, max_rows: u32) -> Seen<Part> {
        let request = ReadRequest {
            stage: self.suite.stage.clone(),
            split: split.to_owned(),
            position,
            mode: "job".to_owned(),
            max_rows,
            max_message_bytes: wire::SMALL_MESSAGE as u64,
        };
        let (mut part, mut pending) = (Part::default(), Vec::new());
        let reading = async {
            let mut response = wire::get(&self.suite.lease, &request).await?;
            while !part.done && part.chunks.len() < POSITIONS {
                let Some((batch, progress)) = response.next::<Progress>().await? else { break };
                part.sizes = response.sizes;
                match (batch, &self.schema) {
                    (Some(batch), Some(schema)) => pending.extend(lines(&response.fit(schema, &batch)?)?),
                    (Some(batch), None) => pending.extend(lines(&batch)?),
                    (None, _) => {}
                }
                if let Some(position) = progress.position {
                    part.chunks.push((std::mem::take(&mut pending), position));
                }
                part.done = progress.done;
            }
            Seen::Ok(())
        };
        let timeout = self.suite.service.settings.calls.timeout;
        tokio::time::timeout(timeout, reading).await.unwrap_or(Ok(()))?;
        if !pending.is_empty() && (part.done || part.chunks.is_empty()) {
            return fail(format!(
                "{} rows of the split `{split}` are not followed by a position, so they never take effect. Send a `position` \
                 in the app_metadata of each batch",
                pending.len()
            ));
        }
        Ok(part)
    }

    /// The split with the most positions.
    async fn first_rows<'s>(&self, splits: &'s [String]) -> Seen<((&'s str, Part), String)> {
        let mut parts = Vec::new();
        for split in splits.iter().take(SPLITS) {
            parts.push((split.as_str(), self.read(split, None, FEW_ROWS).await?));
        }
        let rows: usize = parts.iter().map(|(_, part)| part.rows(0).len()).sum();
        let done = parts.iter().filter(|(_, part)| part.done).count();
        let seen =
            format!("{rows} rows from {} of {} splits, of which {done} ended", parts.len(), splits.len());
        match parts.into_iter().max_by_key(|(_, part)| part.rows(0).len()) {
            Some(longest) if rows > 0 => Ok((longest, seen)),
            _ => skip("it sent no rows; give it some, or raise --timeout"),
        }
    }

    /// Reads from the first and the last position.
    async fn resume(&self, split: &str, part: &Part) -> Seen {
        let mut indices = vec![0, part.chunks.len() - 1];
        indices.truncate(if part.done { 2 } else { 1 });
        let mut compared = false;
        for index in indices {
            let (position, expected) = (&part.chunks[index].1, part.rows(index + 1));
            let again = self.read(split, Some(position.clone()), FEW_ROWS).await?;
            let found = again.rows(0);
            let same = expected.iter().zip(&found).take_while(|(one, other)| one == other).count();
            let (expected, found) = (&expected[same..], &found[same..]);
            // A read that stopped early says nothing about later rows.
            if (!expected.is_empty() && (!found.is_empty() || again.done)) || (!found.is_empty() && part.done)
            {
                return fail(format!(
                    "a read from the position {position} gives {} where the first read gave {}, so a restart would lose or \
                     repeat rows. Continue exactly after the batch that had the position",
                    shown(&found[..found.len().min(1)]),
                    shown(&expected[..expected.len().min(1)])
                ));
            }
            compared |= same > 0 || again.done;
        }
        if !compared {
            return skip("it sent too few rows to compare");
        }
        Ok("a read from a position continues exactly after it".to_owned())
    }

    async fn message_size(&self, split: &str) -> Seen {
        match self.read(split, None, 8192).await?.sizes {
            sizes if sizes.total > wire::SMALL_MESSAGE => sizes.check(),
            _ => skip("the batches are too small to need splitting"),
        }
    }
}

async fn ack(suite: &Suite, split: &str, part: &Part) -> Seen {
    let position = part.chunks[0].1.clone();
    suite.about_to(&format!(
        "acknowledge the position {position} of `{split}`, which lets the source discard rows"
    ))?;
    let ack = Ack { stage: suite.stage.clone(), split: split.to_owned(), position };
    for _ in 0..2 {
        match wire::act(&suite.lease, action::ACK, &ack).await {
            Err(failure) if failure.is_unimplemented() => return skip("it takes no acknowledgements"),
            other => other?,
        }
    }
    Ok("it takes the same acknowledgement twice".to_owned())
}
