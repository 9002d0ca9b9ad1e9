//! A run with data frames in place of sources or sinks. Its progress is discarded, so its sources are only read, as in a dry run.

mod stream;

use std::sync::Arc;

use arrow::ipc::writer::StreamWriter;
use conveyor_compile::manifests::{choose, compile_in, refuse_disabled};
use conveyor_model::connector::Registry;
use conveyor_model::plan::{Node, NodeInput};
use conveyor_model::text::hex;
use conveyor_model::{Error, Result};
use conveyor_planner::Objects;
use conveyor_sandbox::dry_run::with_read_only_sources;
use serde_json::json;

use crate::args::embedding::FrameArgs;
use crate::args::{DataDir, Files};
use crate::manifests::{self, Failure, Known, Loaded};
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
    let loaded = compile_in(Some(&replace), &documents, &selection, registry).await?;
    refuse_disabled(&loaded)?;
    let zone = loaded.compiled.first().and_then(|only| only.plan.facts().zone);
    for node in loaded.compiled.iter().flat_map(|compiled| &compiled.plan.nodes) {
        if let NodeInput::Source(source) = &node.input
            && !registry.sources[source.connector.as_str()].can_read_again(&source.config)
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
