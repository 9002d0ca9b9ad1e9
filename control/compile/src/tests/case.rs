//! The situation in which a start is checked, and the changes to it that several tables use.

use conveyor_model::facts::StateKey;
use conveyor_model::facts::stop::StopCause;
use conveyor_model::log::{Phase, PipelineState};
use conveyor_model::manifest::TaskAck;
use conveyor_model::plan::Plan;
use conveyor_model::step_status::StepStatus;
use conveyor_model::{Epoch, Incarnation, PipelineId};
use conveyor_store::Store;
use serde_json::{Value, json};

use super::connectors::{Health, Origin, Target};
use crate::migration::Accept;
use crate::start::Caller;

/// The epoch of the last checkpoint.
pub(super) const LAST: Epoch = Epoch(5);
pub(super) const LIFE: &str = "ours";

/// By default, the incremental job `orders` has published ten rows in the folder `archive`, and `run` starts it again unchanged.
pub(super) struct Case {
    /// The `spec` of the stored plan.
    pub(super) old: Value,
    /// The `spec` of the requested plan.
    pub(super) new: Value,
    pub(super) new_name: &'static str,
    /// Applied to both plans.
    pub(super) edit_plan: fn(&mut Plan),
    /// Applied to each task of a checkpoint.
    pub(super) edit_task: fn(&mut TaskAck),
    pub(super) accept: Accept,
    pub(super) accepts_duplicates: bool,
    pub(super) caller: Caller,
    /// The plan is added to it, and so is the checkpoint unless that is forgotten.
    pub(super) state: PipelineState,
    pub(super) log_refuses: bool,
    pub(super) source: Origin,
    pub(super) target: Target,
}

impl Default for Case {
    fn default() -> Self {
        let spec = json!({
            "mode": "job",
            "laterRuns": "incremental",
            "onReset": "keep",
            "source": {"name": "in", "origin": {"path": "inbox"}},
            "sink": {"name": "out", "target": {"url": "primary", "path": "archive"}},
        });
        Self {
            old: spec.clone(),
            new: spec,
            new_name: "orders",
            edit_plan: |_| {},
            edit_task: |_| {},
            accept: Accept::default(),
            accepts_duplicates: false,
            caller: Caller::Run,
            state: PipelineState {
                version: 1,
                incarnation: Incarnation(2),
                phase: Phase::Finished,
                next_epoch: LAST.0 + 1,
                settled: Some(LAST),
                life: LIFE.to_owned(),
                ..PipelineState::default()
            },
            log_refuses: false,
            source: Origin::default(),
            target: Target { is_folder: true, ledger: Some(LAST), rows: 10, ..Target::default() },
        }
    }
}

impl Case {
    /// Changes both manifests.
    pub(super) fn both(&mut self, edit: fn(&mut Value)) {
        edit(&mut self.old);
        edit(&mut self.new);
    }
}

pub(super) fn pipeline(name: &str) -> PipelineId {
    PipelineId::new("default", name)
}

pub(super) fn reset(case: &mut Case) {
    case.accept.reset = true;
}

pub(super) fn accept_loss(case: &mut Case) {
    case.accept.state_loss = true;
}

pub(super) fn server(case: &mut Case) {
    case.caller = Caller::Server;
}

pub(super) fn running(case: &mut Case) {
    server(case);
    case.state.phase = Phase::Running;
}

/// The last checkpoint may not have reached the target.
pub(super) fn unpublished(case: &mut Case) {
    case.state.phase = Phase::Failed;
    case.state.settled = None;
}

/// The pipeline has committed nothing since an earlier reset.
pub(super) fn was_reset(case: &mut Case) {
    case.state.forgotten = Some(LAST);
}

pub(super) fn restoring(case: &mut Case) {
    case.state.reason = StopCause::Restoring { savepoint: "orders/good".to_owned() }.to_string();
}

/// The store belongs to another log.
pub(super) fn other_log(case: &mut Case) {
    case.state.life = "theirs".to_owned();
}

pub(super) fn log_refuses(case: &mut Case) {
    case.log_refuses = true;
}

pub(super) fn renamed(case: &mut Case) {
    case.new_name = "sales";
}

pub(super) fn rebuild(case: &mut Case) {
    case.new["laterRuns"] = json!("rebuild");
}

pub(super) fn was_rebuild(case: &mut Case) {
    case.old["laterRuns"] = json!("rebuild");
}

pub(super) fn sink_replaces(case: &mut Case) {
    case.both(|spec| spec["sink"]["target"]["replaces"] = json!(true));
}

pub(super) fn reset_replaces(case: &mut Case) {
    case.both(|spec| spec["onReset"] = json!("replace"));
}

pub(super) fn other_target(case: &mut Case) {
    case.new["sink"]["target"]["path"] = json!("trial");
}

pub(super) fn renamed_source(case: &mut Case) {
    case.new["source"]["name"] = json!("renamed");
}

pub(super) fn upserts(case: &mut Case) {
    table(case);
    case.both(|spec| spec["sink"]["target"]["key"] = json!(["id"]));
}

pub(super) fn holds_state(case: &mut Case) {
    case.edit_task = |task| task.status = Some(StepStatus { rows_held: 10, ..StepStatus::default() });
}

/// The sink gets a result that follows changes.
pub(super) fn result(case: &mut Case) {
    upserts(case);
    holds_state(case);
    case.both(|spec| spec["steps"] = json!([{"name": "rows", "table": {"key": ["id"]}}]));
}

pub(super) fn open_files(case: &mut Case) {
    unpublished(case);
    case.both(|spec| spec["mode"] = json!("streaming"));
    case.edit_task = |task| {
        task.staged.clear();
        task.state.insert(StateKey::HeldRows(0), Store::inline_object(&[]));
    };
}

pub(super) fn new_column(case: &mut Case) {
    case.new["steps"] = json!([{"compute": {"twice": "amount * 2"}}]);
}

pub(super) fn input_gone(case: &mut Case) {
    case.source.missing = Some("a.csv is gone".to_owned());
}

pub(super) fn source_down(case: &mut Case) {
    case.source.health = Health::Down;
}

pub(super) fn one_time_source(case: &mut Case) {
    case.source.delivers_once = true;
}

pub(super) fn table(case: &mut Case) {
    case.target.is_folder = false;
}

pub(super) fn empty(case: &mut Case) {
    case.target.rows = 0;
}

pub(super) fn earlier_rows(case: &mut Case) {
    case.target.earlier_rows = 4;
}

pub(super) fn older_copy(case: &mut Case) {
    case.target.ledger = Some(Epoch(LAST.0 - 1));
}

pub(super) fn ledger_ahead(case: &mut Case) {
    case.target.ledger = Some(Epoch(LAST.0 + 1));
}

pub(super) fn slow(case: &mut Case) {
    case.target.health = Health::Slow;
}

pub(super) fn down(case: &mut Case) {
    case.target.health = Health::Down;
}

pub(super) fn no_secret(case: &mut Case) {
    case.target.health = Health::NoSecret;
}

pub(super) fn occupied(case: &mut Case) {
    case.target.ledger_health = Health::Occupied;
}
