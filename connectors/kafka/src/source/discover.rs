//! Determines a source's columns: declared, from the registry, or inferred from the first records.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef, Schema};
use conveyor_formats::TextFormat;
use conveyor_formats::convert::common;
use conveyor_model::source::{DiscoverRequest, Discovered, Examined, Pushdown};
use conveyor_model::{Error, Result};

use super::config::SourceConfig;
use super::extras::Extra;
use crate::codes;
use crate::columns::VALUE;
use crate::config::{Format, invalid, topic_missing};
use crate::names::LEDGER;
use crate::retry::retry_over_failover;
use crate::wire::{Client, OffsetSpec, Topic};
use conveyor_codecs::debezium::{self, EventReader};
use conveyor_codecs::registry::Registry;
use conveyor_codecs::{WriterSchema, json_line};

/// Partitions of each topic from which JSON is sampled.
const SAMPLED: usize = 8;
/// Bytes sampled per partition.
const SAMPLE_BYTES: usize = 256 << 10;
/// Maximum fetches per partition: the first ones may return only aborted records.
const SAMPLE_FETCHES: usize = 32;
/// With patterns, no more topics are sampled after this many bytes.
const ALL_SAMPLE_BYTES: usize = 32 << 20;
/// The last offsets of a partition that are sampled for the newest schema of change events.
const NEWEST: i64 = 8;
/// The last offsets of a partition that are sampled if the source does not start at a fixed place.
const NEWEST_OF_MOVING_START: i64 = 200;

pub(super) async fn examine(config: &SourceConfig, request: &DiscoverRequest) -> Result<Examined> {
    let extras = config.extras();
    let is_extra = |field: &FieldRef| extras.iter().any(|(name, _)| name == field.name());
    let declared: Vec<FieldRef> = request.declared.iter().filter(|field| !is_extra(field)).cloned().collect();
    let (mut notes, mut warnings, mut config) =
        (guarantees(config), Vec::from_iter(config.connection.warning()), config.clone());
    let has_messages =
        request.keeps_other_fields && config.format == Format::Json && config.envelope.is_none();
    if config.format.has_schemas() || has_messages || (config.format == Format::Json && declared.is_empty()) {
        add_matched(&mut config, declared.is_empty() && !has_messages).await?;
    }
    let config = &config;
    let mut fields = match has_messages {
        true => message_columns(config, &declared, &mut notes, &mut warnings).await?,
        false => value_columns(config, &declared, &mut notes, &mut warnings).await?,
    };
    if let Some(both) = fields.iter().find(|field| is_extra(field)) {
        return Err(invalid(format!("the values have a column `{}`, and a setting adds one", both.name()))
            .help("give the added one another name"));
    }
    add_new(&mut fields, &declared);
    if config.envelope.is_some() {
        add_new(&mut fields, &debezium::change_columns());
    }
    for (name, extra) in &extras {
        let kind = match extra {
            Extra::Key if config.format == Format::Record => Some(DataType::BinaryView),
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
    EventReader::check(schema.fields(), &config.encodings)?;
    if !config.keeps_tombstones() {
        notes.push("tombstones count as filtered, except before `table`".to_owned());
    }
    let is_plain = config.format == Format::Json && extras.is_empty() && config.envelope.is_none();
    let (predicate, mut planned) =
        (if is_plain { Pushdown::Exact } else { Pushdown::No }, request.config.clone());
    if !config.patterns.is_empty() && config.exclude.is_empty() {
        // The setting also gives the plan a format that releases without patterns refuse.
        planned["exclude"] = vec![format!("{LEDGER}*")].into();
    }
    let discovered = Discovered { schema, projection: true, predicate, notes };
    let examined = Examined { discovered, config: planned, warnings };
    let outside = extras.into_iter().map(|(name, _)| name).collect();
    Ok(if has_messages { examined.of_messages(request, outside) } else { examined })
}

/// With `otherFields: keep`: the fields of a sample, which may be empty.
async fn message_columns(
    config: &SourceConfig,
    declared: &[FieldRef],
    notes: &mut Vec<String>,
    warnings: &mut Vec<String>,
) -> Result<Vec<FieldRef>> {
    let client = Client::new(&config.connection);
    let lines = retry_over_failover(&client, || sample(&client, config)).await?;
    // Records that are no objects are reported when the source reads them.
    let Ok(inferred) = TextFormat::Ndjson.infer(&lines, false, declared) else { return Ok(Vec::new()) };
    notes.extend(inferred.notes);
    warnings.extend(inferred.warnings.into_iter().map(|(_, warning)| warning));
    let extras = config.extras();
    let is_own = |field: &&FieldRef| extras.iter().all(|(name, _)| name != field.name());
    Ok(inferred.schema.fields().iter().filter(is_own).cloned().collect())
}

fn guarantees(config: &SourceConfig) -> Vec<String> {
    let all = [
        (
            !config.patterns.is_empty(),
            "new topics that match are read from their beginning; internal ones are not read",
        ),
        (
            config.start_group.is_some(),
            "`startGroup` counts only where no offsets are saved; stop its consumers first",
        ),
        (
            config.format == Format::Record,
            "keys, values, tombstones, timestamps and headers are kept; offsets are not",
        ),
        (
            config.envelope.is_some(),
            "each event is read once, in the order of its partition; events that Debezium repeats stay repeated",
        ),
    ];
    all.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| note.to_owned()).collect()
}

/// Names the topics that the patterns currently select.
async fn add_matched(config: &mut SourceConfig, needed: bool) -> Result<()> {
    let client = Client::new(&config.connection);
    let matched = retry_over_failover(&client, || config.matched(&client)).await?;
    config.topics.extend(matched.iter().map(|topic| topic.name.to_string()));
    if needed && config.topics.is_empty() {
        return Err(Error::bad_input(
            codes::KAFKA_TOPIC_MISSING,
            "no topic matches `topics`, so the columns are not known",
        )
        .help("check the patterns, in which only `*` is special, or declare the columns under `schema`"));
    }
    Ok(())
}

async fn value_columns(
    config: &SourceConfig,
    declared: &[FieldRef],
    notes: &mut Vec<String>,
    warnings: &mut Vec<String>,
) -> Result<Vec<FieldRef>> {
    match (config.format, &config.registry) {
        (Format::Json, _) if !declared.is_empty() => {
            notes.push("only the columns under `schema` are read from the values".to_owned());
            Ok(Vec::new())
        }
        (Format::Json, _) => {
            let (client, mut fields) = (Client::new(&config.connection), Vec::new());
            let mut lines = retry_over_failover(&client, || sample(&client, config)).await?;
            if config.envelope.is_some() {
                let (columns, rows) = debezium::sampled_columns(&lines);
                widen(&mut fields, &columns);
                if rows.is_empty() && !fields.is_empty() {
                    return Ok(fields);
                }
                lines = rows;
                warnings.push("the events have no schema, so times stay numbers and decimals may stay base64: declare the columns under `schema`, with `encodings`".to_owned());
            }
            let inferred = TextFormat::Ndjson.infer(&lines, false, &[])?;
            notes.extend(inferred.notes);
            warnings.extend(inferred.warnings.into_iter().map(|(_, warning)| warning));
            add_new(&mut fields, inferred.schema.fields());
            Ok(fields)
        }
        (Format::Raw | Format::Record, _) | (_, None) => {
            match declared.iter().find(|field| field.name() != VALUE) {
                Some(other) => {
                    Err(invalid(format!("`raw` has no column `{}`", other.name()))
                        .help("its column is `value`"))
                }
                None => Ok(vec![Arc::new(Field::new(VALUE, Extra::Value.data_type(), true))]),
            }
        }
        (_, Some(registry)) => {
            registered(config, &Registry::new(registry)?, !declared.is_empty(), notes).await
        }
    }
}

/// Like [`add_new`], but a column that is known gets a type that holds both.
fn widen(fields: &mut Vec<FieldRef>, more: &[FieldRef]) {
    for field in more {
        match fields.iter_mut().find(|known| known.name() == field.name()) {
            Some(known) if known == field => {}
            Some(known) => {
                let kind = common(known.data_type(), field.data_type()).unwrap_or(DataType::Utf8View);
                *known = Arc::new(Field::new(field.name(), kind, true));
            }
            None => fields.push(field.clone()),
        }
    }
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
        let columns = match config.envelope {
            Some(_) => debezium::avro_columns(&found),
            None => WriterSchema::parse(Some(config.format), &found)
                .and_then(|schema| schema.columns(config.message.as_deref())),
        };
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

/// The values at which the source starts, as lines. The oldest ones come first, so that the columns which they have given a
/// released pipeline stay.
async fn sample(client: &Client, config: &SourceConfig) -> Result<Vec<u8>> {
    let mut lines = Vec::new();
    for name in &config.topics {
        if !config.patterns.is_empty() && lines.len() >= ALL_SAMPLE_BYTES {
            break;
        }
        let topic = client.topic(name).await?.ok_or_else(|| topic_missing(name))?;
        let mut ranges = ranges(client, &topic, config).await?;
        ranges.retain(|(_, first, end)| first < end);
        for range @ (number, first, end) in ranges.into_iter().take(SAMPLED) {
            lines.extend(sample_partition(client, &topic, range, config).await?);
            let start = start_of(client, &topic, range, config).await?;
            if start > first {
                lines.extend(sample_partition(client, &topic, (number, start, end), config).await?);
            }
            if config.envelope.is_some() {
                lines.extend(
                    sample_partition(client, &topic, (number, first.max(end - NEWEST), end), config).await?,
                );
            }
        }
    }
    Ok(lines)
}

/// The offset from which a partition is sampled for `start`. If that depends on the moment of the start, its newest records stand
/// for those that will be read.
async fn start_of(
    client: &Client,
    topic: &Topic,
    (number, first, end): (i32, i64, i64),
    config: &SourceConfig,
) -> Result<i64> {
    let newest = first.max(end - NEWEST_OF_MOVING_START);
    let start = match config.start_offsets(&topic.name)?.get(&number) {
        Some(given) => *given,
        None if config.start_moves() => newest,
        None => match config.start_spec(0)? {
            OffsetSpec::Earliest => first,
            time => client.offsets(topic, &[number], time).await?.first().copied().unwrap_or(end),
        },
    };
    Ok(if (first..end).contains(&start) { start } else { newest })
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
