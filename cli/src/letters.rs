//! Finds the places of the dead letters that the arguments of `dlq` select.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use conveyor_control::letters::{ClusterStorage, FieldDecoder, History, LetterLocation};
use conveyor_control::node::DataDirectory as _;
use conveyor_model::connector::Registry;
use conveyor_model::plan::Plan;
use conveyor_model::{Epoch, Error, Kind, Life, PipelineId, Result};
use conveyor_store::dlq::Era;
use conveyor_store::{DeadLetterReader, Store};
use parking_lot::Mutex;

use crate::args::{ClusterArgs, DataDir, DlqArgs, Lives, NAMESPACE, pipeline_id};
use crate::cluster::{Client, Target, context};
use crate::codes;
use crate::node::Node;
use crate::output::talk;

/// Corrupt files that were skipped. Each is reported once, when it is found.
#[derive(Debug, Clone, Default)]
pub(crate) struct PassedOver(Arc<Mutex<BTreeSet<String>>>);

impl PassedOver {
    /// Makes a reader skip corrupt files and record them here.
    pub(crate) fn watch(&self, reader: DeadLetterReader) -> DeadLetterReader {
        let named = self.0.clone();
        reader.passing_over(Arc::new(move |error| {
            let text = error.to_string();
            if named.lock().insert(text.clone()) {
                talk(format_args!("error: skipped: {text}"));
            }
        }))
    }

    /// Fails if anything was skipped, since the result is then incomplete.
    ///
    /// # Errors
    /// `dead-letters-unread`.
    pub(crate) fn end(&self) -> Result<()> {
        match self.0.lock().len() {
            0 => Ok(()),
            count => {
                let why = format!(
                    "{count} of the dead-letter files cannot be read; they are listed above, and the others are complete"
                );
                Err(Error::corrupt(codes::DEAD_LETTERS_UNREAD, why)
                    .help("restore them from a backup, or delete them if they are not needed"))
            }
        }
    }
}

/// The cluster whose dead letters are selected. `None` if there is none, or if flags name a data directory
/// with a log but no cluster: the directory then takes precedence over the default cluster.
///
/// # Errors
/// If the cluster's context cannot be resolved.
pub(crate) fn cluster_of(cluster: &ClusterArgs, data: &DataDir) -> Result<Option<Target>> {
    if data.flags.has("data_dir") && data.data_dir.join("log").is_dir() && !context::is_named(cluster) {
        return Ok(None);
    }
    Ok(context::target(cluster)?.or_else(|| context::local_unless(data)))
}

/// The dead-letter locations that the arguments select, and the decoder of their rows.
///
/// # Errors
/// If the data directory or the pipeline is unknown.
pub(crate) async fn places_with(
    args: &DlqArgs,
    passed: &PassedOver,
    registry: &Registry,
) -> Result<(Vec<LetterLocation>, FieldDecoder)> {
    let (namespace, lives) = (args.namespace.clone(), args.life.clone().unwrap_or(Lives::All));
    let of = namespace.as_deref().unwrap_or(NAMESPACE);
    let wanted = args.pipeline.as_ref().map(|name| pipeline_id(name, of));
    if let Some(path) = &args.path {
        let local = path.strip_prefix("file://").unwrap_or(path);
        if !local.contains("://") && !Path::new(local).is_dir() {
            return Err(Error::bad_input(codes::NO_DEAD_LETTERS, "there is no dead-letter folder")
                .in_split(path)
                .help("give the `dlq.path` of the pipeline; without --path the location is detected automatically"));
        }
        let reader = passed.watch(DeadLetterReader::open_existing(path)?);
        return Ok((
            vec![LetterLocation { pipeline: wanted, namespace, lives, reader, own: None }],
            FieldDecoder::default(),
        ));
    }
    if let Some(target) = cluster_of(&args.cluster, &args.data)? {
        return of_cluster(&Client::new(&target)?, wanted, args, &lives, passed, registry).await;
    }
    let unknown = || {
        Error::bad_input(codes::NO_DATA_DIR, "there is no data directory with a log")
            .in_split(args.data.data_dir.display())
            .help("give the run's data directory with --data-dir, or the location of the dead letters with --path")
    };
    let (mut places, mut plans) = (Vec::new(), Vec::<Plan>::new());
    for (id, state, plan) in Node::plans(&args.data).await?.ok_or_else(unknown)? {
        if wanted.as_ref().is_none_or(|w| *w == id) {
            let location = match &plan {
                Ok(plan) => Node::dlq_place(&args.data, plan)?,
                Err(e) => {
                    let usual = Node::usual_dlq_place(&args.data)?;
                    talk(format_args!(
                        "warning: {e}\nlooking for its dead letters in {usual}; --path sets another location"
                    ));
                    usual
                }
            };
            let mut reader = passed.watch(DeadLetterReader::open_existing(&location)?);
            let own = Era::own(&Life::from(&state), state.forgotten.unwrap_or(Epoch(0)));
            if let Ok(plan) = &plan {
                let place = args.data.store_place()?;
                let store = Store::open_existing(&place)?;
                reader = History::new(&store, &place, registry).extend(reader, plan, &own).await?;
            }
            plans.extend(plan);
            let (namespace, lives, own) = (namespace.clone(), lives.clone(), Some(own));
            places.push(LetterLocation { pipeline: Some(id), namespace, lives, reader, own });
        }
    }
    match wanted {
        Some(id) if places.is_empty() => {
            Err(Error::bad_input(codes::UNKNOWN_PIPELINE, format!("the log has no pipeline {id}"))
                .help("`conveyorctl get` lists its pipelines"))
        }
        _ => Ok((places, FieldDecoder::new(&plans, registry))),
    }
}

/// The dead-letter locations of a cluster's pipelines, according to its routers.
async fn of_cluster(
    client: &Client,
    wanted: Option<PipelineId>,
    args: &DlqArgs,
    lives: &Lives,
    passed: &PassedOver,
    registry: &Registry,
) -> Result<(Vec<LetterLocation>, FieldDecoder)> {
    let only = wanted.is_some();
    let ids = match wanted {
        Some(id) => vec![id],
        None => client.pipelines().await?.iter().map(|pipeline| pipeline.id()).collect(),
    };
    let (mut places, mut plans) = (Vec::new(), Vec::<Plan>::new());
    for id in ids {
        let storage = match ClusterStorage::of(client, &id).await {
            Err(e) if !only && e.kind() != Kind::Unavailable => {
                talk(format_args!("warning: {id} is skipped: {e}"));
                continue;
            }
            storage => storage?,
        };
        storage.check_dead_letters()?;
        let reader = passed.watch(DeadLetterReader::open_existing(storage.place()?)?);
        // The user may have access to `dlq.path` alone.
        let reader = with_history(reader.clone(), &storage, &args.data, registry).await.unwrap_or_else(|e| {
            talk(format_args!(
                "warning: {id}: dead letters from before a reset or an edit of `dlq.path` may be missing: {e}"
            ));
            reader
        });
        plans.extend(conveyor_store::plan_from_json(storage.plan.clone()));
        let (namespace, lives, own) = (args.namespace.clone(), lives.clone(), Some(storage.own()));
        places.push(LetterLocation { pipeline: Some(id), namespace, lives, reader, own });
    }
    Ok((places, FieldDecoder::new(&plans, registry)))
}

async fn with_history(
    reader: DeadLetterReader,
    storage: &ClusterStorage,
    data: &DataDir,
    registry: &Registry,
) -> Result<DeadLetterReader> {
    let plan: Plan = conveyor_store::plan_from_json(storage.plan.clone())
        .map_err(|e| Error::runtime(codes::ANSWER_STRANGE, "the cluster's plan cannot be read").because(e))?;
    let place = DataDir { store: Some(storage.store.clone()), ..data.clone() }.store_place()?;
    let store = Store::open_existing(&place)?;
    History::new(&store, &place, registry)
        .of_cluster(Some(storage))
        .extend(reader, &plan, &storage.own())
        .await
}
