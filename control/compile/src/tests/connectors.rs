//! A source and a sink that give the answers that a case has chosen.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use arrow_schema::{DataType, Field, Schema, SchemaRef};
use async_trait::async_trait;
use conveyor_model::connector::fields::{optional, required};
use conveyor_model::connector::{ConnectorSpec, Descriptor, FieldKind};
use conveyor_model::manifest::StagedRef;
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::rebuild::{Claim, Clearable, Receipt, Replacement, Support};
use conveyor_model::results::ResultEpoch;
use conveyor_model::runs::WriteMode;
use conveyor_model::sink::{
    Committer, CommitterAbilities, Countable, Holdings, OutputInfo, Product, Rebuildable, Resettable,
    ResultTarget, SinkConnector, SinkContext, Staging, TargetInfo,
};
use conveyor_model::source::{
    DiscoverRequest, Discovered, EarlierInput, Pushdown, SavedRecords, Source, SourceCheckpoint,
    SourceConnector, SourceContext,
};
use conveyor_model::{Epoch, Error, Result};
use serde_json::{Value, json};

use crate::codes;

pub(super) const DOWN: &str = "down";
pub(super) const NO_SECRET: &str = "no-secret";

static SOURCE: ConnectorSpec =
    ConnectorSpec { name: "origin", doc: "", fields: &[required("path", FieldKind::Text, "")] };
static SINK: ConnectorSpec = ConnectorSpec {
    name: "target",
    doc: "",
    fields: &[
        required("url", FieldKind::Text, ""),
        required("path", FieldKind::Text, ""),
        optional("replaces", FieldKind::Bool, ""),
        optional("proxy", FieldKind::Text, ""),
        optional("key", FieldKind::List(&FieldKind::Text), ""),
    ],
};

#[derive(Clone, Copy, Default)]
pub(super) enum Health {
    #[default]
    Up,
    /// It answers after a minute.
    Slow,
    Down,
    NoSecret,
    /// It has output that the sink must not touch.
    Occupied,
}

impl Health {
    async fn answer<T>(self, answer: T) -> Result<T> {
        match self {
            Self::Up => {}
            Self::Slow => tokio::time::sleep(Duration::from_secs(60)).await,
            Self::Down => return Err(Error::unavailable(DOWN, "connection refused")),
            Self::NoSecret => return Err(Error::bad_input(NO_SECRET, "the secret is not set")),
            Self::Occupied => return Err(Error::bad_input(codes::TARGET_EXISTS, "it is occupied")),
        }
        Ok(answer)
    }
}

#[derive(Clone, Default)]
pub(super) struct Origin {
    pub(super) health: Health,
    pub(super) delivers_once: bool,
    pub(super) missing: Option<String>,
    /// Its input was corrected, which only a check for unchanged input reports.
    pub(super) is_corrected: bool,
    /// It does not declare that it finds all missing input.
    pub(super) cannot_tell: bool,
    pub(super) consumes_position: bool,
}

#[async_trait]
impl SourceConnector for Origin {
    fn spec(&self) -> &'static ConnectorSpec {
        &SOURCE
    }

    fn descriptor(&self) -> Descriptor {
        let mut descriptor = Descriptor::from_spec(&SOURCE);
        if !self.cannot_tell {
            descriptor.abilities.finds_all_missing_input = |_| true;
        }
        if self.consumes_position {
            descriptor.abilities.consumes_position = |_| true;
        }
        descriptor
    }

    async fn discover(&self, _: &DiscoverRequest) -> Result<Discovered> {
        let fields = ["id", "amount"].map(|name| Field::new(name, DataType::Int64, true));
        let schema = Arc::new(Schema::new(fields.to_vec()));
        Ok(Discovered { schema, projection: true, predicate: Pushdown::No, notes: Vec::new() })
    }

    fn is_rereadable(&self, _: &Value) -> bool {
        !self.delivers_once
    }

    async fn input_version(&self, _: &Value) -> Option<String> {
        Some(self.missing.clone().unwrap_or_else(|| "complete".to_owned()))
    }

    async fn find_missing_input(&self, _: &SourceContext, earlier: &EarlierInput) -> Result<Option<String>> {
        let corrected =
            (self.is_corrected && earlier.must_be_unchanged).then(|| "a.csv has changed".to_owned());
        self.health.answer(self.missing.clone().or(corrected)).await
    }

    async fn find_missing_since(&self, _: &SourceCheckpoint, _: &SourceCheckpoint) -> Result<Option<String>> {
        self.health.answer(self.missing.clone()).await
    }

    async fn open(&self, _: SourceContext, _: Option<SavedRecords>) -> Result<Box<dyn Source>> {
        panic!("a check reads no rows")
    }
}

#[derive(Clone, Default)]
pub(super) struct Target {
    pub(super) health: Health,
    /// Applies to the ledger alone.
    pub(super) ledger_health: Health,
    /// Applies to the holdings alone.
    pub(super) holdings_health: Health,
    /// A folder knows which rows are the pipeline's. A table can only count all of them.
    pub(super) is_folder: bool,
    pub(super) ledger: Option<Epoch>,
    pub(super) has_partial_commit: bool,
    /// It counts the rows that a reset would delete, but cannot delete them.
    pub(super) lacks_reset: bool,
    pub(super) owner: Option<String>,
    pub(super) rows: u64,
    /// Those of `rows` that are from before the last reset.
    pub(super) earlier_rows: u64,
    pub(super) moved_rows: u64,
    pub(super) claims: Vec<Claim>,
    pub(super) other_sinks: Vec<String>,
    pub(super) can_replace_result: bool,
    /// Set from the settings with which the committer is opened.
    pub(super) replaces: bool,
    pub(super) requests: Arc<Mutex<Vec<&'static str>>>,
}

impl Target {
    async fn answer<T>(&self, request: &'static str, answer: T) -> Result<T> {
        self.requests.lock().unwrap().push(request);
        self.health.answer(answer).await
    }
}

#[async_trait]
impl SinkConnector for Target {
    fn spec(&self) -> &'static ConnectorSpec {
        &SINK
    }

    fn descriptor(&self) -> Descriptor {
        let mut descriptor = Descriptor::from_spec(&SINK);
        descriptor.abilities.needs_check_before_start = self.is_folder;
        if self.is_folder {
            descriptor.abilities.trash = Some(|_| panic!("a check does not open the trash"));
        }
        descriptor
    }

    fn delivery(&self, _: &Value) -> Delivery {
        Delivery::ExactlyOnce
    }

    fn check_schema(&self, _: &Value, _: &SchemaRef, _: Mode) -> Result<()> {
        Ok(())
    }

    fn target_info(&self, config: &Value) -> TargetInfo {
        TargetInfo {
            identity: Some(json!([config["url"], config["path"]])),
            description: config["path"].as_str().map(str::to_owned),
            key_columns: serde_json::from_value(config["key"].clone()).unwrap_or_default(),
            ..TargetInfo::default()
        }
    }

    fn output_info(&self, config: &Value, _: &SchemaRef, _: Mode) -> OutputInfo {
        OutputInfo {
            product: self.target_info(config).description.map(|name| Product { name, only: false }),
            ..OutputInfo::default()
        }
    }

    fn write_mode(&self, config: &Value, _: Delivery) -> WriteMode {
        if config["replaces"] == true {
            WriteMode::Replace
        } else if self.target_info(config).key_columns.is_empty() {
            WriteMode::Append
        } else {
            WriteMode::Upsert
        }
    }

    fn rebuilds(&self, config: &Value) -> Support {
        match self.write_mode(config, Delivery::ExactlyOnce) {
            WriteMode::Replace => Support::Target,
            WriteMode::Append => Support::OwnOutput,
            _ => Support::Never,
        }
    }

    fn keeps_objects_open(&self, _: &Value) -> bool {
        self.is_folder
    }

    fn can_roll_back(&self, _: &Value) -> bool {
        self.is_folder
    }

    async fn committer(&self, context: SinkContext, _: Arc<dyn Staging>) -> Result<Box<dyn Committer>> {
        let replaces = context.config["replaces"] == true || context.earlier_output.reset_replaces;
        let health = if context.config["proxy"] == "retired" { Health::Down } else { self.health };
        Ok(Box::new(Self { health, replaces, ..self.clone() }))
    }
}

#[async_trait]
impl Committer for Target {
    async fn ledger(&mut self) -> Result<Option<Epoch>> {
        self.ledger_health.answer(()).await?;
        self.answer("ledger", self.ledger).await
    }

    async fn owner(&mut self) -> Result<Option<String>> {
        self.answer("owner", self.owner.clone()).await
    }

    async fn other_sinks(&mut self) -> Vec<String> {
        self.answer("other_sinks", self.other_sinks.clone()).await.unwrap_or_default()
    }

    fn abilities(&mut self) -> Option<&mut dyn CommitterAbilities> {
        Some(self)
    }

    async fn commit(&mut self, _: Epoch, _: &[StagedRef], _: bool) -> Result<()> {
        panic!("a check commits nothing")
    }
}

impl CommitterAbilities for Target {
    fn as_countable(&mut self) -> Option<&mut dyn Countable> {
        Some(self)
    }

    fn as_resettable(&mut self) -> Option<&mut dyn Resettable> {
        if self.lacks_reset { None } else { Some(self) }
    }

    fn as_rebuildable(&mut self) -> Option<&mut dyn Rebuildable> {
        Some(self)
    }

    fn as_result_target(&mut self) -> Option<&mut dyn ResultTarget> {
        Some(self)
    }
}

#[async_trait]
impl Countable for Target {
    async fn holdings(&mut self) -> Result<Option<Holdings>> {
        self.holdings_health.answer(()).await?;
        let held = Holdings {
            place: "archive".to_owned(),
            rows: self.rows,
            new: self.rows - self.earlier_rows,
            gone: self.moved_rows,
            replaced: self.replaces,
        };
        self.answer("holdings", self.is_folder.then_some(held)).await
    }

    async fn clearable(&mut self) -> Result<Option<Clearable>> {
        let rows = if self.is_folder { Clearable::Listed(self.rows) } else { Clearable::Table(self.rows) };
        self.answer("clearable", Some(rows)).await
    }
}

#[async_trait]
impl Resettable for Target {
    fn has_partial_commit(&self) -> bool {
        self.has_partial_commit
    }

    async fn clear(&mut self) -> Result<()> {
        self.answer("clear", ()).await
    }
}

#[async_trait]
impl Rebuildable for Target {
    async fn claims(&mut self) -> Result<Vec<Claim>> {
        self.answer("claims", self.claims.clone()).await
    }

    async fn can_resume(&mut self, _: &[StagedRef]) -> Result<bool> {
        self.answer("can_resume", self.rows > 0).await
    }

    /// Nothing is staged at the target.
    async fn discard(&mut self, _: &[StagedRef]) -> Result<()> {
        Ok(())
    }

    /// No count of rows is kept.
    async fn adopt_replayed(&mut self, _: u64) -> Result<()> {
        Ok(())
    }

    fn replacement(&self) -> Replacement {
        Replacement::Superseded
    }

    fn receipt(&self) -> Option<Receipt> {
        None
    }
}

#[async_trait]
impl ResultTarget for Target {
    async fn is_empty(&mut self) -> Result<bool> {
        self.answer("is_empty", self.rows == 0).await
    }

    async fn can_replace_result(&mut self) -> Result<bool> {
        self.answer("can_replace_result", self.can_replace_result).await
    }

    fn set_result(&mut self, _: ResultEpoch) {}
}
