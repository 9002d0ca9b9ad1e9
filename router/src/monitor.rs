//! Turns the counters that a pipeline's members report into rates, a bottleneck and a short history. Pure.
//!
//! A rate is the difference of two reports of one member and one incarnation, over the time between them on that member's clock.
//! Restarts, late heartbeats and clock differences therefore cannot distort it. It is unknown until every member has one.

mod bottleneck;
mod history;
mod rates;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use conveyor_api::activity::{Backlog, Figures, LinkActivity, Sample, StageActivity};
use conveyor_model::facts::message::Remark;
use conveyor_model::plan::Plan;
use conveyor_proto::v1;
use serde::{Deserialize, Serialize};

/// Time between samples.
pub(crate) const INTERVAL: Duration = Duration::from_secs(2);
/// Intervals that a rate is averaged over.
const WINDOW: usize = 3;
/// Samples in the history: five minutes.
const HISTORY: usize = 150;
/// Samples in a list of pipelines: one minute.
const RECENT: usize = 30;

/// Samples over which a backlog must grow for the pipeline to count as falling behind: half a minute.
const GROWING: usize = 15;

/// The newest report of each member, by sidecar.
pub(crate) type Reports = BTreeMap<String, v1::MemberMetrics>;

/// What is known of a pipeline's tasks.
pub(crate) enum Tasks<'a> {
    /// None is meant to run.
    Stopped,
    /// They are starting, or have not been heard from.
    Unknown,
    /// They run this plan, in this many members.
    Running { plan: &'a Plan, members: usize, reports: &'a Reports },
}

/// The measurements of one pipeline, as routers exchange them.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Measured {
    pub(crate) figures: Figures,
    pub(crate) stages: Vec<StageActivity>,
    pub(crate) links: Vec<LinkActivity>,
    pub(crate) samples: Vec<Sample>,
}

/// The recent reports and samples of one pipeline.
#[derive(Debug, Default)]
pub(crate) struct Monitor {
    /// The reports of the last [`WINDOW`] samples, oldest first.
    window: VecDeque<Reports>,
    pub(crate) history: history::History,
    /// The backlog of the last [`GROWING`] samples, oldest first.
    backlogs: VecDeque<Backlog>,
    newest: Measured,
}

impl Monitor {
    /// Takes a sample. To be called once in each [`INTERVAL`].
    pub(crate) fn sample(&mut self, at_us: i64, tasks: Tasks<'_>) {
        self.newest = Measured::default();
        match tasks {
            Tasks::Running { plan, members, reports } if reports.len() == members => {
                self.newest = rates::measure(plan, reports, &self.window);
                self.newest.figures.bottleneck = bottleneck::find(plan, &self.newest);
                push(&mut self.window, reports.clone(), WINDOW);
            }
            Tasks::Running { .. } | Tasks::Unknown => self.window.clear(),
            Tasks::Stopped => {
                self.window.clear();
                let figures = &mut self.newest.figures;
                [figures.rows_in_per_second, figures.rows_out_per_second, figures.errors_per_second] =
                    [Some(0.0); 3];
            }
        }
        push(&mut self.backlogs, self.newest.figures.backlog.unwrap_or_default(), GROWING);
        if let Some(bottleneck) = &mut self.newest.figures.bottleneck
            && is_growing(&self.backlogs)
        {
            bottleneck.reason.push_str(&format!("; {}", Remark::FallingBehind));
        }
        let Figures { rows_in_per_second, rows_out_per_second, errors_per_second, latency_seconds, .. } =
            self.newest.figures;
        let sample =
            Sample { at_us, rows_in_per_second, rows_out_per_second, errors_per_second, latency_seconds };
        self.history.add(sample, self.newest.figures.backlog.unwrap_or_default());
    }

    /// The newest figures; with `detail` also the stages, the links and the history.
    pub(crate) fn measured(&self, detail: bool) -> Measured {
        let recent = self.history.samples().skip(self.history.samples().len().saturating_sub(RECENT));
        let recent_rates = recent.map(|sample| sample.rows_in_per_second).collect();
        let figures = Figures { recent_rates, ..self.newest.figures.clone() };
        if detail {
            Measured { figures, samples: self.history.samples().collect(), ..self.newest.clone() }
        } else {
            Measured { figures, ..Measured::default() }
        }
    }
}

/// Whether the lowest backlog has risen from each third of the samples to the next. One burst does not do that.
fn is_growing(backlogs: &VecDeque<Backlog>) -> bool {
    let grows = |unit: fn(&Backlog) -> Option<u64>| {
        let sizes: Vec<u64> = backlogs.iter().filter_map(unit).collect();
        sizes.len() == GROWING
            && sizes.chunks(GROWING / 3).map(|third| third.iter().min()).is_sorted_by(|a, b| a < b)
    };
    grows(|b| b.records) || grows(|b| b.bytes) || grows(|b| b.files)
}

fn push<T>(ring: &mut VecDeque<T>, item: T, capacity: usize) {
    if ring.len() == capacity {
        ring.pop_front();
    }
    ring.push_back(item);
}
