//! Finds what a plan uses that processes of cluster version 4 do not support.

use conveyor_model::connector::Registry;
use conveyor_model::plan::Plan;
use conveyor_model::plan_options::PlanOption;

use super::Newer;
use super::settings::{FOURTH, added};

/// Adds the settings that require version 5. The new settings of sinks work only in a rebuild, so its option covers them.
pub(super) fn add_unsupported(plan: &Plan, registry: &Registry, found: &mut Vec<Newer>) {
    let options = plan.schemas.keys().filter_map(|key| PlanOption::setting(key));
    let mut new = Vec::from_iter(options.map(|setting| Newer {
        role: "pipeline",
        name: plan.pipeline.name.clone(),
        setting: setting.to_owned(),
    }));
    for (_, source) in plan.sources() {
        let connector = registry.sources.get(source.connector.as_str());
        let settings =
            connector.into_iter().flat_map(|of| added(FOURTH, "source", of.spec(), &source.config));
        new.extend(settings.map(|setting| Newer { role: "source", name: source.name.clone(), setting }));
    }
    found.retain(|setting| !new.contains(setting));
    found.extend(new);
}
