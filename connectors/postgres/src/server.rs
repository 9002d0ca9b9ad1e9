//! Settings shared by all roles: the server's address, how to connect, and timeouts.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::BytesMut;
use conveyor_connector_sdk::settings::Settings;
use conveyor_connector_sdk::tls::Tls;
use conveyor_model::retry::{RetryPolicy, jitter_seed};
use conveyor_model::secret::{SecretRef, Secrets as _};
use conveyor_model::waits::Waiting;
use conveyor_model::{Error, Kind, Result};
use conveyor_objects::EnvSecrets;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, Host, SslMode};

use super::fault::{Fault, unreachable};
use crate::codes;

/// Makes values' text form the same on every server, and keeps a role's timeouts from ending a long read.
pub(super) const SESSION: &str = "
    SELECT set_config(name, value, false) FROM (VALUES
        ('DateStyle', 'ISO, YMD'), ('TimeZone', 'UTC'), ('IntervalStyle', 'iso_8601'), ('extra_float_digits', '3'),
        ('bytea_output', 'hex'), ('client_min_messages', 'error'), ('jit', 'off'), ('default_transaction_isolation', 'read committed'),
        ('statement_timeout', '0'), ('transaction_timeout', '0'), ('idle_session_timeout', '0'),
        ('idle_in_transaction_session_timeout', '0'), ('tcp_keepalives_idle', '30')
    ) wanted (name, value) WHERE current_setting(name, true) IS NOT NULL";

/// The `application_name` of sessions that never write rows.
pub(super) const READER: &str = "conveyor-reader";
/// The `application_name` of the sink's sessions.
pub(super) const WRITER: &str = "conveyor-writer";

const CONNECT: Duration = Duration::from_secs(20);
/// How long a response may take before the status reports it.
const SLOW: Duration = Duration::from_secs(3);

/// How the server is reached.
#[derive(Clone, Settings)]
#[setting(operational)]
pub(super) struct Settings {
    /// `postgres://USER@HOST:PORT/DATABASE`. Connections to other machines use TLS and verify the certificate, unless the URL ends with
    /// `?sslmode=disable`.
    url: String,
    /// The user's password. It is read again for each connection.
    password: Option<SecretRef>,
    /// Certificates. If given, connections to this machine use TLS too.
    tls: Option<Tls>,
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
    pub(super) config: Config,
    /// `host:port/database`.
    pub(super) place: String,
    pub(super) timeout: Duration,
    /// A name, an address, or the folder of a Unix socket.
    host: String,
    port: u16,
    settings: Settings,
    has_logged_in: AtomicBool,
    waiting: OnceLock<Waiting>,
}

impl Server {
    /// From a connector's settings, for sessions named [`READER`] or [`WRITER`].
    pub(super) fn new(settings: &Settings, application: &str) -> Result<Arc<Self>> {
        let mut settings = settings.clone();
        let url = settings
            .url
            .replace("sslmode=verify-full", "sslmode=require")
            .replace("sslmode=verify-ca", "sslmode=require");
        // The parser's error may quote part of a password.
        let mut config: Config =
            url.parse().map_err(|_| bad_url("is not a URL, or has an unknown parameter"))?;
        if config.get_password().is_some() {
            return Err(bad_url("contains a password, which would be stored with the plan"));
        }
        if config.get_channel_binding() == ChannelBinding::Require {
            return Err(bad_url(
                "requires channel binding, which is not supported; the server's certificate is verified instead",
            ));
        }
        let host = match config.get_hosts() {
            [Host::Tcp(host)] if config.get_hostaddrs().is_empty() => host.clone(),
            [Host::Unix(folder)] => folder.display().to_string(),
            _ => return Err(bad_url("must name one host")),
        };
        let user = config.get_user().ok_or_else(|| bad_url("names no user"))?;
        let database = config.get_dbname().unwrap_or(user).to_owned();
        let port = config.get_ports().first().copied().unwrap_or(5432);
        let local = host == "localhost" || host.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback());
        match config.get_ssl_mode() {
            SslMode::Disable if settings.tls.is_some() => {
                return Err(bad_url("turns TLS off, but `tls` is given"));
            }
            SslMode::Disable => {}
            SslMode::Prefer if local => {}
            _ => settings.tls = Some(settings.tls.unwrap_or_default()),
        }
        let place = format!("{}:{port}/{database}", if host == "localhost" { "127.0.0.1" } else { &host });
        config.dbname(database).application_name(application);
        let timeout = settings.timeout;
        Ok(Arc::new(Self {
            config,
            place,
            timeout,
            host,
            port,
            settings,
            has_logged_in: false.into(),
            waiting: OnceLock::new(),
        }))
    }

    /// The database that the settings name, regardless of the user.
    pub(super) fn place_of(settings: &Settings) -> Option<String> {
        Self::new(settings, READER).ok().map(|server| server.place.clone())
    }

    /// The current password.
    pub(super) fn password(&self) -> Result<Vec<u8>> {
        self.settings.password.as_ref().map_or(Ok(Vec::new()), |secret| EnvSecrets.resolve(secret))
    }

    /// Records that a login has succeeded.
    pub(super) fn logged_in(&self) {
        self.has_logged_in.store(true, Relaxed);
    }

    /// A login that worked before is retryable: passwords expire and are renewed.
    pub(super) fn login_failed(&self, fault: Fault) -> Error {
        let error = Error::from(fault);
        if error.code() != codes::POSTGRES_LOGIN || !self.has_logged_in.load(Relaxed) {
            return error;
        }
        Error::new(Kind::Unavailable, codes::POSTGRES_LOGIN_EXPIRED, "PostgreSQL no longer accepts the login")
            .in_split(&self.place)
            .because(error.cause_text().unwrap_or_default())
            .help("renew the password; a secret file is read again at each attempt")
    }

    /// A new connection, ready for the login.
    pub(super) async fn stream(&self) -> Result<Box<dyn Stream>> {
        let failed = |error: io::Error| unreachable(&self.place, error);
        if self.host.starts_with('/') {
            let socket = tokio::net::UnixStream::connect(format!("{}/.s.PGSQL.{}", self.host, self.port));
            return Ok(Box::new(self.connecting(socket).await?.map_err(failed)?));
        }
        let socket =
            self.connecting(TcpStream::connect((self.host.as_str(), self.port))).await?.map_err(failed)?;
        let keepalive = socket2::TcpKeepalive::new()
            .with_time(Duration::from_secs(30))
            .with_interval(Duration::from_secs(5));
        socket2::SockRef::from(&socket)
            .set_tcp_keepalive(&keepalive)
            .and(socket.set_nodelay(true))
            .map_err(failed)?;
        let Some(tls) = &self.settings.tls else { return Ok(Box::new(socket)) };
        self.connecting(self.encrypt(socket, tls.client_config()?)).await?.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => Error::bad_input(codes::POSTGRES_TLS, "the connection to PostgreSQL cannot be encrypted")
                .in_split(&self.place)
                .because(error)
                .help("set `tls.caCert` to the server's CA certificate, and use the host name in its certificate; or \
                 end `url` with `?sslmode=disable`"),
            _ => failed(error),
        })
    }

    async fn encrypt(
        &self,
        mut socket: TcpStream,
        config: rustls::ClientConfig,
    ) -> io::Result<Box<dyn Stream>> {
        let mut request = BytesMut::new();
        postgres_protocol::message::frontend::ssl_request(&mut request);
        socket.write_all(&request).await?;
        if socket.read_u8().await? != b'S' {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the server does not support TLS"));
        }
        let name = self.host.clone().try_into().map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))?;
        Ok(Box::new(tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, socket).await?))
    }

    /// Applies the connect timeout to one step of connecting.
    pub(super) async fn connecting<T>(&self, step: impl Future<Output = T>) -> Result<T> {
        let limit = self.config.get_connect_timeout().copied().unwrap_or(CONNECT);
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
        Error::new(
            Kind::Unavailable,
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

fn bad_url(why: &str) -> Error {
    Error::bad_input(codes::POSTGRES_URL, format!("the setting `url` {why}"))
        .help("write `postgres://USER@HOST:PORT/DATABASE`, with `password: {secret: {env: NAME}}` and `tls` as separate settings")
}

const RETRY: RetryPolicy = RetryPolicy::new(Duration::from_millis(100), Duration::from_millis(3200));

/// Retry state since the last success.
#[derive(Default)]
pub(super) struct Outage {
    since: Option<Instant>,
    tries: u32,
}

impl Outage {
    /// The backoff before the next attempt, or the error if it is permanent or `retryTimeout` has elapsed.
    pub(super) fn pause(&mut self, server: &Server, error: Error) -> Result<Duration> {
        let limit = server.settings.retry_timeout;
        if error.kind() != Kind::Unavailable || self.since.get_or_insert_with(Instant::now).elapsed() >= limit
        {
            return Err(error);
        }
        self.tries += 1;
        if self.tries.is_power_of_two() {
            tracing::warn!(%error, try_number = self.tries, "will try again");
        }
        server.waits(&error);
        Ok(RETRY.with_jitter(jitter_seed()).delay(self.tries - 1))
    }

    /// Records a success.
    pub(super) fn end(&mut self, server: &Server) {
        if std::mem::take(self).since.is_some() {
            server.proceeds();
        }
    }
}

#[cfg(test)]
mod tests {
    use conveyor_connector_sdk::settings::Setting as _;
    use serde_json::json;

    use super::*;

    #[test]
    fn other_machines_get_tls_and_urls_hold_no_password() {
        let server = |url: &str| Server::new(&Settings::parse(&json!({"url": url})).unwrap(), READER);
        let encrypted = |url| server(url).unwrap().settings.tls.is_some();
        assert!(
            encrypted("postgres://u@db.example/shop")
                && encrypted("postgres://u@localhost?sslmode=verify-full")
        );
        assert!(
            !encrypted("postgres://u@127.0.0.1/shop")
                && !encrypted("postgres://u@db.example?sslmode=disable")
        );
        assert_eq!(server("postgresql://shop@localhost").unwrap().place, "127.0.0.1:5432/shop");
        let error = server("postgres://u:s3cret@localhost/shop").err().unwrap().to_string();
        assert!(error.contains("contains a password") && !error.contains("s3cret"), "{error}");
    }
}
