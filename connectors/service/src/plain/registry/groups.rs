//! Groups of registered services. A partition belongs to the first member that asks for it, until that member leaves or expires.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use prost::Message as _;
use tonic::Status;

use super::{Entry, MAX_BYTES, current};
use crate::plain::wire::registry::{
    AssignPartitions, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse,
};

/// Counts the assignments of all groups, so that it grows within each.
static GENERATION: AtomicU64 = AtomicU64::new(1);

/// A service's place in its group.
pub(super) struct Member {
    pub(super) group: String,
    wanted: BTreeSet<u32>,
    pub(super) held: BTreeSet<u32>,
    generation: u64,
}

/// Adds a service to a group, or changes the partitions that it asks for.
pub(super) fn join(request: JoinGroupRequest) -> Result<JoinGroupResponse, Status> {
    if request.group_id.is_empty() || request.encoded_len() > MAX_BYTES {
        let message = format!("a request to join needs a `group_id`, and may have at most {MAX_BYTES} bytes");
        return Err(Status::invalid_argument(message));
    }
    let JoinGroupRequest { service_id: id, group_id: group, partition_preferences, .. } = request;
    let mut services = current();
    let Some(entry) = services.get_mut(&id) else {
        return Err(Status::not_found(format!("no service `{id}` is registered; call Register first")));
    };
    if let Some(other) = entry.member.as_ref().filter(|member| member.group != group) {
        let message = format!("`{id}` is in the group `{}`; call LeaveGroup first", other.group);
        return Err(Status::failed_precondition(message));
    }
    let generation = GENERATION.fetch_add(1, Ordering::Relaxed);
    let wanted = partition_preferences.into_iter().collect();
    entry.member = Some(Member { group, wanted, held: BTreeSet::new(), generation });
    let assigned = claim(&mut services, &id).unwrap_or_default();
    Ok(JoinGroupResponse {
        success: true,
        generation: assigned.generation,
        assigned_partitions: assigned.partitions,
    })
}

/// Frees a service's partitions.
pub(super) fn leave(request: &LeaveGroupRequest) -> LeaveGroupResponse {
    let mut services = current();
    let entry = services.get_mut(&request.service_id);
    let left = entry.and_then(|entry| entry.member.take_if(|member| member.group == request.group_id));
    LeaveGroupResponse { success: left.is_some() }
}

/// Gives a member the free partitions that it has asked for, and returns all that it holds. `None` if it is in no group.
pub(super) fn claim(services: &mut BTreeMap<String, Entry>, id: &str) -> Option<AssignPartitions> {
    let member = services.get(id)?.member.as_ref()?;
    let mut free = member.wanted.clone();
    let members = services.values().filter_map(|entry| entry.member.as_ref());
    for partition in members.filter(|other| other.group == member.group).flat_map(|other| &other.held) {
        free.remove(partition);
    }
    let member = services.get_mut(id)?.member.as_mut()?;
    if !free.is_empty() {
        member.held.extend(free);
        member.generation = GENERATION.fetch_add(1, Ordering::Relaxed);
    }
    Some(AssignPartitions {
        group_id: member.group.clone(),
        partitions: member.held.iter().copied().collect(),
        generation: member.generation,
    })
}
