//! What a Kubernetes resource has in addition to a manifest: the API server's metadata, a status and the operator's fields.

use super::check::Checker;
use super::shape::{Shape, Table, key, required};
use super::tables::{API_VERSION, KINDS, MAX_PARALLELISM};
use crate::codes;
use crate::yaml::{Entry, Node, Value};

/// The keys of `metadata` that only Kubernetes uses.
const METADATA: [&str; 11] = [
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "finalizers",
    "generateName",
    "generation",
    "managedFields",
    "ownerReferences",
    "resourceVersion",
    "selfLink",
    "uid",
];

/// The key of an EtlPipeline that becomes the manifest's `timeZone`.
const SQL_TIME_ZONE: &str = "sqlTimeZone";

static CLUSTER_REF: Table = Table {
    connector: None,
    fields: &[
        required("name", Shape::Name, "Name of the EtlRouterCluster."),
        key("namespace", Shape::Name, "Its namespace; the pipeline's by default."),
    ],
};

/// The keys of an EtlPipeline's spec that a manifest lacks, or has with another meaning.
pub(crate) static OPERATOR: Table = Table {
    connector: None,
    fields: &[
        key(
            "clusterRef",
            Shape::Object(&CLUSTER_REF),
            "On Kubernetes: the cluster that runs it. By default the only one in its namespace.",
        ),
        key("suspend", Shape::Bool, "On Kubernetes: if `true`, it commits what it has read and stops."),
        key(
            "restart",
            Shape::Text,
            "On Kubernetes: each new value restarts it once, from its last checkpoint.",
        ),
        key(
            "reset",
            Shape::Text,
            "On Kubernetes: each new value discards its progress once, so that all rows are written again.",
        ),
        key(
            "acceptStateLoss",
            Shape::Text,
            "On Kubernetes: each new value allows one edit that loses state.",
        ),
        key(
            "savepoint",
            Shape::Text,
            "On Kubernetes: each new value continues from this savepoint once. To repeat that, append `@` and any text.",
        ),
        key(
            "acceptDuplicates",
            Shape::Text,
            "On Kubernetes: if it equals `savepoint`, targets may get the rows since that savepoint a second time.",
        ),
        key(
            "deletionPolicy",
            Shape::OneOf(&["Retain", "Delete"]),
            "On Kubernetes: what happens to its state when the resource is deleted; `Retain` by default.",
        ),
        key(
            "deletionTimeout",
            Shape::Duration,
            "On Kubernetes: how long a deletion waits for it to drain; 5m by default.",
        ),
        key(
            "schedule",
            Shape::Text,
            "On Kubernetes: when a job runs, as a cron expression; once by default.",
        ),
        key(
            "timeZone",
            Shape::Text,
            "On Kubernetes: the time zone of `schedule`, such as Europe/Berlin; UTC by default. It does not apply to SQL.",
        ),
        key(
            SQL_TIME_ZONE,
            Shape::Text,
            "On Kubernetes: the zone in which SQL and windows compute days, as `timeZone` in a manifest.",
        ),
        key(
            "scheduleFrom",
            Shape::Text,
            "On Kubernetes: runs that are due before this RFC 3339 time are not started or reported.",
        ),
        key(
            "historyLimit",
            Shape::Integer { min: 1, max: 100_000 },
            "On Kubernetes: how many finished instances of scheduled runs keep their state; all by default.",
        ),
        key(
            "parallelismPerSidecar",
            Shape::Integer { min: 1, max: MAX_PARALLELISM },
            "On Kubernetes: sets `parallelism` to this many times the number of sidecars, and follows that number.",
        ),
    ],
};

/// The `kind` of a document, or nothing.
pub(crate) fn kind(root: &Node) -> &str {
    super::read::word(root, "kind")
}

/// Whether a document has the kind of a custom resource.
pub(crate) fn is_resource(root: &Node) -> bool {
    kind(root).starts_with("Etl")
}

/// Whether a document is for Kubernetes alone, such as a cluster or a Secret.
pub(crate) fn is_foreign(root: &Node) -> bool {
    let (version, kind) = (super::read::word(root, "apiVersion"), kind(root));
    if is_resource(root) {
        return (version, kind) == (API_VERSION, "EtlRouterCluster");
    }
    let is_ours = version.is_empty() || version.starts_with("etl.") || version.starts_with("conveyor.");
    // A List may hold pipelines.
    !is_ours && !kind.is_empty() && kind != "List" && !KINDS.contains(&kind)
}

impl Checker<'_> {
    /// Reduces a resource to its manifest, and checks the operator's fields.
    pub(crate) fn strip_resource(&mut self, root: &mut Node) {
        let is_pipeline = kind(root) == "EtlPipeline";
        take(root, |key| key == "status");
        let Value::Map(entries) = &mut root.value else { return };
        for Entry { key, node, .. } in entries {
            if key == "metadata" {
                take(node, |key| METADATA.contains(&key));
            } else if key == "spec" && is_pipeline {
                self.strip_pipeline(node);
            }
        }
    }

    fn strip_pipeline(&mut self, spec: &mut Node) {
        let own = take(spec, |key| OPERATOR.fields.iter().any(|field| field.name == key));
        let mut own = Node { at: spec.at.clone(), value: Value::Map(own) };
        self.object(&own, &OPERATOR);
        if let (Some(zone), None, None) = (own.get("timeZone"), own.get("schedule"), own.get(SQL_TIME_ZONE)) {
            self.diags.error_help(
                codes::MISSING_KEY,
                &zone.at,
                "in an EtlPipeline, `timeZone` is the zone of `schedule`, which is missing".to_owned(),
                "for the days of SQL and windows, rename it to `sqlTimeZone`; otherwise remove it".to_owned(),
            );
        }
        let Value::Map(entries) = &mut spec.value else { return };
        // A value that is not text has been reported above.
        let zone = take(&mut own, |key| key == SQL_TIME_ZONE).pop().filter(|zone| zone.node.text().is_some());
        entries.extend(zone.map(|zone| Entry { key: "timeZone".to_owned(), ..zone }));
    }
}

/// Removes entries from a mapping, and returns them.
pub(crate) fn take(node: &mut Node, wanted: impl Fn(&str) -> bool) -> Vec<Entry> {
    let Value::Map(entries) = &mut node.value else { return Vec::new() };
    entries.extract_if(.., |entry| wanted(&entry.key)).collect()
}
