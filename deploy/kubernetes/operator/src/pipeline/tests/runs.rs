//! A daily job over several days, against a model of the routers.

use conveyor_api::open::Open;
use conveyor_model::log::Phase;

use super::super::cache::Resource;
use super::*;

const DAY: i64 = 86_400;

struct Daily {
    object: Value,
    instances: BTreeMap<String, PipelineSummary>,
    /// The days whose runs have no files, and the phases in which others end.
    empty: Vec<i64>,
    ends: BTreeMap<i64, Phase>,
    resets: usize,
}

impl Daily {
    fn new() -> Self {
        let job = wanted(json!({
            "mode": "job", "schedule": "@daily", "steps": [{"filter": "day = ${params.day} AND n < ${params.most}"}],
            "params": {"day": {}, "most": {"default": "1"}}, "values": {"day": "${schedule.date}"},
        }));
        Self {
            object: job.object().clone(),
            instances: BTreeMap::new(),
            empty: Vec::new(),
            ends: BTreeMap::new(),
            resets: 0,
        }
    }

    fn set(&mut self, key: &str, value: impl Into<Value>) {
        self.object["spec"][key] = value.into();
    }

    fn job(&self, day: i64) -> Wanted {
        let resource = Arc::new(Resource { object: self.object.clone(), mistakes: None });
        let mut job = Wanted { resource, ..wanted(self.object["spec"].clone()) };
        job.choose_run(self.instances.values(), day * DAY);
        job
    }

    /// Reconciles at the start of a day, and returns the days whose runs were started.
    fn runs(&mut self, day: i64) -> Vec<i64> {
        (0..12).filter_map(|_| self.round(&self.job(day), day * DAY)).collect()
    }

    fn round(&mut self, job: &Wanted, now: i64) -> Option<i64> {
        let (name, day, mut missed) = (job.instance_name(), job.run.unwrap_or(0) / DAY, job.missed());
        let mut found = self.instances.get(&name).cloned();
        match job.apply(found.as_ref(), now).filter(|apply| !apply.deferred) {
            Some(_) if self.empty.contains(&day) => {
                let problem =
                    Problem { sources_without_files: 1, ..Problem::new(Problem::REJECTED, "[no-files]") };
                job.note_rejection(&mut missed, &problem, now);
            }
            Some(apply) => {
                assert!(!apply.must_not_repeat || day <= 1, "a later run is taken for a renamed pipeline");
                self.resets += usize::from(apply.reset);
                let before = found.unwrap_or_else(|| seen(job, "finished", ""));
                found = Some(PipelineSummary {
                    name: name.clone(),
                    managed_by: Some("kubernetes".into()),
                    ..recorded(before, apply.ids)
                });
            }
            None => {}
        }
        self.object["status"]["missedRuns"] = missed.into_values().collect();
        let found =
            self.instances.entry(name).and_modify(|old| *old = found.clone().unwrap()).or_insert(found?);
        let Step::Resume(ids) = job.step(found, now)? else { return None };
        let phase = Open::Known(self.ends.remove(&day).unwrap_or(Phase::Finished));
        *found = PipelineSummary { phase, ..recorded(found.clone(), ids) };
        Some(day)
    }

    fn problem(&self, day: i64) -> Option<String> {
        let job = self.job(day);
        job.incomplete_runs(&job.missed()).map(|problem| problem.message)
    }
}

#[test]
fn failed_and_empty_days_are_passed_over_until_a_restart() {
    let mut daily = Daily { empty: vec![2], ends: [(3, Phase::Failed)].into(), ..Daily::new() };
    assert_eq!(daily.runs(4), [1, 3, 4]);
    assert!(daily.problem(4).unwrap().contains("complete: 1\n1970-01-04"));
    daily.set("scheduleFrom", timestamp(4 * DAY));
    assert_eq!(daily.problem(4), None);
    daily.set("scheduleFrom", Value::Null);
    daily.set("restart", "a");
    assert_eq!(daily.runs(4), [3, 4]);
    daily.empty.clear();
    daily.set("restart", "b");
    assert_eq!(daily.runs(5), [2, 5]);
    assert_eq!((daily.problem(5), daily.job(5).missed().len()), (None, 0));
}

#[test]
fn a_job_that_is_created_again_finishes_its_run_and_catches_up() {
    let mut daily = Daily::new();
    daily.runs(2);
    daily.instances.values_mut().for_each(|one| one.managed_by = None);
    daily.instances.last_entry().unwrap().get_mut().phase = Open::Known(Phase::Paused);
    daily.object["metadata"]["creationTimestamp"] = timestamp(3 * DAY + 1).into();
    assert_eq!(daily.runs(4), [2, 3, 4]);
}

#[test]
fn a_day_keeps_its_instance_after_an_edit_of_a_fixed_value() {
    let mut daily = Daily::new();
    daily.runs(1);
    daily.object["spec"]["values"]["most"] = "2".into();
    assert!(daily.runs(1).is_empty());
    daily.set("schedule", "0 0,12 * * *");
    assert_eq!((daily.runs(2), daily.instances.len()), (vec![1, 2], 2));
}

#[test]
fn an_instance_follows_its_values_after_an_edit_of_a_default() {
    let mut daily = Daily::new();
    daily.runs(1);
    daily.object["spec"]["params"]["most"]["default"] = "2".into();
    for (most, exists) in [("1", true), ("2", false)] {
        daily.set("values", json!({"day": "1970-01-02", "most": most}));
        assert_eq!(daily.instances.contains_key(&daily.job(1).instance_name()), exists);
    }
}

#[test]
fn a_reset_acts_on_one_instance() {
    let mut daily = Daily::new();
    daily.runs(2);
    daily.set("reset", "a");
    daily.set("restart", "a");
    assert_eq!((daily.runs(2), daily.resets), (vec![2], 1));
    daily.set("values", json!({"day": "1970-01-02"}));
    assert_eq!((daily.runs(2).len(), daily.resets), (1, 1));
}

#[test]
fn only_finished_instances_expire() {
    let mut daily = Daily { ends: [(1, Phase::Failed)].into(), ..Daily::new() };
    daily.runs(4);
    for (limit, expected) in [(None, None), (Some(3), None), (Some(1), Some("p--day-1970-01-03"))] {
        daily.set("historyLimit", limit);
        assert_eq!(daily.job(4).expired().map(|seen| seen.name.as_str()), expected);
    }
}
