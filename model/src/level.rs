//! Versions of what a cluster's processes leave for each other: entries of the log, plans, manifests of epochs, state, ledgers.
//!
//! A cluster has one version. It rises once all of its processes know the next one, and never goes back, so that nobody writes what another
//! one would misread.

/// The forms of the first release. Who does not say what he knows is of it.
pub const FIRST: u32 = 1;

/// The newest forms that this program reads and writes.
///
/// 2: a pipeline has a life (`NewIncarnation`, `PipelineState`); commands say more of what they were decided from (`PutPlan`, `Reset`,
/// `DeletePipeline`); a backup may bring back what was deleted (`RestorePipeline`); plans may have the form [`crate::plan::NEW_SETTINGS`].
pub const NEWEST: u32 = 2;
