//! Requests to a REST catalog: logins, paths and errors.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use conveyor_connector_sdk::oauth::{OAuth, TokenSource, with_bearer};
use conveyor_connector_sdk::retry::Retry;
use conveyor_connector_sdk::settings::{Settings, invalid, secret_text};
use conveyor_connector_sdk::tls::{Tls, server_url};
use conveyor_model::retry::RetryPolicy;
use conveyor_model::secret::SecretRef;
use conveyor_model::{Error, Result, redact};
use conveyor_objects::{StoreOptions, aws_role_credentials};
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::HttpRequestBody;
use reqwest::{Method, Request, StatusCode, Url};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::OnceCell;

use crate::codes;
use crate::errors::Cause;
use crate::spec::metadata::SUFFIX;

pub(crate) type Properties = BTreeMap<String, String>;

/// Where the tables are: in a folder or bucket, or behind a REST catalog.
#[derive(Clone, Settings)]
pub(crate) struct Endpoint {
    /// A folder, or a URL such as `s3://BUCKET/lake`. It needs no server. A source or a lookup also takes a file `….metadata.json`.
    #[setting(kind = Path)]
    pub(crate) path: Option<String>,
    /// The address of a REST catalog, without `/v1`.
    url: Option<String>,
    /// Headers of each request, such as `Polaris-Realm` or `x-goog-user-project`.
    #[setting(default)]
    headers: BTreeMap<String, String>,
    /// The warehouse, if the catalog has several.
    warehouse: Option<String>,
    /// A bearer token.
    token: Option<SecretRef>,
    /// Gets tokens from an OAuth server instead.
    oauth: Option<OAuth>,
    /// Signs requests for AWS instead.
    sigv4: Option<Signing>,
    /// Asks the catalog for temporary keys to a table's files on S3. Keys in the settings take precedence.
    #[setting(default = true)]
    vended_credentials: bool,
    /// Certificates for `https`.
    #[setting(default)]
    tls: Tls,
    /// Allows sending credentials to another machine without TLS.
    #[setting(default = false)]
    insecure: bool,
    /// How long a request may take.
    #[setting(default = "1m")]
    timeout: Duration,
    /// How long a running pipeline retries while the catalog is unavailable, or other writers keep committing first.
    #[setting(default = "15m")]
    retry_timeout: Duration,
}

/// AWS Signature Version 4, with the credentials that S3 would use.
#[derive(Clone, Settings)]
struct Signing {
    /// The signing name: `glue`, `s3tables` or `execute-api`.
    service: String,
    /// The catalog's region.
    region: String,
    /// The ARN of a role to assume.
    role_arn: Option<String>,
}

impl Endpoint {
    pub(crate) fn check(&self) -> Result<()> {
        match (&self.path, &self.url) {
            (None, Some(url)) => self.parse(url).map(drop),
            (Some(path), None) => conveyor_objects::no_secret(path),
            _ => Err(invalid("`catalog` needs exactly one of `path` and `url`")
                .help("set `path` for a folder or bucket, or `url` for a REST catalog")),
        }
    }

    pub(crate) fn is_metadata_file(&self) -> bool {
        self.path.as_ref().is_some_and(|path| path.ends_with(SUFFIX))
    }

    /// The name of the table that is read. A metadata file needs none.
    pub(crate) fn table(&self, written: &str) -> Result<TableName> {
        match written {
            "" if self.is_metadata_file() => {
                Ok(TableName { namespace: Vec::new(), name: self.place().to_owned() })
            }
            "" => Err(invalid("`table` is missing").help("write `table: NAMESPACE.NAME`")),
            _ => TableName::qualified(written),
        }
    }

    fn place(&self) -> &str {
        self.url.as_deref().or(self.path.as_deref()).unwrap_or_default()
    }

    fn parse(&self, url: &str) -> Result<Url> {
        let logins = [self.token.is_some(), self.oauth.is_some(), self.sigv4.is_some()];
        if logins.iter().filter(|is_set| **is_set).count() > 1 {
            return Err(
                invalid("the catalog has several logins").help("keep one of `token`, `oauth` and `sigv4`")
            );
        }
        self.oauth.iter().try_for_each(|oauth| oauth.check(self.insecure).map(drop))?;
        server_url(url, ["http", "https"], logins.contains(&true) && !self.insecure)
    }

    pub(crate) fn identity(&self) -> String {
        format!(
            "{}#{}",
            self.place().trim_start_matches("./").trim_end_matches('/'),
            self.warehouse.as_deref().unwrap_or_default()
        )
    }

    /// Whether the service compacts tables and expires their snapshots itself.
    pub(crate) fn maintains_tables(&self) -> bool {
        self.sigv4.as_ref().is_some_and(|signing| signing.service == "s3tables")
    }

    pub(crate) fn retry(&self) -> Retry {
        let policy = RetryPolicy::new(Duration::from_millis(20), Duration::from_secs(5));
        Retry::new(policy, self.retry_timeout, Duration::from_secs(2))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct TableName {
    pub(crate) namespace: Vec<String>,
    pub(crate) name: String,
}

impl TableName {
    /// Splits at the dots outside double quotes. The namespace may be empty.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let (mut parts, mut is_quoted) = (vec![String::new()], false);
        for letter in text.chars() {
            match letter {
                '"' => is_quoted = !is_quoted,
                '.' if !is_quoted => parts.push(String::new()),
                _ => parts.last_mut().expect("there is a part").push(letter),
            }
        }
        let is_valid = !is_quoted && !parts.iter().any(|part| part.trim_matches('.').is_empty());
        let name = parts.pop().filter(|_| is_valid).ok_or_else(|| {
            invalid(format!("`{text}` is not the name of a table"))
                .help("write `namespace.table`, with double quotes around a part that has a dot")
        })?;
        Ok(Self { namespace: parts, name })
    }

    pub(crate) fn qualified(text: &str) -> Result<Self> {
        Some(Self::parse(text)?).filter(|name| !name.namespace.is_empty()).ok_or_else(|| {
            invalid(format!("the table `{text}` has no namespace")).help(format!("write `NAMESPACE.{text}`"))
        })
    }

    pub(crate) fn path(&self) -> Vec<String> {
        [tables_path(&self.namespace), vec![self.name.clone()]].concat()
    }
}

pub(crate) fn tables_path(namespace: &[String]) -> Vec<String> {
    vec!["namespaces".to_owned(), namespace.join("\u{1f}"), "tables".to_owned()]
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = |part: &String| if part.contains('.') { format!("\"{part}\"") } else { part.clone() };
        f.write_str(&Vec::from_iter(self.namespace.iter().chain([&self.name]).map(part)).join("."))
    }
}

#[derive(Deserialize)]
pub(crate) struct Config {
    #[serde(default)]
    pub(crate) defaults: Properties,
    #[serde(default)]
    pub(crate) overrides: Properties,
}

pub(crate) struct Rest {
    pub(crate) endpoint: Endpoint,
    pub(crate) store: StoreOptions,
    url: Url,
    http: reqwest::Client,
    tokens: Option<TokenSource>,
    config: OnceCell<Config>,
}

impl Rest {
    /// Sends no request yet.
    pub(crate) fn new(endpoint: &Endpoint, store: &StoreOptions) -> Result<Self> {
        let url = endpoint.parse(endpoint.place())?;
        Ok(Self {
            http: endpoint.tls.http_client(&url)?.timeout(endpoint.timeout).build().map_err(unavailable)?,
            tokens: endpoint
                .oauth
                .as_ref()
                .map(|oauth| TokenSource::new(oauth, endpoint.insecure))
                .transpose()?,
            endpoint: endpoint.clone(),
            store: store.clone(),
            url,
            config: OnceCell::new(),
        })
    }

    pub(crate) async fn config(&self) -> Result<&Config> {
        let fetch = || async {
            let mut url = Self::join(self.url.clone(), "", &["config".to_owned()]);
            if let Some(warehouse) = &self.endpoint.warehouse {
                url.query_pairs_mut().append_pair("warehouse", warehouse);
            }
            self.send(url, None).await.map_err(|error| match error.code() {
                codes::ICEBERG_NO_TABLE => {
                    Error::bad_input(codes::ICEBERG_REFUSED, "there is no such catalog")
                        .in_split(self.endpoint.place())
                        .because(error.cause_text().unwrap_or_default())
                        .help("check `warehouse`, and that `url` is the part before `/v1/config`")
                }
                _ => error,
            })
        };
        self.config.get_or_try_init(fetch).await
    }

    pub(crate) async fn url(&self, path: &[String]) -> Result<Url> {
        let Config { defaults, overrides } = self.config().await?;
        // An address on another host is often an internal one, and must not get the login.
        let url = overrides
            .get("uri")
            .and_then(|uri| Url::parse(uri).ok())
            .filter(|url| url.origin() == self.url.origin());
        Ok(Self::join(
            url.unwrap_or_else(|| self.url.clone()),
            overrides.get("prefix").or(defaults.get("prefix")).map_or("", String::as_str),
            path,
        ))
    }

    /// The prefix is encoded already. Servers decode the rest as a form, in which `+` is a space.
    fn join(mut url: Url, prefix: &str, path: &[String]) -> Url {
        let byte = |byte: u8| match byte {
            b'-' | b'.' | b'_' | b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' => char::from(byte).to_string(),
            _ => format!("%{byte:02X}"),
        };
        let start = [url.path(), "v1", prefix].map(|part| part.trim_matches('/').to_owned());
        let parts = start.into_iter().chain(path.iter().map(|part| part.bytes().map(byte).collect()));
        url.set_path(&Vec::from_iter(parts.filter(|part| !part.is_empty())).join("/"));
        url
    }

    /// A `GET`, or a `POST` of `body`. Only a refused OAuth token makes it repeat the request.
    pub(crate) async fn send<T: DeserializeOwned>(&self, url: Url, body: Option<&Value>) -> Result<T> {
        let (method, body) =
            body.map_or((Method::GET, String::new()), |body| (Method::POST, body.to_string()));
        let failed = |error: reqwest::Error| unavailable(error.without_url()).in_split(self.url.authority());
        let mut may_renew = true;
        loop {
            let mut request = self.http.request(method.clone(), url.clone());
            for (name, value) in &self.endpoint.headers {
                request = request.header(name, value.as_bytes());
            }
            if !body.is_empty() {
                request = request.header("content-type", "application/json").body(body.clone());
            }
            if self.endpoint.vended_credentials {
                request = request.header("x-iceberg-access-delegation", "vended-credentials");
            }
            let token = match &self.tokens {
                Some(tokens) => Some((tokens, tokens.token().await?)),
                None => None,
            };
            let fixed = self.endpoint.token.as_ref().map(secret_text).transpose()?;
            if let Some(value) = fixed.as_deref().or(token.as_ref().map(|(_, token)| &*token.value)) {
                request = with_bearer(request, value.trim())?;
            }
            let request = self.signed(request.build().map_err(failed)?, &body).await?;
            let response = self.http.execute(request).await.map_err(failed)?;
            let (status, answer) = (response.status(), response.bytes().await.map_err(failed)?);
            match token {
                _ if status.is_success() => {
                    return serde_json::from_slice(&answer).map_err(|e| self.strange(e));
                }
                Some((tokens, token))
                    if [401, 419].contains(&status.as_u16()) && std::mem::take(&mut may_renew) =>
                {
                    tokens.refused(&token).await;
                }
                _ => {
                    return Err(refusal(status, &answer).in_split(format!(
                        "{}{}",
                        url.authority(),
                        url.path()
                    )));
                }
            }
        }
    }

    async fn signed(&self, mut request: Request, body: &str) -> Result<Request> {
        let Some(Signing { service, region, role_arn }) = &self.endpoint.sigv4 else { return Ok(request) };
        let credential = match (&self.store.access_key_id, &self.store.secret_access_key, role_arn) {
            (Some(id), Some(secret), None) => {
                AwsCredential { key_id: secret_text(id)?, secret_key: secret_text(secret)?, token: None }
                    .into()
            }
            _ => aws_role_credentials(region, role_arn.as_deref()).await?,
        };
        let copy = http::Request::builder().method(request.method()).uri(request.url().as_str());
        let mut copy = copy.body(HttpRequestBody::from(body.to_owned())).map_err(unavailable)?;
        copy.headers_mut().clone_from(request.headers());
        AwsAuthorizer::new(&credential, service, region).authorize(&mut copy, None);
        *request.headers_mut() = copy.into_parts().0.headers;
        Ok(request)
    }

    pub(crate) fn strange(&self, cause: impl Into<Cause>) -> Error {
        Error::bad_input(codes::ICEBERG_REFUSED, "the answer is not that of an Iceberg REST catalog")
            .in_split(self.endpoint.place())
            .because(cause)
            .help("check `catalog.url`")
    }
}

fn unavailable(cause: impl Into<Cause>) -> Error {
    Error::unavailable(codes::ICEBERG_UNAVAILABLE, "the catalog is not available")
        .because(cause)
        .help("check `catalog.url`, the network and the catalog's log")
}

fn refusal(status: StatusCode, answer: &[u8]) -> Error {
    let json: Value = serde_json::from_slice(answer).unwrap_or_default();
    let said = json["error"]["message"].as_str().or(json["message"].as_str());
    let why = format!(
        "{status}: {:.500}",
        redact::redact(said.map_or(String::from_utf8_lossy(answer), Into::into))
    );
    let refused =
        |help: &str| Error::bad_input(codes::ICEBERG_REFUSED, "the catalog refuses the request").help(help);
    match status.as_u16() {
        408 | 429 | 500.. => return unavailable(why),
        404 => Error::bad_input(codes::ICEBERG_NO_TABLE, "the catalog has no such table")
            .help("check `table` and `catalog.warehouse`"),
        409 => crate::errors::conflict(),
        _ if why.to_lowercase().contains("credential vending") => {
            refused("set `vendedCredentials: false` in `catalog`, and give the keys of the store")
        }
        401 | 403 | 419 => {
            refused("check `token`, `oauth` or `sigv4` of the catalog, and the privileges on the table")
        }
        _ => refused("check the settings against the catalog's reason"),
    }
    .because(why)
}
