//! Sources with typed settings.

use std::ops::RangeInclusive;

use async_trait::async_trait;
use serde_json::Value;

use crate::connector::{Abilities, ConnectorSpec, Descriptor, Probe, released};
use crate::plan::Mode;
use crate::settings::{ConnectorSettings, Role};
use crate::source::{
    CANNOT_REWIND, DiscoverRequest, Discovered, EarlierInput, Examined, InputFiles, InputInfo, InputListing,
    Rereader, Sampling, SavedRecords, Source, SourceCapabilities, SourceCheckpoint, SourceConnector,
    SourceContext, Survival, no_dry_run, no_rereader,
};
use crate::{Batch, Positions, Result};

/// A source connector. `Settings`, `discover` and `open` are required.
#[async_trait]
pub trait TypedSource: Send + Sync {
    /// Its name, description and settings.
    type Settings: ConnectorSettings;

    /// Looks at the data and says which columns it has. `restored` has the saved positions if the pipeline resumes.
    ///
    /// # Errors
    /// `BadInput` if the data is missing or does not match the settings; `Unavailable` if the system is unreachable.
    async fn discover(
        &self,
        settings: &Self::Settings,
        request: &DiscoverRequest,
        restored: &Positions,
    ) -> Result<Examined>;

    /// Opens the reader of one subtask.
    ///
    /// # Errors
    /// As for `discover`; also when a restored position does not exist any more.
    async fn open(&self, settings: Self::Settings, context: SourceContext) -> Result<Box<dyn Source>>;

    /// Opens a reader that may keep records; see [`SourceConnector::open`]. By default it calls `open`.
    ///
    /// # Errors
    /// As for `open`.
    async fn open_keyed(
        &self,
        settings: Self::Settings,
        context: SourceContext,
        _saved: SavedRecords,
    ) -> Result<Box<dyn Source>> {
        TypedSource::open(self, settings, context).await
    }

    /// Opens the only reader of a dry run, without saved positions. It must change nothing in the external system, and not disturb
    /// the running pipeline of the same name. [`Source::committed`] is never called, and the reader may be dropped after any read.
    /// It should return `End` once it has read what exists; otherwise a stream is ended after it was idle for a while.
    ///
    /// # Errors
    /// By default `BadInput`: the connector has no dry runs.
    async fn open_read_only(&self, _: Self::Settings, context: SourceContext) -> Result<Box<dyn Source>> {
        Err(no_dry_run(&context, "its connector cannot read without side effects"))
    }

    /// The address on which the first subtask accepts connections, if it does. A cluster places it where that port is free.
    fn listen_address(&self, _settings: &Self::Settings) -> Option<std::net::SocketAddr> {
        None
    }

    /// The part of that port which it needs, if other sources of this connector may use the rest. A cluster places them together.
    fn port_share(&self, _settings: &Self::Settings) -> Option<crate::listen::PortShare> {
        None
    }

    /// Whether the subtasks share memory, so that a cluster runs them in one process.
    fn shares_memory(&self, _settings: &Self::Settings, _mode: Mode) -> bool {
        false
    }

    /// Its support for copies, if it has any.
    fn replica_support(&self) -> Option<&dyn crate::replica::ReplicaSource> {
        None
    }

    /// What holds whatever the settings.
    fn capabilities(&self) -> SourceCapabilities {
        SourceCapabilities::default()
    }

    /// What the settings say about the data.
    fn input(&self, _settings: &Self::Settings) -> InputInfo {
        InputInfo::default()
    }

    /// Whether it reads the [`Product`](crate::sink::Product) with this name that a sink of the same connector writes. The planner
    /// refuses such a loop.
    fn reads_product(&self, _settings: &Self::Settings, _product: &str) -> bool {
        false
    }

    /// Whether saved positions survive an edit. The settings are as the two plans hold them. By default a change of `format` or
    /// `compression` loses the positions, and after any other change the remaining splits resume.
    fn positions_after_edit(&self, before: &Value, after: &Value) -> Survival {
        released::positions_after(before, after)
    }

    /// See [`SourceConnector::may_repeat_rows`].
    fn may_repeat_rows(&self, _settings: &Self::Settings) -> bool {
        false
    }

    /// Whether it infers its schema, has the setting `dropUnknown`, and that is not set.
    fn must_keep_unplanned(&self, _settings: &Self::Settings) -> bool {
        false
    }

    /// Whether a start without positions delivers earlier rows again. If not, as when clients push them, a reset keeps dead
    /// letters open, and is refused where it would delete output.
    fn is_rereadable(&self, _settings: &Self::Settings) -> bool {
        true
    }

    /// See [`SourceConnector::input_version`].
    async fn input_version(&self, _settings: Self::Settings) -> Option<String> {
        None
    }

    /// See [`SourceConnector::input_listing`].
    async fn input_listing(&self, settings: Self::Settings, _sampling: Sampling<'_>) -> InputListing {
        InputListing::new(TypedSource::input_version(self, settings).await, InputFiles::default())
    }

    /// See [`SourceConnector::guesses_types`].
    fn guesses_types(&self, _settings: &Self::Settings) -> bool {
        false
    }

    /// See [`SourceConnector::find_missing_input`].
    ///
    /// # Errors
    /// If the system cannot be asked.
    async fn find_missing_input(
        &self,
        _settings: Self::Settings,
        _context: &SourceContext,
        _earlier: &EarlierInput,
    ) -> Result<Option<String>> {
        Ok(None)
    }

    /// See [`SourceConnector::find_missing_since`].
    ///
    /// # Errors
    /// If the system cannot be asked.
    async fn find_missing_since(
        &self,
        _settings: Self::Settings,
        _savepoint: &SourceCheckpoint,
        _now: &SourceCheckpoint,
    ) -> Result<Option<String>> {
        Ok(Some(CANNOT_REWIND.to_owned()))
    }

    /// See [`SourceConnector::positions_at_start`].
    ///
    /// # Errors
    /// If the system cannot be asked, or lacks such a position.
    async fn positions_at_start(
        &self,
        _settings: Self::Settings,
        _context: &SourceContext,
    ) -> Result<Option<Vec<crate::source::MovedSplit>>> {
        Ok(None)
    }

    /// See [`SourceConnector::start_settings`].
    fn start_settings(&self) -> &'static [&'static str] {
        &[]
    }

    /// Tests the connection for `doctor` and `plan --check`, without side effects. By default it calls `discover`.
    ///
    /// # Errors
    /// What is missing (the address, a permission, a version) and how to get it.
    async fn test_connection(&self, settings: &Self::Settings, request: &DiscoverRequest) -> Result<Probe> {
        Ok(TypedSource::discover(self, settings, request, &Positions::new()).await?.discovered.into())
    }

    /// A decoder for rejected records of `split`, which `dlq replay` needs.
    ///
    /// # Errors
    /// By default `BadInput`: the connector cannot replay.
    fn replay_decoder(
        &self,
        _settings: Self::Settings,
        context: &SourceContext,
        _split: &str,
    ) -> Result<Box<dyn Rereader>> {
        Err(no_rereader(Self::Settings::NAME, context))
    }

    /// See [`SourceConnector::read_records_again`].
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

    /// Changes the abilities in which it differs from the default.
    fn declare_abilities(&self, _abilities: &mut Abilities) {}
}

#[async_trait]
impl<T: TypedSource> SourceConnector for T {
    fn spec(&self) -> &'static ConnectorSpec {
        &T::Settings::table(Role::Source).spec
    }

    fn descriptor(&self) -> Descriptor {
        let mut descriptor = Descriptor::from_settings::<T::Settings>(Role::Source);
        self.declare_abilities(&mut descriptor.abilities);
        descriptor
    }

    fn replica_support(&self) -> Option<&dyn crate::replica::ReplicaSource> {
        TypedSource::replica_support(self)
    }

    fn capabilities(&self) -> SourceCapabilities {
        TypedSource::capabilities(self)
    }

    /// Invalid settings give the default here; `discover` reports them.
    fn input(&self, config: &Value) -> InputInfo {
        T::Settings::from_config(config)
            .map(|settings| TypedSource::input(self, &settings))
            .unwrap_or_default()
    }

    fn reads_product(&self, config: &Value, product: &str) -> bool {
        T::Settings::from_config(config)
            .is_ok_and(|settings| TypedSource::reads_product(self, &settings, product))
    }

    async fn discover(&self, request: &DiscoverRequest) -> Result<Discovered> {
        Ok(SourceConnector::examine(self, request, &Positions::new()).await?.discovered)
    }

    async fn examine(&self, request: &DiscoverRequest, restore: &Positions) -> Result<Examined> {
        TypedSource::discover(self, &T::Settings::from_config(&request.config)?, request, restore).await
    }

    fn shares_memory(&self, config: &Value, mode: Mode) -> bool {
        T::Settings::from_config(config)
            .is_ok_and(|settings| TypedSource::shares_memory(self, &settings, mode))
    }

    fn listen_address(&self, config: &Value) -> Option<std::net::SocketAddr> {
        TypedSource::listen_address(self, &T::Settings::from_config(config).ok()?)
    }

    fn port_share(&self, config: &Value) -> Option<crate::listen::PortShare> {
        TypedSource::port_share(self, &T::Settings::from_config(config).ok()?)
    }

    fn inferred_settings(&self) -> &'static [&'static str] {
        &T::Settings::table(Role::Source).inferred
    }

    fn positions_after_edit(&self, before: &Value, after: &Value) -> Survival {
        TypedSource::positions_after_edit(self, before, after)
    }

    fn may_repeat_rows(&self, config: &Value) -> bool {
        T::Settings::from_config(config).is_ok_and(|settings| TypedSource::may_repeat_rows(self, &settings))
    }

    fn must_keep_unplanned(&self, config: &Value) -> bool {
        T::Settings::from_config(config)
            .is_ok_and(|settings| TypedSource::must_keep_unplanned(self, &settings))
    }

    fn is_rereadable(&self, config: &Value) -> bool {
        T::Settings::from_config(config).is_ok_and(|settings| TypedSource::is_rereadable(self, &settings))
    }

    async fn input_version(&self, config: &Value) -> Option<String> {
        SourceConnector::input_listing(self, config, Sampling::Changed(&InputFiles::default())).await.version
    }

    async fn input_listing(&self, config: &Value, sampling: Sampling<'_>) -> InputListing {
        let Ok(settings) = T::Settings::from_config(config) else { return InputListing::default() };
        TypedSource::input_listing(self, settings, sampling).await
    }

    fn guesses_types(&self, config: &Value) -> bool {
        T::Settings::from_config(config).is_ok_and(|settings| TypedSource::guesses_types(self, &settings))
    }

    async fn find_missing_input(
        &self,
        context: &SourceContext,
        earlier: &EarlierInput,
    ) -> Result<Option<String>> {
        TypedSource::find_missing_input(self, T::Settings::from_config(&context.config)?, context, earlier)
            .await
    }

    async fn find_missing_since(
        &self,
        savepoint: &SourceCheckpoint,
        now: &SourceCheckpoint,
    ) -> Result<Option<String>> {
        TypedSource::find_missing_since(self, T::Settings::from_config(&savepoint.0.config)?, savepoint, now)
            .await
    }

    async fn positions_at_start(
        &self,
        context: &SourceContext,
    ) -> Result<Option<Vec<crate::source::MovedSplit>>> {
        TypedSource::positions_at_start(self, T::Settings::from_config(&context.config)?, context).await
    }

    fn start_settings(&self) -> &'static [&'static str] {
        TypedSource::start_settings(self)
    }

    fn alters_rows(&self, setting: &str) -> bool {
        !T::Settings::table(Role::Source).operational.contains(&setting)
    }

    async fn test_connection(&self, request: &DiscoverRequest) -> Result<Probe> {
        TypedSource::test_connection(self, &T::Settings::from_config(&request.config)?, request).await
    }

    fn replay_decoder(&self, context: &SourceContext, split: &str) -> Result<Box<dyn Rereader>> {
        TypedSource::replay_decoder(self, T::Settings::from_config(&context.config)?, context, split)
    }

    async fn read_records_again(
        &self,
        context: &SourceContext,
        split: &str,
        positions: RangeInclusive<u64>,
        unchanged_since_us: i64,
        take: &mut (dyn FnMut(Batch) + Send),
    ) -> Result<()> {
        TypedSource::read_records_again(self, context, split, positions, unchanged_since_us, take).await
    }

    async fn open_read_only(&self, context: SourceContext) -> Result<Box<dyn Source>> {
        TypedSource::open_read_only(self, T::Settings::from_config(&context.config)?, context).await
    }

    async fn open(&self, context: SourceContext, saved: Option<SavedRecords>) -> Result<Box<dyn Source>> {
        let settings = T::Settings::from_config(&context.config)?;
        match saved {
            Some(saved) => self.open_keyed(settings, context, saved).await,
            None => TypedSource::open(self, settings, context).await,
        }
    }
}
