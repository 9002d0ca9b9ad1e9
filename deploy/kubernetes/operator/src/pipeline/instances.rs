//! Jobs with parameters: which instance a resource stands for now. Pure.
//!
//! The operator must know an instance's name before it applies it, so it names the instance and tells the planner not to.

use std::collections::BTreeMap;

use conveyor_api::open::PipelineSummary;
use conveyor_model::hash::fnv1a;
use conveyor_model::instance::{self, TUNING};
use serde_json::{Map, Value};

use super::decide::{MANIFEST, Wanted, is_managed};
use super::schedule::date;
use crate::conditions::timestamp;
use crate::kubernetes::{items, name, namespace, text};

/// The id under which an instance records the name of its resource.
pub(super) const JOB: &str = "job";
/// The id of the last run whose values followed the schedule. Runs with fixed values in between do not move it.
pub(super) const DUE: &str = "due";
/// The start of a value that follows the schedule.
pub(crate) const SCHEDULE: &str = "${schedule.";
/// Most identifying values whose hashes fit into a request id.
const MOST_RECORDED: usize = 12;

/// What a value stands for in the run that is due at this time; `None` if it does not follow the schedule.
pub(crate) fn scheduled(spec: &Value, value: &str, due: i64) -> Option<String> {
    match value.strip_prefix(SCHEDULE)? {
        "time}" => Some(timestamp(due)),
        "date}" => Some(date(spec, due)?.to_string()),
        "previousDate}" => Some(date(spec, due)?.pred_opt()?.to_string()),
        _ => None,
    }
}

impl Wanted {
    pub(super) fn has_instances(&self) -> bool {
        self.is_job() && self.spec()["params"].is_object()
    }

    /// Whether a pipeline is one of its instances, also from before the resource was last deleted.
    pub(super) fn has_instance(&self, seen: &PipelineSummary) -> bool {
        seen.done.get(JOB).is_some_and(|job| job == name(self.object()))
            && seen.namespace == namespace(self.object())
            && (is_managed(seen) || seen.managed_by.is_none())
    }

    /// Whether a pipeline is one of its instances, and the operator manages it.
    pub(super) fn owns(&self, seen: &PipelineSummary) -> bool {
        self.has_instance(seen) && is_managed(seen)
    }

    pub(super) fn follows_schedule(&self) -> bool {
        self.given().any(|(_, value)| text(value).starts_with(SCHEDULE))
    }

    /// The name of its pipeline in the cluster. An existing instance keeps its name after an edit of a default, and that of a
    /// scheduled run after an edit of any fixed value.
    pub(super) fn instance_name(&self) -> String {
        let (job, history) = (name(self.object()), &self.history);
        if !self.has_instances() {
            return job.to_owned();
        }
        if let Some(started) = self.run.and_then(|run| history.started.get(&run)) {
            return started.name.clone();
        }
        let (values, own) = (self.identifying(), self.value_hashes());
        let named = |with_defaults: bool| {
            let some = values
                .iter()
                .filter(|(name, value)| with_defaults || self.spec()["params"][*name]["default"] != **value);
            instance::name(job, &some.map(|(name, value)| (name.as_str(), text(value))).collect())
        };
        let usual = named(false);
        let holder = history.instances.iter().find(|seen| seen.name == usual);
        let differs =
            |theirs: &str| own.iter().any(|ours| ours != theirs && ours.get(..4) == theirs.get(..4));
        if holder.is_some_and(|seen| !recorded(seen).any(differs)) {
            return usual;
        }
        let follows =
            |(name, _): &(&String, &Value)| text(&self.spec()["values"][*name]).starts_with(SCHEDULE);
        let period: Vec<_> = values.iter().filter(follows).map(hash).collect();
        let has_period = |seen: &&PipelineSummary| {
            self.run.is_some() && period.iter().all(|ours| recorded(seen).any(|theirs| theirs == ours))
        };
        let same = history
            .instances
            .iter()
            .find(|seen| !own.is_empty() && recorded(seen).eq(own.iter().map(String::as_str)));
        let existing = same.or_else(|| history.started.values().rfind(has_period));
        existing.map_or_else(|| named(holder.is_some()), |seen| seen.name.clone())
    }

    /// What an instance records of its identifying values.
    pub(super) fn value_hashes(&self) -> Vec<String> {
        let values = self.identifying();
        values.iter().filter(|_| values.len() <= MOST_RECORDED).map(hash).collect()
    }

    /// The values that identify an instance, including defaults.
    fn identifying(&self) -> BTreeMap<String, Value> {
        let (spec, values) = (self.spec(), self.values());
        let value = |(name, param): (&String, &Value)| {
            let by_use = || affects_rows(spec, &format!("${{params.{name}}}"));
            let value = values.get(name).or(param.get("default"))?;
            param["identifies"].as_bool().unwrap_or_else(by_use).then(|| (name.clone(), value.clone()))
        };
        spec["params"].as_object().into_iter().flatten().filter_map(value).collect()
    }

    /// The YAML for the routers.
    pub(super) fn manifest(&self) -> String {
        self.bundle.text_with(self.parallelism(), |pipeline| {
            if !self.has_instances() {
                return;
            }
            pipeline["metadata"]["name"] = self.instance_name().into();
            pipeline["spec"]["values"] = self.values().into();
            let params = pipeline["spec"]["params"].as_object_mut().into_iter().flat_map(Map::values_mut);
            for param in params.filter_map(Value::as_object_mut) {
                param.insert("identifies".to_owned(), false.into());
            }
        })
    }

    fn given(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.spec()["values"].as_object().into_iter().flatten()
    }

    pub(super) fn values(&self) -> Map<String, Value> {
        let current = |value: &Value| Some(scheduled(self.spec(), text(value), self.run?)?.into());
        self.given()
            .map(|(name, value)| (name.clone(), current(value).unwrap_or_else(|| value.clone())))
            .collect()
    }
}

/// Four hexadecimal digits for a parameter's name, and twelve for its value.
fn hash((name, value): (&String, &Value)) -> String {
    format!("{:04x}{:012x}", fnv1a(name) as u16, fnv1a(text(value)) & 0xffff_ffff_ffff)
}

/// The [`Wanted::value_hashes`] of an instance. Earlier releases recorded none.
fn recorded(seen: &PipelineSummary) -> impl Iterator<Item = &str> {
    seen.done.get(MANIFEST).into_iter().flat_map(|id| id.split_terminator('/').skip(1))
}

fn affects_rows(value: &Value, reference: &str) -> bool {
    let fields = value.as_object().into_iter().flatten().filter(|(key, _)| !TUNING.contains(&key.as_str()));
    let mut inner = fields.map(|(_, field)| field).chain(items(value));
    text(value).contains(reference) || inner.any(|one| affects_rows(one, reference))
}
