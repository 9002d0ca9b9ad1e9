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
    // A target that does not answer must not hide the entries of the others.
    let mut failure = None;
    for trash in targets.values() {
        match trash.list().await {
            Ok(entries) => {
                all.extend(entries.into_iter().map(|entry| Found { trash: trash.as_ref(), entry }))
            }
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    let find = |id: &str| {
        let found = all.iter().find(|found| found.entry.id == id);
        found.ok_or_else(|| failure.as_ref().map_or_else(|| unknown_entry(id), Error::duplicate))
    };
    match command {
        TrashCommand::List { output, .. } => {
            list(&all, *output)?;
            failure.map_or(Ok(()), Err)?;
        }
        TrashCommand::Restore { id, to, .. } => {
            let Found { trash, entry } = find(id)?;
            let Some(to) = to else {
                let rows = entry.rows.as_ref().ok_or_else(no_folder)?;
                return Ok(output::line(&rows.query)?);
            };
            trash.restore(entry, to).await?;
            if !global.quiet {
                talk(format_args!("{id}: copied to {to} ({})", amount(entry)));
            }
        }
        TrashCommand::Purge { ids, .. } => {
            // A mistake in one id deletes nothing.
            let chosen = ids.iter().map(|id| find(id)).collect::<Result<Vec<_>>>()?;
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
        return Ok(Vec::from_iter(folder(path, registry)));
    }
    if of.manifests.files.is_empty() {
        return Ok(of_data_directory(of, registry).await?);
    }
    // The manifests are not compiled, because their input may be gone.
    let files = of.manifests.files(Vec::new());
    let documents = manifests::read_with_values(&files, registry)?;
    let (checked, _) = manifests::objects_of(&documents, &files, registry)?;
    let objects = conveyor_planner::parse_partial(&documents, registry).objects;
    Ok(checked.pipelines.keys().flat_map(|id| objects.sink_settings(id)).collect())
}

/// A sink that writes to this folder.
fn folder(path: &str, registry: &Registry) -> Option<SinkSettings> {
    let (connector, files) = registry.file_sink()?;
    Some((connector.to_owned(), files.copy_to(path, &[], &[], &mut Vec::new())))
}

/// The sinks of the stored plans, and the local folders of their dead letters.
async fn of_data_directory(of: &TrashOf, registry: &Registry) -> Result<Vec<SinkSettings>> {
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
        let plan = plan?;
        sinks.extend(plan.sinks().map(|(_, sink)| (sink.connector.clone(), sink.config.clone())));
        let letters = Node::dlq_place(&of.data, &plan)?.location;
        if !letters.contains("://") {
            sinks.extend(folder(&format!("{letters}/"), registry));
        }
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

fn unknown_entry(id: &str) -> Error {
    Error::bad_input(codes::UNKNOWN_TRASH_ENTRY, format!("the trash has no entry `{}`", id.escape_debug()))
        .help("`conveyorctl trash list` shows the entries; -f selects the targets of a manifest, and --path a folder")
}

fn no_folder() -> Error {
    Error::bad_input(codes::TRASH_NEEDS_FOLDER, "the entry has files, and no folder was given for them")
        .help("add --to FOLDER")
}

fn amount(entry: &Entry) -> String {
    let plural = |count| if count == 1 { "" } else { "s" };
    match &entry.rows {
        Some(rows) => format!("{} row{}", rows.rows, plural(rows.rows)),
        None => format!("{} file{}, {}", entry.files, plural(entry.files), show_size(entry.bytes)),
    }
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
            amount(entry),
            entry.rows.as_ref().map_or_else(|| trash.place(), |rows| rows.table.clone()),
        ]
    };
    output::table(&["ID", "TIME", "PIPELINE", "CAUSE", "CONTENTS", "FROM"], all.iter().map(row))
}
