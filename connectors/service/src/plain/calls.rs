//! What the calls of all kinds share: the size of requests, `config` as a header, and matching results to records.

use std::collections::{HashMap, VecDeque};

use conveyor_model::dead_letter::RowError;
use conveyor_model::{Error, Result};
use prost::Message;
use tonic::Request;
use tonic::metadata::BinaryMetadataValue;

use super::wire::common::{Record, RecordBatch, RecordId};
use crate::failure::{Failure, quoted};
use crate::pool::Lease;
use crate::{Service, codes};

/// Bytes of records in one request, which leaves room below gRPC's usual limit of 4 MiB. A larger record is sent alone.
const REQUEST_BYTES: usize = 3 << 20;
/// The header that carries `config` as JSON, for requests that have no field for it.
const CONFIG_HEADER: &str = "conveyor-config-bin";

/// Records, each with the index of its row.
pub(super) type Part = Vec<(usize, Record)>;

/// Divides records among requests of at most `most` records.
pub(super) fn parts(records: Part, most: usize) -> Vec<Part> {
    let (mut parts, mut bytes) = (Vec::<Part>::new(), 0);
    for (row, record) in records {
        // With its tag and length.
        let size = record.encoded_len() + 5;
        bytes += size;
        match parts.last_mut().filter(|part| part.len() < most && bytes <= REQUEST_BYTES) {
            Some(part) => part.push((row, record)),
            None => {
                parts.push(vec![(row, record)]);
                bytes = size;
            }
        }
    }
    parts
}

/// A batch that is named after its first record and its length.
pub(super) fn batch(part: &[(usize, Record)]) -> RecordBatch {
    let first = part.first().and_then(|(_, record)| record.id.as_ref());
    let name = |id: &RecordId| format!("{}+{}", String::from_utf8_lossy(&id.idempotency_key), part.len());
    let records = part.iter().map(|(_, record)| record.clone()).collect();
    RecordBatch { batch_id: first.map(name).unwrap_or_default(), records, watermark: None }
}

/// A request with `config` in a header.
pub(super) fn configured<T>(service: &Service, lease: &Lease, message: T) -> Result<Request<T>> {
    let (mut request, config) = (lease.request(message), service.config()?);
    if !config.is_empty() {
        let json = serde_json::to_vec(&config).expect("a map of texts is JSON");
        request.metadata_mut().insert_bin(CONFIG_HEADER, BinaryMetadataValue::from_bytes(&json));
    }
    Ok(request)
}

/// The result of each record, if it has one. Results without ids must be complete and in order.
pub(super) fn matched<T>(
    part: &[(usize, Record)],
    results: Vec<T>,
    id: impl Fn(&T) -> Option<&RecordId>,
) -> Result<Vec<Option<T>>, Failure> {
    fn key(id: &RecordId) -> (&str, u32, u64) {
        (&id.source_id, id.partition, id.sequence_number)
    }
    let sent = || part.iter().map(|(_, record)| record.id.as_ref().map(key));
    let in_order =
        sent().zip(&results).all(|(sent, result)| id(result).is_none_or(|id| Some(key(id)) == sent));
    if in_order && results.len() == part.len() {
        return Ok(results.into_iter().map(Some).collect());
    }
    // Branches that join can bring the same row twice.
    let mut places: HashMap<_, VecDeque<usize>> = HashMap::new();
    for (at, sent) in sent().enumerate() {
        let sent = sent.map(|(source, partition, number)| (source.to_owned(), partition, number));
        places.entry(sent).or_default().push_back(at);
    }
    let mut matched: Vec<Option<T>> = part.iter().map(|_| None).collect();
    for result in results {
        let named = id(&result).map(|id| (id.source_id.clone(), id.partition, id.sequence_number));
        let at = places.get_mut(&named).and_then(VecDeque::pop_front);
        let at = at.ok_or_else(|| {
            Failure::invalid("a result has no id, an id that was not sent, or the id of another result")
        })?;
        matched[at] = Some(result);
    }
    Ok(matched)
}

/// The error of a record for which the service reports a failure.
pub(super) fn row_failed(message: &str) -> RowError {
    let message =
        if message.is_empty() { "the service reports a failure without a message" } else { message };
    RowError::new(codes::SERVICE_ROW_FAILED, quoted(message))
}

/// The error of a record that the service's answer leaves out.
pub(super) fn no_result() -> RowError {
    RowError::new(codes::SERVICE_ANSWER_INCOMPLETE, "the service's answer has no result for this record")
}

/// The answer to a call that tests whether a method exists: `None` if it does not, and the default after an exception.
pub(super) fn implemented<T: Default>(answer: Result<tonic::Response<T>, Failure>) -> Result<Option<T>> {
    match answer {
        Ok(response) => Ok(Some(response.into_inner())),
        Err(Failure::Raised(_)) => Ok(Some(T::default())),
        Err(failure) if failure.is_unimplemented() => Ok(None),
        Err(failure) => Err(failure.into()),
    }
}

/// The error for a server that lacks the gRPC service of this name.
pub(super) fn wrong_kind(service: &Service, wanted: &str) -> Error {
    Error::bad_input(codes::SERVICE_KIND, format!("{service} does not implement `conveyor_etl.{wanted}`"))
        .help("correct the address, or implement that service or the Arrow Flight contract")
}

/// Checks that `proto`, if it is given, names one of these services. Its package is ignored.
pub(super) fn check_proto(service: &Service, allowed: &[&str]) -> Result<()> {
    match &service.settings.proto {
        Some(proto) if !allowed.iter().any(|name| names(proto, name)) => {
            Err(Error::bad_input(codes::SERVICE_KIND, format!("`proto: {proto}` does not fit this stage"))
                .help(format!("write `proto: {}`, or remove `proto`", allowed.join("` or `proto: "))))
        }
        _ => Ok(()),
    }
}

/// Whether `proto` is this service of any package.
pub(super) fn names(proto: &str, service: &str) -> bool {
    proto.rsplit('.').next() == Some(service)
}

/// A limit of a service's capabilities, where 0 means none.
pub(super) fn limit(stated: u32, ours: usize) -> usize {
    if stated == 0 { ours } else { ours.min(stated as usize) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(sequence_number: u64) -> Option<RecordId> {
        Some(RecordId { sequence_number, ..RecordId::default() })
    }

    #[test]
    fn results_are_matched_by_id_or_else_by_position() {
        let part: Part =
            [1, 2, 2].into_iter().map(|n| Record { id: id(n), ..Record::default() }).enumerate().collect();
        let places = |ids: &[Option<RecordId>]| {
            let results: Vec<_> = ids.iter().cloned().enumerate().collect();
            let matched = matched(&part, results, |result| result.1.as_ref()).ok()?;
            Some(matched.into_iter().map(|result| result.map(|(at, _)| at)).collect::<Vec<_>>())
        };
        assert_eq!(places(&[None, None, None]), Some(vec![Some(0), Some(1), Some(2)]));
        assert_eq!(places(&[id(2), id(1)]), Some(vec![Some(1), Some(0), None]));
        assert_eq!([places(&[None]), places(&[id(3)]), places(&[id(1), id(1)])], [None, None, None]);
    }

    #[test]
    fn requests_are_limited_in_records_and_bytes() {
        let record = |mib: usize| Record { payload: vec![0; mib << 20], ..Record::default() };
        let records = [0, 0, 0, 2, 2, 5, 0].into_iter().map(record).enumerate().collect();
        assert_eq!(parts(records, 2).iter().map(Vec::len).collect::<Vec<_>>(), [2, 2, 1, 1, 1]);
    }
}
