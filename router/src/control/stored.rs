//! Reads and writes the log's stored objects, whatever their kind.

use std::sync::Arc;

use conveyor_model::log::{Command, Outcome, Refusal};
use conveyor_model::stored::{ObjectWrite, StoredObjects};
use conveyor_model::{Error, Result};

use super::Control;
use crate::codes;

/// Attempts when other objects change concurrently. In each round one writer succeeds.
pub(super) const CONFLICT_TRIES: usize = 100;

impl Control {
    /// The stored objects, as of all changes before the call.
    /// Fails if no leader answers.
    pub(crate) async fn stored(&self) -> Result<Arc<StoredObjects>> {
        self.backend().check_membership().await?;
        self.backend().objects().await
    }

    /// Makes the writes that `decide` derives from the current objects, in one entry, and returns its other result. `decide` is
    /// called again if any object changes meanwhile.
    ///
    /// # Errors
    /// Those of `decide` and of the log.
    pub(crate) async fn change_stored<T: Send>(
        &self,
        decide: impl Fn(&StoredObjects) -> Result<(Vec<ObjectWrite>, T)> + Send,
    ) -> Result<T> {
        for _ in 0..CONFLICT_TRIES {
            let stored = self.stored().await?;
            let (writes, result) = decide(&stored)?;
            if writes.is_empty() || self.write_stored(&stored, writes, Vec::new()).await?.is_some() {
                return Ok(result);
            }
        }
        Err(busy())
    }

    /// Proposes writes together with commands on pipelines. Returns `None` if the objects are no longer those that were `seen`.
    pub(super) async fn write_stored(
        &self,
        seen: &StoredObjects,
        writes: Vec<ObjectWrite>,
        commands: Vec<Command>,
    ) -> Result<Option<Outcome>> {
        self.check_objects_supported()?;
        let command = Command::ChangeObjects { expect_revision: seen.revision, writes, commands };
        Ok(Some(self.propose(command).await?).filter(|done| *done != Outcome::Refused(Refusal::StaleObjects)))
    }

    /// Fails in a standalone process.
    pub(super) fn check_objects_supported(&self) -> Result<()> {
        if self.is_standalone() {
            return Err(crate::standalone::not_a_cluster("stores no objects or schemas"));
        }
        Ok(())
    }
}

/// The error after [`CONFLICT_TRIES`].
pub(super) fn busy() -> Error {
    Error::fenced(codes::BUSY_OBJECTS, "the stored objects keep changing").help("try again")
}
