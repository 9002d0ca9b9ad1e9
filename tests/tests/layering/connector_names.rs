//! Only connectors know the names of connectors and of their settings.

use std::collections::BTreeSet;

use conveyor_model::connector::{ConnectorSpec, STORE_FIELDS};
use conveyor_tests::source_text::strings_only;
use conveyor_tests::workspace::{files, short};

/// Connector names or settings that mean something else in a file: the file, the word, and its meaning there.
const OTHER_MEANINGS: &[(&str, &str, &str)] = &[
    ("engine/operators/src/changes/store.rs", "rows", "a kind of state"),
    ("model/src/changes.rs", "create", "a kind of change"),
    ("engine/operators/src/changes/table.rs", "table", "a fact of the state"),
    ("model/src/relational.rs", "table", "a step"),
    ("model/src/step.rs", "incremental", "a setting of a step"),
    ("cli/src/summary.rs", "path", "an exception: a script reads and writes files"),
    ("planner/src/frames.rs", "existing", "an exception: it makes a run with frames a rebuild"),
    ("planner/src/manifest/edition.rs", "requireColumns", "an exception: an edition sets its default"),
    ("planner/src/manifest/tables.rs", "incremental", "a value of `laterRuns`"),
    ("planner/src/rebuild.rs", "follow", "a naming rule for all connectors, in docs/connectors.md"),
    ("planner/src/rebuild.rs", "incremental", "a naming rule for all connectors, in docs/connectors.md"),
    ("planner/src/yaml/script.rs", "requireColumns", "an exception: it writes a manifest"),
    ("planner/expr/src/aggregates/extended.rs", "mode", "a function"),
    ("planner/expr/src/over.rs", "lag", "a function"),
    ("planner/query/src/bind/groups.rs", "lag", "a function"),
    ("planner/query/src/bind/scope.rs", "table", "of a query"),
    ("planner/query/src/lower/groups.rs", "key", "of a step"),
    ("planner/query/src/lower/groups.rs", "limit", "of a step"),
    ("planner/query/src/lower/groups.rs", "rows", "a column"),
    ("planner/query/src/lower/join.rs", "query", "the right input of a join"),
    ("planner/query/src/lower/join.rs", "table", "of a lookup step"),
    ("planner/query/src/text_values.rs", "lag", "a function"),
    ("planner/query/src/text_values.rs", "mode", "a function"),
    ("planner/query/src/text_values.rs", "trim", "a function"),
    ("planner/src/compile/typing/changes.rs", "mode", "an exception: `upsert` cannot delete"),
    ("planner/src/compile/typing/query.rs", "table", "of a lookup step"),
    ("planner/src/manifest/steps.rs", "rows", "in `changes: rows`"),
    ("planner/src/reference.rs", "table", "a step"),
    ("planner/src/steps/ordered.rs", "key", "of a step"),
    ("planner/src/steps/table.rs", "rows", "a kind of state"),
    ("planner/src/steps/windowed.rs", "rows", "in `changes: rows`"),
    ("planner/query/src/outline.rs", "delimiter", "an exception: a script reads files"),
    ("planner/query/src/outline.rs", "format", "an exception: a script reads files"),
    ("planner/query/src/outline.rs", "header", "an exception: a script reads files"),
    ("planner/query/src/outline.rs", "nullValues", "an exception: a script reads files"),
    ("planner/src/yaml/script/copy.rs", "compression", "an exception: it writes a manifest"),
    ("planner/src/yaml/script/copy.rs", "delimiter", "an exception: it writes a manifest"),
    ("planner/src/yaml/script/copy.rs", "existing", "an exception: it writes a manifest"),
    ("planner/src/yaml/script.rs", "file", "an exception: it writes a manifest"),
    ("planner/src/yaml/script.rs", "format", "an exception: it writes a manifest"),
    ("planner/src/yaml/script/copy.rs", "format", "an exception: it writes a manifest"),
    ("planner/src/yaml/script/copy.rs", "header", "an exception: it writes a manifest"),
    ("planner/src/yaml/script.rs", "kind", "an exception: it writes a manifest"),
    ("planner/src/yaml/script.rs", "mode", "an exception: it writes a manifest"),
    ("planner/src/yaml/script/copy.rs", "nullValue", "an exception: it writes a manifest"),
    ("planner/src/yaml/script/copy.rs", "partitionBy", "an exception: it writes a manifest"),
    ("planner/src/yaml/script.rs", "path", "an exception: it writes a manifest"),
    ("planner/src/yaml/script/copy.rs", "path", "an exception: it writes a manifest"),
    ("planner/src/yaml/script.rs", "paths", "an exception: it writes a manifest"),
    ("planner/src/yaml/script.rs", "requireEachPath", "an exception: it writes a manifest"),
    ("planner/src/yaml/script/copy.rs", "quote", "an exception: it writes a manifest"),
    ("planner/src/yaml/script.rs", "stdout", "an exception: it writes a manifest"),
    ("planner/src/parameters.rs", "mode", "a key of the pipeline"),
    ("planner/src/parameters/fill.rs", "clickhouse", "an exception: its `query` has another dialect"),
    ("planner/src/parameters/fill.rs", "body", "a naming rule for all connectors, in docs/connectors.md"),
    ("planner/src/parameters/fill.rs", "envelope", "a naming rule for all connectors, in docs/connectors.md"),
    ("planner/src/parameters/fill.rs", "path", "a naming rule for all connectors, in docs/connectors.md"),
    ("planner/src/parameters/fill.rs", "paths", "a naming rule for all connectors, in docs/connectors.md"),
    ("planner/src/parameters/fill.rs", "query", "a naming rule for all connectors, in docs/connectors.md"),
    ("planner/src/parameters/fill.rs", "table", "a naming rule for all connectors, in docs/connectors.md"),
    ("planner/src/parameters/fill.rs", "tables", "a naming rule for all connectors, in docs/connectors.md"),
    ("planner/src/parameters/fill.rs", "topic", "a naming rule for all connectors, in docs/connectors.md"),
    ("planner/src/parameters/fill.rs", "topics", "a naming rule for all connectors, in docs/connectors.md"),
    ("planner/src/parameters/fill.rs", "url", "a naming rule for all connectors, in docs/connectors.md"),
    ("planner/src/compile/dlq_sink.rs", "message", "a column of dead letters"),
    ("api/src/client.rs", "grpc", "the scheme of a URL"),
    ("api/src/client.rs", "http", "the scheme of a URL"),
    ("api/src/client/endpoint.rs", "http", "the scheme of a URL"),
    ("api/src/client/identity.rs", "http", "the scheme of a URL"),
    ("cli/src/commands/tap/sampled.rs", "decimal", "the type of a column"),
    ("engine/operators/src/top.rs", "rows", "a kind of state"),
    ("engine/operators/src/window/identity.rs", "results", "the split of a step's results"),
    ("engine/operators/src/state/stored.rs", "key", "a column of stored state"),
    ("router/src/rest/grpc/call.rs", "kind", "of a stored object"),
    ("store/objects/src/profile.rs", "credentials", "a file of AWS"),
    ("store/objects/src/sqs.rs", "http", "the scheme of a URL"),
    ("store/objects/src/sqs.rs", "queue", "in a host name"),
    ("store/objects/src/sqs.rs", "sqs", "the service of AWS"),
    ("net/src/authority.rs", "key", "of a certificate"),
    ("api/src/client/session.rs", "http", "the scheme of a URL"),
    ("api/src/metrics.rs", "kind", "of a node"),
    ("api/src/objects.rs", "service", "what a pipeline waits for"),
    ("api/src/views.rs", "mode", "of a pipeline"),
    ("cli/src/commands/run/dashboard.rs", "http", "the scheme of a URL"),
    ("cli/src/commands/run/dashboard.rs", "run", "the name of a span"),
    ("cli/src/args/files.rs", "file", "the option `--file`"),
    ("cli/src/args.rs", "service", "what `get` lists"),
    ("cli/src/args/cluster.rs", "file", "the option `--file`"),
    ("cli/src/args/help.rs", "config", "a verb of other tools"),
    ("cli/src/args/help.rs", "create", "a verb of other tools"),
    ("cli/src/args/help.rs", "follow", "a verb of other tools"),
    ("cli/src/args/help.rs", "insecure", "an option"),
    ("cli/src/args/help.rs", "run", "a command"),
    ("cli/src/args/help.rs", "start", "a verb of other tools"),
    ("cli/src/args/help.rs", "tls", "a group of options"),
    ("cli/src/args/schema.rs", "file", "the option `--file`"),
    ("cli/src/args/store.rs", "file", "where a secret is"),
    ("cli/src/args/test.rs", "file", "the option `--file`"),
    ("cli/src/commands/test.rs", "file", "of a Test"),
    ("planner/src/manifest/tables.rs", "file", "an exception: the one connector that a Test may name"),
    ("planner/src/frames.rs", "format", "an exception: frames are files of that connector"),
    ("planner/src/frames.rs", "path", "an exception: frames are files of that connector"),
    ("cli/src/args/embedding.rs", "run", "a command"),
    ("cli/src/commands/run.rs", "flight", "an event"),
    ("cli/src/events.rs", "message", "of an error"),
    ("cli/src/output.rs", "message", "an event"),
    ("cli/src/progress.rs", "kind", "of a node"),
    ("cli/src/commands/run/dry.rs", "limit", "in the report of a dry run"),
    ("cli/src/commands/run/dry.rs", "message", "in the report of a dry run"),
    ("cli/src/commands/run/dry.rs", "records", "in the report of a dry run"),
    ("cli/src/commands/run/dry.rs", "rows", "in the report of a dry run"),
    ("planner/expr/src/json.rs", "path", "in the name of a function"),
    ("model/src/step.rs", "table", "of `lookup`"),
    ("control/sandbox/src/plan.rs", "config", "the key next to a service's connector"),
    ("cli/src/codes.rs", "stdin", "the code of an error"),
    ("cli/src/codes.rs", "stdout", "the code of an error"),
    ("cli/src/commands/context.rs", "endpoints", "of a context"),
    ("cli/src/commands/dlq/ls.rs", "rows", "a column of the list"),
    ("cli/src/commands/new.rs", "service", "what `new` makes"),
    ("cli/src/commands/plan_file.rs", "format", "version of a file"),
    ("cli/src/commands/tap.rs", "grpc", "the scheme of a URL"),
    ("cli/src/commands/validate.rs", "file", "of a diagnostic"),
    ("cli/src/commands/validate.rs", "message", "what is said"),
    ("cli/src/commands/validate.rs", "path", "of a diagnostic"),
    ("cli/src/logging/journal_layer.rs", "message", "what is said"),
    ("cli/src/probes.rs", "message", "what is said"),
    ("cli/src/settings.rs", "config", "the option `--config`"),
    ("cli/src/settings.rs", "run", "a command"),
    ("cli/src/summary.rs", "kind", "of a node"),
    (
        "control/src/replay/source.rs",
        "file",
        "of the letters, and the default of a stored plan of the first release",
    ),
    ("control/src/codes.rs", "query", "a cargo feature"),
    ("control/src/letters/sql.rs", "query", "a cargo feature"),
    ("engine/src/source_records.rs", "key", "a column of the state"),
    ("planner/src/diagnostic.rs", "http", "the scheme of a URL"),
    ("planner/src/diff.rs", "config", "all settings of a source"),
    ("planner/src/types.rs", "key", "the member of a map's entries"),
    ("planner/expr/src/codes.rs", "query", "a cargo feature"),
    ("planner/expr/src/lib.rs", "query", "a cargo feature"),
    ("planner/sql/src/error.rs", "decimal", "a type"),
    ("planner/sql/src/error.rs", "signature", "of a function"),
    ("flight/src/public/flights.rs", "kind", "of a flight"),
    ("flight/src/public/view.rs", "limit", "of a ticket"),
    ("flight/src/send/connection.rs", "http", "the scheme of a URL"),
    (
        "model/src/connector/released.rs",
        "compression",
        "what the first release took for granted of every connector",
    ),
    ("model/src/connector/released.rs", "format", "the same"),
    ("model/src/connector/released.rs", "path", "the same"),
    ("model/derive/src/options.rs", "kind", "an option of the derive"),
    ("model/src/types.rs", "key", "of a map's entry"),
    ("store/objects/src/client.rs", "http", "the scheme of a URL"),
    ("store/objects/src/location.rs", "file", "the scheme of a URL"),
    ("store/objects/src/location.rs", "http", "the scheme of a URL"),
    ("store/objects/src/profile.rs", "config", "a file of the AWS tools"),
    ("planner/src/diff.rs", "mode", "of a pipeline"),
    ("planner/src/manifest/accesses.rs", "file", "where a secret is"),
    ("planner/src/manifest/accesses.rs", "key", "of a secret"),
    ("planner/src/json_schema.rs", "file", "where a secret is"),
    ("planner/src/json_schema.rs", "key", "of a secret"),
    ("planner/src/json_schema.rs", "kind", "of an object"),
    ("planner/src/json_schema.rs", "properties", "of JSON Schema"),
    ("planner/src/json_schema.rs", "table", "of `lookup`"),
    ("planner/src/manifest/check.rs", "table", "of `lookup`"),
    ("planner/src/manifest/other_tools.rs", "grpc", "a key of other tools"),
    ("planner/src/manifest/read.rs", "maxRatio", "of `dlq`"),
    ("planner/src/manifest/read.rs", "mode", "of a pipeline"),
    ("planner/src/manifest/read.rs", "path", "of `dlq`"),
    ("planner/src/manifest/service.rs", "config", "the key next to a service's connector"),
    ("planner/src/manifest/service.rs", "wasm", "a cargo feature"),
    ("planner/src/manifest/steps.rs", "grpc", "an exception: only its Lookups have two protocols as steps"),
    ("planner/src/manifest/steps.rs", "proto", "the same"),
    ("planner/src/manifest/tables.rs", "maxRatio", "of `dlq`"),
    ("planner/src/manifest/tables.rs", "mode", "of a pipeline"),
    ("planner/src/manifest/tables.rs", "path", "of `dlq`"),
    ("planner/src/objects.rs", "kind", "of an object"),
    ("planner/src/types.rs", "decimal", "a type"),
    ("proto/build.rs", "proto", "a folder"),
    ("proto/src/control.rs", "message", "what is said"),
    ("proto/src/convert.rs", "command", "of the log"),
    ("proto/src/convert.rs", "snapshot", "of the log"),
    ("proto/src/wire.rs", "command", "of the log"),
    ("proto/src/wire.rs", "snapshot", "of the log"),
    ("raft/src/replicated/machine.rs", "snapshot", "of the log"),
    ("router/src/control/backup.rs", "format", "version of a file"),
    ("router/src/controller/evaluate.rs", "run", "a span of the log"),
    ("router/src/graphql/operation.rs", "header", "of OpenAPI"),
    ("router/src/graphql/operation.rs", "path", "of OpenAPI"),
    ("router/src/graphql/schema.rs", "paths", "of OpenAPI"),
    ("router/src/graphql/shortcuts.rs", "kind", "of a stage or a manifest"),
    ("router/src/graphql/shortcuts.rs", "properties", "of JSON Schema"),
    ("router/src/graphql/types.rs", "format", "of JSON Schema"),
    ("router/src/graphql/types.rs", "properties", "of JSON Schema"),
    ("router/src/isolation.rs", "file", "a URL scheme"),
    ("router/src/rest/access.rs", "query", "a route"),
    ("router/src/rest/grpc.rs", "query", "a cargo feature"),
    ("sidecar/src/agent/session.rs", "message", "what is said"),
    ("sidecar/src/clients.rs", "grpc", "the scheme of a URL"),
    ("sidecar/src/directory.rs", "grpc", "the scheme of a URL"),
    ("sidecar/src/discover.rs", "grpc", "a protocol"),
    ("sidecar/src/inquiry.rs", "command", "a connector that sidecars do not offer"),
    ("sidecar/src/inquiry.rs", "python", "a connector that a flag allows"),
    ("sidecar/src/registered.rs", "grpc", "a protocol"),
    ("store/src/dlq/schema.rs", "message", "what is said"),
    ("store/src/holder.rs", "start", "of a pipeline"),
    ("net/telemetry/src/settings.rs", "grpc", "a protocol of OTLP"),
    ("net/telemetry/src/settings.rs", "http", "the scheme of a URL"),
    ("deploy/kubernetes/operator/src/cluster.rs", "grpc", "the name of a port"),
    ("deploy/kubernetes/operator/src/cluster/autoscale.rs", "message", "of a status"),
    ("deploy/kubernetes/operator/src/cluster/blockers.rs", "message", "of a status"),
    ("deploy/kubernetes/operator/src/cluster/credentials.rs", "token", "a key of a Secret"),
    ("deploy/kubernetes/operator/src/cluster/inject.rs", "path", "of a JSON patch or a probe"),
    ("deploy/kubernetes/operator/src/cluster/pods.rs", "command", "of a container"),
    ("deploy/kubernetes/operator/src/cluster/pods.rs", "grpc", "the name of a port"),
    ("deploy/kubernetes/operator/src/cluster/pods.rs", "path", "of a JSON patch or a probe"),
    ("deploy/kubernetes/operator/src/cluster/routers.rs", "kind", "of a Kubernetes object"),
    ("deploy/kubernetes/operator/src/cluster/schema.rs", "group", "of the Kubernetes API"),
    ("deploy/kubernetes/operator/src/cluster/schema.rs", "kind", "of a Kubernetes object"),
    ("deploy/kubernetes/operator/src/cluster/schema.rs", "message", "of a status"),
    ("deploy/kubernetes/operator/src/cluster/schema.rs", "properties", "of a JSON schema"),
    ("deploy/kubernetes/operator/src/cluster/schema.rs", "service", "a Kubernetes Service"),
    ("deploy/kubernetes/operator/src/cluster/schema.rs", "url", "of the store"),
    ("deploy/kubernetes/operator/src/cluster/spec.rs", "properties", "of a JSON schema"),
    ("deploy/kubernetes/operator/src/conditions.rs", "format", "of a JSON schema"),
    ("deploy/kubernetes/operator/src/conditions.rs", "message", "of a status"),
    ("deploy/kubernetes/operator/src/conditions.rs", "properties", "of a JSON schema"),
    ("deploy/kubernetes/operator/src/context.rs", "token", "a key of a Secret"),
    ("deploy/kubernetes/operator/src/kubernetes.rs", "kind", "of a Kubernetes object"),
    ("deploy/kubernetes/operator/src/kubernetes.rs", "path", "of a JSON patch or a probe"),
    ("deploy/kubernetes/operator/src/crds.rs", "group", "of a Kubernetes object"),
    ("deploy/kubernetes/operator/src/crds.rs", "kind", "of a Kubernetes object"),
    ("deploy/kubernetes/operator/src/crds.rs", "message", "of a status"),
    ("deploy/kubernetes/operator/src/crds.rs", "properties", "of a JSON Schema"),
    ("deploy/kubernetes/operator/src/form/schema.rs", "kind", "of a Kubernetes object"),
    ("deploy/kubernetes/operator/src/form/schema.rs", "properties", "of a JSON Schema"),
    ("deploy/kubernetes/operator/src/pipeline/bundle.rs", "key", "of a Secret"),
    ("deploy/kubernetes/operator/src/pipeline/bundle.rs", "kind", "of a Kubernetes object"),
    ("deploy/kubernetes/operator/src/pipeline/bundle.rs", "table", "of a lookup step"),
    ("deploy/kubernetes/operator/src/pipeline/decide.rs", "mode", "of a pipeline"),
    ("deploy/kubernetes/operator/src/pipeline/decide.rs", "run", "of a scheduled job"),
    ("deploy/kubernetes/operator/src/pipeline/round.rs", "message", "of a status"),
    ("deploy/kubernetes/operator/src/pipeline/services.rs", "endpoints", "of a Kubernetes object"),
    ("deploy/kubernetes/operator/src/pipeline/services.rs", "protocol", "of a Kubernetes object"),
    ("deploy/kubernetes/operator/src/pipeline/services.rs", "rows", "the name of a port"),
    ("planner/src/kubectl.rs", "kind", "of a manifest"),
    ("planner/src/manifest/resource.rs", "kind", "of a manifest"),
    ("deploy/kubernetes/operator/src/webhook.rs", "kind", "of a Kubernetes object"),
    ("deploy/kubernetes/operator/src/webhook.rs", "message", "of a status"),
    ("router/src/rest/grpc/flight_sql/metadata.rs", "catalog", "a term of SQL"),
    ("router/src/rest/grpc/flight_sql/metadata.rs", "table", "a term of SQL"),
    ("cli/src/args/added.rs", "table", "the option `--table`"),
    ("cli/src/commands/verify.rs", "table", "in the report"),
    ("engine/src/later_runs/written.rs", "rows", "a kind of state"),
    ("model/src/redact.rs", "key", "a word within a secret"),
    ("model/src/redact.rs", "password", "a word within a secret"),
    ("model/src/redact.rs", "postgres", "a word within a secret"),
    ("model/src/redact.rs", "signature", "a word within a secret"),
    ("model/src/redact.rs", "token", "a word within a secret"),
    ("deploy/kubernetes/operator/src/cluster/pods.rs", "optional", "of a volume"),
    ("deploy/kubernetes/operator/src/pipeline/reconcile.rs", "message", "of a status"),
    ("deploy/kubernetes/operator/src/pipeline/runs.rs", "message", "of a status"),
    ("deploy/kubernetes/operator/src/pipeline/secrets.rs", "key", "of a Secret"),
    (
        "deploy/kubernetes/operator/src/pipeline/secrets.rs",
        "brokers",
        "an exception: the operator has no connectors to ask",
    ),
    (
        "deploy/kubernetes/operator/src/pipeline/secrets.rs",
        "http",
        "an exception: the operator has no connectors to ask",
    ),
    (
        "deploy/kubernetes/operator/src/pipeline/secrets.rs",
        "kafka",
        "an exception: the operator has no connectors to ask",
    ),
    (
        "deploy/kubernetes/operator/src/pipeline/secrets.rs",
        "postgres",
        "an exception: the operator has no connectors to ask",
    ),
    (
        "deploy/kubernetes/operator/src/pipeline/secrets.rs",
        "url",
        "an exception: the operator has no connectors to ask",
    ),
    ("planner/src/reference.rs", "path", "the type of a setting"),
    ("planner/src/manifest/schemas.rs", "optional", "of a column"),
    ("planner/src/graph/schemas.rs", "flight", "an exception: it is told a schema's optional columns"),
    ("planner/src/graph/schemas.rs", "optional", "the same"),
];

/// Names of all connectors and their settings, except object store settings, which other crates also use.
fn words_of_connectors() -> BTreeSet<&'static str> {
    let registry = conveyor_connectors::registry();
    let specs: Vec<&'static ConnectorSpec> = (registry.sources.values().map(|c| c.spec()))
        .chain(registry.sinks.values().map(|c| c.spec()))
        .chain(registry.lookups.values().map(|c| c.spec()))
        .collect();
    let settings = specs.iter().flat_map(|spec| spec.fields).map(|field| field.name);
    let own = settings.filter(|name| !STORE_FIELDS.iter().any(|shared| shared.name == *name));
    specs.iter().map(|spec| spec.name).chain(own).collect()
}

/// Whether the file is a step that declares a setting of this name.
fn is_own_setting(file: &str, text: &str, word: &str) -> bool {
    let text: String = text.split_whitespace().collect();
    let declares = |by: &&str| text.contains(&format!("{by}(\"{word}\","));
    file.starts_with("planner/src/steps/") && ["key", "required"].iter().any(declares)
}

#[test]
fn only_the_connectors_know_connectors_and_their_settings_by_name() {
    let words = words_of_connectors();
    assert!(words.contains("generator") && words.contains("pollInterval"), "{words:?}");
    let (mut wrong, mut used) = (Vec::new(), BTreeSet::new());
    for path in files(&["rs"]).expect("the tree can be listed") {
        let name = short(&path);
        let apart = ["formats/", "connectors/", "tests/", "benches/", "examples/"]
            .iter()
            .any(|folder| name.starts_with(folder));
        let tests = name
            .split('/')
            .any(|part| ["tests", "tests.rs", "testing", "testing.rs", "examples"].contains(&part));
        if apart || tests {
            continue;
        }
        let text = std::fs::read_to_string(&path).expect("a source file");
        // Unit tests are at the end of a file.
        let code = strings_only(text.split("#[cfg(test)]\nmod tests").next().unwrap_or_default());
        let used_here =
            |word: &&&str| code.contains(&format!("\"{word}\"")) && !is_own_setting(&name, &text, word);
        for word in words.iter().filter(used_here) {
            match OTHER_MEANINGS.iter().find(|(file, other, _)| (*file, *other) == (&*name, *word)) {
                Some(meaning) => drop(used.insert(meaning)),
                None => wrong.push(format!(
                    "{name} has \"{word}\", which belongs to a connector: ask the connector, by a method of its contract; or is it something \
                     else there? Then say what in OTHER_MEANINGS"
                )),
            }
        }
    }
    let gone = OTHER_MEANINGS.iter().filter(|meaning| !used.contains(meaning));
    wrong.extend(
        gone.map(|(file, word, _)| format!("{file} no longer has \"{word}\": take it off OTHER_MEANINGS")),
    );
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
