//! A flow of flow-pipe: stages that are connected by queues.

use conveyor_model::advice::literal;
use serde_json::{Value as Json, json};

use super::keys::{Keys, Verdict};
use crate::names::name_of_path;
use crate::script_manifest::inline;
use crate::yaml::Node;

/// It changes no record, so it needs no step.
const PASSES: &str = "noop_transform";

struct Stage<'n> {
    node: &'n Node,
    name: String,
    kind: &'n str,
    input: Option<&'n str>,
    output: Option<&'n str>,
    threads: u32,
}

pub(super) fn pipeline(root: &Node, file: &str, keys: &mut Keys) -> Json {
    let id = keys.text(root, "name", "metadata.name").map_or_else(|| name_of_path(file), str::to_owned);
    let name = keys.name("", &id, &root.at);
    let labels = labels(root, keys);
    ignore_deployment(root, keys);
    let (queues, stages) = (root.get("queues").map_or(&[][..], Node::items), stages(root, &name, keys));
    for queue in queues {
        keys.required(queue, "name", "from");
        keys.ignore(queue, &["capacity", "schema", "type"], "no step or sink of the manifest needs it");
    }
    let queue =
        |name: Option<&str>| queues.iter().find(|queue| queue.get("name").and_then(Node::scalar) == name);
    let [mut sources, mut steps, mut sinks, mut effects] = [const { Vec::new() }; 4];
    for stage in &stages {
        let from =
            stage.input.map(|input| writers(&stages, input, &mut Vec::new()).filter(|all| !all.is_empty()));
        if from == Some(None) {
            keys.open(stage.node, "input_queue", "no stage writes this queue, or it is part of a cycle");
        }
        let mut part = json!({"name": stage.name, "from": from, "parallelism": (stage.threads > 1).then_some(stage.threads)});
        match (stage.kind, stage.input, stage.output) {
            (PASSES, Some(_), Some(_)) => {
                keys.ignore(
                    stage.node,
                    &["config", "threads"],
                    "the stage changes no record, so it needs no step",
                );
                continue;
            }
            ("noop_source", None, Some(_)) => {
                let [source, step] = messages(
                    stage,
                    &keys.name(&name, &format!("{}-numbers", stage.name), &stage.node.at),
                    keys,
                );
                sources.push(source);
                steps.push(step);
                continue;
            }
            ("stdout_sink", Some(_), None) => part["stdout"] = json!({"format": "lines"}),
            _ => placeholder(stage, queue(stage.output.or(stage.input)), &mut part, keys),
        }
        part["capacity"] =
            queue(stage.input).and_then(|queue| keys.count(queue, "capacity", "capacity")).into();
        match (stage.input, stage.output) {
            (None, None) => &mut effects,
            (None, _) => &mut sources,
            (_, None) => &mut sinks,
            _ => &mut steps,
        }
        .push(part);
    }
    let mode =
        mode(root, keys).unwrap_or(if sources.iter().all(|source| source["generator"]["rows"].is_number()) {
            "job"
        } else {
            "streaming"
        });
    // Each run of a flow starts from the beginning.
    let later_runs =
        (mode == "job" && sinks.iter().all(|sink| sink["stdout"].is_object())).then_some("rebuild");
    let mut spec = json!({"mode": mode, "laterRuns": later_runs, "parallelism": 1});
    for (key, parts) in [("sources", sources), ("effects", effects), ("steps", steps), ("sinks", sinks)] {
        spec[key] = parts.into();
    }
    super::object("Pipeline", &json!({"name": name, "labels": labels}), &spec)
}

fn ignore_deployment(root: &Node, keys: &mut Keys) {
    keys.ignore(
        root,
        &["version", "kubernetes", "observability", "env", "image*", "resources", "cpu_pinning"],
        "that belongs to the cluster, not to a pipeline",
    );
    if let Some(options) = root.get("kubernetes_options") {
        keys.ignore(options, &["*"], "that belongs to the cluster, not to a pipeline");
        if let Some(cron) = options.get("cron") {
            keys.mark(
                cron,
                Verdict::Open,
                "set `schedule` in an EtlPipeline, or start the job from a scheduler",
            );
        }
    }
}

fn labels(root: &Node, keys: &mut Keys) -> Option<Json> {
    root.get("labels").map(|all| {
        Json::from_iter(
            all.entries().iter().map(|label| (&label.key, keys.text(all, &label.key, "metadata.labels"))),
        )
    })
}

fn mode(root: &Node, keys: &mut Keys) -> Option<&'static str> {
    let execution = root.get("execution")?;
    let mode = ["job", "streaming"].into_iter().find(|mode| {
        keys.text(execution, "mode", "mode").is_some_and(|given| given.to_lowercase().ends_with(mode))
    });
    if mode.is_none() {
        keys.open(execution, "mode", "set `mode` to `job` or `streaming`");
    }
    mode
}

/// The readers of a queue share its records, whereas each reader of a step gets all. So equal readers become one.
fn stages<'n>(root: &'n Node, pipeline: &str, keys: &mut Keys) -> Vec<Stage<'n>> {
    let mut all = Vec::<Stage<'_>>::new();
    for node in root.get("stages").map_or(&[][..], Node::items) {
        let id = keys.required(node, "name", "name");
        let stage = Stage {
            node,
            name: keys.name(pipeline, id, &node.at),
            kind: keys.required(node, "type", "a connector or step"),
            input: keys.text(node, "input_queue", "from"),
            output: keys.text(node, "output_queue", "from"),
            threads: keys.count(node, "threads", "parallelism").unwrap_or(1),
        };
        keys.ignore(
            node,
            &["plugin", "realtime_priority"],
            "stages are no libraries with threads of their own here",
        );
        let work = |of: &Stage<'n>| (of.kind, of.output, of.node.get("config").map(inline));
        match all.iter_mut().find(|other| stage.input.is_some() && other.input == stage.input) {
            Some(other) if work(other) == work(&stage) => {
                other.threads = other.threads.saturating_add(stage.threads);
                node.get("config").iter().for_each(|config| keys.mark(config, Verdict::Mapped, "an equal stage, with more parallelism"));
                continue;
            }
            Some(_) => keys.open(node, "input_queue", "different stages share this queue's records, but here each would get all: divide them with a `split` step"),
            None => {}
        }
        all.push(stage);
    }
    if all.is_empty() {
        keys.malformed(&root.get("stages").unwrap_or(root).at, "`stages` is no list of stages");
    }
    all
}

/// The sources and steps whose rows reach a queue. `None` if it is among the queues `downstream` of itself.
fn writers<'s>(
    stages: &'s [Stage<'_>],
    queue: &'s str,
    downstream: &mut Vec<&'s str>,
) -> Option<Vec<&'s str>> {
    if downstream.contains(&queue) {
        return None;
    }
    downstream.push(queue);
    let mut all = Vec::new();
    for stage in stages.iter().filter(|stage| stage.output == Some(queue)) {
        match stage.input.map(|input| writers(stages, input, downstream)) {
            Some(before) if stage.kind == PASSES || before.is_none() => all.extend(before?),
            _ => all.push(stage.name.as_str()),
        }
    }
    downstream.pop();
    Some(all)
}

/// The source and the step for numbered messages.
fn messages(stage: &Stage<'_>, source: &str, keys: &mut Keys) -> [Json; 2] {
    let config = stage.node.get("config").unwrap_or(stage.node);
    let text = keys
        .text(config, "message", "the text of a `sql` step")
        .filter(|text| !text.is_empty())
        .unwrap_or(stage.kind);
    let rate = keys.count(config, "delay_ms", "rowsPerSecond").map(|ms| 1000.0 / f64::from(ms));
    let generator = json!({"rows": keys.count(config, "max_messages", "rows"), "rowsPerSecond": rate});
    if stage.threads > 1 {
        keys.open(stage.node, "threads", "`rows` counts the messages of all threads together: check it");
    }
    let sql = format!("SELECT {} || id AS line FROM input", literal(&format!("{text} #")));
    [json!({"name": source, "generator": generator}), json!({"name": stage.name, "from": source, "sql": sql})]
}

/// Only its own plugin knows what the stage does.
fn placeholder(stage: &Stage<'_>, queue: Option<&Node>, part: &mut Json, keys: &mut Keys) {
    let advice = match stage.kind {
        "sqs_listener" => "use a `file` source with `notifications`, as examples/sqs-to-postgres does",
        "csv_parser" => "use `format: csv` in the source, or a `parse` step",
        "db_writer" => "use a `postgres` or `clickhouse` sink",
        _ => "a C++ plugin cannot run here: use a connector or step, or run it as a service",
    };
    keys.open(stage.node, "type", advice);
    part["grpc"] = json!({"service": name_of_path(stage.kind)});
    if let Some(schema) = queue.and_then(|queue| queue.get("schema"))
        && let Some(id) = schema.get("schema_id").and_then(Node::scalar)
    {
        keys.mark(schema, Verdict::Open, "register the schema of `schemaRef`; its versions start again at 1");
        part["schemaRef"] = name_of_path(id).into();
    }
}
