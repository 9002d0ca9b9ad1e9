//! The polling source. A poll reads all pages; each page is delivered whole, and the position names the next.

mod api;
mod cursor;
mod incremental;

use std::sync::Arc;
use std::time::Duration;

use arrow::datatypes::{FieldRef, SchemaRef};
use async_trait::async_trait;
use conveyor_connector_sdk::settings::Settings;
use conveyor_model::hash::fnv1a;
use conveyor_model::plan::Mode;
use conveyor_model::source::{Read, Source, SourceContext, Survival};
use conveyor_model::waits::Waiting;
use conveyor_model::{Epoch, Error, Positions, Result};
use reqwest::Url;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::api::{Api, Fetched};
use self::cursor::{Cursor, Recent};
use self::incremental::Incremental;
use super::body::{Bodies, Columns, Format, Records};
use super::client::{Client, Response, for_good};
use super::endpoint::{Access, Endpoint, shown};
use super::error_body::{self, Expected};
use super::paging::{Address, Page, Paging};
use super::source::{IDLE, restored, stored};
use super::{digest, invalid, json};
use crate::codes;

/// The only split.
const SPLIT: &str = "pages";

/// Settings of a source with `url`.
#[derive(Debug, Clone, Settings)]
pub(super) struct Config {
    #[setting(flatten)]
    bodies: Bodies,
    /// With `url`: JSON to send with POST, such as a GraphQL query.
    #[setting(operational)]
    body: Option<String>,
    /// With `url`: pause between two polls.
    #[setting(default = "1m", operational)]
    poll_interval: Duration,
    /// With `url`: how to find the next page.
    #[setting(operational)]
    paging: Option<Paging>,
    /// With `url`: reads only new records. Without it each poll delivers all records.
    #[setting(operational, purpose = Incremental)]
    incremental: Option<Incremental>,
    /// With `url`: continues if the server reports unread pages or incomplete records.
    #[setting(default = false, operational)]
    allow_partial: bool,
    /// With `url`: drops the values of keys and columns that the inferred schema lacks, instead of stopping or making dead letters.
    #[setting(default = false, operational)]
    pub(super) drop_unknown: bool,
    #[setting(flatten)]
    pub(super) endpoint: Endpoint,
}

/// The stored position.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct State {
    /// Position of the next row.
    offset: u64,
    /// What the finished polls have read.
    cursor: Cursor,
    /// The next page of an unfinished poll, and the cursor after its earlier pages.
    next: Option<(Page, Cursor)>,
    /// Hash of the settings that led to that page.
    settings: u64,
    /// When the last poll ended, without `incremental`: a restart must not deliver all rows again.
    ended_us: Option<i64>,
    #[serde(default, skip_serializing_if = "Recent::is_empty")]
    recent: Recent,
    /// A hash of the value of a secret `url`, too short to help in guessing it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    secret: Option<u16>,
}

impl State {
    /// Adapts a restored state to the current settings. Returns what the user should know, and fails if rows would repeat.
    fn adapt(&mut self, config: &Value, access: &Access, resumes: bool) -> Result<Vec<&'static str>> {
        let (settings, mut warnings) = (fnv1a(route(config)), Vec::new());
        let mut plain = config.clone();
        plain["url"] = access.template.as_str().into();
        let was_plain = access.is_secret() && self.settings == fnv1a(route(&plain));
        let secret = access.is_secret().then(|| u16::from_le_bytes(digest(access.template.as_bytes())));
        if secret.is_some() && secret != self.secret && !was_plain && self.offset > 0 {
            warnings.push(
                "the secret `url` has a new value, and the position is kept; if it names other records, reset the pipeline",
            );
        }
        match &mut self.next {
            Some((page, _)) if resumes && was_plain => page.conceal(access),
            Some(_) if resumes && self.settings != settings => {
                return Err(Error::bad_input(codes::HTTP_PAGING, "the requests were edited during a poll, so its rows would be delivered again")
                    .help("let this poll finish with the earlier settings, or restart it with `paging.resume: false`"));
            }
            Some(_) if !resumes => {
                warnings.push(
                    "the interrupted poll starts over, so the rows of its earlier pages are delivered again",
                );
                self.next = None;
                self.recent.clear();
            }
            _ => {}
        }
        (self.settings, self.secret) = (settings, secret);
        Ok(warnings)
    }
}

impl Config {
    /// Fails with `BadInput` if the settings do not fit each other.
    pub(super) fn check(&self) -> Result<()> {
        self.paging.iter().try_for_each(Paging::check)?;
        self.incremental.iter().try_for_each(|by| by.validate(self.paging.is_some()))?;
        let params = [
            self.paging.as_ref().map(Paging::param),
            self.incremental.as_ref().and_then(|by| by.param.as_deref()),
        ];
        let Some(body) = &self.body else { return Ok(()) };
        serde_json::from_str::<serde::de::IgnoredAny>(body).map_err(|e| {
            invalid(format!("`body` is not JSON: {e}"))
                .help("write it without placeholders, and name places in it like `param: /variables/after`")
        })?;
        let mut paths = params.into_iter().flatten().filter(|param| param.starts_with('/'));
        paths.try_for_each(|path| json::set(body, path, "0").map(drop))
    }

    /// Infers columns from the first page, with a note for the plan. Paging concerns go to `warnings`.
    /// Fails if the settings are invalid or do not fit that page, or it cannot be fetched.
    pub(super) async fn discover(
        &self,
        declared: &[FieldRef],
        warnings: &mut Vec<String>,
    ) -> Result<(SchemaRef, String)> {
        let client = Client::for_planning(self.endpoint.clone(), self.bodies.clone())?;
        let page = self.first_page(&client.access()?, &self.first_cursor())?;
        let (request, config, declared) = (page.request(), self.clone(), declared.to_vec());
        let (schema, found) =
            client.fetch(request, &[], move |answer| config.examine(&page, answer, &declared)).await?;
        warnings.extend(self.endpoint.warning().into_iter().chain(found));
        let reads = match &self.incremental {
            Some(by) => by.guarantee(),
            None => "all records".to_owned(),
        };
        Ok((schema, format!("columns inferred from the first page; each poll delivers {reads}")))
    }

    /// The columns of the first page, and warnings.
    fn examine(
        &self,
        page: &Page,
        answer: &Response,
        declared: &[FieldRef],
    ) -> Result<(SchemaRef, Vec<String>)> {
        let expected = Expected { columns: declared, is_complete: false, is_list: self.reads_list() };
        let records = error_body::records(answer, &self.bodies, expected)?;
        let count = json::records(&records.bytes).count();
        // An error is left to the poll, which knows the cursor.
        let outcome =
            page.outcome(self.paging.as_ref(), (answer, &self.bodies), &records, count).unwrap_or_default();
        let mut warning = outcome.doubt.map(|doubt| doubt.warning());
        if self.has_token() {
            json_lines(&records)?;
            warning.take_if(|_| self.pages_by_cursor());
        } else if let Some(by) = &self.incremental {
            by.check(json_lines(&records)?)?;
            let order = by.order_warning(&records.bytes).filter(|_| self.paging.is_none());
            warning = warning.filter(|_| order.is_some() || !self.pages_by_cursor()).or(order);
        }
        Ok((
            records.schema(declared)?,
            warning.into_iter().chain(error_body::warning(answer, &self.bodies)).collect(),
        ))
    }

    /// Fails if a secret, a certificate or the restored position cannot be used.
    pub(super) fn open(self, context: SourceContext, columns: Columns) -> Result<Box<dyn Source>> {
        let fresh = || State { cursor: self.first_cursor(), ..State::default() };
        let mut state = restored(&context.restore, SPLIT)?.unwrap_or_else(fresh);
        let client = Client::new(self.endpoint.clone(), self.bodies.clone())?;
        let resumes = self.paging.as_ref().is_none_or(|paging| paging.resume);
        for warning in state.adapt(&context.config, &client.access()?, resumes)? {
            tracing::warn!(source = %context.name, "{warning}");
        }
        let rested = state
            .ended_us
            .map(|ended| Duration::from_micros((context.clock.wall_us() - ended).max(0) as u64));
        Ok(Box::new(Poller {
            due: Instant::now()
                + rested.map_or(Duration::ZERO, |rested| self.poll_interval.saturating_sub(rested)),
            done: context.mode == Mode::Job && rested.is_some(),
            draining: false,
            fetch: JoinSet::new(),
            api: Arc::new(Api {
                client,
                is_sample: context.mode == Mode::Streaming && !self.reads_list(),
                config: self,
                columns,
            }),
            committed: state.offset,
            failure: None,
            warned: None,
            state,
            context,
        }))
    }

    /// Without `paging`, a server that limits its responses is read by requesting again from the new cursor.
    fn pages_by_cursor(&self) -> bool {
        self.paging.is_none() && self.incremental.as_ref().is_some_and(|by| by.param.is_some())
    }

    fn has_token(&self) -> bool {
        self.incremental.as_ref().is_some_and(Incremental::is_token)
    }

    fn reads_list(&self) -> bool {
        self.paging.is_some() || self.incremental.is_some()
    }

    fn first_cursor(&self) -> Cursor {
        self.incremental.as_ref().map(Cursor::start).unwrap_or_default()
    }

    fn first_page(&self, access: &Access, cursor: &Cursor) -> Result<Page> {
        let mut address = Address::of(access, self.body.clone())?;
        if let Some((by, value)) = self.incremental.as_ref().zip(cursor.value.as_ref()) {
            address = by.place(access, address, value)?;
        }
        Page::first(access, address, self.paging.as_ref())
    }
}

/// How an edit affects the position.
pub(super) fn survival(before: &Value, after: &Value) -> Survival {
    let resource = |config: &Value| Url::parse(config["url"].as_str()?).ok().map(|url| shown(&url));
    let differs = |name: &&str| before["incremental"][name] != after["incremental"][name];
    let has_secret = before["url"].is_object() || after["url"].is_object();
    if !has_secret && resource(before) != resource(after) || before["records"] != after["records"] {
        Survival::Lost("different records are polled; they are read from the start".to_owned())
    } else if ["column", "text", "next", "nextField", "nextHeader"].iter().any(differs) {
        Survival::Lost("the saved cursor is for another column; all records are read again".to_owned())
    } else if differs(&"id") && !before["incremental"]["lookBack"].is_null() {
        Survival::Partly("the cursor is kept; records within `lookBack` are read again".to_owned())
    } else if differs(&"id") {
        Survival::Partly(
            "the cursor is kept; records with its value, or with none, are read again".to_owned(),
        )
    } else if has_secret && before["url"] != after["url"] {
        Survival::Partly(
            "the position is kept, because a secret `url` is assumed to name the same records; if it does not, reset the pipeline"
                .to_owned(),
        )
    } else if route(before) != route(after) {
        Survival::Partly(
            "finished polls are not repeated; an interrupted one must finish first, unless `paging.resume` is false".to_owned(),
        )
    } else {
        Survival::Whole
    }
}

/// The settings that decide the URLs of pages, as text.
fn route(config: &Value) -> String {
    let places =
        ["/url", "/paging/by", "/paging/next", "/paging/param", "/paging/first", "/incremental/param"];
    // These count only where they are set, so that hashes of earlier releases still match.
    let optional = ["/body", "/paging/nextField", "/paging/nextHeader", "/incremental/template"];
    let optional = optional.iter().filter_map(|place| Some(format!("{place}{}", config.pointer(place)?)));
    Value::from_iter(places.map(|place| config.pointer(place).cloned())).to_string()
        + &String::from_iter(optional)
}

fn json_lines(records: &Records) -> Result<&[u8]> {
    if records.format == Format::Ndjson {
        return Ok(&records.bytes);
    }
    Err(invalid("`incremental` requires responses in JSON or NDJSON")
        .help("ask the server for JSON, or use a `dedupe` step"))
}

struct Poller {
    context: SourceContext,
    api: Arc<Api>,
    state: State,
    /// The request in flight, if any. It has no effect until its rows are delivered.
    fetch: JoinSet<Result<Fetched>>,
    due: Instant,
    done: bool,
    draining: bool,
    /// The offset of the last commit.
    committed: u64,
    /// An error that is returned once the rows before it are committed.
    failure: Option<Error>,
    /// The last warning, which each poll would repeat.
    warned: Option<String>,
}

impl Poller {
    fn deliver(&mut self, Fetched { rows, mut state, warning }: Fetched) -> Read {
        if let Some(warning) = warning.filter(|warning| self.warned.as_ref() != Some(warning)) {
            let is_final = self.context.mode == Mode::Job && self.api.config.incremental.is_none();
            let then = if is_final { "; a finished job reads again only after a reset" } else { "" };
            tracing::warn!(source = %self.context.name, "{warning}{then}");
            self.warned = Some(warning);
        }
        let config = &self.api.config;
        let rows = rows.filter(|rows| rows.records() > 0);
        // A token may change with every response.
        let has_moved =
            state.cursor.value != self.state.cursor.value && (rows.is_some() || !config.has_token());
        let goes_on = state.next.is_some() || config.pages_by_cursor() && has_moved;
        state.ended_us = (!goes_on && config.incremental.is_none()).then(|| self.context.clock.wall_us());
        if !goes_on {
            self.due = Instant::now() + config.poll_interval;
            self.done = self.context.mode == Mode::Job;
        }
        self.state = state;
        match rows {
            None => Read::Idle,
            Some(rows) => Read::Rows(rows.deliver(&self.context.name, SPLIT, &mut self.state.offset)),
        }
    }
}

#[async_trait]
impl Source for Poller {
    fn schema(&self) -> SchemaRef {
        self.api.columns.wanted.clone()
    }

    async fn read(&mut self) -> Result<Read> {
        if let Some(error) = self.failure.take_if(|_| self.committed == self.state.offset) {
            return Err(error);
        }
        if self.done || self.draining {
            return Ok(Read::End);
        }
        if self.failure.is_some() {
            sleep(IDLE).await;
            return Ok(Read::Idle);
        }
        if self.fetch.is_empty() {
            let (api, state, due) = (self.api.clone(), self.state.clone(), self.due);
            self.fetch.spawn(async move {
                sleep_until(due).await;
                api.fetch(state).await
            });
        }
        let Ok(Some(fetched)) = timeout(IDLE, self.fetch.join_next()).await else { return Ok(Read::Idle) };
        let fetched = fetched.map_err(|e| {
            Error::runtime(codes::HTTP_STOPPED, "the request for a page was cancelled").because(e)
        })?;
        match fetched.map_err(for_good) {
            Ok(fetched) => Ok(self.deliver(fetched)),
            Err(error) if self.committed == self.state.offset => Err(error),
            Err(error) => {
                tracing::warn!(source = %self.context.name, %error, "stopping once the earlier pages are committed");
                self.failure = Some(error);
                Ok(Read::Idle)
            }
        }
    }

    fn wants_epoch(&self) -> bool {
        self.failure.is_some() && self.committed != self.state.offset
    }

    async fn committed(&mut self, _epoch: Epoch, positions: &Positions) -> Result<()> {
        let offset = positions.get(SPLIT).and_then(|split| split.position.0["offset"].as_u64());
        self.committed = offset.unwrap_or(self.committed);
        Ok(())
    }

    fn positions(&self) -> Positions {
        stored(SPLIT, &self.state, self.done)
    }

    fn positions_are_whole(&self) -> bool {
        true
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.api.client.set_waiting(waiting);
    }

    fn drain(&mut self) {
        self.draining = true;
        self.fetch.abort_all();
    }
}

#[cfg(test)]
mod tests {
    use conveyor_connector_sdk::settings::Setting as _;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_cursor_that_would_skip_unread_records_stops_the_poll() {
        let settings = json!({"url": "http://localhost/", "records": "r", "incremental": {"column": "v", "param": "from"}});
        let config = Config::parse(&settings).unwrap();
        for (start, values, more, expected) in [
            (None, [9, 8], true, Err("http-paging")),
            (Some("7"), [9, 8], true, Err("http-paging")),
            (Some("8"), [9, 8], true, Ok(false)),
            (None, [9, 8], false, Ok(false)),
            (None, [8, 9], true, Ok(false)),
            (Some("9"), [9, 9], true, Ok(true)),
        ] {
            let answer = Response::of(json!({"r": values.map(|v: u32| json!({"v": v})), "has_more": more}));
            let cursor: Cursor =
                serde_json::from_value(json!({"value": start, "at": [], "without": []})).unwrap();
            let (records, mut reached) = (answer.records(&config.bodies).unwrap(), cursor.clone());
            cursor.new_lines(config.incremental.as_ref().unwrap(), &records.bytes, &mut reached).unwrap();
            let page = config.first_page(&answer.access, &cursor).unwrap();
            let doubt = page.outcome(None, (&answer, &config.bodies), &records, 2).unwrap().doubt;
            let settled = config.settle(doubt, &records, &cursor, &reached);
            assert_eq!(
                settled.map(|doubt| doubt.is_some()).map_err(|e| e.code()),
                expected,
                "{start:?} {values:?}"
            );
        }
    }

    #[test]
    fn the_stored_form_stays() {
        let cursor = json!({"value": "7", "at": [18_446_744_073_709_551_615_u64], "without": []});
        let page = json!({"url": "http://localhost/?page=2", "number": 2, "before": 5});
        let golden = json!({
            "version": 1, "offset": 9, "cursor": cursor, "next": [page, cursor], "settings": 3, "endedUs": null
        });
        let mut positions = stored(SPLIT, &golden, false);
        let state: State = restored(&positions, SPLIT).unwrap().unwrap();
        assert_eq!(stored(SPLIT, &state, false)[SPLIT].position.0, golden);
        let mut newer = golden.clone();
        (newer["cursor"]["ahead"], newer["next"][0]["body"]) = (json!([["8", 4]]), json!("{}"));
        let state: State = restored(&stored(SPLIT, &newer, false), SPLIT).unwrap().unwrap();
        assert_eq!(stored(SPLIT, &state, false)[SPLIT].position.0, newer);
        positions.get_mut(SPLIT).unwrap().position.0["version"] = 2.into();
        assert_eq!(restored::<State>(&positions, SPLIT).unwrap_err().code(), "position-unreadable");
    }
}
