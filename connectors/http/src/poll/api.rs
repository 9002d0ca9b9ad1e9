//! Fetches one page, and decides what it means for the poll.

use std::sync::Arc;

use conveyor_model::{Error, Result};

use super::cursor::Cursor;
use super::incremental::MOST_AHEAD;
use super::{Config, State, json_lines};
use crate::body::{Columns, Format, Records, Rows};
use crate::client::{Client, Response};
use crate::error_body::{self, Expected};
use crate::paging::{Doubt, Evidence, Outcome, Page};
use crate::{codes, json};

/// Everything needed to fetch a page.
pub(super) struct Api {
    pub(super) config: Config,
    pub(super) client: Client,
    pub(super) columns: Columns,
    /// It reads the same page again and again, so other pages are not missed.
    pub(super) is_sample: bool,
}

/// A page's new rows, and the state after it.
pub(super) struct Fetched {
    pub(super) rows: Option<Rows>,
    pub(super) state: State,
    pub(super) warning: Option<String>,
}

impl Api {
    /// Fetches the page that is due in this state.
    /// Fails if the page cannot be fetched or used, or the cursor would pass records that were not read.
    pub(super) async fn fetch(self: Arc<Self>, mut state: State) -> Result<Fetched> {
        let (page, reached) = match state.next.take() {
            Some(next) => next,
            None => (self.config.first_page(&self.client.access()?, &state.cursor)?, state.cursor.clone()),
        };
        let (request, ends_on, is_first) =
            (page.request(), page.ends_on(self.config.paging.as_ref()), page.is_first());
        let api = self.clone();
        let read = move |answer: &Response| api.read(&page, answer, state.clone(), reached.clone());
        self.client.fetch(request, ends_on, read).await.map_err(|error| match error.code() {
            codes::HTTP_STATUS if !is_first => error.help(
                "check `paging`; if the last page was read, name the flag that says so in `paging.more`; if the saved page has \
                 expired, `paging.resume: false` restarts this poll",
            ),
            _ => error,
        })
    }

    fn read(&self, page: &Page, answer: &Response, mut state: State, mut reached: Cursor) -> Result<Fetched> {
        let (rows, outcome) = if answer.status.is_success() {
            self.decode(page, answer, &mut state, &mut reached)?
        } else {
            (None, page.beyond_last(answer))
        };
        // A total may also count the records before the cursor.
        let is_clear = |doubt: &&Doubt| doubt.evidence != Evidence::Total || state.cursor.value.is_none();
        if !self.config.allow_partial && !self.is_sample {
            outcome.doubt.iter().filter(is_clear).try_for_each(|doubt| doubt.refuse(page))?;
        }
        let shortened = std::mem::take(&mut reached.is_shortened).then(|| {
            format!(
                "more than {MOST_AHEAD} records are within `lookBack`, so a late record that is older than all of those is \
                 missed; shorten `lookBack`, or divide the records among several sources"
            )
        });
        match outcome.next {
            Some(next) => state.next = Some((next, reached)),
            None => {
                state.cursor = reached;
                state.recent.clear();
            }
        }
        Ok(Fetched { rows, state, warning: outcome.doubt.as_ref().map(Doubt::warning).or(shortened) })
    }

    fn decode(
        &self,
        page: &Page,
        answer: &Response,
        state: &mut State,
        reached: &mut Cursor,
    ) -> Result<(Option<Rows>, Outcome)> {
        let (config, bodies) = (&self.config, &self.config.bodies);
        let expected =
            Expected { columns: self.columns.all(), is_complete: true, is_list: config.reads_list() };
        let all = error_body::records(answer, bodies, expected)?;
        if !config.allow_partial {
            error_body::refuse_partial(answer, bodies, &all)?;
        }
        let outcome = |count| page.outcome(config.paging.as_ref(), (answer, bodies), &all, count);
        let Some(by) = &config.incremental else {
            let rows = all.decode(&self.columns)?;
            let outcome = outcome(rows.records())?;
            return Ok(((!outcome.is_repeat).then_some(rows), outcome));
        };
        let lines = json_lines(&all)?;
        let mut outcome = outcome(json::records(lines).count())?;
        if outcome.is_repeat {
            return Ok((None, outcome));
        }
        let new = if let Some(name) = by.token.name() {
            let token = by.token.find(answer, lines).and_then(|value| json::text(value.as_bytes()));
            if token.is_none()
                && outcome.next.is_none()
                && (json::records(lines).next().is_some() || !page.is_first() && reached.value.is_none())
            {
                let what =
                    format!("the last page has no `{name}`, so the next poll would repeat its records");
                return Err(Error::bad_input(codes::HTTP_CURSOR, what)
                    .help("check `incremental`; the cursor must be a string or a number"));
            }
            outcome.doubt.take_if(|_| config.pages_by_cursor());
            state.cursor.lines_after_token(by, token, lines, reached)
        } else {
            let new = state.cursor.new_lines(by, lines, reached)?;
            outcome.doubt = config.settle(outcome.doubt, &all, &state.cursor, reached)?;
            if config.paging.is_some() { state.recent.unseen(by, &new) } else { new }
        };
        Ok((Some(bodies.records(Format::Ndjson, new.into())?.decode(&self.columns)?), outcome))
    }
}

impl Config {
    /// What remains of a doubt about the last page, given that the cursor moves from `cursor` to `reached`.
    /// Fails with `BadInput` if no later poll could read the records that are left.
    pub(super) fn settle(
        &self,
        doubt: Option<Doubt>,
        page: &Records,
        cursor: &Cursor,
        reached: &Cursor,
    ) -> Result<Option<Doubt>> {
        let Some(by) = &self.incremental else { return Ok(doubt) };
        let Some(doubt) = doubt else { return Ok(None) };
        let (descends, is_all_new) =
            (reached.is_beyond_last(by, &page.bytes), cursor.is_before_all(by, &page.bytes));
        if descends && is_all_new && doubt.evidence >= Evidence::Link {
            let what = format!(
                "the records are not in ascending order of `{}`, so the cursor would skip the rest for good: {}",
                by.column, doubt.what
            );
            let help = format!("{}, or make the server sort in ascending order", doubt.help);
            return Err(Error::bad_input(codes::HTTP_PAGING, what).help(help));
        }
        let is_harmless = if descends {
            !is_all_new
        } else {
            // The next request, from the new cursor, gets the rest.
            self.pages_by_cursor() && (cursor.value != reached.value || doubt.evidence < Evidence::Flag)
        };
        Ok((!is_harmless).then_some(doubt))
    }
}
