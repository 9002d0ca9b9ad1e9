//! `TransformService`, and a `LookupService` in its place.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{BooleanArray, UInt32Array};
use arrow::compute::filter_record_batch;
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_model::dead_letter::RowError;
use conveyor_model::transform::{
    Answer, CallError, Described, Limits, Transform, TransformContext, TransformRequest,
};
use conveyor_model::{Batch, Result};
use prost::Message as _;
use tokio::sync::{OnceCell, Semaphore};

use super::calls::{self, Part};
use super::wire::common::{Empty, Record};
use super::wire::transform::transform_service_client::TransformServiceClient;
use super::wire::transform::{Capabilities, ProcessBatchRequest, TransformResult, TransformStatus};
use super::{lookup, rows};
use crate::failure::Failure;
use crate::{Service, codes};

const NAME: &str = "TransformService";
/// The entry of `config` that lists a lookup's `key_fields`, separated by commas.
const KEY_FIELDS: &str = "key_fields";

/// What became of one record.
type Outputs = Result<Vec<Record>, RowError>;

/// What the server implements.
enum Kind {
    /// With the records of one request, and permits for concurrent requests.
    Transform(usize, Semaphore),
    Lookup(lookup::Client),
}

pub(super) async fn describe(service: &Service, request: &TransformRequest) -> Result<Described> {
    rows::check(&request.input)?;
    let (output, note) = rows::planned(&request.declared)?;
    let mut notes = vec![note];
    if let Kind::Lookup(_) = detect(service, &request.name).await? {
        if service.settings.proto.is_none() {
            return Err(calls::wrong_kind(service, "transform.TransformService").help(
                "it is a lookup: correct the address, or add `proto: LookupService` under `grpc` to use it as one",
            ));
        }
        notes.push("the service is a lookup: what it finds is added to each record's payload".to_owned());
    }
    let reads = request.input.fields().iter().map(|field| field.name().clone()).collect();
    Ok(Described { config: request.config.clone(), reads, output, notes })
}

pub(super) fn open(service: Service, context: TransformContext) -> Arc<dyn Transform> {
    Arc::new(Remote { service, name: context.name, output: context.output, kind: OnceCell::new() })
}

async fn detect(service: &Service, name: &str) -> Result<Kind> {
    calls::check_proto(service, &[NAME, lookup::NAME])?;
    let allows = |wanted| service.settings.proto.as_ref().is_none_or(|proto| calls::names(proto, wanted));
    if allows(NAME)
        && let Some(stated) = capabilities(service, name).await?
    {
        let settings = &service.settings.calls;
        let permits = Semaphore::new(calls::limit(stated.max_concurrent_batches, settings.max_in_flight));
        return Ok(Kind::Transform(calls::limit(stated.max_batch_size, settings.max_batch_rows), permits));
    }
    let listed = service.config()?.remove(KEY_FIELDS).unwrap_or_default();
    let keys = listed.split(',').map(str::trim).filter(|key| !key.is_empty()).map(str::to_owned).collect();
    if allows(lookup::NAME)
        && let Some(client) = lookup::Client::connect(service, name, keys).await?
    {
        return Ok(Kind::Lookup(client));
    }
    if allows(NAME) {
        return Err(calls::wrong_kind(service, "transform.TransformService"));
    }
    Err(calls::wrong_kind(service, "lookup.LookupService").help(
        "correct the address; use a transform as a `Transform`, and an Arrow Flight lookup in a `lookup` step with `on`",
    ))
}

/// `None` if the server is no transform.
async fn capabilities(service: &Service, name: &str) -> Result<Option<Capabilities>> {
    let lease = service.pool.pick().await?;
    let mut client = TransformServiceClient::new(lease.channel());
    let stated = calls::implemented(lease.call(client.get_capabilities(lease.request(Empty {}))).await)?;
    if stated.is_some() {
        return Ok(stated);
    }
    let empty = lease.request(request(service, name, &Part::new())?);
    Ok(calls::implemented(lease.call(client.process_batch(empty)).await)?.map(|_| Capabilities::default()))
}

fn request(service: &Service, name: &str, part: &Part) -> Result<ProcessBatchRequest> {
    let input_batch = Some(calls::batch(part));
    Ok(ProcessBatchRequest {
        transform_id: name.to_owned(),
        input_batch,
        transform_config: service.config()?,
    })
}

struct Remote {
    service: Service,
    name: Arc<str>,
    output: SchemaRef,
    kind: OnceCell<Kind>,
}

impl Remote {
    async fn process(&self, kind: &Kind, part: &Part) -> Result<Vec<Outputs>, Failure> {
        let permits = match kind {
            Kind::Transform(_, permits) => permits,
            Kind::Lookup(client) => {
                let found = client.enrich(part, &self.output).await?.into_iter().zip(part);
                let outputs = found
                    .map(|(found, (_, sent))| found.map(|found| vec![found.unwrap_or_else(|| sent.clone())]));
                return Ok(outputs.collect());
            }
        };
        let _permit = permits.acquire().await.expect("it is never closed");
        let lease = self.service.pool.pick().await?;
        let limit = self.service.settings.calls.max_answer_bytes;
        let mut client = TransformServiceClient::new(lease.channel()).max_decoding_message_size(limit);
        let request = lease.request(request(&self.service, &self.name, part)?);
        let results = lease.call(client.process_batch(request)).await?.into_inner().results;
        Ok(calls::matched(part, results, |result| result.original_id.as_ref())?
            .into_iter()
            .map(outputs)
            .collect())
    }

    async fn answer(&self, batch: &Batch) -> Result<Answer, Failure> {
        let kind = self.kind.get_or_try_init(|| detect(&self.service, &self.name)).await?;
        let most = match kind {
            Kind::Transform(most, _) => *most,
            Kind::Lookup(client) => client.most,
        };
        let outgoing = rows::encode(batch)?;
        let mut failed: BTreeMap<usize, RowError> = outgoing.refused.into_iter().collect();
        let (mut records, mut inputs, mut bytes) = (Vec::new(), Vec::new(), 0);
        let limit = self.service.settings.calls.max_answer_bytes;
        for part in calls::parts(outgoing.records, most) {
            let results = self.process(kind, &part).await?;
            for ((row, _), outputs) in part.iter().zip(results) {
                match outputs {
                    Ok(outputs) => {
                        bytes += outputs.iter().map(Record::encoded_len).sum::<usize>();
                        inputs.extend(outputs.iter().map(|_| *row));
                        records.extend(outputs);
                    }
                    Err(error) => drop(failed.insert(*row, error)),
                }
            }
            if bytes > limit {
                return Err(Failure::too_large(limit));
            }
        }
        let incoming = rows::decode(&records, &self.output, &self.output)?;
        for (at, error) in incoming.rejected {
            let message = format!("the service's output does not fit `schema`: {}", error.message);
            let error = RowError { code: codes::SERVICE_ANSWER_TYPE.into(), message, column: error.column };
            failed.entry(inputs[at]).or_insert(error);
        }
        // A row that fails has no output, so that a replay adds none twice.
        let inputs = incoming.from.iter().map(|at| inputs[*at]);
        let keep: BooleanArray = inputs.clone().map(|row| Some(!failed.contains_key(&row))).collect();
        let kept = UInt32Array::from_iter_values(
            inputs.filter(|row| !failed.contains_key(row)).map(|row| row as u32),
        );
        let rows = filter_record_batch(&incoming.rows, &keep).map_err(rows::unconvertible)?;
        Ok(Answer {
            rows: vec![(rows, kept)],
            failed: failed.into_iter().map(|(row, error)| (row as u32, error)).collect(),
        })
    }
}

fn outputs(result: Option<TransformResult>) -> Outputs {
    let result = result.ok_or_else(calls::no_result)?;
    let invalid = |why: &str| Err(RowError::new(codes::SERVICE_ANSWER_INVALID, why));
    match result.status() {
        TransformStatus::Success if result.output_records.is_empty() => invalid(
            "the result is a success without an output record; TRANSFORM_STATUS_FILTERED drops a record",
        ),
        TransformStatus::Success | TransformStatus::Split => Ok(result.output_records),
        TransformStatus::Filtered => Ok(Vec::new()),
        TransformStatus::Error => Err(calls::row_failed(&result.error_message)),
        TransformStatus::Unspecified => invalid("the result has no status"),
    }
}

#[async_trait]
impl Transform for Remote {
    fn limits(&self) -> Limits {
        self.service.limits()
    }

    async fn call(&self, rows: &Batch) -> Result<Answer, CallError> {
        Ok(self.answer(rows).await?)
    }
}
