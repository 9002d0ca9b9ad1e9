//! Users' services in a cluster: which sidecars may run a stage that uses one. These decisions are pure.
//!
//! A router never contacts or starts a service. For planning it [asks a sidecar](Inquiry) to do so.

mod inquiry;
mod proxy;
mod rows;

use std::collections::BTreeSet;
use std::fmt;

use conveyor_model::connector::Registry;
use conveyor_model::plan::{Node, NodeInput, NodeOutput, Plan, SinkPlan, SourcePlan};
use conveyor_model::service::ServiceRef;
use conveyor_model::step::Step;
use conveyor_model::transform::RemoteStep;
use conveyor_proto::v1;
use serde::{Deserialize, Serialize};

pub(crate) use self::inquiry::{INQUIRY_WITHIN, Inquiry};
pub(crate) use self::proxy::through_sidecars;
pub(crate) use self::rows::{RowHosts, RowInquiry, sender};
use crate::assignment::Assignment;
use crate::sidecars::{Fleet, Sidecar};

/// A service that a stage uses, and the connector that it uses it with.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Need {
    pub(crate) connector: String,
    pub(crate) service: ServiceRef,
}

/// The services that a node's tasks use.
pub(crate) fn needs(plan: &Plan, node: &Node, registry: &Registry) -> Vec<Need> {
    let mut all = Vec::new();
    if let NodeInput::Source(source) = &node.input {
        all.extend(Need::of_source(source, registry));
    }
    all.extend(node.steps.iter().filter_map(|step| Need::of_step(plan, step, registry)));
    if let NodeOutput::Sink(sink) = &node.output {
        all.extend(Need::of_sink(sink, registry));
    }
    all
}

/// The ids of the sidecars that may run a node with these needs.
///
/// # Errors
/// What is missing, as a continuation of "NODE needs ".
pub(crate) fn allowed(needs: &[Need], sidecars: &[&Sidecar]) -> Result<BTreeSet<String>, String> {
    let Some((first, others)) = needs.split_first() else { return unrestricted(sidecars) };
    let mut all = first.hosts(sidecars)?;
    for need in others {
        all = &all & &need.hosts(sidecars)?;
    }
    if all.is_empty() {
        let what: Vec<_> = needs.iter().map(ToString::to_string).collect();
        return Err(format!("{} on one sidecar, but they are on different ones", what.join(" and ")));
    }
    Ok(all)
}

/// Describes a service that a stage's sidecar does not report while another one does, if there is one.
pub(crate) fn moved(
    plan: &Plan,
    assignment: &Assignment,
    fleet: &Fleet,
    registry: &Registry,
) -> Option<String> {
    let labelled = |s: &&Sidecar| plan.placement.labels.iter().all(|(k, v)| s.hello.labels.get(k) == Some(v));
    for (node, members) in plan.nodes.iter().zip(&assignment.tasks) {
        for need in needs(plan, node, registry) {
            let Some(there) = fleet.available().filter(labelled).find(|s| need.is_on(s)) else { continue };
            let mut here =
                members.iter().filter_map(|m| fleet.get(&assignment.members.get(*m as usize)?.sidecar));
            if let Some(here) = here.find(|s| !need.is_on(s)) {
                return Some(format!(
                    "{need} is on sidecar {}, not on {}",
                    there.hello.sidecar, here.hello.sidecar
                ));
            }
        }
    }
    None
}

impl Need {
    pub(crate) fn of_source(source: &SourcePlan, registry: &Registry) -> Option<Self> {
        let service = registry.sources.get(source.connector.as_str())?.service(&source.config)?;
        Some(Self { connector: source.connector.clone(), service })
    }

    pub(crate) fn of_step(plan: &Plan, step: &Step, registry: &Registry) -> Option<Self> {
        if let Some(name) = step.op.lookup_table() {
            let table = plan.lookups.get(name)?;
            let service = registry.lookups.get(table.connector.as_str())?.service(&table.config)?;
            return Some(Self { connector: table.connector.clone(), service });
        }
        let remote = RemoteStep::of(&step.op).ok()??;
        let service = registry.transform(&remote.connector)?.service(&remote.config)?;
        Some(Self { connector: remote.connector, service })
    }

    pub(crate) fn of_sink(sink: &SinkPlan, registry: &Registry) -> Option<Self> {
        let service = registry.sinks.get(sink.connector.as_str())?.service(&sink.config)?;
        Some(Self { connector: sink.connector.clone(), service })
    }

    /// The ids of the sidecars that can reach the service, at least one.
    pub(crate) fn hosts(&self, sidecars: &[&Sidecar]) -> Result<BTreeSet<String>, String> {
        let able: Vec<&Sidecar> =
            sidecars.iter().copied().filter(|s| has_connector(s, &self.connector)).collect();
        let reporting = ids(&able, |s| self.is_on(s));
        let missing = || {
            format!(
                "{self}, which no attached sidecar reports: start it on a port in a sidecar's DISCOVERY_PORTS, and check \
                 `conveyorctl get services`; a plain gRPC service has a name only if it registers, so otherwise give its \
                 `endpoint`"
            )
        };
        match &self.service {
            ServiceRef::Process { arbitrary: true } => Err(format!("{self}, which a cluster never starts")),
            ServiceRef::Process { arbitrary: false } => {
                non_empty_or(ids(&able, |s| s.hello.starts_processes), || {
                    format!("{self}, which no attached sidecar may start: start one with --allow-python")
                })
            }
            ServiceRef::Named(_) => non_empty_or(reporting, missing),
            ServiceRef::Endpoints(_) if able.is_empty() => {
                Err(format!("the connector {}, which no attached sidecar has", self.connector))
            }
            ServiceRef::Endpoints(endpoints) if reporting.is_empty() => {
                // Where no sidecar searches for it, none will ever report it.
                let is_searched =
                    |e: &String| local_port(e).is_some_and(|port| able.iter().any(|s| searches(s, port)));
                if !endpoints.is_empty() && endpoints.iter().all(is_searched) {
                    Err(missing())
                } else {
                    unrestricted(&able)
                }
            }
            ServiceRef::Endpoints(endpoints) => {
                endpoints.iter().try_for_each(|endpoint| check_one_service(endpoint, &able))?;
                Ok(reporting)
            }
        }
    }

    /// Whether the sidecar reports the service and can use it.
    fn is_on(&self, sidecar: &Sidecar) -> bool {
        let is_it = |found: &v1::FoundService| match &self.service {
            ServiceRef::Named(name) => !name.is_empty() && found.name == *name,
            ServiceRef::Endpoints(endpoints) => endpoints.iter().any(|endpoint| is_at(found, endpoint)),
            ServiceRef::Process { .. } => false,
        };
        sidecar.services.iter().any(is_it) && has_connector(sidecar, &self.connector)
    }
}

impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.service {
            ServiceRef::Named(name) => write!(f, "the service {name}"),
            ServiceRef::Endpoints(all) if all.is_empty() => write!(f, "the connector {}", self.connector),
            ServiceRef::Endpoints(endpoints) => write!(f, "the service at {}", endpoints.join(", ")),
            ServiceRef::Process { .. } => write!(f, "a `{}` process", self.connector),
        }
    }
}

fn has_connector(sidecar: &Sidecar, connector: &str) -> bool {
    let v1::SidecarHello { sources, sinks, lookups, .. } = &sidecar.hello;
    [sources, sinks, lookups].into_iter().flatten().any(|name| name == connector)
}

fn ids(sidecars: &[&Sidecar], wanted: impl Fn(&Sidecar) -> bool) -> BTreeSet<String> {
    sidecars.iter().filter(|s| wanted(s)).map(|s| s.hello.sidecar.clone()).collect()
}

fn non_empty_or(ids: BTreeSet<String>, missing: impl FnOnce() -> String) -> Result<BTreeSet<String>, String> {
    if ids.is_empty() { Err(missing()) } else { Ok(ids) }
}

/// The sidecars that are not limited to their own services.
fn unrestricted(sidecars: &[&Sidecar]) -> Result<BTreeSet<String>, String> {
    non_empty_or(ids(sidecars, |s| !s.hello.only_services), || {
        "a sidecar without --only-services, and none is attached".to_owned()
    })
}

/// Each host has its own loopback, so one endpoint may be different services on different sidecars.
fn check_one_service(endpoint: &str, sidecars: &[&Sidecar]) -> Result<(), String> {
    let there = sidecars.iter().flat_map(|s| &s.services).filter(|found| is_at(found, endpoint));
    let names: BTreeSet<&str> =
        there.map(|found| found.name.as_str()).filter(|name| !name.is_empty()).collect();
    let each_has_all = |s: &&Sidecar| {
        let own: Vec<_> =
            s.services.iter().filter(|found| is_at(found, endpoint) && !found.name.is_empty()).collect();
        own.is_empty() || names.iter().all(|name| own.iter().any(|found| found.name == *name))
    };
    if sidecars.iter().all(each_has_all) {
        return Ok(());
    }
    let names: Vec<&str> = names.into_iter().collect();
    Err(format!(
        "one service at {endpoint}, but sidecars report different ones there ({}): write `service: NAME` instead of the endpoint",
        names.join(", ")
    ))
}

fn is_at(found: &v1::FoundService, endpoint: &str) -> bool {
    local_port(endpoint).is_some_and(|port| local_port(&found.address) == Some(port))
}

fn searches(sidecar: &Sidecar, port: u32) -> bool {
    sidecar.hello.discovery_ports.as_ref().is_some_and(|ports| (ports.first..=ports.last).contains(&port))
}

/// The port of an endpoint on the address that sidecars search.
fn local_port(endpoint: &str) -> Option<u32> {
    let (host, port) = endpoint.rsplit_once(':')?;
    matches!(host, "127.0.0.1" | "localhost").then(|| port.parse().ok())?
}

#[cfg(test)]
#[path = "services/tests.rs"]
mod tests;
