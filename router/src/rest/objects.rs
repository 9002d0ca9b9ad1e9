//! Sources, steps, lookups and sinks, as the plans of all pipelines name them, and the stored ones.

use std::collections::BTreeMap;

use axum::Json;
use conveyor_api::objects::StoredObject;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::plan::Plan;
use conveyor_model::step::Op;
use conveyor_model::stored::ObjectKey;
use conveyor_model::transform::RemoteStep;
use conveyor_model::{PipelineId, Result};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::page::{Page, PageQuery};
use super::problem::Problem;
use super::views::PlanObject;
use crate::codes;
use crate::control::Control;

pub use conveyor_api::views::ObjectKind as Kind;

/// Plans that are read from the store at a time.
const AT_ONCE: usize = 16;

/// A page of the objects of a kind.
pub(super) async fn objects(
    control: &Control,
    kind: Kind,
    page: &PageQuery,
) -> Result<Json<Page<PlanObject>>, Problem> {
    let mut all = of_plans(&plans(control).await?, kind);
    for stored in super::stored::all(control).await? {
        let is_listed = |listed: &PlanObject| {
            listed.name == stored.name && listed.used_by.iter().any(|user| stored.used_by.contains(user))
        };
        let is_same = |listed: &PlanObject| {
            (&listed.namespace, &listed.name, &listed.type_name)
                == (&stored.namespace, &stored.name, &stored.type_name)
        };
        if kind_of(&stored.kind) == kind && !all.iter().any(|listed| is_listed(listed) || is_same(listed)) {
            let StoredObject { namespace, name, type_name, used_by, .. } = stored;
            all.push(PlanObject { namespace, name, type_name, used_by });
        }
    }
    // Names have no NUL, so the parts sort as a list does.
    let key = |object: &PlanObject| [&*object.namespace, &object.name, &object.type_name].join("\0");
    all.cold_sort_by_key(key);
    page.of(all, key)
}

/// The current plans of all pipelines.
pub(super) async fn plans(control: &Control) -> Result<Vec<Plan>> {
    let all = control.list().await?;
    let plans =
        stream::iter(all).map(|p| async move { current(control, p.namespace, p.name, p.version).await });
    let plans: Vec<Option<Plan>> = plans.buffered(AT_ONCE).try_collect().await?;
    Ok(plans.into_iter().flatten().collect())
}

/// What an object of a manifest's kind is in a plan.
fn kind_of(kind: &str) -> Kind {
    match kind {
        "Source" => Kind::Source,
        "Transform" => Kind::Step,
        "Lookup" => Kind::Lookup,
        _ => Kind::Sink,
    }
}

/// Whether a plan has a part with this object's name. The steps of a Transform have its name as a prefix.
pub(super) fn defines(plan: &Plan, key: &ObjectKey) -> bool {
    let is_it = |(name, _): &(String, String)| name.split('.').next() == Some(key.name.as_str());
    plan.pipeline.namespace == key.namespace && named(plan, kind_of(&key.kind)).iter().any(is_it)
}

/// The objects of a kind that plans name, in order, each once.
pub fn of_plans<'a>(plans: impl IntoIterator<Item = &'a Plan>, kind: Kind) -> Vec<PlanObject> {
    // Pipelines may give one name to different things of their own.
    let mut found: BTreeMap<[String; 3], PlanObject> = BTreeMap::new();
    for plan in plans {
        for (name, type_name) in named(plan, kind) {
            let namespace = plan.pipeline.namespace.clone();
            let object = found
                .entry([namespace.clone(), name.clone(), type_name.clone()])
                .or_insert_with(|| PlanObject { namespace, name, type_name, used_by: Vec::new() });
            let user = plan.pipeline.to_string();
            if object.used_by.last() != Some(&user) {
                object.used_by.push(user);
            }
        }
    }
    found.into_values().collect()
}

/// The plan of a pipeline of the list, unless it has been edited or deleted since.
async fn current(control: &Control, namespace: String, name: String, version: u64) -> Result<Option<Plan>> {
    match control.plan_of(&PipelineId::new(namespace, name), Some(version)).await {
        Ok(plan) => Ok(Some(plan)),
        Err(error) if matches!(error.code(), codes::UNKNOWN_PIPELINE | codes::UNKNOWN_VERSION) => Ok(None),
        Err(error) if error.code() == codes::PIPELINE_WAITS => Ok(None),
        // One that is damaged does not hide the others.
        Err(error) if error.kind() == conveyor_model::Kind::Corrupt => {
            tracing::warn!("omitted from a list: {error}");
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Names and types of the objects of a kind in a plan.
fn named(plan: &Plan, kind: Kind) -> Vec<(String, String)> {
    let nodes = plan.nodes.iter();
    match kind {
        Kind::Source => {
            plan.sources().map(|(_, source)| (source.name.clone(), source.connector.clone())).collect()
        }
        Kind::Sink => plan.sinks().map(|(_, sink)| (sink.name.clone(), sink.connector.clone())).collect(),
        Kind::Step => {
            nodes.flat_map(|node| &node.steps).map(|step| (step.id.clone(), type_of(&step.op))).collect()
        }
        Kind::Lookup => {
            plan.lookups.iter().map(|(name, lookup)| (name.clone(), lookup.connector.clone())).collect()
        }
    }
}

/// The connector of a step that calls a service, or else the step's keyword.
fn type_of(op: &Op) -> String {
    RemoteStep::of(op).ok().flatten().map_or_else(|| op.keyword().to_owned(), |remote| remote.connector)
}
