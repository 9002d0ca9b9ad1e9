//! A client of Confluent's schema registry API.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use conveyor_connector_sdk::oauth::with_bearer;
use conveyor_connector_sdk::settings::{Setting, Settings};
use conveyor_connector_sdk::tls::Tls;
use conveyor_model::connector::FieldKind;
use conveyor_model::secret::{SecretPlace, SecretRef};
use conveyor_model::{Error, Result};
use futures::FutureExt as _;
use reqwest::Url;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};

use super::config::{invalid, reveal};
use crate::codes;
use crate::renumbered;

const TIMEOUT: Duration = Duration::from_secs(20);
const MAX_ANSWER: usize = 16 << 20;
const MAX_REFERENCES: usize = 1000;
/// Number of a subject's newest versions that are compared or used for schema resolution.
const MAX_VERSIONS: usize = 100;

/// The text form of the required setting `url`; empty if the setting is a secret.
#[derive(Debug, Clone)]
struct PlainUrl(Option<String>);

impl Setting for PlainUrl {
    const KIND: FieldKind = FieldKind::Text;

    fn parse(value: &Value) -> Result<Self, String> {
        Option::parse(value).map(Self)
    }
}

/// The settings of a registry.
#[derive(Debug, Clone, Settings)]
pub struct RegistryConfig {
    /// Base URL of the API.
    url: PlainUrl,
    /// The URL as a secret. It may contain a user name and password, and is read again for each request.
    #[setting(name = "url")]
    secret_url: Option<SecretRef>,
    /// The subject of the value schema. One in a schema context starts with its name: `:.eu:orders-value`.
    #[setting(shown_default = "TOPIC-value")]
    pub subject: Option<String>,
    /// Writes with this existing version of the subject, or `latest`, and registers nothing.
    #[setting(only = Sink)]
    pub version: Option<String>,
    /// The subject of the key schema. By default it is in the context of `subject`.
    #[setting(shown_default = "TOPIC-key")]
    pub key_subject: Option<String>,
    /// User name or API key.
    username: Option<String>,
    /// The password or API secret. Without `username`, a bearer token.
    password: Option<SecretRef>,
    /// Certificates for an `https` URL.
    #[setting(default)]
    tls: Tls,
}

impl RegistryConfig {
    /// Validates `url` without reading a secret.
    pub fn check(&self) -> Result<()> {
        if self
            .version
            .as_ref()
            .is_some_and(|text| text != "latest" && text.parse::<std::num::NonZeroU32>().is_err())
        {
            return Err(
                invalid("`registry.version` is not a version").help("write a number from 1, or `latest`")
            );
        }
        if self.secret_url.is_some() { Ok(()) } else { self.url().map(drop) }
    }

    fn url(&self) -> Result<Url> {
        let secret = self.secret_url.as_ref().map(reveal).transpose()?;
        let text = secret.as_ref().or(self.url.0.as_ref()).map_or("", String::as_str);
        let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.ok_or_else(|| {
            invalid("`registry.url` is not an HTTP URL").help("write it like `http://registry:8081`")
        })?;
        let has_user = !url.username().is_empty() || url.password().is_some();
        if has_user && secret.is_none() {
            return Err(invalid("`registry.url` contains credentials, which would be visible in plans")
                .help(
                    "give them as `username` and `password`, or write `url: {secret: {env: REGISTRY_URL}}`",
                ));
        }
        if has_user && (self.username.is_some() || self.password.is_some()) {
            return Err(invalid(
                "the secret of `registry.url` contains credentials, and `registry` has others",
            )
            .help("remove `username` and `password`, or take the credentials out of the URL"));
        }
        Ok(url)
    }
}

/// A schema with all its references.
#[derive(Debug, Default, Deserialize)]
pub struct Registered {
    /// Its text.
    pub schema: String,
    /// Known if it was found by subject and version.
    id: Option<u32>,
    /// Texts by the names under which they are referred to, directly or not.
    #[serde(skip)]
    pub(super) imports: BTreeMap<String, String>,
    references: Option<Vec<Reference>>,
}

#[derive(Debug, Deserialize)]
struct Reference {
    name: String,
    subject: String,
    version: i64,
}

#[derive(Deserialize)]
struct Id {
    id: u32,
}

/// The schema context that a subject names, such as `:.eu:`; empty for the default one.
fn context(subject: &str) -> &str {
    let end = subject.strip_prefix(":.").and_then(|rest| rest.find(':'));
    end.map_or("", |end| &subject[..end + 3])
}

fn incompatible(subject: &str) -> Error {
    Error::bad_input(
        codes::REGISTRY_INCOMPATIBLE,
        format!("the subject `{subject}` does not accept the schema of these rows"),
    )
    .help("keep the columns' types, change the subject's compatibility, or name another `registry.subject`")
}

/// A client of one registry.
pub struct Registry {
    config: RegistryConfig,
    /// For messages: the URL, or the name of the secret that holds it.
    place: String,
    http: reqwest::Client,
}

impl Registry {
    /// Sends no request yet.
    pub fn new(config: &RegistryConfig) -> Result<Self> {
        let url = config.url()?;
        // Requests are rare, and a replay makes them from short-lived runtimes.
        let http = config.tls.http_client(&url)?.timeout(TIMEOUT).pool_max_idle_per_host(0).build();
        let http = http.map_err(|e| invalid("`registry.tls` cannot be used").because(e))?;
        let place = match config.secret_url.as_ref().map(|reference| &reference.secret) {
            Some(SecretPlace::Env(name) | SecretPlace::File(name)) => format!("at the secret URL `{name}`"),
            None => url.to_string(),
        };
        Ok(Self { config: config.clone(), place, http })
    }

    /// The subject of a topic's values.
    pub fn subject(&self, topic: &str) -> String {
        self.config.subject.clone().unwrap_or_else(|| format!("{topic}-value"))
    }

    /// The subject of a topic's keys.
    pub fn key_subject(&self, topic: &str) -> String {
        self.config
            .key_subject
            .clone()
            .unwrap_or_else(|| format!("{}{topic}-key", context(&self.subject(topic))))
    }

    /// The schema with this id in the context of `subject`.
    pub async fn by_id(&self, id: u32, subject: &str) -> Result<Option<Registered>> {
        if i32::try_from(id).is_err() {
            return Ok(None);
        }
        self.whole(&["schemas", "ids", &id.to_string()], subject).await
    }

    /// The newest version of a subject, if it exists.
    pub async fn latest(&self, subject: &str) -> Result<Option<Registered>> {
        self.whole(&["subjects", subject, "versions", "latest"], subject).await
    }

    /// A version that must exist, with its id.
    pub async fn version(&self, subject: &str, version: &str) -> Result<(u32, Registered)> {
        let found =
            self.whole(&["subjects", subject, "versions", version], subject).await?.ok_or_else(|| {
                let why =
                    format!("the schema registry has no version `{version}` of the subject `{subject}`");
                Error::bad_input(codes::REGISTRY_NO_SUBJECT, why)
                    .help("register it, or check `registry.subject` and `registry.version`")
            })?;
        Ok((found.id.ok_or_else(|| self.bad_response("a version has no id"))?, found))
    }

    /// A subject's newest versions, newest first, except the `known` ones.
    async fn versions(&self, subject: &str, known: &BTreeSet<u64>) -> Result<Vec<(u64, Registered)>> {
        let numbers = self.request::<BTreeSet<u64>>(&["subjects", subject, "versions"], None).await?;
        let mut all = Vec::new();
        for number in numbers.unwrap_or_default().into_iter().rev().take(MAX_VERSIONS) {
            if !known.contains(&number) {
                let found =
                    self.whole(&["subjects", subject, "versions", &number.to_string()], subject).await?;
                all.extend(found.map(|found| (number, found)));
            }
        }
        Ok(all)
    }

    /// A subject's versions for a reader, whose credentials may be limited to reading schemas by id.
    pub async fn history(&self, subject: &str, known: &BTreeSet<u64>) -> Result<Vec<(u64, Registered)>> {
        match self.versions(subject, known).await {
            Err(error) if error.code() == codes::REGISTRY_DENIED => {
                tracing::warn!(
                    "the registry denies access to the versions of `{subject}`: fields are matched by name, and \
                     defaults are not applied. Allow this user to read the subject"
                );
                Ok(Vec::new())
            }
            other => other,
        }
    }

    /// A schema's id under a subject. It is looked up first, which needs no write permission.
    pub async fn register(&self, subject: &str, kind: &str, schema: &str) -> Result<u32> {
        let body = json!({"schema": schema, "schemaType": kind});
        if let Some(Id { id }) = self.request(&["subjects", subject], Some(&body)).await? {
            return Ok(id);
        }
        self.check_readers(subject, kind, schema).await?;
        let registered = self.request(&["subjects", subject, "versions"], Some(&body)).await?;
        registered
            .map(|Id { id }| id)
            .ok_or_else(|| self.bad_response("it cannot find a schema that is being registered"))
    }

    /// Fails if this schema is incompatible with the subject's newest version. Registers nothing.
    pub async fn check(&self, subject: &str, kind: &str, schema: &str) -> Result<()> {
        let body = json!({"schema": schema, "schemaType": kind});
        if self.latest(subject).await?.is_none()
            || self.request::<Id>(&["subjects", subject], Some(&body)).await?.is_some()
        {
            return Ok(());
        }
        self.check_readers(subject, kind, schema).await?;
        match self
            .request::<Value>(&["compatibility", "subjects", subject, "versions", "latest"], Some(&body))
            .await?
        {
            Some(verdict) if verdict["is_compatible"] == false => Err(incompatible(subject)),
            _ => Ok(()),
        }
    }

    /// Rejects what registries accept but consumers misread: another format, or a reused Protobuf number.
    async fn check_readers(&self, subject: &str, kind: &str, schema: &str) -> Result<()> {
        let Some(newest) = self.latest(subject).await? else { return Ok(()) };
        // Not every registry names a schema's type.
        let is_protobuf = serde_json::from_str::<IgnoredAny>(&newest.schema).is_err();
        if is_protobuf != (kind == "PROTOBUF") {
            return Err(incompatible(subject)
                .because("its newest version is in another format")
                .help("keep the sink's `format`, or write to another topic"));
        }
        if !is_protobuf {
            return Ok(());
        }
        let ours = Registered { schema: schema.to_owned(), ..Registered::default() };
        for (version, old) in self.versions(subject, &BTreeSet::new()).await? {
            if let Some(why) = renumbered(&old, &ours) {
                return Err(incompatible(subject).because(format!("it conflicts with version {version}: {why}")).help(
                    "keep the names and the order of the columns with `select`, and a removed one as null; add new ones at the end. Or name another `registry.subject`",
                ));
            }
        }
        Ok(())
    }

    /// A schema with its references. Ids and references count within the context of `subject`.
    async fn whole(&self, path: &[&str], subject: &str) -> Result<Option<Registered>> {
        let within = context(subject);
        let mut url = self.url(path)?;
        if path[0] == "schemas" && !within.is_empty() {
            url.query_pairs_mut().append_pair("subject", subject);
        }
        let Some(mut found) = self.request_at::<Registered>(url, path, None).await? else { return Ok(None) };
        let mut wanted = found.references.take().unwrap_or_default();
        while let Some(Reference { name, subject, version }) = wanted.pop() {
            if found.imports.contains_key(&name) || found.imports.len() >= MAX_REFERENCES {
                continue;
            }
            let subject = if context(&subject).is_empty() { format!("{within}{subject}") } else { subject };
            // Imports that are still missing are reported when the schema is parsed.
            if let Some(import) = self
                .request::<Registered>(&["subjects", &subject, "versions", &version.to_string()], None)
                .await?
            {
                wanted.extend(import.references.unwrap_or_default());
                found.imports.insert(name, import.schema);
            }
        }
        Ok(Some(found))
    }

    fn url(&self, path: &[&str]) -> Result<Url> {
        let mut url = self.config.url()?;
        url.path_segments_mut().expect("an HTTP URL has a path").pop_if_empty().extend(path);
        Ok(url)
    }

    async fn request<T: DeserializeOwned>(&self, path: &[&str], body: Option<&Value>) -> Result<Option<T>> {
        self.request_at(self.url(path)?, path, body).await
    }

    /// `None` only if the registry itself says "not found": a 404 from a wrong URL must not reject records.
    async fn request_at<T: DeserializeOwned>(
        &self,
        url: Url,
        path: &[&str],
        body: Option<&Value>,
    ) -> Result<Option<T>> {
        let (status, bytes) = self.exchange(url, body).boxed().await?;
        if status == 200 {
            return serde_json::from_slice(&bytes).map(Some).map_err(|e| self.bad_response(&e.to_string()));
        }
        let answer: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        // A server may quote the URL, except where it rejects a schema.
        let is_shown = self.config.secret_url.is_none() || matches!(status, 409 | 422);
        let message = answer["message"].as_str().filter(|_| is_shown).unwrap_or_default();
        let said = format!("status {status} {message:.500}").trim_end().to_owned();
        match status {
            404 if matches!(answer["error_code"].as_u64(), Some(40400..=40499)) => Ok(None),
            // Credentials expire and are renewed.
            401 | 403 => Err(Error::unavailable(
                codes::REGISTRY_DENIED,
                format!("the schema registry {} denies access", self.place),
            )
            .because(said)
            .help("check `username` and `password` under `registry`, and their permissions")),
            422 if answer["error_code"] == 42201 => Err(Error::bad_input(
                codes::REGISTRY_INCOMPATIBLE,
                format!("the schema registry {} cannot parse the schema of these rows", self.place),
            )
            .because(said)
            .help("cast or leave out the column that it names")),
            409 | 422 if body.is_some() => {
                let subject = path.iter().skip_while(|part| **part != "subjects").nth(1);
                Err(incompatible(subject.unwrap_or(&"")).because(said))
            }
            408 | 429 | 500.. => Err(self.unavailable().because(said)),
            _ => Err(self.bad_response(&said)),
        }
    }

    async fn exchange(&self, url: Url, body: Option<&Value>) -> Result<(u16, Vec<u8>)> {
        let secret_host = self.config.secret_url.as_ref().and(url.host_str()).map(str::to_owned);
        // The client moves a URL's user name and password into a header.
        let request = match body {
            Some(body) => self
                .http
                .post(url)
                .header("content-type", "application/vnd.schemaregistry.v1+json")
                .body(body.to_string()),
            None => self.http.get(url),
        };
        let request = match (&self.config.username, self.config.password.as_ref().map(reveal).transpose()?) {
            (Some(user), password) => request.basic_auth(user, password),
            (None, Some(token)) => with_bearer(request, &token)?,
            (None, None) => request,
        };
        let unavailable = |error: reqwest::Error| {
            let error = self.unavailable().because(error.without_url());
            match (&secret_host, error.cause_text()) {
                // A rejected certificate names the host.
                (Some(host), Some(cause)) => error.because(cause.replace(host.as_str(), "***")),
                _ => error,
            }
        };
        let (mut answer, mut bytes) = (request.send().await.map_err(unavailable)?, Vec::new());
        while let Some(chunk) = answer.chunk().await.map_err(unavailable)? {
            bytes.extend_from_slice(&chunk);
            if bytes.len() > MAX_ANSWER {
                return Err(self.bad_response("the response is too long"));
            }
        }
        Ok((answer.status().as_u16(), bytes))
    }

    fn unavailable(&self) -> Error {
        Error::unavailable(
            codes::REGISTRY_UNREACHABLE,
            format!("the schema registry {} does not answer", self.place),
        )
        .help("check that it is running, and check `registry.url`")
    }

    fn bad_response(&self, cause: &str) -> Error {
        Error::bad_input(
            codes::REGISTRY_ANSWER,
            format!("the server {} does not respond like a schema registry", self.place),
        )
        .because(cause.to_owned())
        .help("check `registry.url`: `/subjects` must be directly under it")
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::{SocketAddr, TcpListener};
    use std::thread::JoinHandle;

    use super::*;

    /// A server that gives these responses. Returns its address, and then the head of each request.
    fn serve(answers: Vec<(u16, Value)>) -> (SocketAddr, JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let respond = move |(status, answer): (u16, Value)| {
            let (mut stream, _) = listener.accept().unwrap();
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            write!(stream, "HTTP/1.1 {status} OK\r\nconnection: close\r\n\r\n{answer}").unwrap();
            head.join("\n")
        };
        (address, std::thread::spawn(move || answers.into_iter().map(respond).collect()))
    }

    #[tokio::test]
    async fn ids_references_and_keys_are_looked_up_in_the_context_of_the_subject() {
        let (address, server) = serve(vec![
            (
                200,
                json!({"schema": "a", "references": [{"name": "Place", "subject": "places", "version": 2}]}),
            ),
            (200, json!({"schema": "b"})),
        ]);
        let config = json!({"url": format!("http://{address}"), "subject": ":.eu:orders"});
        let registry = Registry::new(&RegistryConfig::parse(&config).unwrap()).unwrap();
        let found = registry.by_id(7, &registry.subject("t")).await.unwrap().unwrap();
        assert_eq!(found.imports["Place"], "b");
        let heads = server.join().unwrap();
        let asked: Vec<_> = heads.iter().map(|head| head.split(' ').nth(1).unwrap()).collect();
        assert_eq!(asked, ["/schemas/ids/7?subject=%3A.eu%3Aorders", "/subjects/:.eu:places/versions/2"]);
        assert_eq!(registry.key_subject("t"), ":.eu:t-key");
    }

    #[tokio::test]
    async fn a_secret_url_is_read_for_each_request_and_shows_in_no_error() {
        let echo = json!({"message": "no access to /tenant-17?key=hush"});
        let (address, server) = serve(vec![(403, echo.clone()), (404, echo), (200, json!({"schema": "a"}))]);
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("url");
        let config = RegistryConfig::parse(&json!({"url": {"secret": {"file": file}}})).unwrap();
        config.check().expect("a plan needs no secret");
        let store =
            |user: &str| std::fs::write(&file, format!("http://{user}@{address}/tenant-17?key=hush\n"));
        store("ada:expired").unwrap();
        let registry = Registry::new(&config).unwrap();
        let mut errors =
            vec![registry.latest("s").await.unwrap_err(), registry.latest("s").await.unwrap_err()];
        store("ada:p%40ss").unwrap();
        assert_eq!(registry.latest("s").await.unwrap().unwrap().schema, "a");
        let head = server.join().unwrap().pop().unwrap();
        assert!(head.starts_with("GET /tenant-17/subjects/s/versions/latest?key=hush "), "{head}");
        assert!(head.contains("Basic YWRhOnBAc3M="), "{head}");
        errors.push(registry.latest("s").await.unwrap_err());
        for error in errors {
            let shown = format!("{error} {error:?}");
            assert!(shown.contains("the secret URL"), "{shown}");
            assert!(
                !["127.0.0.1", "tenant-17", "hush", "ada:"].iter().any(|part| shown.contains(part)),
                "{shown}"
            );
        }
    }

    #[test]
    fn credentials_in_a_plain_url_are_refused() {
        let config = RegistryConfig::parse(&json!({"url": "http://ada:hush@registry"})).unwrap();
        assert!(config.check().unwrap_err().message().contains("contains credentials"));
    }
}
