//! `trash`: lists, restores and purges the output that sinks have removed.

use conveyor_api::removals::TrashEntry;
use conveyor_compile::trash::{Contents, Places, unknown_entry};
use conveyor_model::connector::Registry;
use conveyor_model::trash::has_no_files;
use conveyor_model::{Error, PipelineId, Result, Watermark};
use conveyor_store::dlq;
use serde_json::json;

use crate::args::trash::{TrashCommand, TrashOf};
use crate::args::{Format, Global, NAMESPACE, pipeline_id};
use crate::cluster::Client;
use crate::letters::cluster_of;
use crate::manifests::{self, Failure};
use crate::node::{DataDirectory as _, Node};
use crate::output::talk;
use crate::{codes, output};

/// The entries that the arguments select.
enum Selected {
    /// This process has read the targets.
    Local(Contents),
    /// A router has read them.
    Cluster(Box<Client>, Vec<TrashEntry>),
}

impl Selected {
    async fn of(of: &TrashOf, registry: &Registry) -> Result<Self, Failure> {
        let names_targets = of.path.is_some() || !of.manifests.files.is_empty();
        if names_targets || cluster_of(&of.cluster, &of.data)?.is_none() {
            return Ok(Self::Local(Contents::read(&select(of, registry).await?, registry).await?));
        }
        let client = super::client(&of.cluster)?;
        let ids = match wanted(of) {
            Some(id) => vec![id],
            // A pipeline that waits for its first plan has no targets.
            None => {
                client.pipelines().await?.iter().filter(|one| one.version > 0).map(|one| one.id()).collect()
            }
        };
        let mut entries = Vec::new();
        for id in ids.iter().filter(|id| is_selected(of, id)) {
            entries.extend(client.trash(id).await?.into_iter().map(|entry| entry.value));
        }
        Ok(Self::Cluster(client.into(), entries))
    }

    fn entry(&self, id: &str) -> Result<TrashEntry> {
        match self {
            Self::Local(contents) => contents.entry(id),
            Self::Cluster(_, all) => {
                all.iter().find(|entry| entry.id == id).cloned().ok_or_else(|| unknown_entry(id))
            }
        }
    }

    fn list(&self, format: Format) -> Result<()> {
        match self {
            Self::Local(contents) => {
                list(&contents.entries(), format).and_then(|()| contents.check_complete())
            }
            Self::Cluster(_, entries) => list(entries, format),
        }
    }

    async fn restore(&self, entry: &TrashEntry, to: &str, registry: &Registry) -> Result<()> {
        match self {
            Self::Local(contents) => contents.restore(&entry.id, to).await,
            Self::Cluster(..) if entry.query.is_some() => Err(has_no_files()),
            // A router does not send files, so this machine must reach the folder.
            Self::Cluster(..) => {
                Contents::read(&folder(&entry.place, registry), registry).await?.restore(&entry.id, to).await.map_err(|error| {
                    if error.code() == codes::TARGET_EXISTS {
                        return error;
                    }
                    error.help(format!(
                        "run this on a machine that can read {}; -f MANIFEST applies the connection settings of its sinks and dead letters",
                        entry.place
                    ))
                })
            }
        }
    }

    async fn purge(&self, entry: &TrashEntry) -> Result<()> {
        match self {
            Self::Local(contents) => contents.purge(&entry.id).await,
            Self::Cluster(client, _) => {
                client.purge_trash(&pipeline_id(&entry.pipeline, NAMESPACE), &[&entry.id]).await.map(drop)
            }
        }
    }
}

pub(super) async fn run(global: &Global, command: &TrashCommand, registry: &Registry) -> Result<(), Failure> {
    let (TrashCommand::List { of, .. } | TrashCommand::Restore { of, .. } | TrashCommand::Purge { of, .. }) =
        command;
    let selected = Selected::of(of, registry).await?;
    match command {
        TrashCommand::List { output, .. } => selected.list(*output)?,
        TrashCommand::Restore { id, to, .. } => {
            let entry = selected.entry(id)?;
            let Some(to) = to else {
                return Ok(output::line(entry.query.as_ref().ok_or_else(no_folder)?)?);
            };
            selected.restore(&entry, to, registry).await?;
            if !global.quiet {
                talk(format_args!("{id}: copied to {to} ({})", entry.size()));
            }
        }
        TrashCommand::Purge { ids, .. } => {
            // A mistake in one id deletes nothing.
            for entry in ids.iter().map(|id| selected.entry(id)).collect::<Result<Vec<_>>>()? {
                selected.purge(&entry).await?;
                if !global.quiet {
                    talk(format_args!("{}: deleted ({})", entry.id, entry.size()));
                }
            }
        }
    }
    Ok(())
}

/// The pipeline that the arguments name.
fn wanted(of: &TrashOf) -> Option<PipelineId> {
    let namespace = of.manifests.namespace.as_deref().unwrap_or(NAMESPACE);
    of.manifests.pipeline.as_ref().map(|name| pipeline_id(name, namespace))
}

fn is_selected(of: &TrashOf, id: &PipelineId) -> bool {
    match wanted(of) {
        Some(wanted) => wanted == *id,
        None => of.manifests.namespace.as_ref().is_none_or(|namespace| *namespace == id.namespace),
    }
}

/// The places that the arguments select.
async fn select(of: &TrashOf, registry: &Registry) -> Result<Places, Failure> {
    if let Some(path) = &of.path {
        return Ok(folder(path, registry));
    }
    if of.manifests.files.is_empty() {
        return Ok(of_data_directory(of).await?);
    }
    // The manifests are not compiled, because their input may be gone.
    let files = of.manifests.files(Vec::new());
    let documents = manifests::read_with_values(&files, registry)?;
    let (checked, _) = manifests::objects_of(&documents, &files, registry)?;
    let objects = conveyor_planner::parse_partial(&documents, registry).objects;
    let store = of.data.store_place()?;
    let mut places = Places::default();
    for id in checked.pipelines.keys() {
        places.sinks.extend(objects.sink_settings(id));
        places.letters.extend(objects.dlq(id).map(|own| dlq::place_of(&store, own)).transpose()?);
    }
    Ok(places)
}

/// This folder, as the target of a sink.
fn folder(path: &str, registry: &Registry) -> Places {
    let sink = registry
        .file_sink()
        .map(|(connector, files)| (connector.to_owned(), files.copy_to(path, &[], &[], &mut Vec::new())));
    Places { sinks: Vec::from_iter(sink), letters: Vec::new() }
}

/// The places of the stored plans.
async fn of_data_directory(of: &TrashOf) -> Result<Places> {
    let mut plans = Node::plans(&of.data).await?.ok_or_else(|| {
        Error::bad_input(codes::NO_DATA_DIR, "there is no data directory with a log")
            .in_split(of.data.data_dir.display())
            .help("give the manifest with -f, or the output folder with --path")
    })?;
    plans.retain(|(id, ..)| is_selected(of, id));
    if let Some(id) = wanted(of).filter(|_| plans.is_empty()) {
        return Err(Error::bad_input(codes::UNKNOWN_PIPELINE, format!("the log has no pipeline {id}")).help(
            "`conveyorctl get` lists its pipelines; for one of a cluster, give --endpoint or --context",
        ));
    }
    let store = of.data.store_place()?;
    let mut places = Places::default();
    for (.., plan) in plans {
        places.add(&plan?, &store)?;
    }
    Ok(places)
}

fn no_folder() -> Error {
    Error::bad_input(codes::TRASH_NEEDS_FOLDER, "the entry has files, and no folder was given for them")
        .help("add --to FOLDER")
}

fn list(all: &[TrashEntry], format: Format) -> Result<()> {
    if format != Format::Text {
        return output::documents(all.iter().map(|entry| json!(entry)).collect(), format);
    }
    let row = |entry: &TrashEntry| {
        [
            entry.id.clone(),
            Watermark(entry.at_us).to_string(),
            entry.pipeline.clone(),
            entry.cause.clone(),
            entry.size().to_string(),
            entry.table.as_ref().unwrap_or(&entry.place).clone(),
        ]
    };
    output::table(&["ID", "TIME", "PIPELINE", "CAUSE", "CONTENTS", "FROM"], all.iter().map(row))
}
