//! `dlq replay`: sends dead letters through the failed step again, into the same sinks, each at most once.
//!
//! This file picks the letters and says where they re-enter; `work` runs a replay of them.

mod work;

use std::collections::btree_map::Entry as Place;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::array::{Array, AsArray, BooleanArray, RecordBatch};
use arrow::datatypes::{Int64Type, SchemaRef};
use conveyor_engine::SystemClock;
use conveyor_model::connector::Registry;
use conveyor_model::manifest::ManifestRef;
use conveyor_model::plan::Plan;
use conveyor_model::{Clock, Epoch, Error, Life, PipelineId, Result};
use conveyor_router::folders::relative_outputs;
use conveyor_router::targets::Targets;
use conveyor_store::DeadLetterReader;
use conveyor_store::dlq::{DeadLetterFile, Era, LetterKey, retype, schema};

use crate::args::{ClusterArgs, DataDir, Files, Global, Lives};
use crate::cluster::Client;
use crate::letters::{Condition, Lies, all_eras, cluster_of, filtered, of_pipeline};
use crate::manifests::{self, Failure};
use crate::node::Node;
use crate::output::talk;
use crate::replay::corrections::Corrections;
use crate::replay::letters_file::Writer;
use crate::replay::plan::Entry;
use crate::replay::source::{CONNECTOR, DeadLetterSource};

/// What to do about a replay that was broken off.
const FINISH: &str = "`dlq replay` finishes it on the machine and with the data directory where it was begun";

/// Letters that re-enter together: same step, and all typed or all raw.
type Groups = BTreeMap<(String, bool), Group>;

/// Picked letters, which are in a file and not in memory.
#[derive(Default)]
struct Group {
    rows: usize,
    /// How many rows have which columns; none of those that never were typed.
    columns: Vec<(SchemaRef, usize)>,
    /// The replay that they are for, and its file; none in a dry run.
    replay: Option<(PipelineId, Writer)>,
}

impl Group {
    /// Notes picked letters, all of which have one schema.
    fn add(&mut self, letters: &RecordBatch) -> Result<()> {
        self.rows += letters.num_rows();
        if let Some(row) = retype(&letters.slice(0, 1))? {
            match self.columns.iter_mut().find(|(schema, _)| *schema == row.schema()) {
                Some((_, rows)) => *rows += letters.num_rows(),
                None => self.columns.push((row.schema(), letters.num_rows())),
            }
        }
        match &mut self.replay {
            Some((_, file)) => file.write(letters),
            None => Ok(()),
        }
    }
}

/// Which dead letters are to be replayed.
pub(super) struct LetterChoice<'a> {
    /// A condition in SQL.
    pub(super) filter: Option<&'a str>,
    /// Those of other lives than the pipeline's own.
    pub(super) life: Option<&'a Lives>,
    /// Only these, as they were corrected.
    pub(super) corrections: Option<Corrections>,
    /// Only says what would be done.
    pub(super) dry_run: bool,
}

impl LetterChoice<'_> {
    /// Whether a letter is meant, as far as that hangs on which one it is.
    fn names(&self, letter: &LetterKey) -> bool {
        self.corrections.as_ref().is_none_or(|all| all.has(letter))
    }

    /// Letters as they are to be replayed.
    fn corrected(&self, letters: RecordBatch) -> Result<RecordBatch> {
        self.corrections.as_ref().map_or(Ok(letters.clone()), |all| all.apply(&letters))
    }
}

/// Replays.
pub(super) async fn run(
    global: &Global,
    files: &Files,
    (data, cluster): (&DataDir, &ClusterArgs),
    wanted: &LetterChoice<'_>,
    registry: &Registry,
) -> Result<(), Failure> {
    let loaded = manifests::load_on(files, registry, true, Node::continued(data, registry).await).await?;
    let mut registry = registry.clone();
    registry.sources.insert(CONNECTOR, Arc::new(DeadLetterSource::new(registry.clone())));
    let condition = Condition::new(wanted.filter)?;
    if let Some(target) = cluster_of(cluster, data)? {
        let client = Client::new(&target)?;
        for compiled in &loaded.compiled {
            let plan = &compiled.plan;
            beside_a_cluster(global, &client, data, (plan, &registry), (&condition, wanted))
                .await
                .map_err(|e| e.in_pipeline(&plan.pipeline))?;
        }
        return Ok(());
    }
    let node = match wanted.dry_run {
        true => Node::view(data).await?.ok_or_else(|| nothing_to_replay(data))?,
        false => Node::open(data).await.map_err(beside_a_run)?,
    };
    for compiled in &loaded.compiled {
        let plan = &compiled.plan;
        let (state, _) = node.current(&plan.pipeline).await?;
        if state.committed.is_some() && !wanted.dry_run {
            let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
            let targets = Targets { registry: &registry, clock: &clock };
            targets.take_replay(plan, &state).await.map_err(|e| e.in_pipeline(&plan.pipeline))?;
        }
        let own = Era::own(&Life::from(&state), state.forgotten.unwrap_or(Epoch(0)));
        let committed = Newest::Stays(state.committed.map(|c| c.manifest));
        let replay = Replay { global, node: &node, data, plan, registry: &registry, committed, own };
        replay.run(&condition, wanted).await.map_err(|e| e.in_pipeline(&compiled.plan.pipeline))?;
    }
    Ok(())
}

/// Replays dead letters of a cluster's pipeline here, beside it, into the same sinks: a log of the replay's own under the data
/// directory, everything else where the cluster has it.
async fn beside_a_cluster(
    global: &Global,
    client: &Client,
    data: &DataDir,
    (plan, registry): (&Plan, &Registry),
    (condition, wanted): (&Condition, &LetterChoice<'_>),
) -> Result<()> {
    let lies = Lies::of(client, &plan.pipeline).await?;
    check_folder(&lies, plan, registry)?;
    let name = client.cluster().await?.value.cluster;
    let folder: String = name.chars().map(|c| if c.is_alphanumeric() { c } else { '_' }).collect();
    let own = lies.own();
    let data = DataDir {
        data_dir: data.data_dir.join(format!("replays-{folder}")),
        store: Some(lies.store),
        store_settings: data.store_settings.clone(),
        flags: data.flags.clone(),
    };
    let node = Node::open(&data).await.map_err(beside_a_run)?;
    let committed = Newest::Of(client);
    let replay = Replay { global, node: &node, data: &data, plan, registry, committed, own };
    replay.run(condition, wanted).await
}

/// In another folder than the cluster's, rows would go to a second target and still count as replayed.
fn check_folder(lies: &Lies, plan: &Plan, registry: &Registry) -> Result<()> {
    let here = std::env::current_dir().ok();
    let Some(there) = lies.folder.as_ref().filter(|there| Some(*there) != here.as_ref()) else {
        return Ok(());
    };
    let Some(path) = relative_outputs(plan, registry).into_iter().next() else { return Ok(()) };
    let why = format!("`{path}` is relative, and the cluster takes it from {}", there.display());
    Err(Error::bad_input("replay-folder", why)
        .help("nothing was replayed: run the command in that folder, or give it a manifest with whole paths"))
}

fn nothing_to_replay(data: &DataDir) -> Error {
    Error::bad_input("no-data-dir", "there is no data directory with a log")
        .in_split(data.data_dir.display())
        .help("give the run's with --data-dir")
}

/// A replay runs sinks and commits epochs, which one process at a time may do.
fn beside_a_run(error: Error) -> Error {
    match error.code() {
        "data-dir-locked" => {
            Error::new(error.kind(), "data-dir-locked", "a replay cannot run while another process uses its data directory")
                .because(error.message().to_owned())
                .in_split(error.place().split.clone().unwrap_or_default())
                .help("wait if it is another replay; else drain that run (Ctrl-C or SIGTERM), replay, and start it again: it goes on where it was; `--dry-run` works meanwhile")
        }
        _ => error,
    }
}

/// A pipeline's newest committed epoch.
enum Newest<'a> {
    /// Nothing runs meanwhile.
    Stays(Option<ManifestRef>),
    /// The cluster goes on, and deletes the manifests of old epochs.
    Of(&'a Client),
}

struct Replay<'a> {
    global: &'a Global,
    node: &'a Node,
    data: &'a DataDir,
    plan: &'a Plan,
    registry: &'a Registry,
    committed: Newest<'a>,
    /// The dead letters that are the pipeline's own. What had failed before it began anew has failed again, or is in the output.
    own: Vec<Era>,
}

impl Replay<'_> {
    async fn run(&self, condition: &Condition, wanted: &LetterChoice<'_>) -> Result<()> {
        let reader = DeadLetterReader::open_existing(Node::dlq_place(self.data, self.plan)?)?;
        // One that cannot be ended is told at last, and holds up no other.
        let stuck = if wanted.dry_run { None } else { self.end_earlier(&reader).await? };
        let mut found = 0;
        for era in self.eras(&reader, wanted.life).await? {
            for ((operator, raw), group) in self.select(&reader, &era, condition, wanted).await? {
                let rows = group.rows;
                found += rows;
                let entry = Entry::find(self.plan, &operator, raw)?;
                self.check_columns(&entry, &operator, &group)?;
                let verb = if wanted.dry_run { "would re-enter" } else { "re-enter" };
                talk(format_args!("{}: {rows} dead letters {verb} at {operator}", self.plan.pipeline));
                if let Some((id, file)) = group.replay {
                    self.register(&entry, &id, file).await?;
                    self.finish(&reader, &id, &era).await?;
                }
            }
        }
        if found == 0 {
            talk(format_args!("{}: no dead letter to replay", self.plan.pipeline));
        }
        if let Some(more) =
            wanted.corrections.as_ref().map(|all| all.count().saturating_sub(found)).filter(|n| *n > 0)
        {
            talk(format_args!(
                "{}: {more} of the corrected letters are not open: they were replayed before, or belong to others",
                self.plan.pipeline
            ));
        }
        stuck.map_or(Ok(()), Err)
    }

    /// The eras whose letters are meant: the pipeline's own, unless others are asked for.
    async fn eras(&self, reader: &DeadLetterReader, wanted: Option<&Lives>) -> Result<Vec<Era>> {
        let of = &self.plan.pipeline;
        let all = all_eras(reader, of, &self.own).await?;
        let names = |eras: &[&Era]| {
            let names = eras.iter().map(|era| if era.life.is_empty() { "none" } else { &era.life });
            names.collect::<Vec<_>>().join(", ")
        };
        let Some(wanted) = wanted else {
            let files = reader.files(Some(of)).await?;
            let ours =
                |f: &&DeadLetterFile| self.own.iter().any(|o| o.life == f.life && f.incarnation < o.before);
            let others: BTreeSet<_> = files.iter().filter(|f| !ours(f)).map(|f| f.life.as_str()).collect();
            let others: Vec<&Era> = all.iter().filter(|era| others.contains(era.life.as_str())).collect();
            if !others.is_empty() {
                talk(format_args!(
                    "{of}: dead letters that another log has written are left alone; `--life ID` takes them: {}",
                    names(&others)
                ));
            }
            return Ok(self.own.clone());
        };
        let meant: Vec<Era> = all.iter().filter(|era| wanted.mean(&era.life)).cloned().collect();
        if meant.is_empty() && !all.is_empty() {
            let there = names(&all.iter().collect::<Vec<_>>());
            return Err(Error::bad_input("unknown-life", "no dead letter of the pipeline is of this life")
                .help(format!("there are letters of: {there}")));
        }
        Ok(meant)
    }

    /// Dead letters of an era that the condition picks and that have failed since their last replay, by step.
    async fn select(
        &self,
        reader: &DeadLetterReader,
        era: &Era,
        condition: &Condition,
        wanted: &LetterChoice<'_>,
    ) -> Result<Groups> {
        let of = &self.plan.pipeline;
        // In this order: a replay that ends meanwhile is in one of the two.
        let claimed = reader.claimed(of, "", era).await?;
        let replayed = reader.replayed(of, era).await?;
        let limit = i64::from(self.plan.dlq.max_retries);
        let (mut groups, mut taken, mut spent) = (Groups::new(), BTreeSet::new(), 0);
        let mut files = reader.files(None).await?;
        files.retain(|file| of_pipeline(&file.pipeline, of));
        if files.iter().any(|f| f.pipeline == *of && f.life == era.life && f.epoch <= era.since) {
            talk(format_args!(
                "{of}: dead letters from before the last reset are left alone, because their rows were read again since"
            ));
        }
        files.retain(|file| replayed.is_about(file, of, era));
        for file in files {
            for batch in reader.read(&file).await? {
                let attempts =
                    batch.column_by_name(schema::ATTEMPTS).and_then(|c| c.as_primitive_opt::<Int64Type>());
                let Some(attempts) = attempts else {
                    return Err(Error::runtime("dead-letter-column", "dead letters without `attempts`")
                        .in_split(&file.key));
                };
                let ids = LetterKey::of(&batch)?;
                let mut open = |row: usize| -> Result<bool> {
                    let tried = attempts.value(row);
                    if !wanted.names(&ids[row]) || !replayed.is_open(&ids[row], tried)? {
                        return Ok(false);
                    }
                    // Whoever has corrected a letter wants it to be tried again.
                    if tried > limit && wanted.corrections.is_none() {
                        spent += 1;
                        return Ok(false);
                    }
                    let by = claimed.by(&ids[row])?;
                    taken.extend(by);
                    Ok(by.is_none())
                };
                let picks = condition.mask(&batch);
                let mask =
                    picks.values().iter().enumerate().map(|(row, picked)| Ok(Some(picked && open(row)?)));
                let mask = mask.collect::<Result<BooleanArray>>()?;
                let picked = filtered(&batch, &mask)?;
                if picked.num_rows() > 0 {
                    let raw = picked.column_by_name(schema::ROW_JSON).is_none_or(|c| c.is_null(0));
                    let group = match groups.entry((file.operator.clone(), raw)) {
                        Place::Occupied(known) => known.into_mut(),
                        Place::Vacant(new) => {
                            let replay = if wanted.dry_run { None } else { Some(self.begin(era)?) };
                            new.insert(Group { replay, ..Group::default() })
                        }
                    };
                    group.add(&wanted.corrected(picked)?)?;
                }
            }
        }
        self.tell_left(spent, &taken);
        Ok(groups)
    }

    /// Says which letters are not replayed: `spent` have failed too often, others are `taken` by these replays.
    fn tell_left(&self, spent: u64, taken: &BTreeSet<&str>) {
        let (of, limit) = (&self.plan.pipeline, self.plan.dlq.max_retries);
        if spent > 0 {
            talk(format_args!(
                "{of}: {spent} dead letters are left alone, because they have failed more than `dlq.maxRetries` ({limit}) times: correct them and \
                 replay them with `--from`, or raise it"
            ));
        }
        for replay in taken {
            talk(format_args!(
                "{of}: the dead letters of {replay} are left to it; if it was broken off, {FINISH}"
            ));
        }
    }

    /// Refuses letters that lack a column which their step's rows have today: columns that nothing needed were not read when
    /// these rows failed, and null in their place would be wrong data.
    fn check_columns(&self, entry: &Entry, operator: &str, letters: &Group) -> Result<()> {
        let (mut lacking, mut few, all) = (BTreeSet::new(), 0, letters.rows);
        for (schema, rows) in &letters.columns {
            let names = entry.lacking(schema);
            few += if names.is_empty() { 0 } else { *rows };
            lacking.extend(names);
        }
        if lacking.is_empty() {
            return Ok(());
        }
        let names: Vec<_> = lacking.iter().map(|name| format!("`{name}`")).collect();
        let mut help = "replay under a manifest that needs none of them from this step on, or read the source again. A row \
                        that fails is kept with the columns that the pipeline had read and not dropped before that step: \
                        `dlq: {wholeRows: true}` reads all of them from the next run on"
            .to_owned();
        if self.plan.dlq.whole_rows {
            help.push_str(
                "; it also asks for all of them here, so leave it out for this replay if nothing uses them",
            );
        }
        let message = format!(
            "the step `{operator}` takes the columns {} today, which {few} of its {all} dead letters do not hold",
            names.join(", ")
        );
        Err(Error::bad_input("replay-columns", message).help(help))
    }
}
