//! Sinks with typed settings.

use std::sync::Arc;

use arrow_schema::{Field, SchemaRef};
use async_trait::async_trait;
use serde_json::Value;

use crate::connector::{Abilities, ConnectorSpec, Descriptor, Probe};
use crate::plan::{Delivery, Mode};
use crate::rebuild::Support;
use crate::runs::WriteMode;
use crate::settings::{ConnectorSettings, Role};
use crate::sink::{
    Committer, OutputInfo, Sink, SinkConnector, SinkContext, SinkRequest, Staging, TargetInfo,
};
use crate::{PipelineId, Result};

/// What holds for a sink connector, whatever its settings.
#[derive(Debug, Clone, Copy, Default)]
pub struct SinkCapabilities {
    /// It can deliver exactly once. Otherwise it delivers at least once, and `plan` says so.
    pub exactly_once: bool,
    /// It writes to the process's standard output, so nothing else may.
    pub writes_stdout: bool,
}

/// A sink connector. `Settings`, `open` and `committer` are required.
#[async_trait]
pub trait TypedSink: Send + Sync {
    /// Its name, description and settings.
    type Settings: ConnectorSettings;

    /// Opens the writer of one subtask. It may keep rows in `staging` until their epoch commits.
    ///
    /// # Errors
    /// When the destination cannot be written.
    async fn open(
        &self,
        settings: Self::Settings,
        context: SinkContext,
        staging: Arc<dyn Staging>,
    ) -> Result<Box<dyn Sink>>;

    /// Opens the committer, which publishes what the subtasks have prepared.
    ///
    /// # Errors
    /// When the destination is unreachable.
    async fn committer(
        &self,
        settings: Self::Settings,
        context: SinkContext,
        staging: Arc<dyn Staging>,
    ) -> Result<Box<dyn Committer>>;

    /// Its support for copies, if it has any.
    fn replica_support(&self) -> Option<&dyn crate::replica::ReplicaSink> {
        None
    }

    /// What holds whatever the settings.
    fn capabilities(&self) -> SinkCapabilities {
        SinkCapabilities::default()
    }

    /// Whether, with this delivery, its committer sends the rows from the [`Staging`]. The engine then keeps
    /// epochs small enough for the destination.
    fn sends_staged_rows(&self, _delivery: Delivery) -> bool {
        false
    }

    /// See [`SinkConnector::first_epoch_rows`].
    fn first_epoch_rows(&self) -> u64 {
        crate::progress::FIRST_EPOCH_ROWS
    }

    /// The same for a connector in which that depends on the settings.
    fn sends_staged_rows_with(&self, _settings: Self::Settings, delivery: Delivery) -> bool {
        self.sends_staged_rows(delivery)
    }

    /// See [`SinkConnector::shortest_interval`].
    fn shortest_interval(&self) -> Option<std::time::Duration> {
        None
    }

    /// Checks the settings against the schema of the rows when planning, without touching the destination.
    ///
    /// # Errors
    /// `BadInput`, for example for a column type that the destination cannot store.
    fn check_schema(&self, _settings: Self::Settings, _schema: &SchemaRef, _mode: Mode) -> Result<()> {
        Ok(())
    }

    /// The setting with which the destination of a row is chosen by a column. `plan` warns about `{column}` in any other.
    fn routes_by(&self) -> Option<&'static str> {
        None
    }

    /// Further settings in which the sink fills in `{column}` or placeholders of its own.
    fn templates(&self) -> &'static [&'static str] {
        &[]
    }

    /// Likely mistakes in settings that passed `check_schema`, each with a suggested fix. `plan` shows them.
    fn likely_mistakes(&self, _settings: Self::Settings, _schema: &SchemaRef) -> Vec<String> {
        Vec::new()
    }

    /// What the settings say about the destination.
    fn target_info(&self, _settings: Self::Settings) -> TargetInfo {
        TargetInfo::default()
    }

    /// See [`SinkConnector::write_mode`].
    fn write_mode(&self, _settings: Self::Settings, _delivery: Delivery) -> WriteMode {
        WriteMode::Append
    }

    /// See [`SinkConnector::rebuilds`].
    fn rebuilds(&self, _settings: Self::Settings) -> Support {
        Support::Never
    }

    /// See [`SinkConnector::keeps_objects_open`].
    fn keeps_objects_open(&self, _settings: Self::Settings) -> bool {
        false
    }

    /// See [`SinkConnector::can_roll_back`].
    fn can_roll_back(&self, _settings: Self::Settings) -> bool {
        false
    }

    /// See [`SinkConnector::target_columns`].
    ///
    /// # Errors
    /// If the destination cannot be asked.
    async fn target_columns(&self, _settings: Self::Settings) -> Result<Vec<Field>> {
        Ok(Vec::new())
    }

    /// Whether two values of [`TargetInfo::identity`] name the same destination. By default they must be equal.
    fn same_target(&self, one: &Value, other: &Value) -> bool {
        one == other
    }

    /// What it makes of rows with this schema.
    fn output_info(&self, _settings: Self::Settings, _schema: &SchemaRef, _mode: Mode) -> OutputInfo {
        OutputInfo::default()
    }

    /// See [`SinkConnector::local_folder`].
    fn local_folder(&self, _settings: Self::Settings) -> Option<String> {
        None
    }

    /// See [`SinkConnector::writers`].
    async fn writers(&self, _settings: Self::Settings) -> Vec<(PipelineId, String)> {
        Vec::new()
    }

    /// Tests the connection for `doctor` and `plan --check`, without side effects. By default nothing is tested.
    ///
    /// # Errors
    /// What is missing (the address, a permission, a version) and how to get it.
    async fn test_connection(&self, _settings: Self::Settings, _request: &SinkRequest) -> Result<Probe> {
        Ok(Probe::default())
    }

    /// See [`SinkConnector::prepare_cutover`].
    ///
    /// # Errors
    /// If a system cannot be reached, or a permission is missing.
    async fn prepare_cutover(
        &self,
        _settings: Self::Settings,
        _request: &SinkRequest,
        _sources: &[(String, Value)],
    ) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Changes the abilities in which it differs from the default.
    fn declare_abilities(&self, _abilities: &mut Abilities) {}
}

#[async_trait]
impl<T: TypedSink> SinkConnector for T {
    fn spec(&self) -> &'static ConnectorSpec {
        &T::Settings::table(Role::Sink).spec
    }

    fn descriptor(&self) -> Descriptor {
        let mut descriptor = Descriptor::from_settings::<T::Settings>(Role::Sink);
        self.declare_abilities(&mut descriptor.abilities);
        descriptor
    }

    fn delivery(&self, _: &Value) -> Delivery {
        if self.capabilities().exactly_once { Delivery::ExactlyOnce } else { Delivery::AtLeastOnce }
    }

    fn first_epoch_rows(&self) -> u64 {
        TypedSink::first_epoch_rows(self)
    }

    fn writes_at_commit(&self, config: &Value, delivery: Delivery) -> bool {
        match T::Settings::from_config(config) {
            Ok(settings) => self.sends_staged_rows_with(settings, delivery),
            Err(_) => self.sends_staged_rows(delivery),
        }
    }

    fn shortest_interval(&self) -> Option<std::time::Duration> {
        TypedSink::shortest_interval(self)
    }

    fn replica_support(&self) -> Option<&dyn crate::replica::ReplicaSink> {
        TypedSink::replica_support(self)
    }

    fn takes_stdout(&self) -> bool {
        self.capabilities().writes_stdout
    }

    fn check_schema(&self, config: &Value, schema: &SchemaRef, mode: Mode) -> Result<()> {
        TypedSink::check_schema(self, T::Settings::from_config(config)?, schema, mode)
    }

    fn template_settings(&self) -> &'static [&'static str] {
        self.templates()
    }

    fn routes_by(&self) -> Option<&'static str> {
        TypedSink::routes_by(self)
    }

    fn likely_mistakes(&self, config: &Value, schema: &SchemaRef) -> Vec<String> {
        T::Settings::from_config(config)
            .map(|settings| TypedSink::likely_mistakes(self, settings, schema))
            .unwrap_or_default()
    }

    /// Invalid settings give the default here; `check_schema` reports them.
    fn target_info(&self, config: &Value) -> TargetInfo {
        T::Settings::from_config(config)
            .map(|settings| TypedSink::target_info(self, settings))
            .unwrap_or_default()
    }

    fn output_info(&self, config: &Value, schema: &SchemaRef, mode: Mode) -> OutputInfo {
        T::Settings::from_config(config)
            .map(|settings| TypedSink::output_info(self, settings, schema, mode))
            .unwrap_or_default()
    }

    fn write_mode(&self, config: &Value, delivery: Delivery) -> WriteMode {
        T::Settings::from_config(config)
            .map(|settings| TypedSink::write_mode(self, settings, delivery))
            .unwrap_or_default()
    }

    fn keeps_objects_open(&self, config: &Value) -> bool {
        T::Settings::from_config(config).is_ok_and(|settings| TypedSink::keeps_objects_open(self, settings))
    }

    fn can_roll_back(&self, config: &Value) -> bool {
        T::Settings::from_config(config).is_ok_and(|settings| TypedSink::can_roll_back(self, settings))
    }

    fn rebuilds(&self, config: &Value) -> Support {
        T::Settings::from_config(config)
            .map(|settings| TypedSink::rebuilds(self, settings))
            .unwrap_or_default()
    }

    async fn target_columns(&self, config: &Value) -> Result<Vec<Field>> {
        TypedSink::target_columns(self, T::Settings::from_config(config)?).await
    }

    fn local_folder(&self, config: &Value) -> Option<String> {
        TypedSink::local_folder(self, T::Settings::from_config(config).ok()?)
    }

    fn same_target(&self, one: &Value, other: &Value) -> bool {
        TypedSink::same_target(self, one, other)
    }

    fn alters_rows(&self, setting: &str) -> bool {
        !T::Settings::table(Role::Sink).operational.contains(&setting)
    }

    async fn test_connection(&self, request: &SinkRequest) -> Result<Probe> {
        TypedSink::test_connection(self, T::Settings::from_config(&request.config)?, request).await
    }

    async fn prepare_cutover(
        &self,
        request: &SinkRequest,
        sources: &[(String, Value)],
    ) -> Result<Vec<String>> {
        TypedSink::prepare_cutover(self, T::Settings::from_config(&request.config)?, request, sources).await
    }

    async fn writers(&self, config: &Value) -> Vec<(PipelineId, String)> {
        let Ok(settings) = T::Settings::from_config(config) else { return Vec::new() };
        TypedSink::writers(self, settings).await
    }

    async fn open(&self, context: SinkContext, staging: Arc<dyn Staging>) -> Result<Box<dyn Sink>> {
        TypedSink::open(self, T::Settings::from_config(&context.config)?, context, staging).await
    }

    async fn committer(&self, context: SinkContext, staging: Arc<dyn Staging>) -> Result<Box<dyn Committer>> {
        TypedSink::committer(self, T::Settings::from_config(&context.config)?, context, staging).await
    }
}
