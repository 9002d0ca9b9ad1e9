//! Finds the instance of a job by its values, whichever of them were defaults when it got its name (ADR 34).

use std::collections::BTreeSet;

use conveyor_model::connector::Registry;
use conveyor_model::log::Log;
use conveyor_model::plan::Plan;
use conveyor_model::{Error, PipelineId, Result};
use conveyor_planner::params::Instance;
use conveyor_planner::{Document, Objects, Outline};
use conveyor_store::Store;

use crate::answer::if_usable;
use crate::codes;

/// Makes the manifests name the existing instances that have their values, and no instance that has others.
///
/// # Errors
/// Those of the log and the store.
pub async fn resolve(
    documents: &mut Vec<Document>,
    registry: &Registry,
    log: &dyn Log,
    store: &Store,
) -> Result<()> {
    let wanted: Vec<_> =
        conveyor_planner::parse_partial(documents, registry).objects.instances().cloned().collect();
    if wanted.is_empty() {
        return Ok(());
    }
    let existing = existing(log).await?;
    for instance in wanted {
        let named_by = choose(&instance, &existing, store).await?;
        if named_by != instance.named_by {
            instance.rename(&named_by, documents);
        }
    }
    Ok(())
}

async fn existing(log: &dyn Log) -> Result<BTreeSet<PipelineId>> {
    Ok(log.list().await?.into_iter().filter(|(_, state)| state.plan.is_some()).map(|(id, _)| id).collect())
}

/// The sets of parameters whose values name an existing pipeline.
fn existing_names(instance: &Instance, existing: &BTreeSet<PipelineId>) -> BTreeSet<BTreeSet<String>> {
    let mut choices = instance.namings();
    choices.retain(|names| existing.contains(&instance.id(names)));
    choices
}

/// The instances that had the same values as `id` before the job got another parameter.
pub(crate) async fn predecessors(
    log: &dyn Log,
    store: &Store,
    objects: &Objects,
    id: &PipelineId,
) -> Result<Vec<PipelineId>> {
    let Some(instance) = objects.instances().find(|one| one.id(&one.named_by) == *id) else {
        return Ok(Vec::new());
    };
    let mut found = Vec::new();
    for names in existing_names(instance, &existing(log).await?) {
        let other = instance.id(&names);
        let is_part = match if_usable(store.instance_values(&other).await)? {
            Some(Some(known)) => known.iter().all(|(name, value)| instance.values.get(name) == Some(value)),
            // Its name would have every required parameter.
            Some(None) => !instance.required.is_subset(&names),
            None => false,
        };
        found.extend(is_part.then_some(other));
    }
    Ok(found)
}

/// The parameters that name the instance.
async fn choose(
    instance: &Instance,
    existing: &BTreeSet<PipelineId>,
    store: &Store,
) -> Result<BTreeSet<String>> {
    let Instance { values, given, .. } = instance;
    let choices = existing_names(instance, existing);
    let is_usual_name_taken = choices.contains(given);
    let mut matches = Vec::new();
    for names in choices {
        let mut known = store.instance_values(&instance.id(&names)).await?.unwrap_or_default();
        known.extend(names.iter().map(|name| (name.clone(), values[name].clone())));
        // A parameter that the instance does not know was a constant, or had its default.
        if values
            .iter()
            .all(|(name, value)| known.get(name).map_or(!given.contains(name), |known| known == value))
        {
            matches.push((known.len(), names));
        }
    }
    let new = if is_usual_name_taken { values.keys().cloned().collect() } else { given.clone() };
    Ok(matches.into_iter().max().map_or(new, |(_, names)| names))
}

/// Records the values of a plan's instance, before the plan is registered.
///
/// # Errors
/// `default-changed` if an instance without a record has evidently run with other values, unless that `is_accepted`.
pub async fn record(
    (log, store): (&dyn Log, &Store),
    registry: &Registry,
    (objects, plan): (&Objects, &Plan),
    is_accepted: bool,
) -> Result<()> {
    let id = &plan.pipeline;
    let Some(instance) = objects.instances().find(|one| one.id(&one.named_by) == *id) else { return Ok(()) };
    let recorded = store.instance_values(id).await?;
    if recorded.as_ref() == Some(&instance.values) {
        return Ok(());
    }
    if recorded.is_none()
        && !is_accepted
        && !conveyor_model::rebuild::is_rebuild(plan)
        && let Some(old) = log.read(id).await?.and_then(|state| state.committed.and(state.plan))
    {
        let old = Outline::of(&store.get_plan(&old).await?, registry);
        decide_defaults(instance, &old, &Outline::of(plan, registry))
            .map_err(|error| error.in_pipeline(id))?;
    }
    store.put_instance_values(id, instance.values.clone()).await
}

/// Refuses a plan that differs from the one that has run only in the values of parameters that do not name the instance.
fn decide_defaults(instance: &Instance, old: &Outline, new: &Outline) -> Result<()> {
    let unnamed = instance.values.iter().filter(|(name, _)| !instance.named_by.contains(*name));
    if !new.differs_only_in(old, unnamed.clone().map(|(_, value)| value.as_str())) {
        return Ok(());
    }
    let names: Vec<_> = unnamed.map(|(name, _)| name.as_str()).collect();
    let why = format!("the job has read its input with another value of `{}`", names.join("` or `"));
    Err(Error::bad_input(codes::DEFAULT_CHANGED, why).help(
        "run or apply it once with the previous value as the default, which records it, and change the \
         default then; with --accept-state-loss the new value applies to new rows only",
    ))
}
