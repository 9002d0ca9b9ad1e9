//! Requests to the HTTP interface, and their errors.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::ipc::writer::StreamWriter;
use conveyor_connector_sdk::retry::Retry;
use conveyor_connector_sdk::settings::{Settings, secret_text};
use conveyor_connector_sdk::tls::{Tls, server_url};
use conveyor_model::retry::RetryPolicy;
use conveyor_model::secret::SecretRef;
use conveyor_model::text::truncated;
use conveyor_model::{Error, Result};
use reqwest::{RequestBuilder, Response, Url};
use serde::de::DeserializeOwned;

use crate::codes;

type Cause = Box<dyn std::error::Error + Send + Sync>;

/// The server's codes for broken connections, timeouts (159), overload (252: too many parts), shutdown, and trouble with replicas (319: unknown status).
const TRANSIENT: [u32; 26] = [
    3, 32, 33, 159, 202, 203, 209, 210, 216, 225, 236, 241, 242, 243, 244, 252, 279, 285, 286, 289, 319, 394,
    439, 499, 745, 999,
];
const NO_SUCH_OBJECT: [u32; 2] = [60, 81];

#[derive(Clone, Settings)]
#[setting(operational)]
pub(crate) struct Server {
    /// The HTTP interface, as `https://HOST:8443` or `http://HOST:8123`. Query parameters are passed on as settings.
    #[setting(purpose = Address)]
    url: String,
    /// User name.
    #[setting(default = "default")]
    user: String,
    /// The user's password. Without it, `tls.cert` is the login.
    password: Option<SecretRef>,
    /// The database of tables that are named without one. By default the user's.
    database: Option<String>,
    /// Certificates for `https`.
    #[setting(default)]
    tls: Tls,
    /// Allows sending the password to another machine without TLS.
    #[setting(default = false)]
    insecure: bool,
    /// How long the server may be silent during a request.
    #[setting(default = "5m")]
    timeout: Duration,
    /// How long a running pipeline retries while the server is unavailable.
    #[setting(default = "15m")]
    retry_timeout: Duration,
}

impl Server {
    pub(crate) fn url(&self) -> Result<Url> {
        let mut url = server_url(&self.url, ["http", "https"], self.password.is_some() && !self.insecure)?;
        url.query_pairs_mut().extend_pairs(self.database.iter().map(|name| ("database", name)));
        Ok(url)
    }

    /// The server and the default database.
    pub(crate) fn identity(&self) -> serde_json::Value {
        serde_json::json!([self.url().ok().map(|url| url.authority().to_owned()), self.database])
    }

    pub(crate) fn retry(&self) -> Retry {
        Retry::new(
            RetryPolicy::new(Duration::from_millis(100), Duration::from_secs(5)),
            self.retry_timeout,
            Duration::from_secs(2),
        )
    }

    pub(crate) fn client(&self) -> Result<Client> {
        let url = self.url()?;
        // Older servers close a connection that is idle for three seconds.
        let http =
            self.tls.http_client(&url)?.read_timeout(self.timeout).pool_idle_timeout(Duration::from_secs(2));
        Ok(Client {
            http: http.build().map_err(unavailable)?,
            url,
            server: self.clone(),
            settings: Arc::default(),
        })
    }
}

#[derive(Clone)]
pub(crate) struct Client {
    http: reqwest::Client,
    url: Url,
    server: Server,
    /// Those that the user or `url` changes, as lines of a name, a tab and a value.
    settings: Arc<tokio::sync::OnceCell<String>>,
}

impl Client {
    pub(crate) fn post(&self, settings: &[(&str, &str)]) -> RequestBuilder {
        self.http.post(self.url.clone()).query(settings)
    }

    /// A query that can read these rows as the table `conveyor_rows`.
    pub(crate) fn post_with(
        &self,
        query: &str,
        structure: &str,
        rows: &RecordBatch,
    ) -> Result<RequestBuilder> {
        let boundary = uuid::Uuid::new_v4();
        let part = format!("--{boundary}\r\nContent-Disposition: form-data; name=");
        let head =
            format!("{part}\"query\"\r\n\r\n{query}\r\n{part}\"conveyor_rows\"; filename=\"rows\"\r\n\r\n");
        let mut body = with_rows(head.into(), rows)?;
        body.extend(format!("\r\n--{boundary}--\r\n").bytes());
        let request =
            self.post(&[("conveyor_rows_format", "ArrowStream"), ("conveyor_rows_structure", structure)]);
        Ok(request.header("content-type", format!("multipart/form-data; boundary={boundary}")).body(body))
    }

    pub(crate) async fn send(&self, request: RequestBuilder) -> Result<Response> {
        let Server { user, password, tls, .. } = &self.server;
        let request = match password.as_ref().map(secret_text).transpose()? {
            None if tls.cert.is_some() => request
                .header("X-ClickHouse-User", user.as_bytes())
                .header("X-ClickHouse-SSL-Certificate-Auth", "on"),
            password => request.basic_auth(user, password),
        };
        let response = request
            .send()
            .await
            .map_err(|error| unavailable(error.without_url()).in_split(self.url.authority()))?;
        let (status, has) = (response.status(), |name| response.headers().contains_key(name));
        if status.is_success() && has("X-ClickHouse-Query-Id") && !has("X-ClickHouse-Exception-Code") {
            return Ok(response);
        }
        let text = response.text().await.unwrap_or_default();
        let other = || match format!("the answer is not from its HTTP interface: {status} {text:.200}") {
            why if status.is_server_error() || status == 429 || status == 408 => unavailable(why),
            why => Error::bad_input(codes::CLICKHOUSE_REFUSED, "ClickHouse cannot be used")
                .because(why)
                .help("check `url` and its port"),
        };
        Err(exception(&text).unwrap_or_else(other).in_split(self.url.authority()))
    }

    pub(crate) async fn text(&self, request: RequestBuilder) -> Result<String> {
        let response = self.send(request.query(&[("wait_end_of_query", "1")])).await?;
        response.text().await.map_err(|error| unavailable(error.without_url()))
    }

    /// Runs a statement. A failure can follow the status 200.
    pub(crate) async fn run(&self, settings: &[(&str, &str)], body: impl Into<reqwest::Body>) -> Result<()> {
        exception(&self.text(self.post(settings).body(body)).await?).map_or(Ok(()), Err)
    }

    /// The rows of a small result, each as a tuple or as a struct with the fields in order.
    pub(crate) async fn rows<T: DeserializeOwned>(&self, query: &str) -> Result<Vec<T>> {
        let settings: &[_] =
            if self.is_read_only().await? { &[] } else { &[("select_sequential_consistency", "1")] };
        let text = self
            .text(self.post(settings).body(format!("{query}\nFORMAT JSONCompactEachRowWithNamesAndTypes")))
            .await?;
        parse_rows(&text).map_err(|error| exception(&text).unwrap_or_else(|| unavailable(error)))
    }

    /// The value of a setting, unless it has its default.
    pub(crate) async fn setting(&self, name: &str) -> Result<Option<&str>> {
        // One row, because the setting `limit` applies to this query too.
        let query = "SELECT arrayStringConcat(groupArray(concat(name, '\t', value)), '\n') FROM system.settings WHERE changed FORMAT TSVRaw";
        let all = self.settings.get_or_try_init(|| self.text(self.post(&[]).body(query))).await?;
        Ok(all.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('\t')))
    }

    /// Whether the user may not change settings.
    pub(crate) async fn is_read_only(&self) -> Result<bool> {
        Ok(self.setting("readonly").await? == Some("1"))
    }

    pub(crate) async fn row<T: DeserializeOwned>(&self, query: &str) -> Result<T> {
        self.rows(query).await?.pop().ok_or_else(|| unavailable("the result is empty"))
    }

    pub(crate) async fn value<T: DeserializeOwned>(&self, query: &str) -> Result<T> {
        self.row(query).await.map(|(value,)| value)
    }
}

/// The server may quote integers of 64 bits, and a read-only user cannot turn that off.
fn parse_rows<T: DeserializeOwned>(text: &str) -> serde_json::Result<Vec<T>> {
    let mut lines = text.lines().skip(1);
    let types: Vec<String> = serde_json::from_str(lines.next().unwrap_or_default())?;
    lines
        .map(|line| {
            let mut values: Vec<serde_json::Value> = serde_json::from_str(line)?;
            for (value, _) in values.iter_mut().zip(&types).filter(|(_, kind)| kind.contains("Int64")) {
                if let Some(digits) = value.as_str() {
                    *value = serde_json::from_str(digits)?;
                }
            }
            serde_json::from_value(values.into())
        })
        .collect()
}

/// The server's error in a response.
pub(crate) fn exception(text: &str) -> Option<Error> {
    let (at, code) = text.match_indices("Code: ").find_map(|(at, word)| {
        Some((at, text[at + word.len()..].split_once(". DB::")?.0.parse::<u32>().ok()?))
    })?;
    let why = truncated(text[at..].split(" (version ").next()?.trim(), 700);
    Some(if TRANSIENT.contains(&code) {
        unavailable(why)
    } else if NO_SUCH_OBJECT.contains(&code) {
        Error::bad_input(codes::CLICKHOUSE_NO_TABLE, "ClickHouse has no such table")
            .because(why)
            .help("check its name and database")
    } else {
        Error::bad_input(codes::CLICKHOUSE_REFUSED, "ClickHouse refused a request")
            .because(why)
            .help("correct the login, the grants, the query or the table, and start again")
    })
}

/// Whether an [`exception`] says that the user lacks a grant.
pub(crate) fn is_access_denied(error: &Error) -> bool {
    std::error::Error::source(error).is_some_and(|why| why.to_string().starts_with("Code: 497."))
}

pub(crate) fn unavailable(cause: impl Into<Cause>) -> Error {
    Error::unavailable(codes::CLICKHOUSE_UNAVAILABLE, "ClickHouse is not available")
        .because(cause)
        .help("check `url`, `tls` and the state of the server")
}

pub(crate) fn broken(cause: impl Into<Cause>) -> Error {
    Error::runtime(codes::CLICKHOUSE_DATA, "rows cannot be converted for or from ClickHouse").because(cause)
}

/// Appends rows in the format `ArrowStream`. They are one batch, so the server cannot take a cut request for a shorter one.
pub(crate) fn with_rows(mut body: Vec<u8>, rows: &RecordBatch) -> Result<Vec<u8>> {
    body.reserve(
        conveyor_model::credit::cost(rows) as usize + rows.num_columns() * (rows.num_rows() / 8 + 1024),
    );
    let mut writer = StreamWriter::try_new(body, rows.schema_ref()).map_err(broken)?;
    writer.write(rows).and_then(|()| writer.into_inner()).map_err(broken)
}
