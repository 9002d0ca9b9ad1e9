//! Finding dead letters: which places hold them, and which rows a condition picks.

pub mod lines;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use arrow::array::{AsArray, BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use conveyor_expr::Expr;
use conveyor_model::dead_letter::REPLAY;
use conveyor_model::manifest::ManifestRef;
use conveyor_model::{Epoch, Error, Incarnation, Kind, Life, PipelineId, Result};
use conveyor_store::dlq::{DeadLetterFile, Era, Standing, schema};
use conveyor_store::{DeadLetterReader, StoreOptions};
use parking_lot::Mutex;

use crate::args::{ClusterArgs, DataDir, DlqArgs, Lives, NAMESPACE};
use crate::cluster::{Client, Target, context};
use crate::node::Node;
use crate::output::talk;

/// What was damaged and is passed over: each is named once, when it is found.
#[derive(Debug, Clone, Default)]
pub struct PassedOver(Arc<Mutex<BTreeSet<String>>>);

impl PassedOver {
    /// The same reader, which passes over what is damaged.
    pub fn watch(&self, reader: DeadLetterReader) -> DeadLetterReader {
        let named = self.0.clone();
        reader.passing_over(Arc::new(move |error| {
            let text = error.to_string();
            if named.lock().insert(text.clone()) {
                talk(format_args!("error: passed over: {text}"));
            }
        }))
    }

    /// Fails if something was passed over: what was shown or done is not all.
    ///
    /// # Errors
    /// `dead-letters-unread`.
    pub fn end(&self) -> Result<()> {
        match self.0.lock().len() {
            0 => Ok(()),
            count => {
                let why = format!(
                    "{count} of the files of dead letters cannot be read; they are named above, and the others are complete"
                );
                Err(Error::new(Kind::Corrupt, "dead-letters-unread", why)
                    .help("restore them from a backup, or delete them if nothing of them is needed"))
            }
        }
    }
}

/// One place with dead letters.
pub struct Place {
    /// The pipeline asked for; `None` means all that lie there.
    pub pipeline: Option<PipelineId>,
    /// The namespace asked for.
    pub namespace: Option<String>,
    /// The lives asked for.
    pub lives: Lives,
    /// Reads them.
    pub reader: DeadLetterReader,
    /// What of them is the pipeline's own, of this log; unknown without a log.
    pub own: Option<Vec<Era>>,
}

/// Whether `id` is `pipeline` or one of its replays, whose rows may fail again.
pub fn of_pipeline(id: &PipelineId, pipeline: &PipelineId) -> bool {
    let replay =
        id.name.strip_prefix(&pipeline.name).is_some_and(|rest| rest.is_empty() || rest.starts_with(REPLAY));
    id.namespace == pipeline.namespace && replay
}

/// How the letters of several pipelines stand.
#[derive(Debug)]
pub struct Standings(Vec<(PipelineId, Standing)>);

impl Standings {
    /// For each letter of a file whether it waits for a replay.
    ///
    /// # Errors
    /// Never for letters that were read whole.
    pub fn open(&self, file: &DeadLetterFile, letters: &RecordBatch) -> Result<BooleanArray> {
        match self.0.iter().find(|(id, _)| of_pipeline(&file.pipeline, id)) {
            Some((_, standing)) => standing.open(file, letters),
            None => Ok(BooleanArray::from(vec![true; letters.num_rows()])),
        }
    }
}

impl Place {
    /// Published files.
    ///
    /// # Errors
    /// If the place cannot be listed.
    pub async fn files(&self) -> Result<Vec<DeadLetterFile>> {
        let mut files = self.reader.files(None).await?;
        files.retain(|f| self.holds(&f.pipeline, &f.life));
        Ok(files)
    }

    /// Which letters of these files wait for a replay.
    ///
    /// # Errors
    /// If a record of a replay or a file is damaged.
    pub async fn standing(&self, files: &[DeadLetterFile]) -> Result<Standings> {
        let own = |id: &PipelineId| {
            let name = id.name.split_once(REPLAY).map_or(id.name.as_str(), |(name, _)| name);
            PipelineId::new(&id.namespace, name)
        };
        let ids: BTreeSet<PipelineId> = files.iter().map(|file| own(&file.pipeline)).collect();
        let mut all = Vec::new();
        for id in ids {
            let eras = all_eras(&self.reader, &id, self.own.as_deref().unwrap_or_default()).await?;
            let of: Vec<_> = files.iter().filter(|f| of_pipeline(&f.pipeline, &id)).cloned().collect();
            all.push((id.clone(), self.reader.standing(&id, &of, &eras).await?));
        }
        Ok(Standings(all))
    }

    /// Whether dead letters of this life of `id` are meant.
    pub fn holds(&self, id: &PipelineId, life: &str) -> bool {
        self.pipeline.as_ref().is_none_or(|p| of_pipeline(id, p))
            && self.namespace.as_ref().is_none_or(|n| *n == id.namespace)
            && self.lives.mean(life)
    }
}

/// What a life is called where letters of several are shown: those of this log need no id.
pub fn life_name(life: &str, own: Option<&[Era]>) -> String {
    const SHOWN: usize = 8;
    match life {
        _ if own.is_some_and(|own| own.iter().any(|era| era.life == life)) => "this".to_owned(),
        "" => "none".to_owned(),
        id => id.chars().take(SHOWN).collect(),
    }
}

/// The eras of all lives of a pipeline that have letters here: the `own` ones as its log knows them, with all letters that name no life.
///
/// # Errors
/// If the place cannot be listed.
pub async fn all_eras(reader: &DeadLetterReader, pipeline: &PipelineId, own: &[Era]) -> Result<Vec<Era>> {
    let mut all = reader.eras(pipeline).await?;
    for era in &mut all {
        if let Some(known) = own.iter().find(|known| known.life == era.life) {
            era.since = known.since;
        }
    }
    Ok(all)
}

/// The cluster whose dead letters are meant. None where none is named, and where a flag names a data directory with a log but no flag a
/// cluster: what the directory holds is meant then, whatever cluster is the usual one.
///
/// # Errors
/// As [`context::target`].
pub fn cluster_of(cluster: &ClusterArgs, data: &DataDir) -> Result<Option<Target>> {
    if data.flags.has("data_dir") && data.data_dir.join("log").is_dir() && !context::is_named(cluster) {
        return Ok(None);
    }
    context::target(cluster)
}

/// Where the dead letters lie that the arguments mean.
///
/// # Errors
/// If the data directory or the pipeline is unknown.
pub async fn places(args: &DlqArgs, passed: &PassedOver) -> Result<Vec<Place>> {
    let (namespace, lives) = (args.namespace.clone(), args.life.clone().unwrap_or(Lives::All));
    let of = namespace.as_deref().unwrap_or(NAMESPACE);
    let wanted = args.pipeline.as_ref().map(|name| PipelineId::new(of, name));
    if let Some(path) = &args.path {
        let local = path.strip_prefix("file://").unwrap_or(path);
        if !local.contains("://") && !Path::new(local).is_dir() {
            return Err(Error::bad_input("no-dead-letters", "there is no folder of dead letters")
                .in_split(path)
                .help("give the `dlq.path` of the pipeline; without --path the place is found by itself"));
        }
        let reader = passed.watch(DeadLetterReader::open_existing(path)?);
        return Ok(vec![Place { pipeline: wanted, namespace, lives, reader, own: None }]);
    }
    if let Some(target) = cluster_of(&args.cluster, &args.data)? {
        return of_cluster(&Client::new(&target)?, wanted, (namespace, &lives), passed).await;
    }
    let unknown = || {
        Error::bad_input("no-data-dir", "there is no data directory with a log")
            .in_split(args.data.data_dir.display())
            .help("give the run's with --data-dir, or the dead letters' place with --path")
    };
    let mut places = Vec::new();
    for (id, state, plan) in Node::plans(&args.data).await?.ok_or_else(unknown)? {
        if wanted.as_ref().is_none_or(|w| *w == id) {
            let location = match plan {
                Ok(plan) => Node::dlq_place(&args.data, &plan)?,
                Err(e) => {
                    let usual = Node::usual_dlq_place(&args.data)?;
                    talk(format_args!(
                        "warning: {e}\nits dead letters are looked for in {usual}; --path names another place"
                    ));
                    usual
                }
            };
            let reader = passed.watch(DeadLetterReader::open_existing(&location)?);
            let own = Some(Era::own(&Life::from(&state), state.forgotten.unwrap_or(Epoch(0))));
            let (namespace, lives) = (namespace.clone(), lives.clone());
            places.push(Place { pipeline: Some(id), namespace, lives, reader, own });
        }
    }
    match wanted {
        Some(id) if places.is_empty() => {
            Err(Error::bad_input("unknown-pipeline", format!("the log knows no pipeline {id}"))
                .help("`conveyorctl get` lists those it knows"))
        }
        _ => Ok(places),
    }
}

/// Where the dead letters of a cluster's pipelines lie, as its routers say.
async fn of_cluster(
    client: &Client,
    wanted: Option<PipelineId>,
    (namespace, lives): (Option<String>, &Lives),
    passed: &PassedOver,
) -> Result<Vec<Place>> {
    let only = wanted.is_some();
    let ids = match wanted {
        Some(id) => vec![id],
        None => client.pipelines().await?.iter().map(|pipeline| pipeline.id()).collect(),
    };
    let mut places = Vec::new();
    for id in ids {
        let lies = match Lies::of(client, &id).await {
            Err(e) if !only && e.kind() != Kind::Unavailable => {
                talk(format_args!("warning: {id} is left out: {e}"));
                continue;
            }
            lies => lies?,
        };
        let reader = passed.watch(DeadLetterReader::open_existing(lies.place()?)?);
        let (namespace, lives, own) = (namespace.clone(), lives.clone(), Some(lies.own()));
        places.push(Place { pipeline: Some(id), namespace, lives, reader, own });
    }
    Ok(places)
}

/// Where a cluster keeps what belongs to a pipeline.
#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Lies {
    /// The object store.
    pub store: String,
    /// The dead letters.
    pub dead_letters: String,
    /// Manifest of the newest committed epoch.
    pub committed: Option<ManifestRef>,
    /// The last epoch before the pipeline began anew.
    pub forgotten: Option<u64>,
    /// Id of the pipeline's life; routers of the first release do not say it.
    #[serde(default)]
    pub life: Option<String>,
    /// The folder from which the cluster takes relative paths; routers of the first release do not say it.
    #[serde(default)]
    pub folder: Option<std::path::PathBuf>,
    /// The plan.
    #[serde(default)]
    pub plan: serde_json::Value,
}

impl Lies {
    /// The dead letters with the settings by which the plan reaches them, apart from its keys: they may be secrets of the cluster, and whoever
    /// reads has keys of their own.
    ///
    /// # Errors
    /// `settings-invalid` for settings that are none of an object store.
    pub fn place(&self) -> Result<conveyor_store::Place> {
        let said = &self.plan["dlq"]["store"];
        let options =
            if said.is_null() { StoreOptions::default() } else { StoreOptions::of(said)?.without_keys() };
        Ok(conveyor_store::Place { location: self.dead_letters.clone(), options })
    }

    /// The dead letters that are the pipeline's own. Sidecars of the first release name no life in theirs.
    pub fn own(&self) -> Vec<Era> {
        let life = Life { id: self.life.clone().unwrap_or_default(), began: Incarnation(u64::MAX) };
        Era::own(&life, Epoch(self.forgotten.unwrap_or(0)))
    }

    /// As the routers say.
    ///
    /// # Errors
    /// `unknown-pipeline`, or if no router answers.
    pub async fn of(client: &Client, id: &PipelineId) -> Result<Self> {
        serde_json::from_value(client.plan(id).await?.json).map_err(|e| {
            Error::runtime("answer-strange", "the cluster does not say where its objects lie").because(e)
        })
    }
}

/// A compiled `--where`.
pub struct Condition(Option<Expr>);

impl Condition {
    /// Compiles the condition; without one, every dead letter is picked.
    ///
    /// # Errors
    /// If it is no boolean SQL over the columns of dead letters.
    pub fn new(sql: Option<&str>) -> Result<Self> {
        let compile = |sql: &str| {
            Expr::compile_boolean(sql, &schema::schema()).map_err(|e| {
                let columns: Vec<_> = schema::schema().fields().iter().map(|f| f.name().clone()).collect();
                let help = e.help.unwrap_or_else(|| format!("columns: {}", columns.join(", ")));
                Error::bad_input(e.code, format!("--where: {}", e.message)).help(help)
            })
        };
        sql.map(compile).transpose().map(Condition)
    }

    /// Whether every row is picked.
    pub fn is_everything(&self) -> bool {
        self.0.is_none()
    }

    /// For each row, whether it is picked. A row for which the condition is null or fails is not.
    pub fn mask(&self, letters: &RecordBatch) -> BooleanArray {
        match &self.0 {
            None => BooleanArray::from(vec![true; letters.num_rows()]),
            Some(expr) => {
                let values = expr.evaluate(letters).values;
                values.as_boolean().iter().map(|v| Some(v == Some(true))).collect()
            }
        }
    }

    /// The picked rows.
    ///
    /// # Errors
    /// Never for a batch of dead letters.
    pub fn pick(&self, letters: &RecordBatch) -> Result<RecordBatch> {
        filtered(letters, &self.mask(letters))
    }
}

/// Rows of a batch where the mask is true.
///
/// # Errors
/// If the mask has another length.
pub fn filtered(letters: &RecordBatch, mask: &BooleanArray) -> Result<RecordBatch> {
    debug_assert_eq!(mask.len(), letters.num_rows());
    filter_record_batch(letters, mask)
        .map_err(|e| Error::runtime("filter-letters", "dead letters cannot be picked").because(e))
}
