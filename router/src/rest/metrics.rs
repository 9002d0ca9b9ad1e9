//! The metrics of a router: its log, its sidecars, and the pipelines that it leads.

use std::fmt;

use conveyor_api::metrics::{self, BYTES, Encoder, Pipeline, SECONDS, Sample, watermark_seconds};

use crate::control::MetricsSnapshot;
use crate::control::types::{Live, PipelineSummary, SidecarStatus};

/// All metrics as text.
///
/// # Errors
/// Never in practice: writing to a string does not fail.
pub(super) fn render(all: MetricsSnapshot) -> Result<String, fmt::Error> {
    metrics::render(&[], move |out| {
        raft(&all, out)?;
        sidecars(&all, out)?;
        pipelines(&all.pipelines, out)
    })
}

fn one(value: impl Into<f64>) -> Vec<Sample> {
    vec![(Vec::new(), value.into())]
}

fn raft(all: &MetricsSnapshot, out: &mut Encoder<'_>) -> fmt::Result {
    let router = &all.router;
    let leads = router.leader == Some(router.node);
    let (last, applied) = (router.last_entry.unwrap_or(0), router.applied_entry.unwrap_or(0));
    let build = vec![(vec![("version", env!("CARGO_PKG_VERSION").to_owned())], 1.0)];
    out.gauge("build_info", "Version of this process", None, build)?;
    if let Some(left) = conveyor_net::certificate_seconds_left() {
        out.gauge(
            "certificate_expiry",
            "Time until a certificate of this process expires",
            SECONDS,
            one(left as f64),
        )?;
    }
    out.gauge("raft_leader", "Whether this router leads", None, one(u8::from(leads)))?;
    out.gauge("raft_term", "Term of the log", None, one(router.term as f64))?;
    out.gauge("raft_last_entry", "Last entry of this router's log", None, one(last as f64))?;
    out.gauge("raft_applied_entry", "Last entry that this router has applied", None, one(applied as f64))?;
    let lag = last.saturating_sub(applied) as f64;
    out.gauge("raft_apply_lag", "Entries that this router has not applied yet", None, one(lag))?;
    let (commands, took) = all.commits;
    out.counter("raft_commits", "Commands agreed under this leader", None, one(commands as f64))?;
    let help = "Time from the proposal of these commands to their answers";
    out.counter("raft_commit", help, SECONDS, one(took))?;
    let routers = |voter: bool| router.routers.iter().filter(|r| (r.role == "voter") == voter).count() as f64;
    let roles = [("voter", true), ("learner", false)];
    let members = roles.map(|(role, voter)| (vec![("role", role.to_owned())], routers(voter)));
    out.gauge("raft_members", "Routers", None, members.to_vec())
}

fn sidecars(all: &MetricsSnapshot, out: &mut Encoder<'_>) -> fmt::Result {
    let each = |value: &dyn Fn(&SidecarStatus) -> f64| -> Vec<Sample> {
        all.sidecars.iter().map(|s| (vec![("sidecar", s.id.clone())], value(s))).collect()
    };
    out.gauge("sidecar_tasks", "Tasks that a sidecar was given", None, each(&|s| f64::from(s.tasks)))?;
    out.gauge(
        "sidecar_attached",
        "Whether it has a stream to the leader",
        None,
        each(&|s| f64::from(u8::from(s.attached))),
    )?;
    out.gauge("sidecar_lease", "Time until it is given up", SECONDS, each(&|s| s.lease_ms as f64 / 1e3))?;
    out.gauge("sidecar_resident", "Memory of its process", BYTES, each(&|s| s.resident_bytes as f64))?;
    out.gauge("sidecar_memory", "Memory that its tasks may take", BYTES, each(&|s| s.memory_bytes as f64))
}

fn pipelines(all: &[(PipelineSummary, Live)], out: &mut Encoder<'_>) -> fmt::Result {
    let label = |p: &PipelineSummary| ("pipeline", p.id().to_string());
    let each = |value: fn(&PipelineSummary) -> Option<f64>| -> Vec<Sample> {
        all.iter().filter_map(|(p, _)| Some((vec![label(p)], value(p)?))).collect()
    };
    let phases =
        all.iter().map(|(p, _)| (vec![label(p), ("phase", format!("{:?}", p.phase).to_lowercase())], 1.0));
    out.gauge("pipeline_phase", "Where a pipeline stands: 1 for its phase", None, phases.collect())?;
    out.gauge("pipeline_version", "Version of its plan", None, each(|p| Some(p.version as f64)))?;
    out.counter("pipeline_starts", "Incarnations", None, each(|p| Some(p.incarnation as f64)))?;
    let help = "Event time up to which all is committed, since 1970";
    out.gauge("pipeline_watermark", help, SECONDS, each(|p| watermark_seconds(p.watermark_us)))?;
    let counters = all.iter().map(|(p, live)| Pipeline {
        id: p.id().to_string(),
        committed: p.epoch,
        live: live.clone(),
        kinds: Vec::new(),
    });
    out.pipelines(&counters.collect::<Vec<_>>(), "under this leader")
}
