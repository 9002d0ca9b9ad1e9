//! Sends rows in order, one request at a time, until each is accepted or rejected.

use std::collections::HashSet;
use std::io::Write as _;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use arrow::array::RecordBatch;
use conveyor_model::dead_letter::RowError;
use conveyor_model::sink::Refused;
use conveyor_model::{Error, Result};
use hyper::HeaderMap;
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderValue};
use uuid::Uuid;

use super::headers::RowHeaders;
use super::receipt::{self, Receipt, Verdict};
use super::rows::{self, Row};
use super::{Compression, Config, Format, Idempotency, bulk};
use crate::client::{Client, Request, Response, Target, Tries};
use crate::endpoint::header_name;
use crate::template::{self, Values};
use crate::{codes, error_body, invalid};

/// What the lanes of a subtask share.
pub(super) struct Sender {
    pub(super) config: Config,
    pub(super) client: Client,
    /// The setting `url`, and the columns that fill its placeholders.
    pub(super) url: String,
    pub(super) url_columns: Vec<String>,
    pub(super) headers: RowHeaders,
    /// Bytes of the bodies that the server has accepted.
    pub(super) bytes: AtomicU64,
    /// The only index of `bulk` has refused an `_id`.
    pub(super) omits_ids: AtomicBool,
}

impl Sender {
    /// Sends a lane's rows, and returns those that the server rejects.
    ///
    /// # Errors
    /// As for [`Client::send`], and if a response does not show which rows have failed.
    pub(super) async fn send(&self, batch: &RecordBatch, lane: &[Row<'_>]) -> Result<Refused> {
        let indices: Result<Vec<_>, _> =
            self.url_columns.iter().map(|name| batch.schema_ref().index_of(name)).collect();
        let in_url = indices.and_then(|indices| batch.project(&indices)).map_err(invalid)?;
        let mut refused = Refused::new();
        let additions: Vec<_> = lane.iter().map(|row| self.additions(batch, row)).collect();
        let mut complete = Vec::with_capacity(lane.len());
        for (mut row, addition) in lane.iter().copied().zip(&additions) {
            match addition {
                Ok((action, headers)) => {
                    (row.action, row.headers) = (action.as_str(), headers.as_slice());
                    row.omits_id = self.omits_ids.load(Relaxed);
                    complete.push(row);
                }
                Err(error) => refused.push((row.index, error.clone())),
            }
        }
        // Rows with equal headers share requests, if their order is free.
        if self.config.key.is_empty() && self.config.most_rows() > 1 {
            complete.sort_by_key(|row| row.headers);
        }
        let mut lane = &complete[..];
        while !lane.is_empty() {
            let (rows, rest) = lane.split_at(rows::next_request(&self.config, lane));
            match self.url_values(&in_url, rows[0].index) {
                Some(values) => self.settle(rows, &values, &mut refused).await?,
                None => refused.push((rows[0].index, self.without_url())),
            }
            lane = rest;
        }
        Ok(refused)
    }

    /// A row's action line and headers.
    fn additions(&self, batch: &RecordBatch, row: &Row<'_>) -> Result<(String, Vec<HeaderValue>), RowError> {
        let action = self.config.bulk.as_ref().map(|bulk| bulk.action_line(&self.config.key, batch, row));
        Ok((action.transpose()?.unwrap_or_default(), self.headers.values(batch, row.index)?))
    }

    /// A row's values for the placeholders; `None` if they make no URL.
    fn url_values(&self, columns: &RecordBatch, row: usize) -> Option<Values> {
        let values = template::values(columns, row).ok()?;
        (values.is_empty() || template::filled(&self.url, &values).is_some()).then_some(values)
    }

    fn without_url(&self) -> RowError {
        let columns = self.url_columns.join("` or `");
        RowError::new(
            codes::HTTP_URL_VALUE,
            format!("`{columns}` cannot be part of a URL: it is null, empty, `.`, `..` or too long"),
        )
    }

    async fn settle(&self, rows: &[Row<'_>], values: &Values, refused: &mut Refused) -> Result<()> {
        // The last one is sent next.
        let mut parts = vec![rows.to_vec()];
        let (mut tries, mut has_renewed) = (None, false);
        while let Some(mut part) = parts.pop() {
            let request = self.request(&part, values.clone())?;
            let can_split = self.config.bulk.is_some() && part.len() > 1;
            let is_too_large = move |answer: &Response| can_split && bulk::lacks_memory(answer);
            let mut answer = self.client.send_until(&request, &self.config.reject_on, is_too_large).await?;
            let wait = if is_too_large(&answer) {
                parts.extend([part.split_off(part.len() / 2), part]);
                Some(answer.reason())
            } else if self.config.reject_on.contains(&answer.status.as_u16()) {
                match (part.len(), receipt::accepted_before(&answer.body)) {
                    (1, _) => refused.push((part[0].index, rejection(&answer.reason()))),
                    (count, Some(bad)) if bad < count => {
                        parts.extend([part.split_off(bad + 1), vec![part[bad]]])
                    }
                    (count, _) => parts.extend([part.split_off(count / 2), part]),
                }
                None
            } else {
                // After a 303, the results are at another URL.
                let location = answer.location().filter(|_| self.config.results.is_some());
                if let Some(to) = location.and_then(|to| answer.access.store(to).ok()) {
                    answer = self.client.send(&Request::get(Target::Stored(to)), &[]).await?;
                }
                let (again, wait) = match receipt::read(&self.config, &answer.body, &part) {
                    Receipt::Accepted => (Vec::new(), None),
                    Receipt::Rows(verdicts) => self.sort_out(&part, &verdicts, &answer, refused),
                    Receipt::Failed if !has_renewed && self.client.forgets_token(&answer).await => {
                        has_renewed = true;
                        (part.clone(), None)
                    }
                    Receipt::Failed => {
                        self.sort_out(&part, &vec![self.of_failure(&answer)?; part.len()], &answer, refused)
                    }
                    Receipt::Unreadable => return Err(self.unreadable(&answer, part.len())),
                };
                if again.len() < part.len() {
                    self.bytes.fetch_add(request.body.len() as u64, Relaxed);
                    tries = None;
                }
                parts.push(again);
                wait
            };
            parts.retain(|part| !part.is_empty());
            if let Some(reason) = wait {
                let tries = tries.get_or_insert_with(|| Tries::new(&self.client));
                tries.pause(self.client.busy(&reason), &answer.headers).await?;
            }
        }
        Ok(())
    }

    /// Adds the rejected rows to `refused`. Returns the rows to send again, and the reason to wait before that.
    fn sort_out<'a>(
        &self,
        rows: &[Row<'a>],
        verdicts: &[Verdict<'_>],
        answer: &Response,
        refused: &mut Refused,
    ) -> (Vec<Row<'a>>, Option<String>) {
        let (mut again, mut deferred, mut wait) = (Vec::new(), HashSet::new(), None);
        for (row, verdict) in rows.iter().zip(verdicts) {
            match *verdict {
                // It has overtaken an earlier row of its key, which must not be the last to arrive.
                Verdict::Accepted => again.extend(deferred.contains(&row.key).then_some(*row)),
                Verdict::Rejected(why) => refused.push((row.index, rejection(&answer.quote(why)))),
                Verdict::Deferred(why) => {
                    deferred.insert(row.key);
                    again.push(*row);
                    wait = Some(why);
                }
                Verdict::OmitId => {
                    let index = self.config.bulk.as_ref().and_then(|bulk| bulk.index.as_deref());
                    self.omits_ids.store(
                        self.url_columns.is_empty() && index.is_none_or(|index| !index.contains('{')),
                        Relaxed,
                    );
                    again.push(Row { omits_id: true, ..*row });
                }
            }
        }
        (again, wait.map(|why| answer.quote(why)))
    }

    /// The verdict for all rows of a request whose response names none. It is not split, because some may have been stored.
    fn of_failure<'a>(&self, answer: &'a Response) -> Result<Verdict<'a>> {
        if error_body::says_temporary(&answer.body) {
            return Ok(Verdict::Deferred(&answer.body));
        }
        if self.config.most_rows() == 1 && !error_body::says_denied(&answer.body) {
            return Ok(Verdict::Rejected(&answer.body));
        }
        Err(Error::bad_input(codes::HTTP_ERROR_BODY, format!("{} reports a failure with {}", answer.shown(), answer.reason())).help(
            "remove the cause and start again; with `batchRows: 1`, invalid rows become dead letters; if all rows were stored, set \
             `ignoreResponseBody: true`",
        ))
    }

    fn unreadable(&self, answer: &Response, rows: usize) -> Error {
        let what =
            format!("the response of {} does not have a status for each of {rows} rows", answer.shown());
        Error::bad_input(codes::HTTP_RESULTS, what).because(answer.reason()).help(match self.config.bulk {
            Some(_) => "check that `url` ends with `/_bulk`, without `filter_path`",
            None => "check `results.list` and `results.status`",
        })
    }

    fn request(&self, rows: &[Row<'_>], values: Values) -> Result<Request> {
        let config = &self.config;
        let media = if config.format == Format::Ndjson { "application/x-ndjson" } else { "application/json" };
        let mut headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(media))]);
        let key = match config.idempotency {
            // Not derived from the rows: after a restart they are batched differently, and a server that
            // skipped only the identical requests could end up with a key's older row.
            Idempotency::Request => Some(Uuid::new_v4()),
            Idempotency::Row => Some(Uuid::from_u128(rows[0].id)),
            Idempotency::None => None,
        };
        if let Some(key) = key {
            headers.insert(
                header_name(&config.idempotency_header)?,
                key.to_string().parse().expect("a UUID is plain text"),
            );
        }
        for (name, value) in self.headers.names().zip(rows[0].headers) {
            headers.insert(name, value.clone());
        }
        let mut body = rows::body(config, rows);
        if config.compression == Compression::Gzip {
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            body =
                encoder.write_all(&body).and_then(|()| encoder.finish()).expect("a vector takes everything");
            headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        Ok(Request {
            method: config.method.parse().map_err(invalid)?,
            target: Target::Url(values),
            headers,
            body: body.into(),
        })
    }
}

fn rejection(reason: &str) -> RowError {
    RowError::new(codes::HTTP_REJECTED, format!("the server refuses the row with {reason}"))
}
