//! `cluster status|add|remove`: shows routers, sidecars and the leader, and changes membership.

use conveyor_api::client::Typed;
use conveyor_api::status::{ClusterStatus, RouterStatus, SidecarStatus};
use conveyor_api::views::RouterBody;
use serde_json::json;

use crate::args::{ClusterArgs, ClusterCommand, Format, Global};
use crate::manifests::Failure;
use crate::output::{self, or_dash, talk};

/// Shows the cluster, or changes its membership.
pub(super) async fn run(global: &Global, command: &ClusterCommand) -> Result<(), Failure> {
    let (done, args) = match command {
        ClusterCommand::Status { cluster, output } => return status(cluster, *output).await,
        ClusterCommand::Add(add) => {
            let (body, args) = (RouterBody { id: add.id, address: add.address.clone() }, &add.change);
            (super::client(&args.cluster)?.add_router(&body, args.validate_only).await?, args)
        }
        ClusterCommand::Remove(remove) => {
            let args = &remove.change;
            (super::client(&args.cluster)?.remove_router(remove.id, args.validate_only).await?, args)
        }
    };
    if args.output != Format::Text {
        output::documents(vec![done.json], args.output)?;
    } else if !global.quiet {
        let all: Vec<_> = done.routers.iter().map(|r| format!("{} ({})", r.id, r.role)).collect();
        let dry = if args.validate_only { "possible, and nothing was changed; " } else { "" };
        talk(format_args!("{dry}routers: {}", all.join(", ")));
    }
    Ok(())
}

/// Whether a router is the leader, is responding, or has been silent and for how long.
fn state(router: &RouterStatus, leader: Option<u64>) -> String {
    match (router.answers, router.silent_seconds) {
        _ if Some(router.id) == leader => "leads".to_owned(),
        (Some(true), _) => "answers".to_owned(),
        (Some(false), Some(since)) => format!("silent for {}", output::span(since as f64)),
        _ => "-".to_owned(),
    }
}

/// Unusual conditions: an upgrade or membership change in progress, or a leader that cannot commit.
fn remarks(cluster: &Typed<ClusterStatus>, sidecars: &[Typed<SidecarStatus>]) -> Vec<String> {
    let mut all = Vec::new();
    let now = cluster.log_version;
    let newest = cluster.routers.iter().filter_map(|r| r.log_version).max().unwrap_or(now);
    let old_routers =
        cluster.routers.iter().filter(|r| r.log_version < Some(newest)).map(|r| r.id.to_string());
    let old_sidecars = sidecars.iter().filter(|s| s.log_version < Some(newest)).map(|s| s.id.clone());
    let list = |what: &str, ids: Vec<String>| (!ids.is_empty()).then(|| format!("{what} {}", ids.join(", ")));
    let behind = [list("router", old_routers.collect()), list("sidecar", old_sidecars.collect())];
    let behind: Vec<String> = behind.into_iter().flatten().collect();
    if newest > now && !behind.is_empty() {
        all.push(format!(
            "an upgrade is in progress: the log is at version {now}, and moves to version {newest} once {} can \
             read it",
            behind.join(" and ")
        ));
    }
    // First-release routers do not report a version.
    let leaving = sidecars.iter().filter(|s| s.draining && s.log_version.is_none());
    let leaving: Vec<&str> = leaving.map(|s| s.id.as_str()).collect();
    if cluster.is_of_first_release() && !leaving.is_empty() {
        all.push(format!(
            "sidecar {} is draining: while a 0.1.0 router leads, that may take a minute and end with \
             `drain-timeout`; its pipelines have moved, and nothing is lost",
            leaving.join(", ")
        ));
    }
    if let Some(next) = &cluster.next_voters {
        let next: Vec<String> = next.iter().map(ToString::to_string).collect();
        all.push(format!(
            "a membership change is in progress: until it completes, a majority of the routers {} is also \
             required",
            next.join(", ")
        ));
    }
    if let Some(since) = cluster.standstill_seconds {
        all.push(format!("the leader has committed nothing for {}", output::span(since as f64)));
    }
    all
}

async fn status(cluster: &ClusterArgs, format: Format) -> Result<(), Failure> {
    let client = super::client(cluster)?;
    let (cluster, sidecars) = (client.cluster().await?, client.sidecars().await?);
    if format != Format::Text {
        let sidecars: Vec<_> = sidecars.iter().map(|s| &s.json).collect();
        return Ok(output::documents(vec![json!({"cluster": cluster.json, "sidecars": sidecars})], format)?);
    }
    let leader = cluster.leader.map_or("none".to_owned(), |id| format!("router {id}"));
    output::line(&format!("cluster {}, term {}, leader {leader}", cluster.cluster, cluster.term))?;
    remarks(&cluster, &sidecars).iter().try_for_each(|remark| output::line(remark))?;
    let rows = cluster.routers.iter().map(|r| {
        let lag = or_dash(r.lag_entries.map(|n| format!("{n} entries")));
        [r.id.to_string(), r.address.clone(), r.role.clone(), state(r, cluster.leader), lag]
    });
    output::table(&["ROUTER", "ADDRESS", "ROLE", "STATE", "LAG"], rows)?;
    let rows = sidecars.into_iter().map(|Typed { value: s, .. }| {
        let state = match (s.attached, s.draining) {
            (_, true) => "draining",
            (true, _) => "attached",
            (false, _) => "silent",
        };
        [s.id, s.endpoint, state.to_owned(), s.tasks.to_string(), format!("{} MiB", s.resident_bytes >> 20)]
    });
    output::table(&["SIDECAR", "ENDPOINT", "STATE", "TASKS", "MEMORY"], rows)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::commands::testing::{typed, with};

    /// The remarks about responses that have these fields.
    fn remarks(cluster: &Value, sidecars: &[Value]) -> Vec<String> {
        let mut cluster = with(json!({"cluster": "c", "node": 1, "term": 1}), cluster.clone());
        for router in cluster["routers"].as_array_mut().unwrap() {
            *router = with(json!({"address": "a:1", "role": "voter"}), router.take());
        }
        let sidecar = json!({"boot": "", "endpoint": "", "version": "", "labels": {}, "sources": [], "sinks": [], "lookups": [], "cores": 1,
            "memoryBytes": 0, "residentBytes": 0, "attached": true, "draining": false, "leaseMs": 0, "tasks": 0, "pipelines": [], "services": []});
        let sidecars: Vec<_> = sidecars.iter().map(|s| typed(with(sidecar.clone(), s.clone()))).collect();
        super::remarks(&typed(cluster), &sidecars)
    }

    #[test]
    fn a_cluster_says_what_is_under_way() {
        let router = |id: u64, version: Option<u64>| json!({"id": id, "logVersion": version});
        let cluster = |now: u64, versions: [Option<u64>; 3]| json!({"logVersion": now, "routers": (1..).zip(versions).map(|(id, v)| router(id, v)).collect::<Vec<_>>()});
        assert!(remarks(&cluster(2, [Some(2); 3]), &[]).is_empty());
        assert!(
            remarks(&json!({"routers": [{"id": 1}]}), &[json!({"id": "a"})]).is_empty(),
            "routers of the first release say nothing"
        );
        assert_eq!(
            remarks(&cluster(1, [Some(2), Some(1), None]), &[]),
            [
                "an upgrade is in progress: the log is at version 1, and moves to version 2 once router 2, 3 can read it"
            ]
        );
        let sidecars =
            [json!({"id": "a", "logVersion": 1}), json!({"id": "b", "logVersion": 2}), json!({"id": "c"})];
        assert_eq!(
            remarks(&cluster(1, [Some(2), Some(2), Some(1)]), &sidecars),
            [
                "an upgrade is in progress: the log is at version 1, and moves to version 2 once router 3 and sidecar a, c can read it"
            ]
        );
        let slow = remarks(&json!({"routers": [{"id": 1}]}), &[json!({"id": "a", "draining": true})]);
        assert!(slow[0].contains("sidecar a is draining") && slow.len() == 1, "{slow:?}");
        let mut halfway = cluster(2, [Some(2); 3]);
        halfway["nextVoters"] = json!([1, 3]);
        halfway["standstillSeconds"] = json!(7);
        assert_eq!(
            remarks(&halfway, &[]),
            [
                "a membership change is in progress: until it completes, a majority of the routers 1, 3 is also required",
                "the leader has committed nothing for 7.0 s"
            ]
        );
    }
}
