//! Settings shared by all roles: the server's address, how to connect, and timeouts.

mod certificates;
mod logged_in;
mod login;
mod tls;
mod url;

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use conveyor_connector_sdk::retry::Retry;
use conveyor_connector_sdk::settings::{Setting, Settings};
use conveyor_connector_sdk::tls::Tls;
use conveyor_model::connector::FieldKind;
use conveyor_model::hash::fnv1a;
use conveyor_model::retry::RetryPolicy;
use conveyor_model::secret::{SecretPlace, SecretRef, Secrets as _};
use conveyor_model::waits::Waiting;
use conveyor_model::{Error, Result};
use conveyor_objects::EnvSecrets;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

pub(super) use self::logged_in::LoggedIn;
pub(super) use self::login::Login;
use self::tls::Policy;
use self::url::Url;
use crate::codes;
use crate::fault::Refusal;

/// The `application_name` of sessions that never write rows.
pub(super) const READER: &str = "conveyor-reader";
/// The `application_name` of the sink's sessions.
pub(super) const WRITER: &str = "conveyor-writer";

/// How long a response may take before the status reports it.
const SLOW: Duration = Duration::from_secs(3);

/// A required setting that is empty if it is written as a secret.
#[derive(Clone)]
struct PlainUrl(Option<String>);

impl Setting for PlainUrl {
    const KIND: FieldKind = FieldKind::Text;

    fn parse(value: &Value) -> Result<Self, String> {
        Option::parse(value).map(Self)
    }
}

/// How the server is reached.
#[derive(Clone, Settings)]
#[setting(operational)]
pub(super) struct Settings {
    /// `postgres://USER@HOST:PORT/DATABASE`, or another connection string of libpq, without a password.
    #[setting(purpose = Address)]
    url: PlainUrl,
    /// The connection string as a secret. It may contain the password, and is read again for each connection.
    #[setting(name = "url", purpose = Address)]
    secret_url: Option<SecretRef>,
    /// The user's password. It is read again for each connection.
    password: Option<SecretRef>,
    /// Certificates. If given, connections to this machine use TLS too.
    tls: Option<Tls>,
    /// Requires TLS and verifies the certificate and host name if the server is on another machine or `tls` is given, even with
    /// `sslmode` `prefer` or `require`. With `false`, these modes verify as little as in libpq.
    #[setting(default = true)]
    always_verify: bool,
    /// How long to wait for one response from the server.
    #[setting(default = "10m")]
    timeout: Duration,
    /// How long a running pipeline retries while the server is unreachable, is out of resources, or refuses the login.
    #[setting(default = "15m")]
    retry_timeout: Duration,
}

/// A connection's bytes, plain or encrypted.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for T {}

/// A database on a server.
pub(super) struct Server {
    /// For messages: `host:port/database`, or the name of the secret that holds `url`.
    pub(super) place: String,
    /// For comparisons: `host:port/database`. If the secret cannot be read in this process, its name.
    pub(super) identity: String,
    /// The name of the database, with the same exception.
    pub(super) database: String,
    pub(super) timeout: Duration,
    connect_timeout: Duration,
    /// [`READER`] or [`WRITER`].
    pub(super) application: &'static str,
    settings: Settings,
    has_logged_in: AtomicBool,
    waiting: OnceLock<Waiting>,
}

/// The first `host:port` of a connection string, and its database.
pub(super) fn address_and_database(text: &str) -> Option<(String, String)> {
    let url = Url::parse(text).ok()?;
    let host = url.hosts.first()?;
    Some((format!("{}:{}", host.name, host.port), url.database))
}

impl Settings {
    fn text(&self) -> Result<String> {
        let Some(secret) = &self.secret_url else { return Ok(self.url.0.clone().unwrap_or_default()) };
        String::from_utf8(EnvSecrets.resolve(secret)?).map_err(|_| url::bad("is not valid UTF-8 text"))
    }
}

impl Server {
    /// From a connector's settings, for sessions named [`READER`] or [`WRITER`]. A missing secret fails only the login.
    pub(super) fn new(settings: &Settings, application: &'static str) -> Result<Arc<Self>> {
        let secret = settings.secret_url.as_ref().map(|reference| match &reference.secret {
            SecretPlace::Env(name) => format!("the URL in ${name}"),
            SecretPlace::File(path) => format!("the URL in {path}"),
        });
        let url = settings.text().ok().map(|text| Url::parse(&text)).transpose()?;
        if let Some(url) = &url {
            Policy::new(settings, url, &url.hosts[0])?;
            if url.password.is_some() && secret.is_none() {
                return Err(url::bad("contains a password, which would be stored with the plan").help(
                    "write `url: {secret: {env: DATABASE_URL}}`, or move the password to `password: {secret: {env: PGPASSWORD}}`",
                ));
            }
        }
        let identity = url.as_ref().map(Url::place).or(secret.clone()).unwrap_or_default();
        Ok(Arc::new(Self {
            place: secret.unwrap_or_else(|| identity.clone()),
            database: url.as_ref().map_or(&identity, |url| &url.database).clone(),
            identity,
            timeout: settings.timeout,
            connect_timeout: url.map_or(settings.timeout, |url| url.connect_timeout),
            application,
            settings: settings.clone(),
            has_logged_in: false.into(),
            waiting: OnceLock::new(),
        }))
    }

    /// Whether `url` is a secret, whose value may change without an edit of the manifest.
    pub(super) fn is_secret(&self) -> bool {
        self.settings.secret_url.is_some()
    }

    /// Names a table for the planner, which may show it. If `url` is a secret, the name has only a hash of the database.
    pub(super) fn product(&self, table: &str) -> String {
        self.products(table)[usize::from(self.is_secret())].clone()
    }

    /// Both names that [`Server::product`] may give a table of this database.
    pub(super) fn products(&self, table: &str) -> [String; 2] {
        [format!("{}/{table}", self.identity), format!("{:016x}/{table}", fnv1a(&self.identity))]
    }

    /// The current connection string. A secret may get a new password, but must keep its database.
    fn url(&self) -> Result<Url> {
        let url = Url::parse(&self.settings.text()?)?;
        if url.place() == self.identity {
            return Ok(url);
        }
        Err(Error::bad_input(
            codes::POSTGRES_OTHER_DATABASE,
            "`url` names another host or database than at the start",
        )
        .in_split(&self.place)
        .help("restore the secret, or start the pipeline again if the database has moved"))
    }

    /// The current password, for a server that asks for one.
    fn password(&self, url: &Url) -> Result<Vec<u8>> {
        if let Some(secret) = &self.settings.password {
            return EnvSecrets.resolve(secret);
        }
        url.password.clone().map(String::into_bytes).ok_or_else(|| {
            Error::bad_input(codes::POSTGRES_NO_PASSWORD, "no password is given, and PostgreSQL asks for one")
                .help("add `password: {secret: {env: PGPASSWORD}}` next to `url`; no variable is read by default")
        })
    }

    /// Records that a login has succeeded.
    fn logged_in(&self) {
        self.has_logged_in.store(true, Relaxed);
    }

    /// A login that worked before is retryable: passwords expire and are renewed.
    fn login_failed(&self, error: Error) -> Error {
        if error.code() != codes::POSTGRES_LOGIN || !self.has_logged_in.load(Relaxed) {
            return error;
        }
        let expired =
            Error::unavailable(codes::POSTGRES_LOGIN_EXPIRED, "PostgreSQL no longer accepts the login")
                .in_split(&self.place)
                .help("renew the password; a secret file is read again at each attempt");
        match error.find_cause::<Refusal>() {
            Some(refusal) => expired.because(refusal.clone()),
            None => expired.because(error.cause_text().unwrap_or_default()),
        }
    }

    /// Applies the connect timeout to one step of connecting.
    pub(super) async fn connecting<T>(&self, step: impl Future<Output = T>) -> Result<T> {
        let limit = self.connect_timeout;
        timeout(limit, step).await.map_err(|_| self.silent(limit))
    }

    /// Applies the response timeout, and reports a slow response in the status.
    pub(super) async fn answer<T>(&self, answer: impl Future<Output = T>) -> Result<T> {
        let mut answer = std::pin::pin!(answer);
        if let Ok(answer) = timeout(SLOW.min(self.timeout), &mut answer).await {
            return Ok(answer);
        }
        self.waits(format_args!(
            "PostgreSQL at {} has not answered yet: it is busy, or waits for another transaction",
            self.place
        ));
        let answer = timeout(self.timeout.saturating_sub(SLOW), answer)
            .await
            .map_err(|_| self.silent(self.timeout))?;
        self.proceeds();
        Ok(answer)
    }

    /// The timeout error.
    pub(super) fn silent(&self, limit: Duration) -> Error {
        Error::unavailable(
            codes::POSTGRES_TIMEOUT,
            format!("PostgreSQL has not answered for {} s", limit.as_secs()),
        )
        .in_split(&self.place)
        .help("check the network, look for long transactions in pg_stat_activity, or raise `timeout`")
    }

    /// Sets where waits are reported.
    pub(super) fn set_waiting(&self, waiting: Waiting) {
        self.waiting.get_or_init(|| waiting);
    }

    /// Reports in the status why there is no progress.
    pub(super) fn waits(&self, why: impl std::fmt::Display) {
        if let Some(waiting) = self.waiting.get() {
            waiting.begin(why);
        }
    }

    /// Clears the reported wait.
    pub(super) fn proceeds(&self) {
        if let Some(waiting) = self.waiting.get() {
            waiting.end();
        }
    }
}

const RETRY: RetryPolicy = RetryPolicy::new(Duration::from_millis(100), Duration::from_millis(3200));

/// Retry state since the last success.
#[derive(Default)]
pub(super) struct Outage(Option<Retry>);

impl Outage {
    /// The backoff before the next attempt, or the error if it is permanent or `retryTimeout` has elapsed.
    pub(super) fn pause(&mut self, server: &Server, error: Error) -> Result<Duration> {
        let retry =
            self.0.get_or_insert_with(|| Retry::new(RETRY, server.settings.retry_timeout, Duration::ZERO));
        let why = error.to_string();
        retry.after(error).inspect(|_| server.waits(why))
    }

    /// Records a success.
    pub(super) fn end(&mut self, server: &Server) {
        if self.0.take().is_some() {
            server.proceeds();
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn server(url: impl Into<Value>) -> Result<Arc<Server>> {
        Server::new(&Settings::parse(&json!({"url": url.into()})).unwrap(), READER)
    }

    #[test]
    fn plain_urls_hold_no_password() {
        assert_eq!(server("postgresql://shop@localhost").unwrap().place, "127.0.0.1:5432/shop");
        for url in ["postgres://u:s3cret@localhost/shop", "host=localhost user=u password=s3cret"] {
            let error = server(url).err().unwrap().to_string();
            assert!(error.contains("contains a password") && !error.contains("s3cret"), "{error}");
        }
    }

    #[test]
    fn a_secret_url_is_compared_by_its_database_and_never_shown() {
        let folder = tempfile::tempdir().unwrap();
        let (path, other) = (folder.path().join("url"), folder.path().join("other"));
        let secret = |path| server(json!({"secret": {"file": path}})).unwrap();
        assert_ne!(secret(&path).identity, secret(&other).identity);

        std::fs::write(&path, "postgres://u:s3cret@hidden/shop").unwrap();
        let (ours, plain) = (secret(&path), server("postgres://v@hidden:5432/shop").unwrap());
        assert_eq!(ours.identity, plain.identity);
        assert!(
            plain.products("t").contains(&ours.product("t"))
                && ours.products("t").contains(&plain.product("t"))
        );
        assert!(!format!("{} {}", ours.place, ours.product("t")).contains("hidden"));

        std::fs::write(&path, "postgres://u:renewed@hidden/shop").unwrap();
        assert_eq!(ours.password(&ours.url().unwrap()).unwrap(), b"renewed");
        std::fs::write(&path, "postgres://u:renewed@hidden/other").unwrap();
        assert_eq!(ours.url().err().unwrap().code(), codes::POSTGRES_OTHER_DATABASE);
    }
}
