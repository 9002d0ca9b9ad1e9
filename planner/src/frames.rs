//! Replaces inputs and outputs of a pipeline with Arrow IPC files, for a run whose progress is not kept.

use conveyor_model::connector::files::Files;
use conveyor_model::plan::Mode;
use conveyor_model::{Error, PipelineId, Result};

use crate::codes;
use crate::diagnostic::{Located, did_you_mean};
use crate::manifest::defs::{ConnectorDef, SourceDef};
use crate::objects::Objects;

impl Objects {
    /// Makes the time zone of the frames that of a pipeline with `timeZone: source`.
    pub fn use_zone_of_frames(&mut self, pipeline: &PipelineId, zone: &str) {
        if let Some(graph) = self.graphs.get_mut(pipeline).filter(|graph| graph.settings.zone_follows_source)
        {
            graph.time_zone = graph
                .sources
                .first()
                .map(|source| Located { value: zone.to_owned(), at: source.name.at.clone() });
            graph.settings.zone_follows_source = false;
        }
    }

    /// Takes pairs of a name and a path: `inputs` for sources and lookups, and `outputs` for sinks. Each other source gets one subtask,
    /// and a stream whose sources are all replaced becomes a job.
    ///
    /// # Errors
    /// If the pipeline has no such part, or the program has no connector for files.
    pub fn use_frames(
        &mut self,
        pipeline: &PipelineId,
        inputs: &[(String, String)],
        outputs: &[(String, String)],
    ) -> Result<()> {
        let Some(graph) = self.graphs.get_mut(pipeline) else { return Ok(()) };
        let is_given = |source: &SourceDef| inputs.iter().any(|(name, _)| *name == source.name.value);
        graph.sources.iter_mut().for_each(|source| source.parallelism = (!is_given(source)).then_some(1));
        if graph.sources[..graph.first_effect].iter().all(is_given) {
            graph.mode = Mode::Job;
        }
        if graph.sinks.iter().all(|sink| outputs.iter().any(|(name, _)| *name == sink.def.name.value)) {
            (graph.dlq.path, graph.dlq.store) = (None, None);
        }
        graph.reads_frames = !inputs.is_empty();
        graph.frame_sinks = outputs.iter().map(|(name, _)| name.clone()).collect();
        let registry = &self.shared.registry;
        let sources =
            graph.sources[..graph.first_effect].iter_mut().map(|def| (&def.name, &mut def.connector));
        let lookups = graph.lookups.values_mut().map(|def| (&def.name, &mut def.connector));
        let read = replace(
            sources.chain(lookups).collect(),
            inputs,
            registry.file_source(),
            codes::UNKNOWN_SOURCE,
            "source or lookup",
        );
        let sinks = graph.sinks.iter_mut().map(|sink| (&sink.def.name, &mut sink.def.connector));
        let written = replace(sinks.collect(), outputs, registry.file_sink(), codes::UNKNOWN_SINK, "sink");
        // A part may be missing because of a mistake that compiling reports.
        if graph.broken { Ok(()) } else { read.and(written) }
    }
}

fn replace(
    mut parts: Vec<(&Located<String>, &mut Option<ConnectorDef>)>,
    frames: &[(String, String)],
    file_connector: Option<(&str, &dyn Files)>,
    code: &'static str,
    kind: &str,
) -> Result<()> {
    let mut end = Ok(());
    for (wanted, path) in frames {
        let found: Vec<_> = (0..parts.len()).filter(|at| parts[*at].0.value == *wanted).collect();
        let [at] = found[..] else {
            let (count, help) = match found.len() {
                0 => ("no", did_you_mean(wanted, parts.iter().map(|(name, _)| name.value.as_str()))),
                _ => ("more than one", Some("give them different names".to_owned())),
            };
            end = Err(Error::bad_input(code, format!("the pipeline has {count} {kind} `{wanted}`"))
                .maybe_help(help));
            continue;
        };
        let Some((connector, files)) = file_connector else {
            let message = "this program has no connector for the files of frames";
            return Err(Error::bad_input(code, message).help("register the file connector"));
        };
        let (name, part) = &mut parts[at];
        **part =
            Some(ConnectorDef { name: connector.to_owned(), config: files.frame(path), at: name.at.clone() });
    }
    end
}
