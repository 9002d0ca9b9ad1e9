//! Authorization for the Arrow Flight service, including the revocation of running calls.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use conveyor_flight::{DeadLetterCheck, NamespaceCheck};
use conveyor_net::{Access, Denied, Guard, PeerInfo, RELOAD_PERIOD, Role};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Response, header::AUTHORIZATION};
use tonic::codegen::{Bytes, Service};

/// The Arrow Flight calls that use a [`NamespaceCheck`]. A token that is limited to namespaces may make no others.
const NAMESPACED: [&str; 6] = ["ListFlights", "GetFlightInfo", "GetSchema", "DoGet", "DoPut", "DoAction"];

#[derive(Clone)]
pub(crate) struct GuardLayer(pub(crate) Guard);

impl<S> tower::Layer<S> for GuardLayer {
    type Service = Guarded<S>;

    fn layer(&self, inner: S) -> Guarded<S> {
        Guarded { guard: self.0.clone(), inner }
    }
}

/// A guarded service. Row streams never end by themselves, so a call whose token is revoked is terminated
/// within two polls of the token file.
#[derive(Clone)]
pub(crate) struct Guarded<S> {
    guard: Guard,
    inner: S,
}

/// The credential that authorizes a call.
enum Credential {
    /// The connection's certificate, valid as long as the connection.
    Certificate,
    /// A token, or none if tokens are not required.
    Token(TokenGrant),
}

/// A presented token and the permission that it must have.
#[derive(Clone)]
struct TokenGrant {
    guard: Guard,
    header: Option<String>,
    needed: Access,
    /// Set once the call turns out to read dead letters.
    dead_letters: Arc<AtomicBool>,
    /// The namespaces that the call has used; `None` if it does not report them.
    namespaces: Option<Arc<Mutex<BTreeSet<String>>>>,
}

impl TokenGrant {
    fn check(&self) -> Result<(), Denied> {
        let who = self.guard.limited_user(self.header.as_deref(), self.needed)?;
        let allowed = self.guard.namespaces(&who);
        match &self.namespaces {
            Some(used) => used.lock().iter().try_for_each(|namespace| allowed.require(namespace))?,
            None => allowed.require_all("this call")?,
        }
        if self.dead_letters.load(Ordering::Relaxed) { self.guard.dead_letters(&who) } else { Ok(()) }
    }

    /// Lets the service require the dead-letter permission for the rest of the call.
    fn dead_letter_check(self) -> DeadLetterCheck {
        DeadLetterCheck(Arc::new(move || {
            self.dead_letters.store(true, Ordering::Relaxed);
            self.check().map_err(Status::from)
        }))
    }

    /// Lets the service require a namespace for the rest of the call.
    fn namespace_check(self) -> NamespaceCheck {
        NamespaceCheck::new(move |namespace| {
            let who = self.guard.limited_user(self.header.as_deref(), self.needed)?;
            self.guard.namespaces(&who).require(namespace)?;
            if let Some(used) = &self.namespaces {
                used.lock().insert(namespace.to_owned());
            }
            Ok(())
        })
    }

    /// Waits until the token is revoked or loses the permission.
    async fn revoked(self) -> Status {
        if !self.guard.has_tokens() {
            return std::future::pending().await;
        }
        let mut looks = interval_at(Instant::now() + RELOAD_PERIOD, RELOAD_PERIOD);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            looks.tick().await;
            if let Err(denied) = self.check() {
                return denied.into();
            }
        }
    }
}

impl<S> Guarded<S> {
    fn check<B>(&self, request: &Request<B>) -> Result<Credential, Denied> {
        let method = request.uri().path().rsplit('/').next().unwrap_or_default();
        // Data exchange between tasks is only for sidecars; a token is not enough.
        if method == "DoExchange" {
            let info = request.extensions().get::<PeerInfo>();
            return self.guard.peer(info, &[Role::Sidecar]).map(|_| Credential::Certificate);
        }
        let writes =
            ["DoPut", "PushRecords", "Register", "Deregister", "Heartbeat", "JoinGroup", "LeaveGroup"]
                .contains(&method);
        let needed = if writes { Access::Operator } else { Access::Viewer };
        let text = |_| Denied::Unauthenticated("the authorization is not text");
        let header = request.headers().get(AUTHORIZATION).map(|value| value.to_str().map_err(text));
        let header = header.transpose()?.map(str::to_owned);
        let flight = request.uri().path().strip_prefix("/arrow.flight.protocol.FlightService/");
        let namespaces = flight.is_some_and(|method| NAMESPACED.contains(&method)).then(Arc::default);
        let grant = TokenGrant {
            guard: self.guard.clone(),
            header,
            needed,
            dead_letters: Arc::default(),
            namespaces,
        };
        grant.check().map(|()| Credential::Token(grant))
    }
}

impl<S, B> Service<Request<B>> for Guarded<S>
where
    S: Service<Request<B>, Response = Response<Body>, Future: Send + 'static>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<S::Response, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        let grant = match self.check(&request) {
            Ok(Credential::Certificate) => return self.inner.call(request).boxed(),
            Ok(Credential::Token(grant)) => grant,
            Err(denied) => {
                let answer = Status::from(denied).into_http();
                return async { Ok(answer) }.boxed();
            }
        };
        request.extensions_mut().insert(grant.clone().dead_letter_check());
        request.extensions_mut().insert(grant.clone().namespace_check());
        let answer = self.inner.call(request);
        async move {
            let mut revoked = grant.revoked().boxed();
            // If the token is revoked before the call responds, drop the call as if the client had gone.
            tokio::select! {
                answer = answer => answer.map(|a| a.map(|body| Body::new(RevocableBody { body: Some(body), revoked }))),
                status = &mut revoked => Ok(status.into_http()),
            }
        }
        .boxed()
    }
}

/// A response body that ends when the client's permission is revoked.
struct RevocableBody {
    /// `None` after the end.
    body: Option<Body>,
    revoked: BoxFuture<'static, Status>,
}

impl tonic::codegen::Body for RevocableBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let Some(body) = &mut this.body else { return Poll::Ready(None) };
        // Check this first, since more rows may always be ready.
        let Poll::Ready(status) = this.revoked.poll_unpin(context) else {
            return Pin::new(body).poll_frame(context);
        };
        this.body = None;
        let mut trailers = HeaderMap::new();
        Poll::Ready(Some(status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or_else(SizeHint::default, Body::size_hint)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::future::{Ready, ready};
    use std::path::Path;
    use std::sync::Arc;
    use std::time::Duration;

    use conveyor_net::{Reload as _, Tokens, hash_token};
    use futures::StreamExt as _;
    use http_body_util::{BodyExt as _, StreamBody};
    use tokio::time::timeout;
    use tonic::Code;
    use tower::{Layer as _, service_fn};

    use super::*;

    fn write(path: &Path, lines: &[(&str, &str)]) {
        let line = |(role, token): &(&str, &str)| format!("{role} {token} {}\n", hash_token(token));
        std::fs::write(path, lines.iter().map(line).collect::<String>()).unwrap();
    }

    /// A service that answers with rows without an end, as many as are taken.
    fn endless(_: Request<()>) -> Ready<Result<Response<Body>, Infallible>> {
        let rows = futures::stream::repeat_with(|| Ok::<_, Status>(Frame::data(Bytes::from_static(b"row"))));
        ready(Ok(Response::new(Body::new(StreamBody::new(rows)))))
    }

    /// One that takes what a client puts, and has nothing to say.
    fn silent(_: Request<()>) -> Ready<Result<Response<Body>, Infallible>> {
        let nothing = futures::stream::pending::<Result<Frame<Bytes>, Status>>();
        ready(Ok(Response::new(Body::new(StreamBody::new(nothing)))))
    }

    fn call(method: &str, token: &str) -> Request<()> {
        let request = Request::post(format!("/arrow.flight.protocol.FlightService/{method}"));
        request.header(AUTHORIZATION, format!("Bearer {token}")).body(()).unwrap()
    }

    /// The status at the end of an answer; none if it does not end soon.
    async fn end(mut body: Body) -> Option<Code> {
        let frames = async {
            while let Some(frame) = body.frame().await {
                if let Ok(trailers) = frame.unwrap().into_trailers() {
                    return Status::from_header_map(&trailers).map(|status| status.code());
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            None
        };
        timeout(4 * RELOAD_PERIOD, frames).await.unwrap_or(None)
    }

    #[tokio::test(start_paused = true)]
    async fn a_limited_token_keeps_a_stream_only_while_it_has_the_namespace() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let limit = |to: &str| {
            std::fs::write(&file, format!("operator t {} namespaces={to}", hash_token("t"))).unwrap()
        };
        limit("a");
        let tokens = Arc::new(Tokens::load(file.path()).unwrap());
        let mut service =
            GuardLayer(Guard::new(true, Some(tokens.clone()))).layer(service_fn(|request: Request<()>| {
                let allowed = request.extensions().get::<NamespaceCheck>().unwrap();
                let may = |namespace| allowed.check(&conveyor_model::PipelineId::new(namespace, "p")).is_ok();
                assert!(may("a") && !may("b"));
                silent(request)
            }));
        let other = service.call(call("PushRecords", "t")).await.unwrap();
        assert_eq!(Status::from_header_map(other.headers()).unwrap().code(), Code::PermissionDenied);
        for (to, status) in [("a,c", None), ("c", Some(Code::PermissionDenied))] {
            let open = service.call(call("DoPut", "t")).await.unwrap().into_body();
            limit(to);
            assert!(tokens.reload().unwrap());
            assert_eq!(end(open).await, status);
        }
    }

    /// Time is paused.
    #[tokio::test(start_paused = true)]
    async fn a_token_that_is_taken_back_ends_its_streams() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("tokens");
        let all = [("operator", "alice"), ("operator", "bob"), ("viewer", "carol")];
        write(&path, &all);
        let tokens = Arc::new(Tokens::load(&path).unwrap());
        let layer = GuardLayer(Guard::new(true, Some(tokens.clone())));
        let (mut watched, mut fed) = (layer.layer(service_fn(endless)), layer.layer(service_fn(silent)));
        let mut open = async |method, token| match method {
            "DoGet" => watched.call(call(method, token)).await.unwrap().into_body(),
            _ => fed.call(call(method, token)).await.unwrap().into_body(),
        };
        for (method, token) in [("DoGet", "alice"), ("DoPut", "alice"), ("DoGet", "carol")] {
            assert_eq!(end(open(method, token).await).await, None, "it goes on");
        }
        for method in ["PushRecords", "Register", "Deregister", "Heartbeat", "JoinGroup", "LeaveGroup"] {
            let answer = layer.layer(service_fn(silent)).call(call(method, "carol")).await.unwrap();
            let status = Status::from_header_map(answer.headers()).map(|status| status.code());
            assert_eq!(status, Some(Code::PermissionDenied), "a viewer may not call {method}");
        }
        let before = [open("DoGet", "alice").await, open("DoPut", "alice").await];
        let (demoted, others) =
            (open("DoPut", "bob").await, [open("DoGet", "bob").await, open("DoGet", "carol").await]);
        write(&path, &[("viewer", "bob"), ("viewer", "carol")]);
        assert!(tokens.reload().unwrap());
        let ended = futures::stream::iter(before).then(end).collect::<Vec<_>>().await;
        assert_eq!(ended, [Some(Code::Unauthenticated); 2]);
        assert_eq!(end(demoted).await, Some(Code::PermissionDenied));
        for body in others {
            assert_eq!(end(body).await, None, "who may still watch goes on");
        }
    }
}
