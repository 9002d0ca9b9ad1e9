//! The stored inbox of an input of an `aggregate`, `top` or `join`: rows that replays have left for it (ADR 42).
//!
//! Replays append numbered records to the pipeline's store. Each checkpoint has the number of the first record that is not in its state.

use conveyor_model::facts::{FailedAt, StateKey};
use conveyor_model::manifest::Manifest;
use conveyor_model::plan::Port;
use conveyor_model::state::{StateRef, StateStore};
use conveyor_model::{Epoch, Error, PipelineId, Result};

use crate::codes;

/// The inputs that a step can have.
pub const PORTS: [Port; 2] = [Port::Main, Port::Right];

/// The name of a step's input, which is also the operator id of the rows that its inbox rejects.
pub fn input_name(step: &str, port: Port) -> String {
    let input = if port == Port::Right { FailedAt::RightInput(step) } else { FailedAt::Stage(step) };
    input.to_string()
}

/// The key of an input's inbox. A reset, which forgets an epoch, starts new ones.
pub fn key(input: &str, forgotten: Option<Epoch>) -> StateKey {
    StateKey::Inbox { reset: forgotten.unwrap_or_default(), input: input.to_owned() }
}

/// A position in an inbox.
#[derive(Debug, Clone)]
pub struct Cursor {
    /// See [`key`].
    pub key: StateKey,
    /// The number of the next record.
    pub next: u64,
}

impl Cursor {
    /// The position of an input at a checkpoint.
    pub async fn at(checkpoint: &Manifest, input: &str, store: &dyn StateStore) -> Result<Self> {
        let key = key(input, checkpoint.forgotten);
        let Some(object) = checkpoint.tasks.iter().find_map(|task| task.ack.state.get(&key)) else {
            return Ok(Self { key, next: 0 });
        };
        let next = String::from_utf8_lossy(&store.get(object).await?).parse().map_err(
            |e: std::num::ParseIntError| {
                Error::corrupt(codes::MANIFEST_MISMATCH, "the position of an inbox is not a number")
                    .in_split(&object.key)
                    .because(e)
            },
        )?;
        Ok(Self { key, next })
    }

    /// Moves past the next record with rows for this inbox, and returns their objects.
    pub async fn advance(
        &mut self,
        pipeline: &PipelineId,
        store: &dyn StateStore,
    ) -> Result<Option<Vec<StateRef>>> {
        while let Some(mut record) = store.replay_state(pipeline, self.next).await? {
            self.next += 1;
            if let Some(objects) = record.remove(&self.key) {
                return Ok(Some(objects));
            }
        }
        Ok(None)
    }
}

/// Whether a step has replayed rows that are not yet in this checkpoint.
pub async fn has_rows(checkpoint: &Manifest, step: &str, store: &dyn StateStore) -> Result<bool> {
    for port in PORTS {
        let mut cursor = Cursor::at(checkpoint, &input_name(step, port), store).await?;
        if cursor.advance(&checkpoint.pipeline, store).await?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}
