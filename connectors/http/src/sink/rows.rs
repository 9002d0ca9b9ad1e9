//! Pure logic that encodes a batch as JSON objects and groups them into requests.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::Write as _;

use arrow::array::RecordBatch;
use conveyor_model::sink::Refused;
use conveyor_model::{Batch, Result};
use hyper::header::HeaderValue;
use sha2::{Digest as _, Sha256};

use super::bulk::{self, Bulk};
use super::{Config, Format, Idempotency};
use crate::invalid;
use conveyor_formats::TextFormat;

/// Bytes of an id in a body, without its name: quotes, colon, 32 digits and a comma.
const ID_BYTES: usize = 38;

/// A row that is to be sent.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Row<'a> {
    /// Its index in the batch.
    pub(super) index: usize,
    pub(super) object: &'a [u8],
    /// Hash of its key columns.
    pub(super) key: u64,
    /// Hash of the sink, the row's origin and its content, where the settings need it.
    pub(super) id: u128,
    /// With `bulk`, the line before it.
    pub(super) action: &'a str,
    /// That line is sent without its `_id`.
    pub(super) omits_id: bool,
    /// Its values of the headers that have placeholders.
    pub(super) headers: &'a [HeaderValue],
}

/// Assigns a batch's rows to lanes, each sent in order. `lines` is the NDJSON of all rows not `refused`.
/// Fails with `BadInput` if a key column is not there.
pub(super) fn lanes<'a>(
    config: &Config,
    sink: &str,
    batch: &Batch,
    lines: &'a [u8],
    refused: &Refused,
) -> Result<Vec<Vec<Row<'a>>>> {
    let keys = key_hashes(config, batch.rows())?;
    let has_ids = config.id_field.is_some()
        || config.idempotency == Idempotency::Row
        || config.bulk.is_some() && config.key.is_empty();
    let mut lanes = vec![Vec::new(); config.concurrency.max(1)];
    for (index, object) in objects(lines, refused) {
        let key = keys.get(index).copied();
        let lane = key.map_or(index / config.most_rows(), |key| key as usize) % lanes.len();
        let id = if has_ids { id(sink, batch, index, object) } else { 0 };
        lanes[lane].push(Row { index, object, key: key.unwrap_or(index as u64), id, ..Row::default() });
    }
    Ok(lanes)
}

/// How many leading rows go into the next request.
pub(super) fn next_request(config: &Config, rows: &[Row<'_>]) -> usize {
    let id_bytes = config.id_field.as_ref().map_or(0, |name| name.len() + ID_BYTES);
    let (before, after) = config.around();
    let (mut bytes, mut keys) = (before.len() + after.len() + 1, HashSet::new());
    // A server with per-row results could defer one row of a key and accept the next, which then has to be sent again.
    let may_repeat = config.results.is_none() || config.bulk.as_ref().is_some_and(Bulk::replaces);
    let fits = |row: &&Row<'_>| {
        bytes += row.action.len() + row.object.len() + id_bytes + 1;
        bytes <= config.batch_bytes && (may_repeat || keys.insert(row.key))
    };
    let alike = rows.iter().take_while(|row| row.headers == rows[0].headers);
    alike.take(config.most_rows()).take_while(fits).count().max(1)
}

/// The body of a request, not compressed.
pub(super) fn body(config: &Config, rows: &[Row<'_>]) -> Vec<u8> {
    let (open, between, close) = match config.format {
        Format::Json => ("[", ",", "]"),
        Format::Ndjson => ("", "\n", "\n"),
        Format::Object => ("", "", ""),
    };
    let id_name = config.id_field.as_deref().map(serde_json::Value::from);
    let mut body = Vec::with_capacity(rows.iter().map(|row| row.object.len() + 1).sum::<usize>() + 1);
    let (before, after) = config.around();
    body.extend_from_slice(before.as_bytes());
    for (number, row) in rows.iter().enumerate() {
        body.extend_from_slice(if number == 0 { open } else { between }.as_bytes());
        match row.omits_id {
            true => body.extend_from_slice(bulk::without_id(row.action).as_bytes()),
            false => body.extend_from_slice(row.action.as_bytes()),
        }
        body.extend_from_slice(row.object);
        if let Some(name) = &id_name {
            body.pop();
            let comma = if row.object == b"{}" { "" } else { "," };
            write!(body, "{comma}{name}:\"{:032x}\"}}", row.id).expect("a vector takes everything");
        }
    }
    body.extend_from_slice(close.as_bytes());
    body.extend_from_slice(after.as_bytes());
    body
}

/// Each line with its row's index in the batch.
fn objects<'a>(lines: &'a [u8], refused: &Refused) -> impl Iterator<Item = (usize, &'a [u8])> {
    let indices = (0..).filter(|index| refused.binary_search_by_key(index, |(at, _)| *at).is_err());
    let mut start = 0;
    indices.zip(
        memchr::memchr_iter(b'\n', lines).map(move |end| &lines[std::mem::replace(&mut start, end + 1)..end]),
    )
}

/// Keys are equal when the server sees them as equal: in JSON.
fn key_hashes(config: &Config, rows: &RecordBatch) -> Result<Vec<u64>> {
    if config.key.is_empty() {
        return Ok(Vec::new());
    }
    let columns: Result<Vec<_>, _> = config.key.iter().map(|name| rows.schema_ref().index_of(name)).collect();
    let keys = columns.and_then(|columns| rows.project(&columns)).map_err(invalid)?;
    let (mut lines, mut hashes) = (Vec::new(), vec![0; rows.num_rows()]);
    let refused = TextFormat::Ndjson.encoder(keys.schema_ref())?.encode(&keys, &mut lines)?;
    for (index, key) in objects(&lines, &refused) {
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        hashes[index] = hasher.finish();
    }
    Ok(hashes)
}

/// Includes the content, because after a restart some sources reuse uncommitted positions for other rows.
fn id(sink: &str, batch: &Batch, index: usize, object: &[u8]) -> u128 {
    let origin = batch.origin().get(index);
    let mut hasher =
        Sha256::new().chain_update(origin.position.to_le_bytes()).chain_update(origin.sub.to_le_bytes());
    for part in [sink.as_bytes(), origin.source.as_bytes(), origin.split.as_bytes(), object] {
        hasher.update(part);
        hasher.update([0]);
    }
    u128::from_be_bytes(*hasher.finalize().first_chunk().expect("SHA-256 has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use conveyor_connector_sdk::settings::ConnectorSettings as _;

    use super::*;

    #[test]
    fn a_request_is_as_large_as_its_limit_allows() {
        let rows = [Row { index: 0, object: br#"{"n":1}"#, key: 0, id: 7, ..Row::default() }; 20];
        for batch_bytes in 1..400 {
            let defaults = Config::from_config(&serde_json::json!({"url": "http://localhost/"})).unwrap();
            let envelope = Some(r#"{"r":{rows}}"#.to_owned());
            let config = Config { batch_bytes, envelope, id_field: Some("id".into()), ..defaults };
            let count = next_request(&config, &rows);
            let size = |count| body(&config, &rows[..count]).len();
            assert!(
                (count == 1 || size(count) <= batch_bytes) && size(count + 1) > batch_bytes,
                "{batch_bytes}"
            );
        }
    }
}
