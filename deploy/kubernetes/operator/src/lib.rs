//! The Kubernetes operator: turns custom resources into pods, and into requests to the routers' REST API.
//!
//! It keeps no state outside the API server and the routers.

mod cluster;
mod codes;
mod conditions;
mod context;
mod controller;
mod crds;
mod election;
mod finalizer;
mod form;
mod keys;
mod kubernetes;
mod pipeline;
mod webhook;
mod yaml;

use std::net::SocketAddr;
use std::sync::Arc;

use conveyor_model::{Error, Result};
use futures::FutureExt as _;
use futures::future::{LocalBoxFuture, select_all};
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};

use crate::context::Context;
pub use crate::crds::crds;
use crate::election::Election;
use crate::kubernetes::{Kind, Kubernetes};
use crate::webhook::Admitted;

/// The operator's settings.
#[derive(Debug, Clone, clap::Args)]
pub struct Settings {
    /// The operator's own namespace, for its Lease and its webhook's certificate
    #[arg(long, env = "POD_NAMESPACE")]
    namespace: String,
    /// The name of this replica in the leader election
    #[arg(long, env = "POD_NAME")]
    pod: String,
    /// The image of clusters that name none [default: that of the operator's own pod]
    #[arg(long, default_value_t, hide_default_value = true)]
    image: String,
    /// Address of the admission webhook and of /healthz
    #[arg(long, default_value = "127.0.0.1:9443")]
    webhook_address: SocketAddr,
    /// Seconds after which another replica takes over from a silent leader
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u32).range(4..=3600))]
    lease_seconds: u32,
    /// Exits with code 86 after this many writes, to test recovery
    #[arg(long, env = "EXIT_AFTER_WRITES", hide = true)]
    exit_after_writes: Option<u64>,
}

/// Serves the webhook, and reconciles while this replica leads, until SIGTERM.
///
/// # Errors
/// If there are no settings for the API server, the webhook cannot listen, or the Lease is lost.
pub async fn run(mut settings: Settings) -> Result<()> {
    let mut terminate = signal(SignalKind::terminate())
        .map_err(|e| Error::runtime(codes::OPERATOR_SETUP, "SIGTERM cannot be handled").because(e))?;
    let kube = Kubernetes::connect(settings.exit_after_writes).await?;
    if settings.image.is_empty() {
        settings.image = own_image(&kube, &settings).await?;
    }
    let context = Arc::new(Context { kube, settings });
    let mut election = Election::new(&context);
    let lead = async {
        election.acquire().await;
        tracing::info!("{} leads", context.settings.pod);
        // Controllers may be cancelled anywhere. The Lease comes first, so that a process that was suspended does not act.
        tokio::select! {
            biased;
            lost = election.hold() => lost,
            _ = select_all(controllers(&context)) => unreachable!("controllers run until they are dropped"),
        }
    };
    // Each branch ends the process, so none has to be cancel-safe.
    tokio::select! {
        lost = lead => return Err(lost),
        served = webhook::serve(context.clone()) => served?,
        _ = terminate.recv() => {}
    }
    election.release().await
}

/// Read from the pod, because tools such as kustomize replace images and not arguments.
async fn own_image(kube: &Kubernetes, settings: &Settings) -> Result<String> {
    let pod = kube.get(Kind::POD, &settings.namespace, &settings.pod).await?.unwrap_or_default();
    let own = kubernetes::items(&pod["spec"]["containers"]).iter().find(|one| one["name"] == "operator");
    own.map(|container| kubernetes::text(&container["image"]).to_owned()).ok_or_else(|| {
        let why =
            format!("there is no pod {} with a container `operator` to take the image from", settings.pod);
        Error::bad_input(codes::OPERATOR_SETUP, why).help("give --image")
    })
}

/// What only the leader does.
fn controllers(context: &Arc<Context>) -> Vec<LocalBoxFuture<'static, ()>> {
    vec![
        pipeline::run(context.clone()).boxed_local(),
        webhook::keep_certificate(context.clone()).boxed_local(),
        controller::run(context.clone(), Kind::CLUSTER, |context, object| {
            cluster::reconcile(context, object).boxed_local()
        })
        .boxed_local(),
    ]
}

/// Answers the `request` of an admission review.
async fn admit(context: &Context, path: &str, request: &Value) -> Result<Admitted> {
    match path {
        "/inject" => Ok(Admitted { patch: cluster::inject(context, request).await?, ..Admitted::default() }),
        _ => Ok(Admitted { warnings: form::admit(request)?, ..Admitted::default() }),
    }
}
