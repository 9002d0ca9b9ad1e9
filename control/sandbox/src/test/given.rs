//! Reads the given rows of a test, from the document or from files.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::datatypes::{FieldRef, Schema, SchemaRef};
use conveyor_engine::SystemClock;
use conveyor_formats::{DecodeOptions, Decoded, TextFormat};
use conveyor_model::batch::BATCH_ROWS;
use conveyor_model::connector::Registry;
use conveyor_model::plan::Mode;
use conveyor_model::predicate::Predicate;
use conveyor_model::source::{DiscoverRequest, Read, SourceConnector, SourceContext};
use conveyor_model::{Error, PipelineId, Positions, Result};
use conveyor_planner::pipeline_tests::{Given, Row, Test, Written};
use conveyor_planner::{Diagnostic, Discoveries};

use crate::input::Inputs;
use crate::{Split, codes};

/// Most memory of the rows of one given file.
const MAX_FILE_BYTES: u64 = 256 << 20;

/// The input of all sources and lookups. A record that does not fit its types is a dead letter of a source, and an error of a lookup.
pub(super) async fn read(
    test: &Test,
    wanted: &Discoveries,
    registry: &Registry,
) -> Result<Inputs, Vec<Diagnostic>> {
    let (mut inputs, mut errors) = (Inputs::default(), Vec::new());
    let sources = wanted.sources.iter().map(|(_, source)| (&source.name, &source.declared, false));
    let lookups = wanted.lookups.iter().map(|(_, lookup)| (&lookup.name, &lookup.declared, true));
    for (name, declared, is_lookup) in sources.chain(lookups) {
        let (all, read) = match is_lookup {
            true => (&test.lookups, &mut inputs.lookups),
            false => (&test.sources, &mut inputs.sources),
        };
        let given = all.iter().find(|given| given.name.text == **name).expect("a test has every input");
        let split = match given.file.clone() {
            Some(config) => {
                let request = DiscoverRequest {
                    name: name.clone(),
                    config,
                    declared: declared.clone(),
                    mode: Mode::Job,
                    keeps_other_fields: false,
                    queried_tables: Vec::new(),
                };
                let (connector, _) = registry.file_source().expect("the test was read with this connector");
                from_files(registry.sources[connector].as_ref(), request, &test.pipeline).await
            }
            None => from_document(given, declared),
        };
        match split.and_then(|split| if is_lookup { whole(split) } else { Ok(split) }) {
            Ok(split) => drop(read.insert(name.to_string(), [split].into())),
            Err(error) => errors.push(unreadable(&given.name, &error)),
        }
    }
    if errors.is_empty() { Ok(inputs) } else { Err(errors) }
}

/// The diagnostic for the rows under a name.
pub(super) fn unreadable(name: &Written, error: &Error) -> Diagnostic {
    let cause = error.description();
    name.error(
        error.code(),
        format!("these rows cannot be read: {cause}"),
        error.help_text().map(str::to_owned),
    )
}

/// Gives rows of a document these types, by the rules of NDJSON files.
pub(super) fn decode(rows: &[Row], schema: &SchemaRef) -> Result<Decoded> {
    let text = lines(rows);
    let options = DecodeOptions {
        full_schema: schema.clone(),
        projection: names(schema),
        predicate: Predicate::default(),
        batch_rows: rows.len() + 1,
        max_record_bytes: text.len() + 1,
    };
    TextFormat::Ndjson.decoder(options)?.decode(&text.into(), 0, true)
}

pub(super) fn names(schema: &Schema) -> Vec<String> {
    schema.fields().iter().map(|field| field.name().clone()).collect()
}

fn lines(rows: &[Row]) -> String {
    rows.iter().flat_map(|row| [row.json.text.as_str(), "\n"]).collect()
}

fn whole(split: Split) -> Result<Split> {
    let Some((error, record)) = split.rejected.first() else { return Ok(split) };
    Err(Error::bad_input(
        codes::TEST_VALUE,
        format!("{}, in {}", error.message, String::from_utf8_lossy(record)),
    )
    .help("correct the row, or the `schema` of the lookup"))
}

fn from_document(given: &Given, declared: &[FieldRef]) -> Result<Split> {
    let schema = match given.rows.iter().all(|row| row.columns.is_empty()) {
        true => Arc::new(Schema::new(declared.to_vec())),
        false => TextFormat::Ndjson.infer(lines(&given.rows).as_bytes(), true, declared)?.schema,
    };
    if given.rows.is_empty() {
        return Ok(RecordBatch::new_empty(schema).into());
    }
    let Decoded { rows, rejected, .. } = decode(&given.rows, &schema)?;
    Ok(Split { rows, rejected: rejected.into_iter().map(|record| (record.error, record.bytes)).collect() })
}

async fn from_files(
    connector: &dyn SourceConnector,
    request: DiscoverRequest,
    pipeline: &PipelineId,
) -> Result<Split> {
    let found = connector.examine(&request, &Positions::new()).await?;
    let context = SourceContext {
        pipeline: pipeline.clone(),
        name: request.name,
        config: found.config,
        projection: names(&found.discovered.schema),
        full_schema: found.discovered.schema,
        predicate: Predicate::default(),
        mode: Mode::Job,
        ordered: true,
        subtask: 0,
        parallelism: 1,
        batch_rows: BATCH_ROWS,
        restore: Positions::new(),
        clock: Arc::new(SystemClock::new()),
        usage: Default::default(),
    };
    let mut source = connector.open(context, None).await?;
    let (mut batches, mut rejected, mut bytes) = (Vec::new(), Vec::new(), 0);
    loop {
        let read = match source.read().await? {
            Read::Rows(read) => read,
            Read::Idle => continue,
            Read::End => break,
        };
        bytes += conveyor_model::credit::cost(read.batch.rows());
        bytes +=
            read.rejected.iter().map(|one| (one.bytes.len() + one.error.message.len()) as u64).sum::<u64>();
        if bytes > MAX_FILE_BYTES {
            let message = format!("they take more than {} MiB of memory", MAX_FILE_BYTES >> 20);
            return Err(Error::bad_input(codes::TEST_INPUT, message).help("give a sample of them"));
        }
        batches.push(read.batch.into_parts().0);
        rejected.extend(read.rejected.into_iter().map(|record| (record.error, record.bytes)));
    }
    let rows = concat_batches(&source.schema(), &batches)
        .map_err(|e| Error::bad_input(codes::TEST_INPUT, "the files cannot be combined").because(e))?;
    Ok(Split { rows, rejected })
}
