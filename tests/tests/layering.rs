//! The layering rules of `ARCHITECTURE.md` as data: dependencies between our crates, which of them may use
//! each third-party crate, and the words reserved for connectors.

mod connector_names;
mod homonyms;

use std::collections::{BTreeMap, BTreeSet};

use conveyor_tests::failure::succeed;
use conveyor_tests::source_text::code_only;
use conveyor_tests::workspace::{cargo, files, metadata, short};

/// Crate (without `conveyor-`) and the crates of ours that it may depend on. A crate that is not here fails the test.
/// `connector-*` stands for each connector.
const LAYERS: &[(&str, &[&str])] = &[
    ("model-derive", &[]),
    ("model", &["model-derive"]),
    ("stored", &["model"]),
    ("proto", &["model", "stored"]),
    ("sql", &["model"]),
    ("expr", &["model", "sql"]),
    ("objects", &["model"]),
    ("store", &["model", "objects", "stored"]),
    ("formats", &["model"]),
    ("connector-sdk", &["model", "objects", "formats"]),
    ("codecs", &["model", "objects", "formats", "connector-sdk"]),
    ("data-files", &["model", "objects", "formats"]),
    ("read-options", &[]),
    (
        "connector-*",
        &["model", "objects", "formats", "connector-sdk", "codecs", "data-files", "read-options"],
    ),
    ("connectors", &["model", "objects", "formats", "connector-sdk", "connector-*"]),
    ("epoch", &["model"]),
    ("net", &["model"]),
    // `read-options` is part of the file connector. Released functions of `query` need it, and get no registry.
    ("query", &["model", "sql", "expr", "read-options"]),
    ("planner", &["model", "expr", "query"]),
    ("compile", &["model", "api", "planner", "epoch", "store"]),
    ("operators", &["model", "expr", "epoch", "formats"]),
    ("engine", &["model", "expr", "epoch", "formats", "operators"]),
    ("flight", &["model", "proto"]),
    ("raft", &["model", "proto"]),
    ("api", &["model", "net"]),
    (
        "control",
        &["model", "expr", "engine", "epoch", "formats", "data-files", "objects", "store", "raft", "api"],
    ),
    (
        "sidecar",
        &[
            "api",
            "control",
            "model",
            "proto",
            "expr",
            "engine",
            "connectors",
            "connector-*",
            "store",
            "flight",
            "net",
        ],
    ),
    ("router", &["api", "model", "proto", "expr", "planner", "compile", "raft", "store", "epoch", "net"]),
    ("operator", &["api", "model", "net"]),
    ("sandbox", &["model", "planner", "engine", "epoch", "formats", "store", "raft"]),
    ("telemetry", &["model"]),
    ("cli", ANYTHING),
    ("tests", ANYTHING),
    ("unify", ANYTHING),
    ("benches", ANYTHING),
    ("own-connector", ANYTHING),
];

const ANYTHING: &[&str] = &[
    "model",
    "stored",
    "proto",
    "expr",
    "objects",
    "store",
    "formats",
    "connector-sdk",
    "connectors",
    "epoch",
    "net",
    "planner",
    "compile",
    "engine",
    "operators",
    "flight",
    "raft",
    "api",
    "control",
    "sidecar",
    "router",
    "operator",
    "sandbox",
    "telemetry",
    "cli",
];

/// Restricted third-party crates: only these crates of ours may depend on them, even for tests.
const DOORS: &[(&str, &[&str])] = &[
    ("openraft", &["raft"]),
    ("arrow-flight", &["flight", "connector-service", "router"]),
    ("axum", &["router"]),
    ("datafusion", &["sql", "expr", "unify"]),
    ("clap", &["cli", "router", "sidecar", "operator"]),
    ("kube", &["operator"]),
    ("opentelemetry", &["telemetry"]),
    ("object_store", &["objects", "store", "connector-file", "connector-iceberg"]),
    ("async-nats", &["connector-nats", "benches"]),
    ("lapin", &["connector-rabbitmq", "benches"]),
    ("krafka", &["connector-kafka"]),
    ("tokio-postgres", &["connector-postgres", "tests"]),
    ("wasmtime", &["connector-wasm"]),
    ("saphyr-parser", &["planner"]),
    ("anyhow", &["cli", "router", "sidecar", "tests", "benches"]),
];

/// Crates that never block, and so have no runtime.
const WITHOUT_TOKIO: &[&str] = &["model", "formats", "sql", "expr", "read-options", "query", "planner"];

/// Dependencies of all kinds, by crate, names without `conveyor-` for ours.
fn dependencies() -> BTreeMap<String, Vec<(String, String)>> {
    let packages =
        metadata().expect("cargo metadata")["packages"].as_array().expect("a list of packages").clone();
    packages
        .iter()
        .map(|package| {
            let text = |value: &serde_json::Value| value.as_str().unwrap_or("normal").to_string();
            let all = package["dependencies"].as_array().expect("a list of dependencies");
            (text(&package["name"]), all.iter().map(|d| (text(&d["name"]), text(&d["kind"]))).collect())
        })
        .collect()
}

fn ours(name: &str) -> Option<&str> {
    name.strip_prefix("conveyor-")
}

/// The name under which a crate is listed in [`LAYERS`].
fn layer(short: &str) -> &str {
    if short.starts_with("connector-") && short != "connector-sdk" { "connector-*" } else { short }
}

#[test]
fn no_folder_depends_on_one_above_it() {
    let packages = metadata().unwrap()["packages"].as_array().unwrap().clone();
    let is_in = |path: &serde_json::Value, folder: &str| {
        path.as_str().is_some_and(|path| short(std::path::Path::new(path)).split('/').next() == Some(folder))
    };
    for (lower, upper) in [("planner", "engine"), ("formats", "connectors")] {
        let crates: Vec<_> =
            packages.iter().filter(|package| is_in(&package["manifest_path"], lower)).collect();
        assert!(!crates.is_empty(), "{lower}");
        for package in crates {
            for need in package["dependencies"].as_array().unwrap() {
                assert!(!is_in(&need["path"], upper), "{} depends on {}", package["name"], need["name"]);
            }
        }
    }
}

#[test]
fn every_crate_depends_on_lower_layers_only() {
    let mut wrong = Vec::new();
    for (package, needs) in dependencies() {
        let short = ours(&package).unwrap_or_else(|| panic!("{package} is not called conveyor-<folder>"));
        let Some((_, allowed)) = LAYERS.iter().find(|(name, _)| *name == layer(short)) else {
            wrong.push(format!("{package} has no layer; give it one in LAYERS"));
            continue;
        };
        for (need, kind) in &needs {
            // A crate may name itself among its dev-dependencies to switch on a feature of its own for tests.
            let bad = ours(need).is_some_and(|n| !allowed.contains(&layer(n)) && n != short);
            if bad {
                wrong.push(format!("{package} must not depend on {need} ({kind})"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The crates of a build, each with its features.
fn built_crates(selection: &[&str], without: &[&str]) -> BTreeSet<String> {
    let tree = ["tree", "--offline", "--prefix", "none", "--format", "{p} {f}"];
    let printed = succeed(cargo().args(tree).args(selection)).expect("cargo tree").stdout;
    let lines = String::from_utf8_lossy(&printed).replace(" (*)", "");
    let counts = |line: &&str| line.split_once(' ').is_some_and(|(name, _)| !without.contains(&name));
    lines.lines().filter(counts).map(str::to_owned).collect()
}

#[test]
fn all_ways_to_build_a_release_have_the_same_features() {
    let built = built_crates(&["--edges", "normal,build"], &["conveyor-unify"]);
    let installed = built_crates(&["--edges", "normal,build", "--package", "conveyor-cli"], &[]);
    let differing: Vec<_> = built.symmetric_difference(&installed).collect();
    assert!(differing.is_empty(), "compiled twice; enable these features in cli/Cargo.toml: {differing:#?}");
}

#[test]
fn the_tests_reuse_the_dependencies_of_the_first_build() {
    // These two select the connectors that the first build leaves out.
    let crates = |selection: &[&str]| built_crates(selection, &["conveyor-cli", "conveyor-connectors"]);
    let mut first = crates(&["--no-default-features", "--features", "dev", "--edges", "normal,build"]);
    first.extend(crates(&["--features", "dev", "--edges", "normal,build"]));
    let all = crates(&["--workspace"]);
    let again: Vec<_> = first.difference(&all).collect();
    assert!(again.is_empty(), "compiled twice; add the features of the tests to tests/unify: {again:#?}");
}

#[test]
fn every_foreign_crate_comes_in_by_its_door() {
    let mut wrong = Vec::new();
    for (package, needs) in dependencies() {
        let short = ours(&package).unwrap_or_default();
        for (need, _) in &needs {
            // `datafusion-expr` and its like are DataFusion too.
            let door = DOORS.iter().find(|(name, _)| need == name || need.starts_with(&format!("{name}-")));
            if let Some((_, allowed)) = door.filter(|(_, allowed)| !allowed.contains(&short)) {
                wrong
                    .push(format!("{package} must not depend on {need}; its door is {}", allowed.join(", ")));
            }
            let tokio = need == "tokio" || need == "tokio-util" || need == "tokio-stream";
            if tokio && WITHOUT_TOKIO.contains(&short) {
                wrong.push(format!("{package} must not depend on {need}: it waits for nothing"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Groups of modules in the file connector, and the groups that each may import from.
const FILE_GROUPS: &[(&str, &[&str])] = &[
    ("base", &[]),
    ("read", &["base"]),
    ("watch", &["base", "read"]),
    ("write", &["base", "read"]),
    ("commit", &["base", "read", "write"]),
];

#[test]
fn groups_of_the_file_connector_import_from_lower_groups_only() {
    let all = files(&["rs"]).expect("the tree can be listed");
    let module =
        |path| Some(short(path).strip_prefix("connectors/file/src/")?.strip_suffix(".rs")?.to_owned());
    let modules: BTreeMap<String, _> = all.iter().filter_map(|path| Some((module(path)?, path))).collect();
    assert!(FILE_GROUPS.iter().all(|(group, _)| modules.contains_key(*group)), "{:?}", modules.keys());
    let mut wrong = Vec::new();
    for (name, path) in &modules {
        let top = name.split('/').next();
        let Some((group, allowed)) = FILE_GROUPS.iter().find(|(group, _)| Some(*group) == top) else {
            continue;
        };
        let code = code_only(&std::fs::read_to_string(path).expect("a source file"));
        // Both ways to reach the root of the crate. In an inline test module `super` is one level short of it.
        let outside_tests = code.split("#[cfg(test)]\nmod tests").next().unwrap_or_default();
        let up = "super::".repeat(name.split('/').count());
        for rest in code.split("crate::").skip(1).chain(outside_tests.split(&up).skip(1)) {
            let used = rest.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default();
            if used.is_empty() {
                wrong.push(format!("{name} must import from one group in each `use`"));
            } else if modules.contains_key(used)
                && ![*group, "codes"].contains(&used)
                && !allowed.contains(&used)
            {
                wrong.push(format!("{name} must not import from {used}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
