//! `graph`: draws the compiled DAG of manifests, or of a cluster's pipeline.

use std::path::{Path, PathBuf};

use conveyor_model::Error;
use conveyor_model::connector::Registry;
use conveyor_model::plan::Plan;

use crate::args::{Files, GraphArgs, GraphFormat, NAMESPACE, is_manifest, pipeline_id};
use crate::cluster::context;
use crate::manifests::{self, Failure};
use crate::{codes, output};

/// Draws every pipeline.
pub(super) async fn run(args: &GraphArgs, registry: &Registry) -> Result<(), Failure> {
    let format = match args.format {
        GraphFormat::Dot => conveyor_planner::GraphFormat::Dot,
        GraphFormat::Mermaid => conveyor_planner::GraphFormat::Mermaid,
        GraphFormat::Ascii => conveyor_planner::GraphFormat::Ascii,
    };
    let named = args.of.as_ref().filter(|word| means_manifest(args, word));
    let plans = match &args.of {
        Some(name) if named.is_none() => vec![of_cluster(args, name).await?],
        _ => {
            let named = named.map(PathBuf::from).into_iter().collect();
            let files = Files { parallelism: args.parallelism, ..args.files.files(named) };
            let loaded = manifests::load(&files, registry, true).await?;
            manifests::show_warnings(&loaded.skipped());
            loaded.compiled.into_iter().map(|compiled| compiled.plan).collect()
        }
    };
    for plan in &plans {
        output::line(conveyor_planner::graph(plan, format).trim_end())?;
    }
    Ok(())
}

/// Whether an argument without `-f` is a manifest. If ambiguous, it is one unless a cluster is configured.
fn means_manifest(args: &GraphArgs, word: &str) -> bool {
    is_manifest(word) || Path::new(word).exists() && matches!(context::target(&args.cluster), Ok(None))
}

/// The plan that a cluster has of a pipeline.
async fn of_cluster(args: &GraphArgs, name: &str) -> Result<Plan, Failure> {
    if args.files.pipeline.is_some() || args.parallelism.is_some() {
        let why = format!(
            "`--pipeline` and `--parallelism` apply to manifests, but {name} is a pipeline in a cluster"
        );
        return Err(Error::bad_input(codes::GRAPH_FLAGS, why)
            .help("leave them out, or give the manifest with -f")
            .into());
    }
    let id = pipeline_id(name, args.files.namespace.as_deref().unwrap_or(NAMESPACE));
    let document = super::client(&args.cluster)?.plan(&id).await?.value;
    serde_json::from_value(document.plan).map_err(|e| {
        let error =
            Error::runtime(codes::PLAN_UNREADABLE, "the cluster's plan cannot be understood").because(e);
        error.help("is the cluster newer than this program?").into()
    })
}
