//! The HTTPS server for admission requests, and its certificate. Every replica serves; the leader keeps the certificate.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use conveyor_model::Result;
use conveyor_net::{Callers, Exposure, Listener, Reload as _, Tls, serve_http};
use futures::FutureExt as _;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::CONTENT_TYPE;
use hyper::{Request, Response, StatusCode};
use serde_json::{Value, json};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::context::{Context, temporary_file, unwritable};
use crate::keys::{Keys, Policy};
use crate::kubernetes::{Kind, MANAGER, encode, items, secret_data, without_nulls};

/// Twice the API server's limit for an object, since a review has the old one too.
const MAX_REVIEW: usize = 7 << 20;
const PERIOD: Duration = Duration::from_secs(5);
const KEYS: &str = "conveyor-operator-keys";
const CERTIFICATE: &str = "conveyor-operator-webhook";
const GROUP: &str = "admissionregistration.k8s.io/v1";
const CONFIGURATIONS: [Kind; 2] = [
    Kind::new(GROUP, "ValidatingWebhookConfiguration", "validatingwebhookconfigurations"),
    Kind::new(GROUP, "MutatingWebhookConfiguration", "mutatingwebhookconfigurations"),
];

/// The answer to a request that is allowed.
#[derive(Debug, Default)]
pub(crate) struct Admitted {
    pub(crate) warnings: Vec<String>,
    /// A JSON patch.
    pub(crate) patch: Option<Value>,
}

/// Waits for the certificate, and serves until it is dropped.
pub(crate) async fn serve(context: Arc<Context>) -> Result<()> {
    let file = temporary_file(b"")?;
    let tls = loop {
        match download(&context, &file)
            .await
            .and_then(|found| found.then(|| Tls::for_http(&file, &file)).transpose())
        {
            Ok(Some(tls)) => break Arc::new(tls),
            Ok(None) => {}
            Err(error) => tracing::warn!("the webhook waits for its certificate: {error}"),
        }
        sleep(Duration::from_secs(1)).await;
    };
    // The API server has no token of ours. A review changes nothing.
    let address = context.settings.webhook_address;
    let exposure =
        Exposure { what: "the webhook", address, callers: Callers::Rest, tokens: true, insecure: false };
    let listener = Listener::bind(&exposure, Some(tls.clone())).await?;
    let shared = context.clone();
    let service =
        tower::service_fn(move |request| respond(shared.clone(), request).map(Ok::<_, Infallible>).boxed());
    let reload = async {
        loop {
            sleep(PERIOD).await;
            if let Err(error) = download(&context, &file).await.and_then(|_| tls.reload()) {
                tracing::warn!("the webhook keeps its old certificate: {error}");
            }
        }
    };
    futures::future::join(serve_http(listener, service, CancellationToken::new()), reload).await.1
}

/// Creates and renews the certificate, and tells the API server its CA. Runs until it is dropped.
pub(crate) async fn keep_certificate(context: Arc<Context>) {
    loop {
        if let Err(error) = publish(&context).await {
            tracing::warn!("the webhook's certificate was not published: {error}");
        }
        sleep(PERIOD).await;
    }
}

/// Writes certificate and key to one file; false if there are none yet.
async fn download(context: &Context, file: &std::path::Path) -> Result<bool> {
    let Some(secret) = context.kube.get(Kind::SECRET, &context.settings.namespace, CERTIFICATE).await? else {
        return Ok(false);
    };
    let pem: Vec<u8> = secret_data(&secret).into_values().flatten().collect();
    std::fs::write(file, pem).map_err(unwritable).map(|()| true)
}

async fn publish(context: &Context) -> Result<()> {
    let (kube, namespace) = (&context.kube, &context.settings.namespace);
    let certificates = vec![(CERTIFICATE, None, vec![format!("{MANAGER}.{namespace}.svc")])];
    let policy = Policy {
        certificates,
        certificate_days: 365,
        tokens: &[],
        token_days: 0,
        overlap_seconds: 600,
        rotate: "",
    };
    let labels = json!({"app.kubernetes.io/managed-by": MANAGER});
    let metadata = json!({"namespace": namespace, "name": KEYS, "labels": labels});
    let secret = kube.get(Kind::SECRET, namespace, KEYS).await?;
    let (keys, secret) = Keys::open(kube, secret, &metadata, &policy, context.now()).await?;
    for kind in CONFIGURATIONS {
        let Some(old) = kube.get(kind, "", MANAGER).await? else { continue };
        let trust =
            |hook: &Value| json!({"name": hook["name"], "clientConfig": {"caBundle": encode(keys.bundle())}});
        let hooks: Value = items(&old["webhooks"]).iter().map(trust).collect();
        kube.apply(kind, json!({"metadata": {"name": MANAGER}, "webhooks": hooks})).await?;
    }
    for (name, key) in &keys.certificates {
        let data = json!({"tls.crt": encode(&key.public), "tls.key": encode(&key.private)});
        kube.apply(
            Kind::SECRET,
            json!({"metadata": {"namespace": namespace, "name": name, "labels": labels}, "data": data}),
        )
        .await?;
    }
    keys.advance(kube, &secret, &metadata, &policy, context.now()).await.map(drop)
}

async fn respond(context: Arc<Context>, request: Request<Incoming>) -> Response<Full<Bytes>> {
    let (head, body) = request.into_parts();
    let (status, body) = match head.uri.path() {
        "/healthz" => (StatusCode::OK, json!("ok")),
        path @ ("/validate" | "/inject") => {
            let bytes =
                Limited::new(body, MAX_REVIEW).collect().await.map(|all| all.to_bytes()).unwrap_or_default();
            match serde_json::from_slice::<Value>(&bytes).unwrap_or_default().get("request") {
                Some(request) => {
                    (StatusCode::OK, review(request, crate::admit(&context, path, request).await))
                }
                None => {
                    (StatusCode::BAD_REQUEST, json!("the body is not an AdmissionReview of at most 7 MiB"))
                }
            }
        }
        _ => (StatusCode::NOT_FOUND, json!("see /validate, /inject and /healthz")),
    };
    let response = Response::builder().status(status).header(CONTENT_TYPE, "application/json");
    response.body(body.to_string().into()).expect("the status and the header are valid")
}

fn review(request: &Value, outcome: Result<Admitted>) -> Value {
    let mut response = match outcome {
        Ok(Admitted { warnings, patch }) => json!({
            "allowed": true,
            "warnings": warnings,
            "patchType": patch.as_ref().map(|_| "JSONPatch"),
            "patch": patch.map(|patch| encode(patch.to_string())),
        }),
        Err(error) => json!({"allowed": false, "status": {"code": 400, "message": error.to_string()}}),
    };
    response["uid"] = request["uid"].clone();
    json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": without_nulls(response)})
}
