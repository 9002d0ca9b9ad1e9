//! `graph`: draws the compiled DAG of manifests, or of a cluster's pipeline.

use std::path::{Path, PathBuf};

use conveyor_model::Error;
use conveyor_model::connector::Registry;
use conveyor_model::plan::Plan;

use crate::args::{
    ClusterArgs, Files, GraphArgs, GraphFormat, NAMESPACE, OptionalFiles, is_manifest, pipeline_id,
};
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
    let subject = Subject {
        of: args.of.as_deref(),
        files: &args.files,
        parallelism: args.parallelism,
        cluster: &args.cluster,
    };
    for plan in &subject.plans(registry).await? {
        output::line(conveyor_planner::graph(plan, format).trim_end())?;
    }
    Ok(())
}

/// Manifests, or a pipeline of a cluster.
pub(super) struct Subject<'a> {
    /// The argument without `-f`.
    pub(super) of: Option<&'a str>,
    pub(super) files: &'a OptionalFiles,
    pub(super) parallelism: Option<u32>,
    pub(super) cluster: &'a ClusterArgs,
}

impl Subject<'_> {
    /// The name of the cluster's pipeline. An ambiguous argument is a manifest unless a cluster is configured.
    pub(super) fn in_cluster(&self) -> Option<&str> {
        let is_local =
            |word: &str| Path::new(word).exists() && matches!(context::target(self.cluster), Ok(None));
        self.of.filter(|word| !is_manifest(word) && !is_local(word))
    }

    pub(super) async fn plans(&self, registry: &Registry) -> Result<Vec<Plan>, Failure> {
        if let Some(name) = self.in_cluster() {
            self.files.values.refuse_for(name)?;
            return Ok(vec![of_cluster(self, name).await?]);
        }
        let named = self.of.map(PathBuf::from).into_iter().collect();
        let files = Files { parallelism: self.parallelism, ..self.files.files(named) };
        let loaded = manifests::load(&files, registry, true).await?;
        manifests::show_warnings(&loaded.skipped());
        Ok(loaded.compiled.into_iter().map(|compiled| compiled.plan).collect())
    }
}

/// The plan that a cluster has of a pipeline.
async fn of_cluster(args: &Subject<'_>, name: &str) -> Result<Plan, Failure> {
    if args.files.pipeline.is_some() || args.parallelism.is_some() {
        let why = format!(
            "`--pipeline` and `--parallelism` apply to manifests, but {name} is a pipeline in a cluster"
        );
        return Err(Error::bad_input(codes::GRAPH_FLAGS, why)
            .help("leave them out, or give the manifest with -f")
            .into());
    }
    let id = pipeline_id(name, args.files.namespace.as_deref().unwrap_or(NAMESPACE));
    let document = super::client(args.cluster)?.plan(&id).await?.value;
    conveyor_store::plan_from_json(document.plan).map_err(|e| {
        let error =
            Error::runtime(codes::PLAN_UNREADABLE, "the cluster's plan cannot be understood").because(e);
        error.help("is the cluster newer than this program?").into()
    })
}
