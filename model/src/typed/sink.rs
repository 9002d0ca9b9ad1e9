//! Sinks with typed settings.

use std::sync::Arc;

use arrow_schema::{Field, SchemaRef};
use async_trait::async_trait;
use serde_json::Value;

use crate::connector::{Abilities, ConnectorSpec, Descriptor, Probe, released};
use crate::plan::{Delivery, Mode};
use crate::rebuild::Support;
use crate::runs::WriteMode;
use crate::settings::{ConnectorSettings, Role};
use crate::sink::{Committer, Held, Product, Sink, SinkConnector, SinkContext, SinkRequest, Staging};
use crate::{PipelineId, Result};

/// What holds for a sink connector, whatever its settings.
#[derive(Debug, Clone, Copy, Default)]
pub struct SinkCapabilities {
    /// It can deliver exactly once. Otherwise it delivers at least once, and `plan` says so.
    pub exactly_once: bool,
    /// It writes to the process's standard output, so nothing else may.
    pub writes_stdout: bool,
}

/// What the settings say about a sink's destination.
#[derive(Debug, Clone, Default)]
pub struct TargetInfo {
    /// Identifies the destination, however it is reached: a table and its server, but no password. Rows committed for one destination
    /// never go to another. `None` stands for the setting `path` or, without one, for all settings but secrets.
    pub identity: Option<Value>,
    /// Where users find the rows, in a few words and without secrets.
    pub description: Option<String>,
    /// Columns by which the destination updates rows. Rows with equal keys reach one subtask, in source order.
    pub key_columns: Vec<String>,
    /// One subtask must see all rows in source order, because the effect of a row depends on rows with other keys.
    pub serial: bool,
    /// Memory that a subtask holds for itself.
    pub memory_estimate: Held,
    /// Settings that are overridden when dead letters are replayed into the same destination.
    pub replay_overrides: Vec<(&'static str, Value)>,
    /// Where the parts of a job's output are until its end assembles them. Continues "rows committed so far stay in the old target, ".
    pub parts_location: Option<&'static str>,
}

/// What a sink makes of rows with a given schema.
#[derive(Debug, Clone, Default)]
pub struct OutputInfo {
    /// What it writes, so that the planner can detect loops and sinks that overwrite each other.
    pub product: Option<Product>,
    /// The destination stores column types, so a column keeps its type from run to run.
    pub stores_types: bool,
    /// What the parts of a job's output must have in common for its end to assemble them. `None` if nothing is assembled.
    pub parts_layout: Option<Value>,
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
    fn first_commit_rows(&self) -> u64 {
        crate::progress::FIRST_EPOCH_ROWS
    }

    /// The same for a connector in which that depends on the settings.
    fn sends_staged_rows_with(&self, _settings: Self::Settings, delivery: Delivery) -> bool {
        self.sends_staged_rows(delivery)
    }

    /// See [`SinkConnector::least_interval`].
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
    fn plan_warnings(&self, _settings: Self::Settings, _schema: &SchemaRef) -> Vec<String> {
        Vec::new()
    }

    /// What the settings say about the destination.
    fn target_info(&self, _settings: Self::Settings) -> TargetInfo {
        TargetInfo::default()
    }

    /// See [`SinkConnector::write_mode`].
    fn output_mode(&self, _settings: Self::Settings, _delivery: Delivery) -> WriteMode {
        WriteMode::Append
    }

    /// See [`SinkConnector::rebuild_support`].
    fn rebuilds(&self, _settings: Self::Settings) -> Support {
        Support::Never
    }

    /// See [`SinkConnector::keeps_objects_open`].
    fn spans_checkpoints(&self, _settings: Self::Settings) -> bool {
        false
    }

    /// See [`SinkConnector::can_roll_back`].
    fn removes_epochs(&self, _settings: Self::Settings) -> bool {
        false
    }

    /// See [`SinkConnector::target_columns`].
    ///
    /// # Errors
    /// If the destination cannot be asked.
    async fn table_columns(&self, _settings: Self::Settings) -> Result<Vec<Field>> {
        Ok(Vec::new())
    }

    /// Whether two values of [`TargetInfo::identity`] name the same destination. By default they must be equal.
    fn same_identity(&self, one: &Value, other: &Value) -> bool {
        one == other
    }

    /// What it makes of rows with this schema.
    fn output_info(&self, _settings: Self::Settings, _schema: &SchemaRef, _mode: Mode) -> OutputInfo {
        OutputInfo::default()
    }

    /// See [`SinkConnector::local_folder`].
    fn output_folder(&self, _settings: Self::Settings) -> Option<String> {
        None
    }

    /// See [`SinkConnector::writers`].
    async fn list_writers(&self, _settings: Self::Settings) -> Vec<(PipelineId, String)> {
        Vec::new()
    }

    /// Tests the connection for `doctor` and `plan --check`, without side effects. By default nothing is tested.
    ///
    /// # Errors
    /// What is missing (the address, a permission, a version) and how to get it.
    async fn test_connection(&self, _settings: Self::Settings, _request: &SinkRequest) -> Result<Probe> {
        Ok(Probe::default())
    }

    /// See [`SinkConnector::cut_over`].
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
        self.first_commit_rows()
    }

    fn writes_at_commit(&self, config: &Value, delivery: Delivery) -> bool {
        match T::Settings::from_config(config) {
            Ok(settings) => self.sends_staged_rows_with(settings, delivery),
            Err(_) => self.sends_staged_rows(delivery),
        }
    }

    fn least_interval(&self) -> Option<std::time::Duration> {
        self.shortest_interval()
    }

    fn replica(&self) -> Option<&dyn crate::replica::ReplicaSink> {
        self.replica_support()
    }

    fn takes_stdout(&self) -> bool {
        self.capabilities().writes_stdout
    }

    fn check(&self, config: &Value, schema: &SchemaRef, mode: Mode) -> Result<()> {
        self.check_schema(T::Settings::from_config(config)?, schema, mode)
    }

    fn template_settings(&self) -> &'static [&'static str] {
        self.templates()
    }

    fn routing_setting(&self) -> Option<&'static str> {
        self.routes_by()
    }

    fn likely_mistakes(&self, config: &Value, schema: &SchemaRef) -> Vec<String> {
        T::Settings::from_config(config)
            .map(|settings| self.plan_warnings(settings, schema))
            .unwrap_or_default()
    }

    fn keeps_together(&self, config: &Value) -> Vec<String> {
        target(self, config).key_columns
    }

    fn write_mode(&self, config: &Value, delivery: Delivery) -> WriteMode {
        T::Settings::from_config(config)
            .map(|settings| self.output_mode(settings, delivery))
            .unwrap_or_default()
    }

    fn keeps_objects_open(&self, config: &Value) -> bool {
        T::Settings::from_config(config).is_ok_and(|settings| self.spans_checkpoints(settings))
    }

    fn can_roll_back(&self, config: &Value) -> bool {
        T::Settings::from_config(config).is_ok_and(|settings| self.removes_epochs(settings))
    }

    fn rebuild_support(&self, config: &Value) -> Support {
        T::Settings::from_config(config).map(|settings| self.rebuilds(settings)).unwrap_or_default()
    }

    async fn target_columns(&self, config: &Value) -> Result<Vec<Field>> {
        self.table_columns(T::Settings::from_config(config)?).await
    }

    fn is_serial(&self, config: &Value) -> bool {
        target(self, config).serial
    }

    fn product(&self, config: &Value, schema: &SchemaRef, mode: Mode) -> Option<Product> {
        output(self, config, schema, mode).product
    }

    fn local_folder(&self, config: &Value) -> Option<String> {
        self.output_folder(T::Settings::from_config(config).ok()?)
    }

    fn unfinished(&self, config: &Value, schema: &SchemaRef, mode: Mode) -> Option<Value> {
        output(self, config, schema, mode).parts_layout
    }

    fn unfinished_place(&self, config: &Value, mode: Mode) -> Option<&'static str> {
        target(self, config).parts_location.filter(|_| mode == Mode::Job)
    }

    fn target(&self, config: &Value) -> Value {
        target(self, config).identity.unwrap_or_else(|| released::target(config))
    }

    fn same_target(&self, one: &Value, other: &Value) -> bool {
        self.same_identity(one, other)
    }

    fn destination(&self, config: &Value) -> Option<String> {
        target(self, config).description
    }

    fn alters_rows(&self, setting: &str) -> bool {
        !T::Settings::table(Role::Sink).operational.contains(&setting)
    }

    fn for_replay(&self, mut config: Value) -> Value {
        for (setting, value) in target(self, &config).replay_overrides {
            config[setting] = value;
        }
        config
    }

    fn writes_types(&self, config: &Value, schema: &SchemaRef, mode: Mode) -> bool {
        output(self, config, schema, mode).stores_types
    }

    fn memory_estimate(&self, config: &Value) -> Held {
        target(self, config).memory_estimate
    }

    async fn probe(&self, request: &SinkRequest) -> Result<Probe> {
        self.test_connection(T::Settings::from_config(&request.config)?, request).await
    }

    async fn cut_over(&self, request: &SinkRequest, sources: &[(String, Value)]) -> Result<Vec<String>> {
        self.prepare_cutover(T::Settings::from_config(&request.config)?, request, sources).await
    }

    async fn writers(&self, config: &Value) -> Vec<(PipelineId, String)> {
        let Ok(settings) = T::Settings::from_config(config) else { return Vec::new() };
        self.list_writers(settings).await
    }

    async fn open(&self, context: SinkContext, staging: Arc<dyn Staging>) -> Result<Box<dyn Sink>> {
        TypedSink::open(self, T::Settings::from_config(&context.config)?, context, staging).await
    }

    async fn committer(&self, context: SinkContext, staging: Arc<dyn Staging>) -> Result<Box<dyn Committer>> {
        TypedSink::committer(self, T::Settings::from_config(&context.config)?, context, staging).await
    }
}

/// Invalid settings give the default here; `check` reports them.
fn target<T: TypedSink>(sink: &T, config: &Value) -> TargetInfo {
    T::Settings::from_config(config).map(|settings| sink.target_info(settings)).unwrap_or_default()
}

fn output<T: TypedSink>(sink: &T, config: &Value, schema: &SchemaRef, mode: Mode) -> OutputInfo {
    T::Settings::from_config(config)
        .map(|settings| sink.output_info(settings, schema, mode))
        .unwrap_or_default()
}
