//! Places a plan on the attached sidecars, given their load, services and occupied ports.

use std::collections::BTreeSet;

use conveyor_model::listen::PortClaim;
use conveyor_model::plan::{Node, NodeInput, Plan};
use conveyor_model::{NodeId, PipelineId};
use conveyor_planner::{Placement, Site, Unplaced};

use super::Controller;
use crate::listeners::{self, Port};
use crate::services;
use crate::sidecars::Sidecar;

impl Controller {
    /// The sidecars that accept tasks, with the load of all pipelines but this one.
    pub(super) fn sites(&self, id: &PipelineId) -> Vec<Site> {
        let run = self.entries.get(id).and_then(|entry| entry.run.as_ref());
        let site = |sidecar: &Sidecar| {
            let name = &sidecar.hello.sidecar;
            let all = self.loads.get(name).copied().unwrap_or_default();
            let own = run.and_then(|run| run.load.get(name)).copied().unwrap_or_default();
            sidecar.site(all.tasks.saturating_sub(own.tasks), all.bytes.saturating_sub(own.bytes))
        };
        let is_avoided = |sidecar: &Sidecar| {
            self.entries.get(id).is_some_and(|entry| entry.avoided.contains(&sidecar.hello.boot))
        };
        self.fleet.available().filter(|sidecar| !is_avoided(sidecar)).map(site).collect()
    }

    /// Places a plan; `preferred` breaks ties.
    /// Fails if a node fits nowhere.
    pub(super) fn place(
        &self,
        plan: &Plan,
        sites: &[Site],
        preferred: Option<&Placement>,
    ) -> Result<Placement, Unplaced> {
        let registry = &self.world.registry;
        let grouped = |node: &Node| {
            let NodeInput::Source(source) = &node.input else { return false };
            let connector = registry.sources.get(source.connector.as_str());
            connector.is_some_and(|connector| connector.shares_memory(&source.config, plan.mode))
        };
        // Each round adds a new pair of one of the plan's sources and another's port, so the loop ends.
        let mut conflicts = Vec::new();
        loop {
            let allowed = |node: &Node, sites: &[&Site]| self.allowed(plan, node, sites, &conflicts);
            let placement = conveyor_planner::place_among(plan, sites, preferred, &grouped, &allowed)?;
            let ports = Port::all(plan, &placement, registry);
            match listeners::misplaced(&ports, &conflicts) {
                Some(conflict) => conflicts.push(conflict),
                None => return Ok(placement),
            }
        }
    }

    /// See [`conveyor_planner::Allowed`].
    fn allowed(
        &self,
        plan: &Plan,
        node: &Node,
        sites: &[&Site],
        conflicts: &[(NodeId, Port)],
    ) -> Result<BTreeSet<String>, String> {
        let registry = &self.world.registry;
        let sidecars: Vec<_> = sites.iter().filter_map(|site| self.fleet.get(&site.id)).collect();
        let mut allowed = services::allowed(&services::needs(plan, node, registry), &sidecars)?;
        let Some(claim) = PortClaim::of(&plan.pipeline, node, registry) else { return Ok(allowed) };
        let others = self.entries.iter().filter(|(id, _)| **id != plan.pipeline).flat_map(|(_, e)| &e.ports);
        let own = conflicts.iter().filter(|(blocked, _)| *blocked == node.id).map(|(_, port)| port);
        let ports: Vec<&Port> = others.chain(own).collect();
        for port in &ports {
            let Port { claim: PortClaim { pipeline, source, .. }, sidecar, .. } = port;
            let Some(why) = port.claim.conflict(&claim) else { continue };
            if allowed.remove(sidecar) && allowed.is_empty() {
                return Err(format!(
                    "port {}, which is in use on every sidecar that could run it (on {sidecar} by the source {source} of \
                     {pipeline}; {why}): choose another port or add a sidecar",
                    claim.address.port()
                ));
            }
        }
        // Clients expect all paths of a port at one address. The newest run shows where the others are moving.
        let shared =
            ports.iter().filter(|port| port.claim.shares_with(&claim) && allowed.contains(&port.sidecar));
        let newest = shared.max_by_key(|port| Some(self.entries.get(&port.claim.pipeline)?.run.as_ref()?.id));
        Ok(newest.map_or(allowed, |port| BTreeSet::from([port.sidecar.clone()])))
    }

    /// Sets the ports that a pipeline occupies, and re-evaluates those that may wait for its earlier ones.
    pub(super) fn set_ports(&mut self, id: &PipelineId, ports: Vec<Port>) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        if !std::mem::replace(&mut entry.ports, ports).is_empty() {
            let waiting = self.entries.iter().filter(|(_, entry)| entry.waiting.is_some());
            self.dirty.extend(waiting.map(|(id, _)| id.clone()));
        }
    }
}
