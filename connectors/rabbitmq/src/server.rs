//! Connections, and the errors of their requests.

use std::time::Duration;

use conveyor_connector_sdk::settings::{Settings, invalid, secret_text};
use conveyor_connector_sdk::tls::{Tls, server_url};
use conveyor_model::dataset::Dataset;
use conveyor_model::secret::SecretRef;
use conveyor_model::{Error, Result};
use lapin::options::QueueDeclareOptions;
use lapin::tcp::{AMQPUriTcpExt as _, RustlsConnector};
use lapin::uri::{AMQPScheme, AMQPUri, SASLMechanism};
use lapin::{Channel, Connection, ConnectionProperties, ErrorKind, Queue};

use crate::codes;

/// Longest name, routing key or id.
pub(crate) const NAME_BYTES: usize = 255;
const TIMEOUT: Duration = Duration::from_secs(30);
const HEARTBEAT_SECONDS: u16 = 20;

#[derive(Settings)]
#[setting(operational)]
pub(crate) struct Server {
    /// `amqp://HOST:5672/VHOST` or `amqps://HOST:5671/VHOST`. Without a virtual host it is `/`. Separate the URLs of several nodes by commas.
    url: String,
    /// User name. Without it, the login is that of `tls.cert`, or else `guest`.
    user: Option<String>,
    /// The user's password, or an OAuth access token.
    password: Option<SecretRef>,
    /// Certificates for `amqps`.
    #[setting(default)]
    tls: Tls,
    /// Allows sending the password to another machine without TLS.
    #[setting(default = false)]
    insecure: bool,
}

impl Server {
    pub(crate) fn dataset(&self, name: String) -> Dataset {
        Dataset {
            namespace: self.urls()[0].split('?').next().unwrap_or_default().trim_end_matches('/').to_owned(),
            name,
        }
    }

    pub(crate) fn check<'a>(&self, mut names: impl Iterator<Item = &'a String>) -> Result<()> {
        if names.any(|name| name.len() > NAME_BYTES) {
            return Err(invalid("a name is longer than 255 bytes").help("shorten it"));
        }
        self.urls().into_iter().try_for_each(|url| self.uri(url).map(drop))
    }

    /// The name of a virtual host may have a comma too.
    fn urls(&self) -> Vec<&str> {
        let all = Vec::from_iter(self.url.split(',').map(str::trim));
        if all.iter().all(|url| url.contains("://")) { all } else { vec![&self.url] }
    }

    fn uri(&self, url: &str) -> Result<AMQPUri> {
        let url = server_url(url, ["amqp", "amqps"], self.password.is_some() && !self.insecure)?;
        let mut uri: AMQPUri = url
            .as_str()
            .parse()
            .map_err(|why| invalid(format!("`url` is not valid: {why}")).help("correct it"))?;
        if uri.scheme == AMQPScheme::AMQP && self.tls != Tls::default() {
            return Err(invalid("`tls` has no effect with `amqp://`").help("write `amqps://`"));
        }
        if uri.vhost.is_empty() {
            "/".clone_into(&mut uri.vhost);
        }
        uri.query.heartbeat.get_or_insert(HEARTBEAT_SECONDS);
        Ok(uri)
    }

    /// Connects to the first node that is available.
    pub(crate) async fn connect(&self) -> Result<(Connection, Channel)> {
        let urls = self.urls();
        for url in &urls[..urls.len() - 1] {
            match self.connect_to(url).await {
                Err(error) if error.code() == codes::RABBITMQ_UNAVAILABLE => {}
                other => return other,
            }
        }
        self.connect_to(urls[urls.len() - 1]).await
    }

    async fn connect_to(&self, url: &str) -> Result<(Connection, Channel)> {
        let mut uri = self.uri(url)?;
        match &self.user {
            Some(user) => uri.authority.userinfo.username.clone_from(user),
            None if self.tls.cert.is_some() && self.password.is_none() => {
                uri.query.auth_mechanism = Some(SASLMechanism::External)
            }
            None => {}
        }
        if let Some(password) = &self.password {
            uri.authority.userinfo.password = secret_text(password)?;
        }
        let is_secure = std::mem::take(&mut uri.scheme) == AMQPScheme::AMQPS;
        let tls = is_secure.then(|| self.tls.client_config().map(RustlsConnector::from)).transpose()?;
        let open = async {
            let dial = async move |uri: AMQPUri, runtime| {
                let stream = uri.connect_async(&runtime).await?;
                let Some(tls) = &tls else { return Ok(stream) };
                Ok(stream.into_rustls(tls, &uri.authority.host).await?)
            };
            let properties = ConnectionProperties::default().with_connection_name("conveyor".into());
            let connection =
                Connection::connector(uri, lapin::runtime::default_runtime()?, dial, properties).await?;
            connection.create_channel().await.map(|channel| (connection, channel))
        };
        in_time(open).await.map_err(|error| error.in_split(url))
    }
}

pub(crate) async fn in_time<T>(request: impl Future<Output = lapin::Result<T>>) -> Result<T> {
    tokio::time::timeout(TIMEOUT, request)
        .await
        .map_err(|_| unavailable("it does not answer"))?
        .map_err(failure)
}

/// Fails if the queue does not exist.
pub(crate) async fn inspect(channel: &Channel, queue: &str) -> Result<Queue> {
    in_time(channel.queue_declare(queue.into(), QueueDeclareOptions::default().passive(), Default::default()))
        .await
}

pub(crate) fn unavailable(cause: &str) -> Error {
    Error::unavailable(codes::RABBITMQ_UNAVAILABLE, "RabbitMQ is not available")
        .because(cause.to_owned())
        .help("check `url`, and the state of the server and the queue")
}

pub(crate) fn is_missing_queue(error: &lapin::Error) -> bool {
    // A queue whose node is down has the same code, so the server's wording decides.
    matches!(error.kind(), ErrorKind::ProtocolError(reply) if reply.get_id() == 404 && reply.get_message().as_str().contains("no queue"))
}

pub(crate) fn failure(error: lapin::Error) -> Error {
    let why = error.to_string();
    let code = if let ErrorKind::ProtocolError(error) = error.kind() { error.get_id() } else { 0 };
    let help = match code {
        403 | 530 => "check `user`, `password`, the virtual host in `url`, and the user's permissions",
        _ if is_missing_queue(&error) => {
            "correct its name, or create it. A source does that with `declare: quorum`"
        }
        404 if why.contains("no exchange") => "declare it, or correct its name",
        406 if why.contains("message size") => "set `maxMessageBytes` to the server's limit",
        406 if !why.contains("timed out") => "check the type of the queue: streams cannot be read",
        // Each retry would count as a delivery of all prefetched messages.
        0 if matches!(error.kind(), ErrorKind::ParsingError(_)) => {
            "a message probably has an id, key or header name that is not UTF-8: move it out of the queue before you start again"
        }
        0 if why.contains("certificate") => "check `tls`",
        _ => return unavailable(&why),
    };
    Error::bad_input(codes::RABBITMQ_REFUSED, "RabbitMQ cannot be used").because(why).help(help)
}
