//! `LookupService`: as a table that is queried by key, or as a step that adds to each record's payload.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::{Schema, SchemaRef};
use async_trait::async_trait;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use conveyor_model::dead_letter::RowError;
use conveyor_model::lookup::{KeyedTable, LookupRequest};
use conveyor_model::transform::CallError;
use conveyor_model::{Error, Result};
use futures::{StreamExt as _, TryStreamExt as _};
use prost::Message as _;
use serde_json::value::{RawValue, to_raw_value};

use super::calls::{self, Part};
use super::rows::{self, Members};
use super::wire::common::{Empty, Record, RecordId};
use super::wire::lookup::lookup_service_client::LookupServiceClient;
use super::wire::lookup::{self as wire, BatchLookupRequest, LookupResponse, LookupStatus};
use crate::failure::{Failure, unavailable};
use crate::{Service, codes};

pub(super) const NAME: &str = "LookupService";

/// Calls a lookup service.
pub(super) struct Client {
    service: Service,
    name: String,
    key_fields: Vec<String>,
    has_batches: bool,
    /// Records in one request.
    pub(super) most: usize,
}

impl Client {
    /// `None` if the server has no such service.
    pub(super) async fn connect(
        service: &Service,
        name: &str,
        key_fields: Vec<String>,
    ) -> Result<Option<Self>> {
        let lease = service.pool.pick().await?;
        let mut client = LookupServiceClient::new(lease.channel());
        let stated = calls::implemented(lease.call(client.get_capabilities(lease.request(Empty {}))).await)?;
        let empty = BatchLookupRequest {
            lookup_id: name.to_owned(),
            records: Vec::new(),
            key_fields: key_fields.clone(),
        };
        let request = calls::configured(service, &lease, empty)?;
        let has_batches = calls::implemented(lease.call(client.batch_lookup(request)).await)?.is_some();
        if stated.is_none() && !has_batches {
            let request = calls::configured(service, &lease, wire::LookupRequest::default())?;
            if calls::implemented(lease.call(client.lookup(request)).await)?.is_none() {
                return Ok(None);
            }
        }
        let most =
            calls::limit(stated.unwrap_or_default().max_batch_size, service.settings.calls.max_batch_rows);
        Ok(Some(Self { service: service.clone(), name: name.to_owned(), key_fields, has_batches, most }))
    }

    /// For each record: the record with the data that was found in its payload, or `None`. `schema` is the planned output.
    pub(super) async fn enrich(
        &self,
        part: &Part,
        schema: &Schema,
    ) -> Result<Vec<Result<Option<Record>, RowError>>, Failure> {
        let results = if self.has_batches { self.ask_all(part).await? } else { self.ask_each(part).await? };
        let mut enriched = Vec::new();
        for ((_, record), result) in part.iter().zip(results) {
            let Some(result) = result else {
                enriched.push(Err(calls::no_result()));
                continue;
            };
            enriched.push(match result.status() {
                LookupStatus::Found => {
                    let data = members(&result.lookup_data, schema);
                    data.and_then(|data| rows::with_members(record.clone(), data)).map(Some)
                }
                LookupStatus::NotFound => Ok(None),
                LookupStatus::Error => Err(calls::row_failed(&result.error_message)),
                LookupStatus::Unspecified => {
                    Err(RowError::new(codes::SERVICE_ANSWER_INVALID, "the result has no status"))
                }
                LookupStatus::Timeout => {
                    let message = format!("{} reports that a lookup timed out", self.service);
                    return Err(unavailable(message)
                        .because(calls::row_failed(&result.error_message).message)
                        .into());
                }
            });
        }
        Ok(enriched)
    }

    async fn ask_all(&self, part: &Part) -> Result<Vec<Option<LookupResponse>>, Failure> {
        let lease = self.service.pool.pick().await?;
        let limit = self.service.settings.calls.max_answer_bytes;
        let mut client = LookupServiceClient::new(lease.channel()).max_decoding_message_size(limit);
        let (lookup_id, key_fields) = (self.name.clone(), self.key_fields.clone());
        let request = BatchLookupRequest { lookup_id, records: calls::batch(part).records, key_fields };
        let response =
            lease.call(client.batch_lookup(calls::configured(&self.service, &lease, request)?)).await?;
        calls::matched(part, response.into_inner().results, |result| result.original_id.as_ref())
    }

    async fn ask_each(&self, part: &Part) -> Result<Vec<Option<LookupResponse>>, Failure> {
        let settings = &self.service.settings.calls;
        let asked: Vec<_> = part.iter().map(|(_, record)| self.ask_one(record.clone())).collect();
        let mut answers = futures::stream::iter(asked).buffered(settings.max_in_flight);
        let (mut results, mut bytes) = (Vec::new(), 0);
        while let Some(result) = answers.try_next().await? {
            bytes += result.encoded_len();
            if bytes > settings.max_answer_bytes {
                return Err(Failure::too_large(settings.max_answer_bytes));
            }
            results.push(Some(result));
        }
        Ok(results)
    }

    async fn ask_one(&self, record: Record) -> Result<LookupResponse, Failure> {
        let lease = self.service.pool.pick().await?;
        let limit = self.service.settings.calls.max_answer_bytes;
        let mut client = LookupServiceClient::new(lease.channel()).max_decoding_message_size(limit);
        let (lookup_id, key_fields) = (self.name.clone(), self.key_fields.clone());
        let request = wire::LookupRequest { lookup_id, input_record: Some(record), key_fields };
        Ok(lease.call(client.lookup(calls::configured(&self.service, &lease, request)?)).await?.into_inner())
    }
}

/// `lookup_data` as JSON. A value is taken as bytes for a binary column, else as JSON if it is valid, else as text.
fn members(data: &BTreeMap<String, Vec<u8>>, schema: &Schema) -> Result<Members, RowError> {
    let member = |(name, bytes): (&String, &Vec<u8>)| {
        let value = if schema.field_with_name(name).is_ok_and(|field| field.data_type().is_binary()) {
            to_raw_value(&BASE64_STANDARD.encode(bytes)).ok()
        } else {
            let text = str::from_utf8(bytes).ok();
            text.and_then(|text| {
                serde_json::from_str::<Box<RawValue>>(text).or_else(|_| to_raw_value(text)).ok()
            })
        };
        let invalid = || {
            let message =
                format!("`{name}` of `lookup_data` is not UTF-8; declare it as `binary` under `schema`");
            RowError::new(codes::SERVICE_RECORD_INVALID, message)
        };
        value.map(|value| (name.clone(), value)).ok_or_else(invalid)
    };
    data.iter().map(member).collect()
}

/// The columns of a table.
pub(super) fn schema(request: &LookupRequest) -> Result<SchemaRef> {
    if request.declared.is_empty() {
        return Err(Error::bad_input(codes::SCHEMA_NEEDED, "a plain gRPC lookup does not state its columns")
            .help("declare its key columns and the names in `lookup_data`, as in `schema: {ip: string, city: string}`"));
    }
    Ok(rows::planned(&request.declared)?.0)
}

pub(super) async fn open(
    service: &Service,
    request: &LookupRequest,
    keys: &[String],
) -> Result<Arc<dyn KeyedTable>> {
    calls::check_proto(service, &[NAME])?;
    let full = schema(request)?;
    let wanted = if request.projection.is_empty() {
        full.clone()
    } else {
        rows::projected(&full, &request.projection)?
    };
    let client = Client::connect(service, &request.name, keys.to_vec()).await?;
    let client = client.ok_or_else(|| calls::wrong_kind(service, "lookup.LookupService"))?;
    Ok(Arc::new(Table { client, full, wanted }))
}

struct Table {
    client: Client,
    full: SchemaRef,
    wanted: SchemaRef,
}

impl Table {
    /// A record for each key. One that JSON cannot hold, such as NaN, is in no table.
    fn records(&self, keys: &RecordBatch) -> Result<Part> {
        let record = |(row, record): (usize, Result<Record, RowError>)| {
            let record = record.ok()?;
            let text = |value: &RawValue| {
                serde_json::from_str(value.get()).unwrap_or_else(|_| value.get().to_owned())
            };
            let key = match rows::members(&record.payload).ok()?.first_key_value() {
                Some((_, value)) if keys.num_columns() == 1 => String::into_bytes(text(value)),
                _ => record.payload.clone(),
            };
            let id = RecordId {
                source_id: self.client.name.clone(),
                sequence_number: row as u64,
                ..RecordId::default()
            };
            Some((row, Record { id: Some(id), key, ..record }))
        };
        Ok(rows::objects(keys)?.into_iter().enumerate().filter_map(record).collect())
    }

    fn failed(&self, key: &Record, error: &RowError) -> Failure {
        let key = crate::failure::quoted(&String::from_utf8_lossy(&key.key));
        let message = format!("{} has no usable result for the key `{key}`", self.client.service);
        Failure::Raised(
            Error::runtime(codes::SERVICE_ROW_FAILED, message)
                .because(error.message.clone())
                .help("correct the service or `schema`"),
        )
    }

    async fn ask(&self, keys: &RecordBatch) -> Result<Vec<RecordBatch>, Failure> {
        let mut batches = Vec::new();
        for part in calls::parts(self.records(keys)?, self.client.most) {
            let mut found = Vec::new();
            for ((_, key), result) in part.iter().zip(self.client.enrich(&part, &self.full).await?) {
                // The row keeps the key that was asked for, even if the service spells it differently.
                let keyed = |record| rows::with_members(record, rows::members(&key.payload)?);
                let record = result.and_then(|record| record.map(keyed).transpose());
                found.extend(record.map_err(|error| self.failed(key, &error))?);
            }
            let incoming = rows::decode_payloads(&found, &self.full, &self.wanted)?;
            if let Some((at, error)) = incoming.rejected.first() {
                return Err(self.failed(&found[*at], error));
            }
            batches.push(incoming.rows);
        }
        Ok(batches)
    }
}

#[async_trait]
impl KeyedTable for Table {
    async fn find(&self, keys: &RecordBatch) -> Result<Vec<RecordBatch>> {
        Ok(self.ask(keys).await?)
    }

    async fn call(&self, keys: &RecordBatch) -> Result<Vec<RecordBatch>, CallError> {
        Ok(self.ask(keys).await?)
    }

    fn concurrency(&self) -> usize {
        if self.client.has_batches {
            self.client.most
        } else {
            self.client.service.settings.calls.max_in_flight
        }
    }
}
