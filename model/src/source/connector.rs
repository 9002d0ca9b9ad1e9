//! The contract of a kind of source: planning, and opening its subtasks.

use std::ops::RangeInclusive;

use async_trait::async_trait;

use super::{
    CANNOT_REWIND, InputFiles, InputInfo, InputListing, Sampling, SourceCapabilities, SourceCheckpoint,
};
use super::{
    DiscoverRequest, Discovered, EarlierInput, Examined, Rereader, SavedRecords, Source, SourceContext,
    Survival, no_dry_run, no_rereader,
};
use crate::connector::{ConnectorSpec, Descriptor, Probe, released, wrapped};
use crate::plan::Mode;
use crate::service::ServiceRef;
use crate::{Batch, Positions, Result};

/// A source connector (`file`, `generator`, …): describes its settings, infers schemas and opens subtasks.
///
/// It holds all connector-specific behaviour: the planner, engine and replay know no setting by name. New
/// connectors implement [`TypedSource`](crate::typed::TypedSource), which provides this trait.
#[async_trait]
pub trait SourceConnector: Send + Sync {
    /// Name and settings.
    fn spec(&self) -> &'static ConnectorSpec;

    /// What its settings mean, and what it can do. A connector that wraps another one forwards this.
    fn descriptor(&self) -> Descriptor {
        wrapped::descriptor(self.spec())
    }

    /// Its support for copies, if it has any.
    fn replica_support(&self) -> Option<&dyn crate::replica::ReplicaSource> {
        None
    }

    /// The user's service that these settings name, if the connector talks to one.
    fn service(&self, _config: &serde_json::Value) -> Option<ServiceRef> {
        None
    }

    /// What holds whatever the settings.
    fn capabilities(&self) -> SourceCapabilities {
        SourceCapabilities::default()
    }

    /// What the settings say about the data.
    fn input(&self, _config: &serde_json::Value) -> InputInfo {
        InputInfo::default()
    }

    /// Whether it would read the [`Product`](crate::sink::Product) of a sink of the same connector, by its name.
    fn reads_product(&self, _config: &serde_json::Value, _product: &str) -> bool {
        false
    }

    /// Inspects the external system and returns the schema.
    ///
    /// # Errors
    /// `BadInput` if nothing matches or the data does not fit the settings; `Unavailable` otherwise.
    async fn discover(&self, request: &DiscoverRequest) -> Result<Discovered>;

    /// Like `discover`, but also returns sniffed settings and warnings. `restored` has the saved positions if the pipeline resumes:
    /// skipped input does not affect the schema.
    ///
    /// # Errors
    /// As for `discover`.
    async fn examine(&self, request: &DiscoverRequest, _restored: &Positions) -> Result<Examined> {
        let discovered = self.discover(request).await?;
        Ok(Examined { discovered, config: request.config.clone(), warnings: Vec::new() })
    }

    /// Whether all subtasks should run in one process, because they share memory.
    fn shares_memory(&self, _config: &serde_json::Value, _mode: Mode) -> bool {
        false
    }

    /// The address on which its first subtask accepts connections, if it does.
    fn listen_address(&self, _config: &serde_json::Value) -> Option<std::net::SocketAddr> {
        None
    }

    /// The part of that port which it needs, if other sources of this connector may use the rest.
    fn port_share(&self, _config: &serde_json::Value) -> Option<crate::listen::PortShare> {
        None
    }

    /// Settings that [`SourceConnector::examine`] infers and adds to those in the manifest.
    fn inferred_settings(&self) -> &'static [&'static str] {
        &[]
    }

    /// Whether saved positions survive a change of the planned settings. By default, changing `format` or
    /// `compression` invalidates them; after any other change, splits that still exist resume.
    fn positions_after_edit(&self, before: &serde_json::Value, after: &serde_json::Value) -> Survival {
        released::positions_after(before, after)
    }

    /// Whether a job's later run may deliver rows that an earlier one has delivered, as when a replaced file is read.
    fn may_repeat_rows(&self, _config: &serde_json::Value) -> bool {
        false
    }

    /// Whether it infers its schema, has the setting `dropUnknown`, and that is not set.
    fn must_keep_unplanned(&self, _config: &serde_json::Value) -> bool {
        false
    }

    /// Whether a start without positions delivers earlier rows again. False if clients push them, for example.
    fn is_rereadable(&self, _config: &serde_json::Value) -> bool {
        true
    }

    /// A text that changes whenever the input does; `None` if that cannot be known. An interrupted rebuild continues only if it is
    /// the same. It is also called with the settings of a lookup of the same connector.
    async fn input_version(&self, _config: &serde_json::Value) -> Option<String> {
        None
    }

    /// The [version](Self::input_version) of the input together with its files. If files of a rebuild's earlier result are gone,
    /// that result goes to the trash.
    async fn input_listing(&self, config: &serde_json::Value, _sampling: Sampling<'_>) -> InputListing {
        InputListing::new(self.input_version(config).await, InputFiles::default())
    }

    /// Whether it guesses types from text, so that `3.10` could be a number or a text.
    fn guesses_types(&self, _config: &serde_json::Value) -> bool {
        false
    }

    /// Names input that was read and that a start without positions would not deliver, such as deleted files. A reset does
    /// not replace output then. `None` if nothing is known to be missing. It must change nothing.
    ///
    /// # Errors
    /// If the system cannot be asked.
    async fn find_missing_input(
        &self,
        _context: &SourceContext,
        _earlier: &EarlierInput,
    ) -> Result<Option<String>> {
        Ok(None)
    }

    /// Names input that was read between a savepoint and `now`, and that a start from the savepoint would not deliver. `None` if
    /// nothing is missing. It must change nothing.
    ///
    /// # Errors
    /// If the system cannot be asked.
    async fn find_missing_since(
        &self,
        _savepoint: &SourceCheckpoint,
        _now: &SourceCheckpoint,
    ) -> Result<Option<String>> {
        Ok(Some(CANNOT_REWIND.to_owned()))
    }

    /// The positions for the saved splits of `context`, if they are to continue where the first of [`Self::start_settings`] points.
    /// `None` if the connector cannot do this. It must change nothing.
    ///
    /// # Errors
    /// If the system cannot be asked, or lacks such a position.
    async fn positions_at_start(&self, _context: &SourceContext) -> Result<Option<Vec<super::MovedSplit>>> {
        Ok(None)
    }

    /// The settings that only say where a source without saved positions begins.
    fn start_settings(&self) -> &'static [&'static str] {
        &[]
    }

    /// Whether changing this setting changes the rows produced from the same data. False for settings that
    /// only control which data is read or how fast.
    fn alters_rows(&self, _setting: &str) -> bool {
        true
    }

    /// Tests that the data exists and is readable, leaving nothing behind. Defaults to
    /// [`SourceConnector::discover`].
    /// # Errors
    /// As for `discover`; says what is missing (the address, a permission, a version) and how to fix it.
    async fn test_connection(&self, request: &DiscoverRequest) -> Result<Probe> {
        Ok(self.discover(request).await?.into())
    }

    /// Creates a parser for records of `split` that a source with these settings rejected. Only `config`,
    /// `full_schema`, `projection`, `predicate` and `batch_rows` of the context are used.
    ///
    /// # Errors
    /// `BadInput` if the connector does not keep the bytes of rejected records.
    fn replay_decoder(&self, context: &SourceContext, _split: &str) -> Result<Box<dyn Rereader>> {
        Err(no_rereader(self.spec().name, context))
    }

    /// Reads the records of `split` again that lie in a range of positions, and passes their rows to `take`. It may pass others
    /// too. It passes none if the split is gone or may have changed after `unchanged_since_us`, or if the connector cannot do this.
    ///
    /// # Errors
    /// If the input cannot be read.
    async fn read_records_again(
        &self,
        _context: &SourceContext,
        _split: &str,
        _positions: RangeInclusive<u64>,
        _unchanged_since_us: i64,
        _take: &mut (dyn FnMut(Batch) + Send),
    ) -> Result<()> {
        Ok(())
    }

    /// Opens one subtask. With `saved`, it may keep [records](Source::keeps_records); without, it must keep everything in its
    /// positions. The engine always gives them.
    ///
    /// # Errors
    /// As for `discover`; also when a restored position no longer exists.
    async fn open(&self, context: SourceContext, saved: Option<SavedRecords>) -> Result<Box<dyn Source>>;

    /// Opens the only subtask of a dry run; see [`TypedSource::open_read_only`](crate::typed::TypedSource::open_read_only).
    ///
    /// # Errors
    /// By default `BadInput`: the connector has no dry runs.
    async fn open_read_only(&self, context: SourceContext) -> Result<Box<dyn Source>> {
        Err(no_dry_run(&context, "its connector cannot read without side effects"))
    }
}

impl dyn SourceConnector + '_ {
    /// The [identity](InputInfo::identity) of the data, or the one that its settings imply.
    pub fn place(&self, config: &serde_json::Value) -> serde_json::Value {
        self.input(config).identity.unwrap_or_else(|| released::target(config))
    }
}
