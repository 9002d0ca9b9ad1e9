//! Checks that restored pipelines can resume: their objects exist, and no target is ahead of the backup.

use std::time::Duration;

use conveyor_model::log::{PipelineState, RESTORED_AHEAD};
use conveyor_model::manifest::Manifests as _;
use conveyor_model::{Error, Incarnation, PipelineId, Result};
use futures::{StreamExt as _, stream};
use tokio::time::timeout;

use super::dry_run::DryRunEntry;
use super::intent::Entry;
use super::newest;
use crate::codes;
use crate::control::Control;
use crate::control::backup::damaged;
use crate::control::ledgers::Ahead;

/// Pipelines whose targets are asked at the same time.
const AT_ONCE: usize = 32;
/// Longest time that the objects and targets of one pipeline may take.
const ONE_WITHIN: Duration = Duration::from_secs(60);

impl Control {
    /// Checks that each pipeline can resume and returns what to restore. Reports all targets that are ahead
    /// at once, so that the user can exclude them.
    pub(super) async fn check_all(&self, all: Vec<DryRunEntry>, checked: impl Fn()) -> Result<Vec<Entry>> {
        let check = |one: DryRunEntry| {
            let control = self.clone();
            async move {
                let id = one.entry.id();
                let done = timeout(ONE_WITHIN, control.check_one(one)).await;
                let done = done.unwrap_or_else(|_| Err(timed_out()));
                done.map_err(|e| (id.clone(), e.in_pipeline(id)))
            }
        };
        let mut answers = stream::iter(all.into_iter().map(check)).buffered(AT_ONCE);
        let (mut entries, mut ahead, mut first) = (Vec::new(), Vec::new(), None);
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(entry) => entries.push(entry),
                Err((id, error)) if error.code() == codes::LEDGER_AHEAD => {
                    ahead.push(id.to_string());
                    first.get_or_insert(error);
                }
                Err((_, error)) => return Err(error),
            }
            checked();
        }
        let Some(error) = first else { return Ok(entries) };
        let help = error.help_text().unwrap_or_default();
        let help = format!("{help}. To restore the others, leave out what is ahead: {}", ahead.join(", "));
        Err(error.help(help))
    }

    async fn check_one(&self, DryRunEntry { mut entry, mut after }: DryRunEntry) -> Result<Entry> {
        let id = entry.id();
        if after.plan.is_none() {
            // A damaged pipeline that is left out must not block the others. Its next start checks the store again.
            if let Ok(Some(holder)) = self.0.store.holder(&id).await {
                newest::count_on(&mut entry.state, &holder);
            }
            return Ok(entry);
        }
        if after.life.is_empty() {
            self.find_life(&id, &mut entry.state, &mut after).await?;
        }
        // Any start of this life is superseded, also one that followed an earlier restore.
        let holder = self.0.store.holder(&id).await?.filter(|holder| holder.life == after.life);
        if holder.is_none() {
            conveyor_epoch::check_holder(self.0.store.as_ref(), &id, &after).await?;
        }
        if newest::bring_up(&self.0.store, &id, &mut after).await? {
            newest::bring_up(&self.0.store, &id, &mut entry.state).await?;
        }
        if let Some(holder) = holder {
            newest::count_on(&mut entry.state, &holder);
            newest::count_on(&mut after, &holder);
        }
        self.check_resumable(&id, &after).await?;
        Ok(entry)
    }

    /// Adopts the life id from the store, for backups that predate life ids or were written by an older
    /// version.
    async fn find_life(
        &self,
        id: &PipelineId,
        saved: &mut PipelineState,
        after: &mut PipelineState,
    ) -> Result<()> {
        let Some(holder) = self.0.store.holder(id).await? else { return Ok(()) };
        let ahead = saved.incarnation.0.saturating_add(RESTORED_AHEAD);
        // Data without a life id was written before the restore.
        (saved.life, saved.life_began) = (holder.life, Incarnation(ahead.saturating_add(1)));
        (after.life, after.life_began) = (saved.life.clone(), saved.life_began);
        Ok(())
    }

    /// Checks that the pipeline's objects exist and are intact, and that no target is ahead of it.
    async fn check_resumable(&self, id: &PipelineId, state: &PipelineState) -> Result<()> {
        let Some(plan) = self.current_plan(state).await? else { return Ok(()) };
        if plan.pipeline != *id {
            return Err(damaged("it names another pipeline's plan"));
        }
        // Check ledgers first: later commits cause a manifest to be cleaned up, and are then the real reason.
        if let Some(Ahead { sink, epoch, place, .. }) = self.ahead(&plan, state).await? {
            let newest = state.newest_published().map_or("none".to_owned(), |e| e.to_string());
            let why = format!(
                "the target's ledger is at epoch {epoch}, but the backup and the store are at {newest}"
            );
            let error = Error::fenced(codes::LEDGER_AHEAD, why).at(sink).help(
                "rows would be written twice: the store is older than the target, so restore a newer copy of it; \
                 or move the target away together with its ledger",
            );
            return Err(match place {
                Some(place) => error.in_split(place),
                None => error,
            });
        }
        if let Some(committed) = &state.committed {
            self.0.store.read(id, &committed.manifest).await?;
        }
        Ok(())
    }
}

fn timed_out() -> Error {
    let why = format!("its plan, its last epoch and its targets were not read within {ONE_WITHIN:?}");
    Error::unavailable(codes::TARGET_SILENT, why)
        .help("nothing was restored; check that they are reachable, or leave the pipeline out with --except")
}
