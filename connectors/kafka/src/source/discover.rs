//! Determines a source's columns: declared, from the registry, or inferred from the first records.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef, Schema};
use conveyor_formats::TextFormat;
use conveyor_model::source::{DiscoverRequest, Discovered, Examined, Pushdown};
use conveyor_model::{Error, Result};

use super::config::SourceConfig;
use super::extras::Extra;
use super::rows::RAW;
use crate::codes;
use crate::config::{Format, invalid, topic_missing};
use crate::registry::Registry;
use crate::retry::retry_over_failover;
use crate::values::{WriterSchema, json_line};
use crate::wire::{Client, OffsetSpec, Topic};

/// Partitions of each topic from which JSON is sampled.
const SAMPLED: usize = 8;
/// Bytes sampled per partition.
const SAMPLE_BYTES: usize = 256 << 10;
/// Maximum fetches per partition: the first ones may return only aborted records.
const SAMPLE_FETCHES: usize = 32;

pub(super) async fn examine(config: &SourceConfig, request: &DiscoverRequest) -> Result<Examined> {
    let extras = config.extras();
    let is_extra = |field: &FieldRef| extras.iter().any(|(name, _)| name == field.name());
    let declared: Vec<FieldRef> = request.declared.iter().filter(|field| !is_extra(field)).cloned().collect();
    let (mut notes, mut warnings) = (Vec::new(), Vec::new());
    let mut fields = match (config.format, &config.registry) {
        (Format::Json, _) if !declared.is_empty() => {
            notes.push("only the columns under `schema` are read from the values".to_owned());
            Vec::new()
        }
        (Format::Json, _) => {
            let client = Client::new(&config.connection);
            let lines = retry_over_failover(&client, || sample(&client, config)).await?;
            let inferred = TextFormat::Ndjson.infer(&lines, false, &[])?;
            notes = inferred.notes;
            warnings.extend(inferred.warnings.into_iter().map(|(_, warning)| warning));
            inferred.schema.fields().to_vec()
        }
        (Format::Raw, _) | (_, None) => match declared.iter().find(|field| field.name() != RAW) {
            Some(other) => {
                return Err(
                    invalid(format!("`raw` has no column `{}`", other.name())).help("its column is `value`")
                );
            }
            None => vec![Arc::new(Field::new(RAW, Extra::Value.data_type(), true))],
        },
        (_, Some(registry)) => {
            registered(config, &Registry::new(registry)?, !declared.is_empty(), &mut notes).await?
        }
    };
    if let Some(both) = fields.iter().find(|field| is_extra(field)) {
        return Err(invalid(format!("the values have a column `{}`, and a setting adds one", both.name()))
            .help("give the added one another name"));
    }
    add_new(&mut fields, &declared);
    for (name, extra) in &extras {
        let kind = match extra {
            Extra::Key if request.declared.iter().all(|field| field.name() != name) => {
                key_type(config).await?
            }
            _ => None,
        };
        fields.push(Arc::new(Field::new(name, kind.unwrap_or_else(|| extra.data_type()), true)));
    }
    let typed = |field: &FieldRef| {
        request.declared.iter().find(|d| d.name() == field.name()).unwrap_or(field).clone()
    };
    let schema = Arc::new(Schema::new(fields.iter().map(typed).collect::<Vec<_>>()));
    if !config.keeps_tombstones() {
        notes.push("tombstones count as filtered".to_owned());
    }
    let predicate =
        if config.format == Format::Json && extras.is_empty() { Pushdown::Exact } else { Pushdown::No };
    Ok(Examined {
        discovered: Discovered { schema, projection: true, predicate, notes },
        config: request.config.clone(),
        warnings,
    })
}

/// The columns of the newest schemas of all topics.
async fn registered(
    config: &SourceConfig,
    registry: &Registry,
    declared: bool,
    notes: &mut Vec<String>,
) -> Result<Vec<FieldRef>> {
    let mut fields = Vec::new();
    for subject in config.topics.iter().map(|topic| registry.subject(topic)) {
        let Some(found) = registry.latest(&subject).await? else {
            if declared {
                continue;
            }
            return Err(Error::bad_input(
                codes::REGISTRY_NO_SUBJECT,
                format!("the schema registry has no subject `{subject}`"),
            )
            .help("name the right one in `registry.subject`, or declare the columns under `schema`"));
        };
        let columns = WriterSchema::parse(Some(config.format), &found)
            .and_then(|schema| schema.columns(config.message.as_deref()));
        let columns = columns.map_err(|why| {
            Error::bad_input(
                codes::REGISTRY_SCHEMA,
                format!("the schema of the subject `{subject}` cannot be used"),
            )
            .because(why)
            .help("check `format`, `message` and `registry.subject`")
        })?;
        add_new(&mut fields, &columns);
        notes.push(format!("columns of the newest schema of `{subject}`"));
    }
    Ok(fields)
}

/// The type of the keys, if the registry has a schema for those of every topic. Different types become text.
async fn key_type(config: &SourceConfig) -> Result<Option<DataType>> {
    let Some(registry) = config.registry.as_ref().filter(|_| config.format.has_schemas()) else {
        return Ok(None);
    };
    let (registry, mut kinds) = (Registry::new(registry)?, Vec::new());
    for topic in &config.topics {
        let found = match registry.latest(&registry.key_subject(topic)).await {
            Err(error) if error.code() == codes::REGISTRY_DENIED => None,
            other => other?,
        };
        // A key that cannot be decoded is reported with its record.
        kinds.push(found.and_then(|found| WriterSchema::parse(None, &found).ok()?.key_type().ok()));
    }
    kinds.dedup();
    Ok(kinds.pop().flatten().filter(|kind| kinds.is_empty() && !kind.is_binary()))
}

fn add_new(fields: &mut Vec<FieldRef>, more: &[FieldRef]) {
    for field in more {
        if fields.iter().all(|known| known.name() != field.name()) {
            fields.push(field.clone());
        }
    }
}

/// The oldest values, as lines.
async fn sample(client: &Client, config: &SourceConfig) -> Result<Vec<u8>> {
    let mut lines = Vec::new();
    for name in &config.topics {
        let topic = client.topic(name).await?.ok_or_else(|| topic_missing(name))?;
        let mut ranges = ranges(client, &topic, config).await?;
        ranges.retain(|(_, first, end)| first < end);
        for range in ranges.into_iter().take(SAMPLED) {
            lines.extend(sample_partition(client, &topic, range, config).await?);
        }
    }
    Ok(lines)
}

async fn sample_partition(
    client: &Client,
    topic: &Topic,
    (number, mut offset, end): (i32, i64, i64),
    config: &SourceConfig,
) -> Result<Vec<u8>> {
    let mut lines = Vec::new();
    for _ in 0..SAMPLE_FETCHES {
        let (batches, next) =
            client.fetch_at(topic, number, offset, config.connection.properties.reads_committed()).await?;
        // Unreadable records are reported when the source reads them.
        let records = batches.iter().flat_map(|batch| batch.records()).flatten().flatten();
        for value in records.filter(|record| record.offset >= offset).filter_map(|record| record.value) {
            if json_line(&value, &mut lines).is_ok() && lines.len() >= SAMPLE_BYTES {
                return Ok(lines);
            }
        }
        if next >= end {
            break;
        }
        offset = next;
    }
    Ok(lines)
}

/// Each partition with its first offset and its end.
pub(super) async fn ranges(
    client: &Client,
    topic: &Topic,
    config: &SourceConfig,
) -> Result<Vec<(i32, i64, i64)>> {
    let numbers: Vec<i32> = (0..topic.partitions()).collect();
    let firsts = client.offsets(topic, &numbers, OffsetSpec::Earliest).await?;
    let ends = client.offsets(topic, &numbers, config.end_spec()).await?;
    Ok(numbers.into_iter().zip(firsts).zip(ends).map(|((number, first), end)| (number, first, end)).collect())
}
