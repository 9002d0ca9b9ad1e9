//! `trash`: lists, restores and purges the output that sinks have removed. It reads the targets from this machine.

use std::collections::BTreeMap;

use conveyor_model::connector::Registry;
use conveyor_model::trash::{Entry, Trash};
use conveyor_model::units::show_size;
use conveyor_model::{Error, PipelineId, Result, Watermark};
use serde_json::{Value, json};

use crate::args::trash::{TrashCommand, TrashOf};
use crate::args::{Format, Global, NAMESPACE, pipeline_id};
use crate::manifests::{self, Failure};
use crate::node::Node;
use crate::output::talk;
use crate::{codes, output};

/// The name of a sink's connector, and its settings.
type SinkSettings = (String, Value);

/// An entry, and the trash that has it.
struct Found<'a> {
    trash: &'a dyn Trash,
    entry: Entry,
}

pub(super) async fn run(global: &Global, command: &TrashCommand, registry: &Registry) -> Result<(), Failure> {
    let (TrashCommand::List { of, .. } | TrashCommand::Restore { of, .. } | TrashCommand::Purge { of, .. }) =
        command;
    let targets = open(&select(of, registry).await?, registry)?;
    let mut all = Vec::new();
    for trash in targets.values() {
        let entries = trash.list().await?;
        all.extend(entries.into_iter().map(|entry| Found { trash: trash.as_ref(), entry }));
    }
    match command {
        TrashCommand::List { output, .. } => list(&all, *output)?,
        TrashCommand::Restore { id, to, .. } => {
            let Found { trash, entry } = find(&all, id)?;
            trash.restore(entry, to).await?;
            if !global.quiet {
                talk(format_args!("{id}: copied to {to} ({})", amount(entry)));
            }
        }
        TrashCommand::Purge { ids, .. } => {
            // A mistake in one id deletes nothing.
            let chosen = ids.iter().map(|id| find(&all, id)).collect::<Result<Vec<_>>>()?;
            for Found { trash, entry } in chosen {
                trash.purge(entry).await?;
                if !global.quiet {
                    talk(format_args!("{}: deleted ({})", entry.id, amount(entry)));
                }
            }
        }
    }
    Ok(())
}

/// The sinks that the arguments select.
async fn select(of: &TrashOf, registry: &Registry) -> Result<Vec<SinkSettings>, Failure> {
    if let Some(path) = &of.path {
        let sink = registry.file_sink().map(|(connector, files)| {
            let settings = files.copy_to(path, &[], &[], &mut Vec::new());
            (connector.to_owned(), settings)
        });
        return Ok(Vec::from_iter(sink));
    }
    if of.manifests.files.is_empty() {
        return Ok(of_data_directory(of).await?);
    }
    // The manifests are not compiled, because their input may be gone.
    let files = of.manifests.files(Vec::new());
    let documents = manifests::read_with_values(&files, registry)?;
    let (checked, _) = manifests::objects_of(&documents, &files, registry)?;
    let objects = conveyor_planner::parse_partial(&documents, registry).objects;
    Ok(checked.pipelines.keys().flat_map(|id| objects.sink_settings(id)).collect())
}

/// The sinks of the stored plans.
async fn of_data_directory(of: &TrashOf) -> Result<Vec<SinkSettings>> {
    let namespace = of.manifests.namespace.as_deref();
    let wanted = of.manifests.pipeline.as_ref().map(|name| pipeline_id(name, namespace.unwrap_or(NAMESPACE)));
    let is_selected = |id: &PipelineId| match &wanted {
        Some(wanted) => wanted == id,
        None => namespace.is_none_or(|namespace| namespace == id.namespace),
    };
    let mut plans = Node::plans(&of.data).await?.ok_or_else(|| {
        Error::bad_input(codes::NO_DATA_DIR, "there is no data directory with a log")
            .in_split(of.data.data_dir.display())
            .help("give the manifest with -f, or the output folder with --path")
    })?;
    plans.retain(|(id, ..)| is_selected(id));
    if let Some(id) = wanted.as_ref().filter(|_| plans.is_empty()) {
        return Err(Error::bad_input(codes::UNKNOWN_PIPELINE, format!("the log has no pipeline {id}"))
            .help("`conveyorctl get` lists its pipelines; for one of a cluster, give the manifest with -f"));
    }
    let mut sinks = Vec::new();
    for (.., plan) in plans {
        sinks.extend(plan?.sinks().map(|(_, sink)| (sink.connector.clone(), sink.config.clone())));
    }
    Ok(sinks)
}

/// The trash of each target that has one, by its location.
fn open(sinks: &[SinkSettings], registry: &Registry) -> Result<BTreeMap<String, Box<dyn Trash>>> {
    let mut all = BTreeMap::new();
    for (connector, settings) in sinks {
        let connector = registry.sinks.get(connector.as_str());
        if let Some(open) = connector.and_then(|connector| connector.descriptor().abilities.trash) {
            let trash = open(settings)?;
            all.insert(trash.place(), trash);
        }
    }
    Ok(all)
}

fn find<'a, 't>(all: &'a [Found<'t>], id: &str) -> Result<&'a Found<'t>> {
    all.iter().find(|found| found.entry.id == id).ok_or_else(|| {
        Error::bad_input(
            codes::UNKNOWN_TRASH_ENTRY,
            format!("the trash has no entry `{}`", id.escape_debug()),
        )
        .help("`conveyorctl trash list` shows the entries; --path selects another output folder")
    })
}

fn amount(entry: &Entry) -> String {
    let plural = if entry.files == 1 { "" } else { "s" };
    format!("{} file{plural}, {}", entry.files, show_size(entry.bytes))
}

fn list(all: &[Found<'_>], format: Format) -> Result<()> {
    if format != Format::Text {
        let document = |Found { trash, entry }: &Found<'_>| {
            let mut document = json!(entry);
            document["pipeline"] = entry.pipeline.to_string().into();
            document["place"] = trash.place().into();
            document
        };
        return output::documents(all.iter().map(document).collect(), format);
    }
    let row = |Found { trash, entry }: &Found<'_>| {
        [
            entry.id.clone(),
            Watermark(entry.at_us).to_string(),
            entry.pipeline.to_string(),
            entry.cause.name().to_owned(),
            entry.files.to_string(),
            show_size(entry.bytes),
            trash.place(),
        ]
    };
    output::table(&["ID", "TIME", "PIPELINE", "CAUSE", "FILES", "SIZE", "FOLDER"], all.iter().map(row))
}
