//! The status of EtlSources, EtlTransforms, EtlLookups and EtlSinks: whether their form is valid, and which pipelines name them.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};

use super::bundle::Bundle;
use super::cache::{Cache, Key, Resource};
use super::status::Problem;
use crate::conditions::{self, Condition};
use crate::kubernetes::Kind;

const USERS_SHOWN: usize = 20;

/// The status of each object. `bundles` are those of all pipelines.
pub(super) fn statuses<'a>(
    cache: &Cache,
    bundles: impl Iterator<Item = (&'a Key, &'a Bundle)>,
    now: i64,
) -> Vec<(Kind, Arc<Resource>, Value)> {
    let mut users = BTreeMap::<_, Vec<&String>>::new();
    for ((namespace, pipeline), bundle) in bundles {
        for (kind, name) in bundle.objects.keys() {
            users.entry((*kind, namespace, name)).or_default().push(pipeline);
        }
    }
    let mut all = Vec::new();
    for kind in [Kind::SOURCE, Kind::TRANSFORM, Kind::LOOKUP, Kind::SINK] {
        for ((namespace, name), resource) in cache.all(kind) {
            let conditions = match &resource.mistakes {
                None => vec![Condition::new(
                    "Ready",
                    true,
                    "Valid",
                    "the pipelines that name it report on the rest",
                )],
                Some(why) => vec![
                    Condition::new("Ready", false, Problem::INVALID, why),
                    Condition::new("Stalled", true, Problem::INVALID, why),
                ],
            };
            let used_by =
                users.get(&(kind.name, namespace, name)).map(|all| &all[..all.len().min(USERS_SHOWN)]);
            let status = json!({"usedBy": used_by, "conditions": conditions::merge(&resource.object, &conditions, now)});
            all.push((kind, resource.clone(), status));
        }
    }
    all
}
