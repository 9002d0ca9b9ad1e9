//! Gives the control layer of `run --dashboard` what a cluster gets from its sidecars.

use std::sync::Arc;

use async_trait::async_trait;
use conveyor_api::status::SidecarStatus;
use conveyor_compile::manifests::Selection;
use conveyor_control::RowService;
use conveyor_engine::{EpochSnapshot, SystemClock};
use conveyor_model::connector::Registry;
use conveyor_model::{Clock as _, Incarnation, PipelineId, Result};
use conveyor_router::standalone::{Host, MemberMetrics};
use conveyor_sidecar::heartbeat::{self, CpuMeter};
use parking_lot::Mutex;

use super::pipeline::{PipelineRun, Resources, Start};
use crate::args::DataDir;
use crate::machine::Machine;
use crate::node::Node;

/// This process.
pub(super) struct Process {
    pipelines: Arc<[PipelineRun]>,
    data: DataDir,
    registry: Registry,
    rows: RowService,
    clock: SystemClock,
    cpu: Mutex<CpuMeter>,
}

impl Process {
    pub(super) fn new(pipelines: Arc<[PipelineRun]>, data: DataDir, resources: &Resources<'_>) -> Self {
        let (registry, tapped) = (resources.registry.clone(), pipelines.clone());
        let rows = RowService::of_node(resources.node, registry.clone(), move |id| {
            Some(current(&tapped, id)?.metrics)
        });
        Self { pipelines, data, registry, rows, clock: SystemClock::new(), cpu: Mutex::default() }
    }
}

fn current(all: &[PipelineRun], id: &PipelineId) -> Option<Start> {
    all.iter().find(|one| one.id == *id).map(PipelineRun::current)
}

#[async_trait]
impl Host for Process {
    fn counters(&self, id: &PipelineId) -> Option<(MemberMetrics, EpochSnapshot)> {
        let Start { number, metrics, .. } = current(&self.pipelines, id)?;
        Some((
            heartbeat::member(id, Incarnation(number), &metrics, self.clock.monotonic_us()),
            metrics.snapshot().epoch,
        ))
    }

    fn recent_epochs(&self, id: &PipelineId) -> Vec<conveyor_epoch::CommittedEpoch> {
        current(&self.pipelines, id).map(|start| start.metrics.epoch().recent()).unwrap_or_default()
    }

    fn resources(&self) -> SidecarStatus {
        let machine = Machine::here();
        SidecarStatus {
            sources: self.registry.sources.keys().map(ToString::to_string).collect(),
            sinks: self.registry.sinks.keys().map(ToString::to_string).collect(),
            lookups: self.registry.lookups.keys().map(ToString::to_string).collect(),
            cores: u32::try_from(machine.cores()).unwrap_or(u32::MAX),
            memory_bytes: machine.memory().bytes,
            resident_bytes: heartbeat::resident_bytes(),
            cpu_cores: self.cpu.lock().cores(self.clock.monotonic_us()),
            ..SidecarStatus::default()
        }
    }

    async fn resumed(&self) -> Selection {
        let known = Node::continued(&self.data, &self.registry).await;
        Selection { kept: known.plans, ended: known.ended, restore: known.positions, ..Selection::default() }
    }

    async fn rows(&self, request: Vec<u8>) -> Result<Vec<u8>> {
        self.rows.answer(request).await
    }
}
