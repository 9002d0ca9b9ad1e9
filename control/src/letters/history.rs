//! Finds the dead letters that an edit of `dlq.path` or a reset would otherwise hide.

use std::collections::{BTreeMap, BTreeSet};

use conveyor_model::connector::Registry;
use conveyor_model::plan::{NodeInput, Plan, SourcePlan};
use conveyor_model::{Epoch, Error, Kind, Result};
use conveyor_store::dlq::Era;
use conveyor_store::{DeadLetterReader, Store, StoreLocation};

use super::ClusterStorage;

/// The plans under which a pipeline's rows have failed, as its store has recorded them.
pub struct History<'a> {
    store: &'a Store,
    place: &'a StoreLocation,
    registry: &'a Registry,
    cluster: Option<&'a ClusterStorage>,
}

impl<'a> History<'a> {
    /// The history in `store`, which is at `place`.
    pub fn new(store: &'a Store, place: &'a StoreLocation, registry: &'a Registry) -> Self {
        Self { store, place, registry, cluster: None }
    }

    /// For a client of a cluster, which has another working directory and its own credentials.
    #[must_use]
    pub fn of_cluster(self, cluster: Option<&'a ClusterStorage>) -> Self {
        Self { cluster, ..self }
    }

    /// Extends a reader of the location of `current` with earlier locations, and with the dead letters from before
    /// the eras `own` whose rows were not read again.
    ///
    /// # Errors
    /// If the store or an earlier location cannot be read.
    pub async fn extend(
        &self,
        mut reader: DeadLetterReader,
        current: &Plan,
        own: &[Era],
    ) -> Result<DeadLetterReader> {
        let mut locations = BTreeSet::from([self.locate(current)?.location]);
        let mut kept = BTreeMap::<Epoch, BTreeSet<String>>::new();
        let mut kept_runs = BTreeSet::new();
        for era in own {
            kept_runs.extend(reader.kept_runs(&current.pipeline, &era.life).await?);
        }
        for failed in self.store.failed_under(&current.pipeline).await? {
            let sources = kept.entry(failed.since).or_default();
            let plan = match self.store.get_plan(&failed.plan).await {
                Err(error) if error.kind() == Kind::Corrupt => {
                    tracing::warn!(
                        "an earlier plan cannot be read, so its dead letters may not be listed: {error}"
                    );
                    continue;
                }
                plan => plan?,
            };
            let explain = |error: Error| {
                error.help(format!(
                    "an earlier plan kept dead letters there; if they are gone, delete {}",
                    failed.marker
                ))
            };
            let place = self.locate(&plan)?;
            if !locations.contains(&place.location)
                && reader.add_location(&place, &failed.writer).await.map_err(explain)?
            {
                locations.insert(place.location);
            }
            if failed.writer == current.pipeline {
                sources.extend(self.not_read_again(&plan, current, kept_runs.contains(&failed.since)));
            }
        }
        for era in own {
            let mut until = era.since;
            for (&since, sources) in kept.range(..era.since).rev() {
                if !sources.is_empty() {
                    reader
                        .keep_open(&current.pipeline, Era { since, ..era.clone() }, until, sources.clone())
                        .await?;
                }
                until = since;
            }
        }
        Ok(reader)
    }

    fn locate(&self, plan: &Plan) -> Result<StoreLocation> {
        let mut place = conveyor_store::dlq::place(self.place, plan)?;
        if let (Some(cluster), Some(path)) = (self.cluster, &plan.dlq.path) {
            place.options = place.options.without_keys();
            if let Some(folder) = cluster.folder.as_ref().filter(|_| !path.contains("://")) {
                place.location = folder.join(path).display().to_string();
            }
        }
        Ok(place)
    }

    /// The values of `source` in the dead letters of `plan` whose rows a reset does not bring back: sources that cannot
    /// be read again, and the steps that make new rows from theirs. In a run that `is_kept`, a rebuild has written partitions that
    /// later runs have left alone, so that holds for all sources.
    fn not_read_again(&self, plan: &Plan, current: &Plan, is_kept: bool) -> Vec<String> {
        let rereads = |source: &SourcePlan| {
            let connector = self.registry.sources.get(source.connector.as_str());
            connector.is_none_or(|connector| connector.is_rereadable(&source.config))
        };
        let rereads_now = |old: &SourcePlan| {
            current.nodes.iter().any(|node| {
                matches!(&node.input, NodeInput::Source(new) if new.name == old.name && new.connector == old.connector && rereads(new))
            })
        };
        let (mut names, mut reached) = (Vec::new(), BTreeSet::new());
        for node in &plan.nodes {
            match &node.input {
                NodeInput::Source(source) if is_kept || !rereads(source) && !rereads_now(source) => {
                    names.push(source.name.clone())
                }
                _ if plan.inputs(node.id).any(|edge| reached.contains(&edge.from)) => {}
                _ => continue,
            }
            reached.insert(node.id);
            names.extend(node.steps.iter().filter(|step| step.folds_rows()).map(|step| step.name.clone()));
        }
        names
    }
}
