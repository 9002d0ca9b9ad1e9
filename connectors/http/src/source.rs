//! The `http` source as the planner and the engine know it: a server with `listen`, a poller with `url`.

use std::time::Duration;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_model::connector::{ConnectorSpec, Probe};
use conveyor_model::plan::Mode;
use conveyor_model::source::{
    DiscoverRequest, Discovered, Examined, Pushdown, Read, Rereader, Source, SourceConnector, SourceContext,
    Survival,
};
use conveyor_model::{Error, Kind, Position, Positions, Result, SplitState};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::body::{self, Columns};
use super::{NAME, fields, invalid, poll, server};
use crate::settings;

/// Longest wait before [`Read::Idle`].
pub(super) const IDLE: Duration = Duration::from_millis(100);
/// Version of stored positions.
const VERSION: u32 = 1;

/// Takes rows that clients post, or polls a URL.
#[derive(Debug, Default)]
pub struct HttpSource;

enum Config {
    Server(Box<server::Config>),
    Poll(Box<poll::Config>),
}

impl Config {
    fn parse(config: &Value) -> Result<Self> {
        let has = |name: &str| config.get(name).is_some();
        if has("listen") == has("url") {
            return Err(invalid("a source needs either `listen` or `url`")
                .help("`listen` takes rows from clients, `url` polls a server"));
        }
        let (own, foreign) =
            if has("url") { ("url", &fields::OF_SERVER[..]) } else { ("listen", &fields::OF_POLL[..]) };
        if let Some(name) = foreign.iter().find(|name| has(name)) {
            return Err(invalid(format!("`{name}` has no meaning with `{own}`")).help("leave it out"));
        }
        if has("url") {
            settings::parse(NAME, config).map(Self::Poll)
        } else {
            settings::parse(NAME, config).map(Self::Server)
        }
    }
}

#[async_trait]
impl SourceConnector for HttpSource {
    fn spec(&self) -> &'static ConnectorSpec {
        &fields::SOURCE
    }

    fn newer(&self, config: &Value) -> Vec<String> {
        settings::newer("source http", config)
    }

    fn place(&self, config: &Value) -> Value {
        config.get("url").unwrap_or(&config["listen"]).clone()
    }

    fn positions_after(&self, before: &Value, after: &Value) -> Survival {
        match (before.get("url"), after.get("url")) {
            (None, None) => Survival::Whole,
            (Some(_), Some(_)) => poll::survival(before, after),
            _ => Survival::Lost(
                "`listen` and `url` have no position in common; keys and cursor are forgotten".to_owned(),
            ),
        }
    }

    fn alters_rows(&self, setting: &str) -> bool {
        matches!(setting, "format" | "records")
    }

    async fn discover(&self, request: &DiscoverRequest) -> Result<Discovered> {
        Ok(self.examine(request).await?.discovered)
    }

    async fn examine(&self, request: &DiscoverRequest) -> Result<Examined> {
        let mut warnings = Vec::new();
        let (schema, note) = match Config::parse(&request.config)? {
            Config::Server(config) => config.discover(request)?,
            Config::Poll(config) => config.discover(&request.declared, &mut warnings).await?,
        };
        let discovered = Discovered { schema, projection: true, predicate: Pushdown::No, notes: vec![note] };
        Ok(Examined { discovered, config: request.config.clone(), warnings })
    }

    async fn probe(&self, request: &DiscoverRequest) -> Result<Probe> {
        let columns = self.discover(request).await?.schema.fields().len();
        let seen = match Config::parse(&request.config)? {
            Config::Server(config) => config.probe().await?,
            Config::Poll(_) => "the first page can be read".to_owned(),
        };
        Ok(Probe::of([format!("{columns} columns"), seen]))
    }

    fn rereader(&self, context: &SourceContext, split: &str) -> Result<Box<dyn Rereader>> {
        body::rereader(context, split)
    }

    async fn open(&self, context: SourceContext) -> Result<Box<dyn Source>> {
        let columns = Columns::new(&context.full_schema, &context.projection)?;
        if context.subtask > 0 {
            return Ok(Box::new(IdleSubtask { schema: columns.wanted, ended: context.mode == Mode::Job }));
        }
        match Config::parse(&context.config)? {
            Config::Server(config) => config.open(context, columns).await,
            Config::Poll(config) => config.open(context, columns),
        }
    }
}

/// The positions of a source with one split.
pub(super) fn stored(split: &str, state: &impl Serialize, done: bool) -> Positions {
    let mut position = serde_json::to_value(state).expect("a position is plain data");
    position["version"] = VERSION.into();
    Positions::from([(
        split.to_owned(),
        SplitState { position: Position(position), done, event_time_max_us: None },
    )])
}

/// What [`stored`] was given, if the split is there.
///
/// # Errors
/// `Corrupt` if it has another form or version.
pub(super) fn restored<T: DeserializeOwned>(positions: &Positions, split: &str) -> Result<Option<T>> {
    let Some(SplitState { position: Position(position), .. }) = positions.get(split) else { return Ok(None) };
    if position["version"] != VERSION {
        return Err(unreadable(split).because(format!("it has version {}", position["version"])));
    }
    T::deserialize(position).map(Some).map_err(|e| unreadable(split).because(e))
}

/// The error of a position that is not what was stored.
pub(super) fn unreadable(split: &str) -> Error {
    Error::new(Kind::Corrupt, "position-unreadable", "a restored position cannot be read").in_split(split)
}

/// A subtask other than the first: one port, or one chain of pages, has one reader.
struct IdleSubtask {
    schema: SchemaRef,
    ended: bool,
}

#[async_trait]
impl Source for IdleSubtask {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    async fn read(&mut self) -> Result<Read> {
        if self.ended {
            return Ok(Read::End);
        }
        tokio::time::sleep(IDLE).await;
        Ok(Read::Idle)
    }

    fn positions(&self) -> Positions {
        Positions::new()
    }

    fn positions_are_whole(&self) -> bool {
        true
    }

    fn drain(&mut self) {
        self.ended = true;
    }
}
