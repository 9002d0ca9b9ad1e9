//! Runs a replay, as a separate job pipeline in the log with its dead letters in a file.
//!
//! The steps: write the file, register the plan, claim the dead letters so that no other replay takes them,
//! run to the last epoch, record them as replayed, delete the plan. The next call recovers from a failure or
//! crash: committed rows are published and count as replayed. The rest are released, and selected again under
//! the then current manifest, since the original one may be the cause of the failure.

use std::path::PathBuf;
use std::sync::Arc;

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::Int64Type;
use conveyor_engine::operators::codes::LATE;
use conveyor_engine::{EngineComponents, Metrics, Shutdown, Summary};
use conveyor_model::connector::Registry;
use conveyor_model::dead_letter::REPLAY;
use conveyor_model::facts::StateKey;
use conveyor_model::log::{Command, Committed, Outcome};
use conveyor_model::manifest::{Manifest, ManifestRef, Manifests};
use conveyor_model::plan::{NodeInput, Plan};
use conveyor_model::rebuild::can_take_back;
use conveyor_model::runs::is_stateless;
use conveyor_model::state::{ReplayState, StateRef};
use conveyor_model::{Error, PipelineId, Result};
use conveyor_store::DeadLetterReader;
use conveyor_store::dlq::{Era, LetterKey, schema};
use tokio_util::sync::CancellationToken;

use super::dry_run::Scratch;
use super::part::Part;
use super::seed::Seed;
use super::{Checkpoint, LOCAL_DIGITS, Replay, SERVED_DIGITS, how_to_finish};
use crate::codes;
use crate::letters::{ClusterStorage, of_pipeline};
use crate::replay::inbox_sink::Inboxes;
use crate::replay::into_state::is_inbox;
use crate::replay::letters_file::{self, Writer};
use crate::replay::source::{self, CONNECTOR, DeadLetterSource};

impl Replay<'_> {
    /// Creates a unique replay name, and the file for its dead letters.
    pub(super) fn begin(&self, era: &Era, is_dry_run: bool) -> Result<Part> {
        let of = &self.plan.pipeline;
        let unique = uuid::Uuid::new_v4().simple().to_string();
        let digits = if self.node.served.is_some() { SERVED_DIGITS } else { LOCAL_DIGITS };
        let id = PipelineId::new(&of.namespace, format!("{}{REPLAY}{}", of.name, &unique[..digits]));
        let scratch = is_dry_run.then(|| Scratch::new(self.node)).transpose()?;
        let file = Writer::create(&scratch.as_ref().map_or_else(|| self.file(&id), Scratch::letters), era)?;
        Ok(Part { id, file, scratch, rows: 0 })
    }

    /// Runs a registered replay to its end. If it fails before any commit, its dead letters are unchanged.
    /// Returns the number of rows for closed windows.
    pub(super) async fn finish(&self, reader: &DeadLetterReader, id: &PipelineId, era: &Era) -> Result<u64> {
        let error = match self.work(reader, id, era, None).await {
            Ok(late) => return Ok(late),
            Err(error) => error,
        };
        if self.node.current(id).await.is_ok_and(|(state, _)| state.committed.is_none())
            && let Err(left) = self.abort(reader, id).await
        {
            tracing::warn!(
                "a failed replay keeps its claim on its dead letters until the next replay: {left}"
            );
        }
        Err(error)
    }

    /// Ends this pipeline's replays that an earlier process started. All are tried before an error is
    /// returned; a stuck replay keeps its dead letters, and the others release theirs.
    pub(super) async fn recover_interrupted(&self, reader: &DeadLetterReader) -> Result<Option<Error>> {
        let mut stuck = None;
        for (id, state) in self.node.log.list().await? {
            if state.plan.is_none() || id == self.plan.pipeline || !of_pipeline(&id, &self.plan.pipeline) {
                continue;
            }
            let ended = match &state.committed {
                None => {
                    self.observer.notice(format_args!(
                        "{id}: rolled back a replay that was interrupted before it committed anything"
                    ));
                    self.abort(reader, &id).await
                }
                Some(committed) => self.finish_committed(reader, &id, committed).await,
            };
            if let Err(error) = ended.map_err(|e| e.in_pipeline(&id)) {
                self.observer.recovery_failed(&error);
                stuck.get_or_insert(error);
            }
        }
        Ok(stuck)
    }

    /// Ends a replay early, with the dead letters that it has committed.
    async fn finish_committed(
        &self,
        reader: &DeadLetterReader,
        id: &PipelineId,
        committed: &Committed,
    ) -> Result<()> {
        let path = self.file(id);
        let (reader, era) = if self.node.served.is_some() {
            // A claim is withdrawn only as the last step before this one.
            let Some(found) = self.find_claim(id).await? else { return self.forget(id).await };
            found
        } else {
            (reader.clone(), letters_file::era(&letters_file::open(&path)?))
        };
        let now = self.own.iter().find(|own| own.life == era.life);
        if now.is_some_and(|now| now.since != era.since) && reader.kept_sources(&era).is_none() {
            self.observer.notice(format_args!(
                "{id}: dropped a replay that was interrupted before the pipeline was reset: its rows have been \
                 read again since"
            ));
            return self.abort(&reader, id).await;
        }
        self.observer
            .notice(format_args!("{id}: finishing an interrupted replay with what it has committed"));
        let manifest = self.node.store.read(id, &committed.manifest).await?;
        if self.node.served.is_some() {
            // The file was on another machine. Nothing more is read, and the claim names its dead letters in the same order.
            Writer::create(&path, &era)?.finish()?;
            return self.work(&reader, id, &era, Some(source::delivered_letters(&manifest))).await.map(drop);
        }
        letters_file::keep(&path, source::delivered(&manifest))?;
        self.work(&reader, id, &era, None).await.map(drop)
    }

    /// The location and era of a replay's claim. The pipeline's `dlq.path` may have been edited since.
    async fn find_claim(&self, id: &PipelineId) -> Result<Option<(DeadLetterReader, Era)>> {
        let (_, plan) = self.node.current(id).await?;
        let reader = self.reader(plan.as_ref().unwrap_or(self.plan)).await?;
        let claims = reader.claims(&self.plan.pipeline).await?;
        Ok(claims.into_iter().find(|(name, _)| *name == id.name).map(|(_, era)| (reader, era)))
    }

    /// Runs a registered replay, records its dead letters, and deletes its plan. They are those of its file, or the first
    /// `claimed` of its claim.
    async fn work(
        &self,
        reader: &DeadLetterReader,
        id: &PipelineId,
        era: &Era,
        claimed: Option<usize>,
    ) -> Result<u64> {
        let (state, plan) = self.node.current(id).await?;
        let Some(mut plan) = plan else { return Ok(0) };
        self.relocate_letters(&mut plan)?;
        // A replay that has committed has already claimed its dead letters.
        if state.committed.is_none() {
            self.claim(reader, id, era).await?;
        }
        let mut tried = reader.replayed(&self.plan.pipeline, era).await?.times;
        for batch in self.letters(id)? {
            LetterKey::of(&batch?)?.into_iter().try_for_each(|id| tried.raise(id, |times| times + 1))?;
        }
        let mut components = self.node.components_of_replay(&plan, self.connectors(), tried, &era.life)?;
        // A replay that has committed reads no more rows.
        if state.committed.is_none() {
            self.seed(&plan, &mut components).await?;
        }
        let metrics = Arc::new(Metrics::new(&plan));
        let plan = Arc::new(plan);
        let ended = self.observer.started(id, metrics.clone());
        let served = self.node.served.as_ref();
        let (config, stop) =
            served.map(|served| (served.config.clone(), served.stop.clone())).unwrap_or_default();
        let shutdown = Shutdown { drain: CancellationToken::new(), stop };
        let end = conveyor_engine::run(
            plan.clone(),
            state.version,
            self.node.log.clone(),
            components,
            config,
            metrics,
            shutdown,
        )
        .await;
        ended.await;
        let end = end?;
        if !end.finished {
            return Err(Error::runtime(codes::REPLAY_UNFINISHED, "the replay stopped before it finished")
                .help("run it again to resume it"));
        }
        self.share_keys(&plan).await?;
        match claimed {
            Some(letters) => reader.record_claimed(&self.plan.pipeline, &id.name, era, letters).await?,
            None => reader.record_replayed(&self.plan.pipeline, &id.name, era, self.letters(id)?).await?,
        }
        let has_no_state = is_stateless(&plan) && !plan.nodes.iter().any(is_inbox);
        let can_be_undone = has_no_state && can_take_back(self.plan, self.registry);
        self.node.store.record_ended_replay(id, can_be_undone).await?;
        self.forget(id).await?;
        self.hand_over_to_rebuild(&plan, &end).await;
        self.observer.finished(&plan, &end);
        Ok(self.report_inboxes(&plan, &end))
    }

    /// Says when the rows in inboxes will count, and returns the number of those that were late.
    fn report_inboxes(&self, plan: &Plan, end: &Summary) -> u64 {
        let inboxes = || plan.nodes.iter().zip(&end.nodes).filter(|(node, _)| is_inbox(node));
        let when = match (&self.checkpoint, &self.node.served) {
            (Checkpoint::Fixed(_), None) => "at the next `conveyorctl run`",
            _ => "within seconds if the pipeline runs, and otherwise when it is resumed",
        };
        for (node, done) in inboxes().filter(|(_, done)| done.totals.rows_out > 0) {
            let (of, rows) = (&self.plan.pipeline, done.totals.rows_out);
            self.observer.awaits_run();
            self.observer
                .pipeline_notice(of, format_args!("{rows} rows enter the state of {} {when}", node.name));
        }
        inboxes().next().and(end.dead_letters_by_code.get(LATE).copied()).unwrap_or(0)
    }

    /// The connectors, with those of replays.
    pub(super) fn connectors(&self) -> Registry {
        let mut registry = self.registry.clone();
        registry.add_sink(Inboxes(self.node.store.clone()));
        registry.sources.insert(CONNECTOR, Arc::new(DeadLetterSource::new(self.registry.clone())));
        registry
    }

    /// A replay's dead letters, one batch in memory at a time.
    pub(super) fn letters(
        &self,
        id: &PipelineId,
    ) -> Result<impl Iterator<Item = Result<RecordBatch>> + use<>> {
        Ok(letters_file::open(&self.file(id))?.map(|batch| batch.map_err(letters_file::unreadable)))
    }

    /// The dead letters are in the data directory, which may have moved.
    pub(super) fn relocate_letters(&self, plan: &mut Plan) -> Result<()> {
        let file = self.file(&plan.pipeline).display().to_string();
        for node in &mut plan.nodes {
            if let NodeInput::Source(source) = &mut node.input
                && source.connector == CONNECTOR
            {
                source::set_file(&mut source.config, &file)?;
            }
        }
        Ok(())
    }

    /// Gives the replay's `dedupe` steps the keys of the pipeline's committed epoch.
    pub(super) async fn seed(&self, replay: &Plan, components: &mut EngineComponents) -> Result<()> {
        let steps = replay.nodes.iter().flat_map(|node| &node.steps);
        let steps: Vec<String> =
            steps.filter(|step| step.op.properties().seeds_replay).map(|step| step.id.clone()).collect();
        if steps.is_empty() {
            return Ok(());
        }
        let of = &self.plan.pipeline;
        if let (Checkpoint::Fixed(Some(manifest)), None) = (&self.checkpoint, &self.node.served) {
            components.seed = Some(Arc::new(self.node.store.read(of, manifest).await?));
            return Ok(());
        }
        let mut seed = Seed::new(components.state.clone(), &self.node.folder)?;
        while let Some(newest) = self.newest_checkpoint().await? {
            let manifest = match self.node.store.read(of, &newest).await {
                Err(error) if seed.may_be_superseded(&newest.key, &error) => continue,
                read => read?,
            };
            if seed.copy(steps.iter().flat_map(|step| state_of(&manifest, step)).collect()).await? {
                components.seed = Some(Arc::new(manifest));
                components.state = Arc::new(seed);
                break;
            }
        }
        Ok(())
    }

    /// Gives the pipeline and later replays the keys that a finished replay's `dedupe` steps have let through.
    async fn share_keys(&self, replay: &Plan) -> Result<()> {
        // Partial results of `--apart` must not keep the pipeline's own from passing.
        let steps = replay.nodes.iter().flat_map(|node| &node.steps).take_while(|step| !step.folds_rows());
        let steps: Vec<String> =
            steps.filter(|step| step.op.properties().seeds_replay).map(|step| step.id.clone()).collect();
        let committed = self.node.log.read(&replay.pipeline).await?.and_then(|state| state.committed);
        let Some(committed) = committed.filter(|_| !steps.is_empty()) else { return Ok(()) };
        let epoch = self.node.store.read(&replay.pipeline, &committed.manifest).await?;
        let state: ReplayState =
            steps.iter().map(|step| (StateKey::step(step), state_of(&epoch, step))).collect();
        self.node.store.add_replay_state(&self.plan.pipeline, state).await
    }

    /// The manifest of [`Self::newest_checkpoint`].
    pub(super) async fn newest_manifest(&self) -> Result<Option<Manifest>> {
        let mut missing = None;
        while let Some(newest) = self.newest_checkpoint().await? {
            match self.node.store.read(&self.plan.pipeline, &newest).await {
                Err(error) if error.code() == codes::OBJECT_MISSING && missing.as_ref() != Some(&newest) => {
                    missing = Some(newest)
                }
                read => return read.map(Some),
            }
        }
        Ok(None)
    }

    /// A recent committed epoch of a pipeline that may be running.
    async fn newest_checkpoint(&self) -> Result<Option<ManifestRef>> {
        let of = &self.plan.pipeline;
        match &self.checkpoint {
            Checkpoint::Latest(client) => Ok(ClusterStorage::of(client, of).await?.committed),
            Checkpoint::Fixed(None) => Ok(None),
            Checkpoint::Fixed(Some(known)) => {
                // The newest manifest may never be committed, but its parent is. Keys sort as epochs do.
                let parent = self.node.store.newest(of).await?.and_then(|(_, manifest)| manifest.parent);
                let later = parent.map(|(_, parent)| parent).filter(|parent| parent.key > known.key);
                Ok(later.or_else(|| Some(known.clone())))
            }
        }
    }

    /// Claims the dead letters. Two replays never take the same one: the second claimant sees the first.
    async fn claim(&self, reader: &DeadLetterReader, id: &PipelineId, era: &Era) -> Result<()> {
        let of = &self.plan.pipeline;
        reader.claim(of, &id.name, era, self.letters(id)?).await?;
        let others = reader.claimed(of, &id.name, era).await?;
        let replayed = reader.replayed(of, era).await?;
        let (mut open, mut rival) = (true, None);
        for batch in self.letters(id)? {
            let batch = batch?;
            let tried = batch[schema::ATTEMPTS].as_primitive::<Int64Type>().values().iter();
            for (id, tried) in LetterKey::of(&batch)?.iter().zip(tried) {
                rival = rival.or(others.by(id)?);
                open &= replayed.is_open(id, *tried)?;
            }
        }
        if open && rival.is_none() {
            return Ok(());
        }
        let why = "another replay has claimed some of these dead letters meanwhile; nothing was replayed";
        let finish =
            rival.map(|rival| format!(". If the other replay was interrupted, {}", how_to_finish(rival)));
        Err(Error::fenced(codes::REPLAY_OVERLAPS, why)
            .help(format!("replay again to process the rest{}", finish.unwrap_or_default())))
    }

    /// Undoes a replay that has had no lasting effect.
    async fn abort(&self, reader: &DeadLetterReader, id: &PipelineId) -> Result<()> {
        reader.withdraw(&self.plan.pipeline, &id.name).await?;
        self.forget(id).await
    }

    /// Removes the replay from the log and deletes its file of dead letters.
    async fn forget(&self, id: &PipelineId) -> Result<()> {
        let (state, _) = self.node.current(id).await?;
        let command =
            Command::DeletePipeline { pipeline: id.clone(), expect_version: state.version, published: false };
        match self.node.log.propose(command).await? {
            Outcome::Done => {}
            other => {
                let why = format!("the log refused to forget a replay: {other:?}");
                return Err(Error::runtime(codes::REPLAY_LOG, why));
            }
        }
        // Nothing reads this file again.
        if let Err(error) = std::fs::remove_file(self.file(id))
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!("the dead letters of a replay remain in {}: {error}", self.file(id).display());
        }
        Ok(())
    }

    pub(super) fn file(&self, id: &PipelineId) -> PathBuf {
        self.node.folder.join("replay").join(format!("{}.{}.arrow", id.namespace, id.name))
    }
}

/// The state objects of the step with this id.
fn state_of(manifest: &Manifest, step: &str) -> Vec<StateRef> {
    let all = manifest.tasks.iter().flat_map(|task| &task.ack.state);
    all.filter(|(key, _)| key.step_id() == Some(step)).map(|(_, object)| object.clone()).collect()
}
