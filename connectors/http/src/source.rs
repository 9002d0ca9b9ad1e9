//! The `http` source connector: a server with `listen`, a poller with `url`.

use std::time::Duration;

use async_trait::async_trait;
use conveyor_connector_sdk::plain::NoSplits;
use conveyor_connector_sdk::settings::{Settings, names};
use conveyor_connector_sdk::typed::{InputInfo, TypedSource};
use conveyor_model::connector::Probe;
use conveyor_model::listen::PortShare;
use conveyor_model::plan::Mode;
use conveyor_model::source::{DiscoverRequest, Examined, Rereader, Source, SourceContext, Survival};
use conveyor_model::{Error, Position, Positions, Result, SplitState};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::body::{self, Columns};
use super::{invalid, poll, server};
use crate::codes;

/// Longest wait before [`Read::Idle`].
pub(super) const IDLE: Duration = Duration::from_millis(100);
/// Version of stored positions.
const VERSION: u32 = 1;

/// Receives rows that clients post, or polls a URL.
#[derive(Debug, Default)]
pub struct HttpSource;

/// Rows that clients post, acknowledged after their checkpoint (`listen`), or rows polled from an API (`url`).
#[derive(Settings)]
#[setting(connector = "http", since = 2, validate = Self::validate)]
pub struct Config {
    #[setting(flatten)]
    server: Option<server::Config>,
    #[setting(flatten)]
    poll: Option<poll::Config>,
}

impl Config {
    fn validate(&mut self, written: &Value) -> Result<()> {
        self.server.iter_mut().for_each(|server| server.adapt_defaults(written));
        let (of_server, of_poll) = (names::<server::Config>(), names::<poll::Config>());
        let (mode, own, other) = match (&self.server, &self.poll) {
            (Some(_), None) => ("listen", of_server, of_poll),
            (None, Some(_)) => ("url", of_poll, of_server),
            _ => return Err(no_mode()),
        };
        match other.iter().find(|name| !own.contains(name) && written.get(name).is_some()) {
            Some(name @ (&"username" | &"password")) => Err(invalid(format!("`{name}` is for `url`"))
                .help("with `listen`, put `username` and `password` under `basicAuth`")),
            Some(name) => Err(invalid(format!("`{name}` has no meaning with `{mode}`")).help("leave it out")),
            None => self.poll.iter().try_for_each(poll::Config::check),
        }
    }
}

fn no_mode() -> Error {
    invalid("a source needs either `listen` or `url`")
        .help("`listen` receives rows from clients, `url` polls a server")
}

#[async_trait]
impl TypedSource for HttpSource {
    type Settings = Config;

    fn input(&self, config: &Config) -> InputInfo {
        let url = config.poll.as_ref().map(|poll| poll.endpoint.identity());
        let address = url.or(config.server.as_ref().map(|server| server.listen.as_str().into()));
        InputInfo { identity: Some(address.unwrap_or_default()), ..InputInfo::default() }
    }

    fn listen_address(&self, config: &Config) -> Option<std::net::SocketAddr> {
        config.server.as_ref()?.check().ok()
    }

    fn port_share(&self, config: &Config) -> Option<PortShare> {
        config.server.as_ref()?.share()
    }

    fn must_keep_unplanned(&self, config: &Self::Settings) -> bool {
        config.poll.as_ref().is_some_and(|poll| !poll.drop_unknown)
    }

    fn is_rereadable(&self, config: &Config) -> bool {
        config.server.is_none()
    }

    fn positions_after_edit(&self, before: &Value, after: &Value) -> Survival {
        match (before.get("url"), after.get("url")) {
            (None, None) => Survival::Whole,
            (Some(_), Some(_)) => poll::survival(before, after),
            _ => Survival::Lost(
                "positions do not carry over between `listen` and `url`; keys and cursor are discarded"
                    .to_owned(),
            ),
        }
    }

    async fn discover(&self, config: &Config, request: &DiscoverRequest, _: &Positions) -> Result<Examined> {
        let mut warnings = Vec::new();
        let (schema, note) = match &config.server {
            Some(server) => server.discover(request)?,
            None => {
                config.poll.as_ref().ok_or_else(no_mode)?.discover(&request.declared, &mut warnings).await?
            }
        };
        Ok(Examined {
            warnings,
            ..Examined::new(request, schema, vec![note]).of_messages(request, Vec::new())
        })
    }

    async fn test_connection(&self, config: &Config, request: &DiscoverRequest) -> Result<Probe> {
        let columns =
            self.discover(config, request, &Positions::new()).await?.discovered.schema.fields().len();
        let seen = match &config.server {
            Some(server) => server.probe().await?,
            None => "the first page can be read".to_owned(),
        };
        Ok(Probe::of([format!("{columns} columns"), seen]))
    }

    fn replay_decoder(&self, _: Config, context: &SourceContext, split: &str) -> Result<Box<dyn Rereader>> {
        body::rereader(context, split)
    }

    async fn open_read_only(&self, config: Config, context: SourceContext) -> Result<Box<dyn Source>> {
        if config.server.is_some() {
            return Err(conveyor_model::source::no_dry_run(
                &context,
                "the rows that clients send would be lost",
            ));
        }
        TypedSource::open(self, config, SourceContext { mode: Mode::Job, ..context }).await
    }

    async fn open(&self, config: Config, context: SourceContext) -> Result<Box<dyn Source>> {
        let columns = Columns::new(&context.full_schema, &context.projection)?;
        if context.subtask > 0 {
            return Ok(Box::new(NoSplits::new(columns.wanted, context.mode)));
        }
        match config.server {
            Some(server) => server.open(context, columns).await,
            None => config.poll.ok_or_else(no_mode)?.open(context, columns),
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

/// Restores the state passed to [`stored`], if the split exists.
/// Fails with `Corrupt` if it has another form or version.
pub(super) fn restored<T: DeserializeOwned>(positions: &Positions, split: &str) -> Result<Option<T>> {
    let Some(SplitState { position: Position(position), .. }) = positions.get(split) else { return Ok(None) };
    if position["version"] != VERSION {
        return Err(unreadable(split).because(format!("it has version {}", position["version"])));
    }
    T::deserialize(position).map(Some).map_err(|e| unreadable(split).because(e))
}

/// The error for a corrupt position.
pub(super) fn unreadable(split: &str) -> Error {
    Error::corrupt(codes::POSITION_UNREADABLE, "a restored position cannot be read").in_split(split)
}
