//! Locates the cluster's edges and `flight` sources, from the routers' assignments and the pipelines' plans.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use conveyor_connector_flight::NAME as FLIGHT;
use conveyor_flight::{Directory, Flight};
use conveyor_model::manifest::ManifestRef;
use conveyor_model::plan::{NodeInput, Plan, Port};
use conveyor_model::{Error, Kind, PipelineId, Result, TaskId};
use conveyor_net::{Dialer, Expect, Role, Traffic};
use conveyor_proto::v1::control_client::ControlClient;
use conveyor_proto::{object_from_wire, pipeline_from_wire, task_from_wire, v1};
use conveyor_store::Store;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use tonic::Code;

use crate::codes;
use crate::routers::Routers;

/// Time for one router to answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// Plans read at a time.
const AT_A_TIME: usize = 16;
/// A cached plan is evicted after being unused for this long.
const FORGET_AFTER: Duration = Duration::from_secs(600);

pub(crate) struct RouterDirectory {
    dialer: Dialer,
    routers: Arc<Routers>,
    store: Arc<Store>,
    /// The last plan read for each pipeline. Plan objects are immutable.
    plans: Mutex<BTreeMap<PipelineId, Known>>,
}

struct Known {
    reference: ManifestRef,
    plan: Arc<Plan>,
    asked: Instant,
}

impl RouterDirectory {
    /// Asks these routers, and reads plans in `store`.
    pub(crate) fn new(dialer: Dialer, routers: Arc<Routers>, store: Arc<Store>) -> Self {
        Self { dialer, routers, store, plans: Mutex::default() }
    }

    /// The first answer of a router.
    async fn ask(&self, pipeline: Option<&PipelineId>) -> Result<Vec<v1::RunningPipeline>> {
        let mut last = None;
        for address in &self.routers.all() {
            match timeout(ANSWER_WITHIN, self.ask_one(address, pipeline)).await {
                Ok(Ok(found)) => return Ok(found),
                // All routers would reject the same request, but a wrong peer at one address says nothing
                // about the others.
                Ok(Err(error)) if error.kind() == Kind::BadInput && error.code() == codes::ROUTER_REFUSED => {
                    return Err(error);
                }
                Ok(Err(error)) => last = Some(error),
                Err(_) => {
                    let what = format!("{address} did not answer within {ANSWER_WITHIN:?}");
                    last = Some(Error::unavailable(codes::ROUTER_SILENT, what));
                }
            }
        }
        let error = Error::unavailable(
            codes::CLUSTER_UNREACHABLE,
            "no router reports what is running in the cluster",
        );
        Err(match last {
            Some(cause) => error.because(cause),
            None => error,
        })
    }

    async fn ask_one(
        &self,
        address: &str,
        pipeline: Option<&PipelineId>,
    ) -> Result<Vec<v1::RunningPipeline>> {
        let channel = self.dialer.connect(address, Expect::Role(Role::Router), Traffic::Control).await?;
        let mut client =
            ControlClient::new(channel).max_decoding_message_size(conveyor_net::limits::MAX_CONTROL_MESSAGE);
        let request = v1::RunningRequest { pipeline: pipeline.map(Into::into) };
        let reply = client.running(request).await.map_err(|status| {
            let kind =
                if status.code() == Code::InvalidArgument { Kind::BadInput } else { Kind::Unavailable };
            Error::new(kind, codes::ROUTER_REFUSED, format!("{address}: {}", status.message()))
        })?;
        Ok(reply.into_inner().pipelines)
    }

    async fn flights_of(&self, running: v1::RunningPipeline) -> Result<Vec<Flight>> {
        let id = pipeline_from_wire("answer", running.pipeline)?;
        let plan = self.plan(&id, object_from_wire("answer", running.plan)?).await?;
        let scheme = if self.dialer.is_tls() { "grpc+tls" } else { "grpc" };
        let mut places = BTreeMap::new();
        for placed in running.tasks {
            places.insert(task_from_wire(placed.task)?, format!("{scheme}://{}", placed.endpoint));
        }
        Ok(flights(&plan, |task| places.get(&task).cloned()))
    }

    async fn plan(&self, id: &PipelineId, reference: ManifestRef) -> Result<Arc<Plan>> {
        let asked = Instant::now();
        if let Some(known) = self.plans.lock().get_mut(id).filter(|known| known.reference == reference) {
            known.asked = asked;
            return Ok(known.plan.clone());
        }
        let plan = Arc::new(self.store.get_plan(&reference).await?);
        let mut plans = self.plans.lock();
        plans.retain(|_, known| known.asked.elapsed() < FORGET_AFTER);
        plans.insert(id.clone(), Known { reference, plan: plan.clone(), asked });
        Ok(plan)
    }
}

#[async_trait]
impl Directory for RouterDirectory {
    async fn flights(&self, pipeline: Option<&PipelineId>) -> Result<Vec<Flight>> {
        let running = self.ask(pipeline).await?;
        let named = running.iter().map(|one| pipeline_from_wire("answer", one.pipeline.clone()));
        let there = named.collect::<Result<BTreeSet<PipelineId>>>()?;
        self.plans.lock().retain(|id, _| there.contains(id) || pipeline.is_some_and(|asked| asked != id));
        let all = stream::iter(running).map(|one| self.flights_of(one)).buffered(AT_A_TIME);
        let all: Vec<Vec<Flight>> = all.try_collect().await?;
        Ok(all.into_iter().flatten().collect())
    }
}

/// The edges of a plan where their senders run, and its `flight` sources where each of their subtasks does.
pub(crate) fn flights(plan: &Plan, place: impl Fn(TaskId) -> Option<String>) -> Vec<Flight> {
    let at = |node| -> Vec<String> {
        (0..plan.node(node).parallelism).filter_map(|subtask| place(TaskId { node, subtask })).collect()
    };
    let edges = plan.edges.iter().filter(|edge| edge.port() != Port::Partial).map(|edge| Flight {
        pipeline: plan.pipeline.clone(),
        name: edge.name.clone(),
        source: false,
        schema: edge.schema.clone(),
        at: at(edge.from),
    });
    let sources = plan.nodes.iter().filter_map(|node| match &node.input {
        NodeInput::Source(source) if source.connector == FLIGHT => Some(Flight {
            pipeline: plan.pipeline.clone(),
            name: source.name.clone(),
            source: true,
            schema: source.full_schema.clone(),
            at: at(node.id),
        }),
        _ => None,
    });
    edges.chain(sources).collect()
}

#[cfg(test)]
mod tests {
    use conveyor_engine::SystemClock;
    use conveyor_model::Clock as _;
    use conveyor_model::plan::{Delivery, DlqPlan, Forget, Mode, Wishes};
    use conveyor_net::{Callers, Certs, Exposure, Listener, Tls, TlsSettings, limits, write_certs};
    use conveyor_proto::v1::control_server::{Control, ControlServer};
    use tonic::{Request, Response, Status};

    use super::*;

    #[tokio::test]
    async fn a_plan_is_read_once() {
        let folder = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(folder.path().to_str().unwrap()).unwrap());
        let plan = |checkpoint_interval_ms| Plan {
            format: conveyor_model::level::NEWEST,
            pipeline: PipelineId::new("default", "p"),
            mode: Mode::Streaming,
            delivery: Delivery::ExactlyOnce,
            checkpoint_interval_ms,
            nodes: Vec::new(),
            edges: Vec::new(),
            lookups: BTreeMap::new(),
            dlq: DlqPlan {
                enabled: false,
                path: None,
                max_retries: 0,
                max_ratio: 1.0,
                whole_rows: false,
                store: None,
            },
            forget: Forget::default(),
            placement: Wishes::default(),
            schemas: Default::default(),
            facts: Default::default(),
        };
        let (first, second) =
            (store.put_plan(&plan(1)).await.unwrap(), store.put_plan(&plan(2)).await.unwrap());
        let directory = RouterDirectory::new(Dialer::new(None), Arc::new(Routers::new(Vec::new())), store);
        let id = plan(1).pipeline;
        assert_eq!(*directory.plan(&id, first.clone()).await.unwrap(), plan(1));
        std::fs::remove_dir_all(folder.path().join("pipelines")).unwrap();
        assert_eq!(*directory.plan(&id, first).await.unwrap(), plan(1));
        assert!(directory.plan(&id, second).await.is_err(), "another version is another object");
    }
    /// A mock router that lists what runs or rejects the request.
    struct Router(Option<&'static str>);

    #[tonic::async_trait]
    impl Control for Router {
        type AttachStream = futures::stream::Pending<Result<v1::RouterMessage, Status>>;

        async fn attach(
            &self,
            _: Request<tonic::Streaming<v1::SidecarMessage>>,
        ) -> Result<Response<Self::AttachStream>, Status> {
            Err(Status::unimplemented("nobody attaches here"))
        }

        async fn store(&self, _: Request<v1::Done>) -> Result<Response<v1::StoreReply>, Status> {
            Err(Status::unimplemented("it has no store"))
        }

        async fn running(
            &self,
            _: Request<v1::RunningRequest>,
        ) -> Result<Response<v1::RunningReply>, Status> {
            let pipelines = vec![v1::RunningPipeline::default()];
            match self.0 {
                Some(why) => Err(Status::invalid_argument(why)),
                None => Ok(Response::new(v1::RunningReply { pipelines })),
            }
        }
    }

    /// Serves as the process with this certificate, and says where.
    async fn serve(tls: Arc<Tls>, router: Router) -> String {
        let exposure = Exposure {
            what: "the test",
            address: "127.0.0.1:0".parse().unwrap(),
            callers: Callers::Peers,
            tokens: false,
            insecure: false,
        };
        let listener = Listener::bind(&exposure, Some(tls)).await.unwrap();
        let address = listener.local_address().unwrap().to_string();
        let server = limits::server(Traffic::Control).add_service(ControlServer::new(router));
        tokio::spawn(server.serve_with_incoming(listener));
        address
    }

    #[tokio::test]
    async fn a_wrong_address_does_not_hide_the_other_routers() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: String| folder.path().join(name);
        write_certs(&Certs {
            out: folder.path().to_owned(),
            routers: 1,
            sidecars: vec!["sidecar-1".into()],
            clients: Vec::new(),
            hosts: Vec::new(),
            days: 1,
            renew: false,
            force: false,
            now: u64::try_from(SystemClock::default().wall_us()).unwrap() / 1_000_000,
        })
        .unwrap();
        let tls = |name: &str| {
            let (cert, key) = (at(format!("{name}.crt")), at(format!("{name}.key")));
            Arc::new(Tls::load(&TlsSettings { ca: at("ca.crt".into()), cert, key }).unwrap())
        };
        let other = serve(tls("sidecar-1"), Router(None)).await;
        let (good, strict) =
            (serve(tls("router-1"), Router(None)).await, serve(tls("router-1"), Router(Some("no"))).await);
        let ask = async |addresses: &[&String]| {
            let routers = addresses.iter().map(|address| (*address).clone()).collect();
            let store = Arc::new(Store::open(folder.path().to_str().unwrap()).unwrap());
            let dialer = Dialer::new(Some(tls("sidecar-1")));
            RouterDirectory::new(dialer, Arc::new(Routers::new(routers)), store).ask(None).await
        };
        assert_eq!(ask(&[&other, &good]).await.unwrap().len(), 1);
        let refused = ask(&[&other, &strict, &good]).await.unwrap_err();
        assert_eq!(
            (refused.kind(), refused.code()),
            (Kind::BadInput, codes::ROUTER_REFUSED),
            "a router has said so"
        );
        assert_eq!(
            ask(&[&other]).await.unwrap_err().kind(),
            Kind::Unavailable,
            "another time it may be right"
        );
    }
}
