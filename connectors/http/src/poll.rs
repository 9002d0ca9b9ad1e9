//! The polling source. A poll reads all pages; each page is delivered whole, and the position names the next.

mod cursor;

use std::sync::Arc;
use std::time::Duration;

use arrow::datatypes::{FieldRef, SchemaRef};
use async_trait::async_trait;
use conveyor_connector_sdk::settings::Settings;
use conveyor_model::hash::fnv1a;
use conveyor_model::plan::Mode;
use conveyor_model::source::{Read, Source, SourceContext, Survival};
use conveyor_model::waits::Waiting;
use conveyor_model::{Error, Positions, Result};
use cursor::{Cursor, Incremental};
use reqwest::Url;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::body::{Bodies, Columns, Format, Records, Rows, decode_blocking};
use super::client::{Client, Request, Response, for_good};
use super::endpoint::{Endpoint, shown};
use super::paging::{Page, Paging, paging_warning, with_param};
use super::source::{IDLE, restored, stored};
use super::{invalid, json};
use crate::codes;

/// The only split.
const SPLIT: &str = "pages";

/// Settings of a source with `url`.
#[derive(Debug, Settings)]
pub(super) struct Config {
    #[setting(flatten)]
    bodies: Bodies,
    /// With `url`: pause between two polls.
    #[setting(default = "1m", operational)]
    poll_interval: Duration,
    /// With `url`: how to find the next page.
    #[setting(operational)]
    paging: Option<Paging>,
    /// With `url`: reads only new records. Without it each poll delivers all records.
    #[setting(operational)]
    incremental: Option<Incremental>,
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
}

impl Config {
    /// Infers columns from the first page, with a note for the plan. Paging concerns go to `warnings`.
    ///
    /// # Errors
    /// If the settings are invalid or do not fit that page, or it cannot be fetched.
    pub(super) async fn discover(
        &self,
        declared: &[FieldRef],
        warnings: &mut Vec<String>,
    ) -> Result<(SchemaRef, String)> {
        self.paging.iter().try_for_each(Paging::check)?;
        let client = Client::new(self.endpoint.impatient(), self.bodies.clone())?;
        let page = self.first_page(&client.url, &self.first_cursor());
        let answer = client.send(&Request::get(page.url(&client.url)?), &[]).await?;
        warnings.extend(paging_warning(self.paging.as_ref(), &answer).filter(|_| !self.pages_by_cursor()));
        let records = answer.records(&self.bodies)?;
        let mut reads = "all records".to_owned();
        if let Some(by) = &self.incremental {
            by.check(json_lines(&records)?)?;
            reads = format!("new records by `{}`", by.column);
        }
        Ok((
            records.schema(declared)?,
            format!("columns inferred from the first page; each poll delivers {reads}"),
        ))
    }

    /// # Errors
    /// If a secret, a certificate or the restored position cannot be used.
    pub(super) fn open(self, context: SourceContext, columns: Columns) -> Result<Box<dyn Source>> {
        let fresh = || State { cursor: self.first_cursor(), ..State::default() };
        let mut state = restored(&context.restore, SPLIT)?.unwrap_or_else(fresh);
        let settings = fnv1a(route(&context.config));
        if state.settings != settings || self.paging.as_ref().is_some_and(|paging| !paging.resume) {
            (state.next, state.settings) = (None, settings);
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
                client: Client::new(self.endpoint.clone(), self.bodies.clone())?,
                config: self,
                columns,
            }),
            state,
            context,
        }))
    }

    /// Without `paging`, a server that limits its responses is read by requesting again from the new cursor.
    fn pages_by_cursor(&self) -> bool {
        self.paging.is_none() && self.incremental.as_ref().is_some_and(|by| by.param.is_some())
    }

    fn first_cursor(&self) -> Cursor {
        self.incremental.as_ref().map(Cursor::start).unwrap_or_default()
    }

    fn first_page(&self, url: &Url, cursor: &Cursor) -> Page {
        let url = match (self.incremental.as_ref().and_then(|by| by.param.as_ref()), &cursor.value) {
            (Some(param), Some(value)) => with_param(url.clone(), param, value),
            _ => url.clone(),
        };
        Page::first(url, self.paging.as_ref())
    }
}

/// How an edit affects the position.
pub(super) fn survival(before: &Value, after: &Value) -> Survival {
    let resource = |config: &Value| Url::parse(config["url"].as_str()?).ok().map(|url| shown(&url));
    let differs = |name: &&str| before["incremental"][name] != after["incremental"][name];
    if resource(before) != resource(after) || before["records"] != after["records"] {
        Survival::Lost("different records are polled; they are read from the start".to_owned())
    } else if ["column", "text"].iter().any(differs) {
        Survival::Lost("the saved cursor is for another column; all records are read again".to_owned())
    } else if differs(&"id") {
        Survival::Partly(
            "the cursor is kept; records with its value, or with none, are read again".to_owned(),
        )
    } else if route(before) != route(after) {
        Survival::Partly(
            "finished polls are not repeated; an interrupted one restarts at its first page".to_owned(),
        )
    } else {
        Survival::Whole
    }
}

/// The settings that decide the URLs of pages, as text.
fn route(config: &Value) -> String {
    let places =
        ["/url", "/paging/by", "/paging/next", "/paging/param", "/paging/first", "/incremental/param"];
    Value::from_iter(places.map(|place| config.pointer(place).cloned())).to_string()
}

fn json_lines(records: &Records) -> Result<&[u8]> {
    if records.format == Format::Ndjson {
        return Ok(&records.bytes);
    }
    Err(invalid("`incremental` requires responses in JSON or NDJSON")
        .help("ask the server for JSON, or use a `dedupe` step"))
}

/// Everything needed to fetch a page.
struct Api {
    config: Config,
    client: Client,
    columns: Columns,
}

impl Api {
    /// The new rows of the next page, and the state after it.
    async fn fetch(self: Arc<Self>, mut state: State) -> Result<(Rows, State)> {
        let is_first = state.next.is_none();
        let first = || (self.config.first_page(&self.client.url, &state.cursor), state.cursor.clone());
        let (page, mut reached) = state.next.take().unwrap_or_else(first);
        let request = Request::get(page.url(&self.client.url)?);
        let answer = self.client.send(&request, &[]).await.map_err(|error| match error.code() {
            codes::HTTP_STATUS if !is_first => error.help(
                "check `paging`; if the saved page has expired, `paging.resume: false` restarts this poll",
            ),
            _ => error,
        })?;
        decode_blocking(move || {
            let (rows, next) = self
                .decode(&page, &answer, &state.cursor, &mut reached)
                .map_err(|e| e.in_split(shown(&answer.url)))?;
            match next {
                Some(next) => state.next = Some((next, reached)),
                None => state.cursor = reached,
            }
            Ok((rows, state))
        })
        .await
    }

    fn decode(
        &self,
        page: &Page,
        answer: &Response,
        cursor: &Cursor,
        reached: &mut Cursor,
    ) -> Result<(Rows, Option<Page>)> {
        let all = answer.records(&self.config.bodies)?;
        let (rows, count) = match &self.config.incremental {
            Some(by) => {
                let new = cursor.new_lines(by, json_lines(&all)?, reached)?;
                let new = self.config.bodies.records(Format::Ndjson, new.into())?;
                (new.decode(&self.columns)?, Some(json::records(&all.bytes).count()))
            }
            None => (all.decode(&self.columns)?, None),
        };
        let count = count.unwrap_or(rows.records());
        let next = self.config.paging.as_ref().map(|paging| paging.after(page, answer, &all, count));
        Ok((rows, next.transpose()?.flatten()))
    }
}

struct Poller {
    context: SourceContext,
    api: Arc<Api>,
    state: State,
    /// The request in flight, if any. It has no effect until its rows are delivered.
    fetch: JoinSet<Result<(Rows, State)>>,
    due: Instant,
    done: bool,
    draining: bool,
}

impl Poller {
    fn deliver(&mut self, rows: Rows, mut state: State) -> Read {
        let config = &self.api.config;
        let goes_on =
            state.next.is_some() || config.pages_by_cursor() && state.cursor.value != self.state.cursor.value;
        state.ended_us = (!goes_on && config.incremental.is_none()).then(|| self.context.clock.wall_us());
        if !goes_on {
            self.due = Instant::now() + config.poll_interval;
            self.done = self.context.mode == Mode::Job;
        }
        self.state = state;
        match rows.records() {
            0 => Read::Idle,
            _ => Read::Rows(rows.deliver(&self.context.name, SPLIT, &mut self.state.offset)),
        }
    }
}

#[async_trait]
impl Source for Poller {
    fn schema(&self) -> SchemaRef {
        self.api.columns.wanted.clone()
    }

    async fn read(&mut self) -> Result<Read> {
        if self.done || self.draining {
            return Ok(Read::End);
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
        let (rows, state) = fetched.map_err(for_good)?;
        Ok(self.deliver(rows, state))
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
    use serde_json::json;

    use super::*;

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
        positions.get_mut(SPLIT).unwrap().position.0["version"] = 2.into();
        assert_eq!(restored::<State>(&positions, SPLIT).unwrap_err().code(), "position-unreadable");
    }
}
