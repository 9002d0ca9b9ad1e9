//! Finds what keeps a cluster's pods from running, for its conditions.

use serde_json::Value;

use super::routers::is_ready;
use crate::finalizer::is_deleted;
use crate::kubernetes::{items, name, text};

/// A condition's reason and message. `events` are the namespace's warnings.
pub(super) fn find(
    claims: &[Value],
    pods: &[Value],
    workloads: &[Value],
    events: &[Value],
) -> Option<(&'static str, String)> {
    let warning = |object: &Value| {
        let about = events.iter().filter(|event| event["involvedObject"]["uid"] == object["metadata"]["uid"]);
        about.max_by_key(|event| text(&event["lastTimestamp"])).map(|event| text(&event["message"]))
    };
    for claim in claims.iter().filter(|claim| claim["status"]["phase"] == "Pending") {
        let no_class = "it has no storage class; make one the default, or set `storageClassName` in `storage` and `store`";
        if let Some(why) = claim["spec"]["storageClassName"].is_null().then_some(no_class).or(warning(claim))
        {
            return Some(("VolumePending", format!("the claim {} has no volume: {why}", name(claim))));
        }
    }
    let refused = workloads.iter().find_map(|workload| {
        let status = &workload["status"];
        let lacks_pods = status["replicas"].as_u64() < workload["spec"]["replicas"].as_u64()
            || status["currentNumberScheduled"].as_u64() < status["desiredNumberScheduled"].as_u64();
        let why =
            condition(workload, "ReplicaFailure", "True").or(warning(workload).filter(|_| lacks_pods))?;
        Some(("PodsBlocked", format!("{} cannot create pods: {why}", name(workload))))
    });
    let blocked = pods.iter().filter(|pod| !is_deleted(pod) && !is_ready(pod)).filter_map(|pod| {
        let pending = warning(pod).filter(|_| pod["status"]["phase"] == "Pending");
        Some((pod, crash(pod).or(condition(pod, "PodScheduled", "False").or(pending).map(str::to_owned))?))
    });
    // An older pod may be left from a mistake that is already corrected.
    let newest = blocked.max_by_key(|&(pod, _)| text(&pod["metadata"]["creationTimestamp"]));
    refused.or(newest.map(|(pod, why)| ("PodsBlocked", format!("the pod {} does not run: {why}", name(pod)))))
}

fn condition<'a>(object: &'a Value, name: &str, status: &str) -> Option<&'a str> {
    let mut all = items(&object["status"]["conditions"]).iter();
    all.find(|one| one["type"] == name && one["status"] == status)?["message"].as_str()
}

fn crash(pod: &Value) -> Option<String> {
    items(&pod["status"]["containerStatuses"]).iter().find_map(|container| {
        let waiting = &container["state"]["waiting"];
        waiting["reason"].as_str().filter(|reason| *reason != "ContainerCreating")?;
        let state = container["lastState"].get("terminated").unwrap_or(waiting);
        Some(format!("{}: {}", text(&state["reason"]), text(&state["message"]).trim()))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_first_cause_is_named() {
        let claims = [json!({"status": {"phase": "Pending"}})];
        let pods = [json!({"status": {"containerStatuses": [{
            "state": {"waiting": {"reason": "CrashLoopBackOff"}},
            "lastState": {"terminated": {"reason": "Error", "message": "no such bucket"}},
        }]}})];
        let mut workloads =
            [json!({"metadata": {"uid": "u"}, "spec": {"replicas": 3}, "status": {"replicas": 1}})];
        let events = [json!({"involvedObject": {"uid": "u"}, "message": "exceeded quota"})];
        assert!(find(&claims, &pods, &workloads, &events).unwrap().1.contains("no storage class"));
        assert!(find(&[], &pods, &[], &events).unwrap().1.contains("no such bucket"));
        assert!(find(&[], &pods, &workloads, &events).unwrap().1.contains("exceeded quota"));
        workloads[0]["status"]["replicas"] = 3.into();
        assert_eq!(find(&[], &[], &workloads, &events), None);
    }

    #[test]
    fn the_newest_blocked_pod_is_named() {
        let status =
            json!({"conditions": [{"type": "PodScheduled", "status": "False", "message": "no node"}]});
        let pods = ["1", "3", "2"]
            .map(|n| json!({"metadata": {"name": n, "creationTimestamp": n}, "status": status}));
        assert_eq!(find(&[], &pods, &[], &[]).unwrap().1, "the pod 3 does not run: no node");
    }
}
