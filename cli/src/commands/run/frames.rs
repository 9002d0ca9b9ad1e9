//! A run with data frames in place of sources or sinks. Its progress is discarded, so its sources are only read, as in a dry run.

mod stream;

use std::sync::Arc;

use arrow::ipc::writer::StreamWriter;
use conveyor_compile::manifests::{choose, compile_with_samples, refuse_disabled};
use conveyor_compile::targets::Targets;
use conveyor_engine::SystemClock;
use conveyor_model::connector::Registry;
use conveyor_model::log::PipelineState;
use conveyor_model::plan::{Node, NodeInput, Plan};
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::text::hex;
use conveyor_model::{Clock, Error, Result, instance};
use conveyor_planner::Objects;
use conveyor_sandbox::dry_run::with_read_only_sources;
use serde_json::json;

use crate::args::embedding::FrameArgs;
use crate::args::{DataDir, Files};
use crate::manifests::{self, Failure, Known, Loaded, READ_SAMPLE};
use crate::{codes, events};

/// Compiles the pipeline, and reports the columns of its sinks: one without rows writes no file.
pub(crate) async fn load(
    files: &Files,
    data: &DataDir,
    frames: &FrameArgs,
    registry: &Registry,
) -> Result<Loaded, Failure> {
    let refuse = |why: &str, help: &str| Error::bad_input(codes::FRAMES, why).help(help);
    if data.data_dir.exists() {
        return Err(refuse("a run with frames needs a new data directory", "give one with --data-dir").into());
    }
    conveyor_store::set_temporary_folders(frames.frame_out.iter().map(|(_, folder)| folder.into()).collect());
    let documents = manifests::read_with_values(files, registry)?;
    let selection = manifests::selection(files, true, Known::default())?;
    let replace = |objects: &mut Objects| -> Result<()> {
        match &choose(objects, &selection, false)?[..] {
            [] => Ok(()),
            [id] => {
                frames.frame_zone.iter().for_each(|zone| objects.use_zone_of_frames(id, zone));
                objects.use_frames(id, &frames.frame_in, &frames.frame_out).map_err(|e| e.in_pipeline(id))
            }
            _ => Err(refuse("the manifests contain several pipelines", "choose one with `pipeline=NAME`")),
        }
    };
    let mut loaded =
        compile_with_samples(Some(READ_SAMPLE), Some(&replace), &documents, &selection, registry).await?;
    refuse_disabled(&loaded)?;
    for compiled in &mut loaded.compiled {
        name_load(&mut compiled.plan, frames, registry).await;
    }
    let zone = loaded.compiled.first().and_then(|only| only.plan.facts.zone.clone());
    for node in loaded.compiled.iter().flat_map(|compiled| &compiled.plan.nodes) {
        if let NodeInput::Source(source) = &node.input
            && !registry.sources[source.connector.as_str()].is_rereadable(&source.config)
        {
            let why = "this source cannot be read again, so a run that keeps no progress would lose its rows";
            return Err(refuse(why, "give it a frame in `inputs`, or run without frames")
                .at(&source.name)
                .into());
        }
        if let Some(sink) = node.sink() {
            let stream = StreamWriter::try_new(Vec::new(), &node.schema).and_then(StreamWriter::into_inner);
            let stream =
                stream.map_err(|e| refuse("Arrow IPC cannot hold these columns", "cast them").because(e))?;
            events::emit(
                "columns",
                json!({"sink": sink.name, "node": node.name, "zone": zone, "arrow": hex(&stream)}),
            );
        }
    }
    Ok(loaded)
}

/// Makes a run that adds frames to a target a pipeline of its own, so that the target's ledger takes it as a new load.
/// A job whose parameters identify the load keeps its name, and is refused if it repeats one.
/// So does a pipeline that has written the target from its own sources, whose output must not get the frames of a test.
async fn name_load(plan: &mut Plan, frames: &FrameArgs, registry: &Registry) {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let is_among = |all: &[(String, String)], name: &str| all.iter().any(|(own, _)| own == name);
    let loads = plan.sources().any(|(_, source)| is_among(&frames.frame_in, &source.name))
        && plan.sinks().any(|(_, sink)| !is_among(&frames.frame_out, &sink.name));
    if loads
        && !is_rebuild(plan)
        && !plan.pipeline.name.contains("--")
        && (Targets { registry, clock: &clock }).ledgers(plan, &PipelineState::default()).await.is_empty()
    {
        // Loads sort by their time.
        let id = format!("{:014x}{}", clock.wall_us(), &uuid::Uuid::new_v4().simple().to_string()[..6]);
        plan.pipeline.name = instance::name(&plan.pipeline.name, &[("load", id.as_str())].into());
    }
}

/// The connectors of the run. A frame on standard input is first saved, unless one subtask of a source reads it.
pub(super) fn connectors(frames: &FrameArgs, loaded: &Loaded, registry: &Registry) -> Result<Registry> {
    let mut connectors = with_read_only_sources(registry);
    let Some((rows, (name, path))) = frames.frame_rows.zip(frames.frame_in.last()) else {
        return Ok(connectors);
    };
    let reads = |node: &&Node| matches!(&node.input, NodeInput::Source(source) if source.name == *name);
    let nodes = loaded.compiled.iter().flat_map(|compiled| &compiled.plan.nodes);
    if nodes.filter(reads).map(|node| node.parallelism).eq([1])
        && let Some((connector, _)) = registry.file_source()
    {
        let files = connectors.sources[connector].clone();
        connectors.sources.insert(connector, Arc::new(stream::Streamed { files, name: name.clone(), rows }));
    } else {
        stream::save(rows, path)?;
    }
    Ok(connectors)
}
