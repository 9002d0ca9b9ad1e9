//! Test clients with a mock connector that records and answers every request.

use std::fmt;
use std::sync::Arc;

use conveyor_model::secret::{SecretRef, Secrets};
use conveyor_model::{Error, Result};
use object_store::client::{HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService};
use object_store::{ClientOptions, ObjectStore};
use parking_lot::Mutex;
use url::Url;

use crate::client::{Client, Kind};
use crate::environment::Environment;
use crate::location::Store;
use crate::settings::StoreOptions;

type Answers = dyn Fn(&HttpRequest, usize) -> std::result::Result<HttpResponse, HttpError> + Send + Sync;

pub(crate) struct NoSecrets;

impl Secrets for NoSecrets {
    fn resolve(&self, _: &SecretRef) -> Result<Vec<u8>> {
        Err(Error::bad_input("no-secrets", "there are none here"))
    }
}

/// Records requests and answers them with a closure, which gets the request and its index.
#[derive(Clone)]
pub(crate) struct Nowhere {
    asked: Arc<Mutex<Vec<String>>>,
    answers: Arc<Answers>,
}

impl fmt::Debug for Nowhere {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Nowhere")
    }
}

impl Nowhere {
    pub(crate) fn new(
        answers: impl Fn(&HttpRequest, usize) -> std::result::Result<HttpResponse, HttpError>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        Self { asked: Arc::default(), answers: Arc::new(answers) }
    }

    /// The method and URL of each request, followed by `signed` if it is.
    pub(crate) fn asked(&self) -> Vec<String> {
        self.asked.lock().clone()
    }

    /// A store behind these connections.
    pub(crate) fn store(
        &self,
        url: &str,
        settings: &serde_json::Value,
        variables: &[(&str, &str)],
    ) -> Result<Store> {
        let parsed = Url::parse(url).unwrap();
        let options = StoreOptions::of(settings)?;
        let environment = Environment::of(&[&[("HOME", "/nowhere")], variables].concat(), None);
        let mut client = Client::new(&parsed, &options, &NoSecrets, &environment)?;
        client.connector = Arc::new(self.clone());
        let built: Arc<dyn ObjectStore> = client.build(Kind::of(parsed.scheme()).unwrap())?;
        Ok(Store::new(built, url))
    }
}

impl HttpConnector for Nowhere {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Nowhere {
    async fn call(&self, request: HttpRequest) -> std::result::Result<HttpResponse, HttpError> {
        let before = {
            let mut asked = self.asked.lock();
            let signed = request.headers().get("authorization").map_or("", |_| " signed");
            asked.push(format!("{} {}{signed}", request.method(), request.uri()));
            asked.len() - 1
        };
        (self.answers)(&request, before)
    }
}

/// An answer with these headers and no body.
pub(crate) fn answer(status: u16, headers: &[(&str, &str)]) -> std::result::Result<HttpResponse, HttpError> {
    let mut answer = HttpResponse::new(bytes::Bytes::new().into());
    *answer.status_mut() = http::StatusCode::from_u16(status).unwrap();
    for (name, value) in headers {
        let name = http::HeaderName::from_bytes(name.as_bytes()).unwrap();
        answer.headers_mut().insert(name, value.parse().unwrap());
    }
    Ok(answer)
}

/// Dummy credentials.
pub(crate) const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")];
