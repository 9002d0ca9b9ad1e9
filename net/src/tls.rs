//! This process's TLS configuration, which can be reloaded without dropping connections.

use std::path::Path;
use std::sync::Arc;

use arc_swap::ArcSwap;
use conveyor_model::{Error, Result};
use parking_lot::Mutex;
use rustls::client::Resumption;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};
use rustls_pki_types::UnixTime;

use crate::codes;
use crate::listener::Callers;
use crate::material::{Files, Material, OUTSIDE_VALIDITY, Paths, TlsSettings, provider};
use crate::peer::{PeerName, Role};
use crate::reload::Reload;
use crate::verifier::ClusterVerifier;

/// TLS 1.3 with this process's certificate. New connections take the newest identity; open ones keep theirs.
pub struct Tls {
    paths: Paths,
    current: ArcSwap<Configs>,
    /// Hash of the last content that was valid or permanently invalid, to report a broken file once.
    seen: Mutex<[u8; 32]>,
    now: Now,
}

/// Returns the time in seconds since 1970.
pub(crate) type Now = Arc<dyn Fn() -> i64 + Send + Sync>;

fn system_time() -> Now {
    Arc::new(|| i64::try_from(UnixTime::now().as_secs()).unwrap_or(i64::MAX))
}

/// Everything made from one state of the files.
struct Configs {
    name: Option<PeerName>,
    has_ca: bool,
    expiry: Option<i64>,
    client: Arc<ClientConfig>,
    peers: Option<Arc<ServerConfig>>,
    grpc: Option<Arc<ServerConfig>>,
    rest: Option<Arc<ServerConfig>>,
}

impl Tls {
    /// Reads the identity of a process that listens and dials.
    ///
    /// # Errors
    /// `BadInput` with the file, what is wrong with it and what to do.
    pub fn load(settings: &TlsSettings) -> Result<Self> {
        Self::load_at(settings, system_time())
    }

    /// [`Self::load`] under another clock.
    pub(crate) fn load_at(settings: &TlsSettings, now: Now) -> Result<Self> {
        let identity = Some((settings.cert.clone(), settings.key.clone()));
        Self::open(Paths { ca: Some(settings.ca.clone()), identity }, now)
    }

    /// For a client that has only the CA certificate and authenticates with a token.
    pub fn anonymous(ca: impl Into<std::path::PathBuf>) -> Result<Self> {
        Self::open(Paths { ca: Some(ca.into()), identity: None }, system_time())
    }

    /// Like [`Self::anonymous`], with the CA certificates as PEM text. Reloading changes nothing.
    ///
    /// # Errors
    /// `BadInput` if the text has no usable certificate.
    pub fn with_ca_pem(ca: &str) -> Result<Self> {
        let paths = Paths { ca: None, identity: None };
        let current = ArcSwap::from_pointee(Configs::build(&Material::of_ca(ca)?)?);
        let seen = Mutex::new(Files::read(&paths)?.fingerprint());
        Ok(Self { paths, current, seen, now: system_time() })
    }

    /// For a client that trusts the system's CAs and authenticates with a token.
    ///
    /// # Errors
    /// If TLS cannot be set up.
    pub fn with_system_cas() -> Result<Self> {
        Self::open(Paths { ca: None, identity: None }, system_time())
    }

    /// For an HTTP port with its own certificate, from any CA. It serves only [`Callers::Rest`], and asks for no
    /// client certificate.
    pub fn for_http(cert: &Path, key: &Path) -> Result<Self> {
        Self::open(Paths { ca: None, identity: Some((cert.to_owned(), key.to_owned())) }, system_time())
    }

    /// Whether it was given a CA.
    pub(crate) fn has_ca(&self) -> bool {
        self.current.load().has_ca
    }

    fn open(paths: Paths, now: Now) -> Result<Self> {
        let files = Files::read(&paths)?;
        let configs = Configs::build(&Material::parse(&files, &paths, now())?)?;
        let seen = Mutex::new(files.fingerprint());
        Ok(Self { paths, current: ArcSwap::from_pointee(configs), seen, now })
    }

    /// The name that this process has by its certificate.
    pub fn name(&self) -> Option<PeerName> {
        self.current.load().name.clone()
    }

    /// Checks that the certificate names this process or its pool, since peers identify it by that name.
    ///
    /// # Errors
    /// `identity-mismatch`. A certificate that names no process always passes.
    pub fn belongs_to(&self, role: Role, id: &str) -> Result<()> {
        let Some(name) = self.name().filter(|name| !name.covers(role, id)) else {
            return Ok(());
        };
        let why = format!("the certificate belongs to {name}, but this is {role} {id}");
        Err(Error::bad_input(codes::IDENTITY_MISMATCH, why).help(format!(
            "give the {role}'s own certificate or a pool certificate, or the id that its certificate has"
        )))
    }

    /// The current client configuration.
    pub(crate) fn client(&self) -> Arc<ClientConfig> {
        self.current.load().client.clone()
    }

    /// The current server configuration.
    /// Fails with `BadInput` if this process has no certificate.
    pub(crate) fn server(&self, callers: Callers) -> Result<Arc<ServerConfig>> {
        let current = self.current.load();
        let config = match callers {
            Callers::Peers => &current.peers,
            Callers::Grpc => &current.grpc,
            Callers::Rest => &current.rest,
        };
        config.clone().ok_or_else(|| {
            Error::bad_input(codes::TLS_NO_IDENTITY, "a process without a certificate cannot listen with TLS")
                .help("set the paths of certificate and key")
        })
    }
}

impl Reload for Tls {
    fn what(&self) -> &'static str {
        if self.has_ca() { "TLS identity" } else { "certificate of the HTTP port" }
    }

    fn seconds_left(&self) -> Option<i64> {
        Some(self.current.load().expiry? - (self.now)())
    }

    fn reload(&self) -> Result<bool> {
        let files = Files::read(&self.paths)?;
        let fingerprint = files.fingerprint();
        if *self.seen.lock() == fingerprint {
            return Ok(false);
        }
        let material = Material::parse(&files, &self.paths, (self.now)());
        // Keep retrying a certificate that is not yet valid, perhaps because of a wrong clock.
        if material.as_ref().err().is_none_or(|error| error.code() != OUTSIDE_VALIDITY) {
            *self.seen.lock() = fingerprint;
        }
        let configs = Configs::build(&material?)?;
        if configs.name != self.current.load().name {
            return Err(Error::bad_input(codes::TLS_OTHER_NAME, "the new certificate names another process")
                .help("a process keeps its name as long as it runs; restart it to change the name"));
        }
        self.current.store(Arc::new(configs));
        Ok(true)
    }
}

impl Configs {
    fn build(material: &Material) -> Result<Self> {
        Ok(Self {
            name: material.identity.as_ref().and_then(|identity| identity.name.clone()),
            has_ca: material.has_ca,
            expiry: material.expiry,
            client: Arc::new(client(material)?),
            peers: server(material, Callers::Peers)?,
            grpc: server(material, Callers::Grpc)?,
            rest: server(material, Callers::Rest)?,
        })
    }
}

fn client(material: &Material) -> Result<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(unusable)?;
    let roots = material.roots.clone();
    let builder = match material.has_ca {
        true => builder.dangerous().with_custom_certificate_verifier(Arc::new(ClusterVerifier::new(roots))),
        // A public CA vouches only for hosts.
        false => builder.with_root_certificates(roots),
    };
    let mut config = match &material.identity {
        Some(identity) => {
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity.key.clone())))
        }
        None => builder.with_no_client_auth(),
    };
    // A resumed session would not verify the peer's certificate again.
    config.resumption = Resumption::disabled();
    Ok(config)
}

fn server(material: &Material, callers: Callers) -> Result<Option<Arc<ServerConfig>>> {
    let Some(identity) = &material.identity else { return Ok(None) };
    let verifier = WebPkiClientVerifier::builder_with_provider(material.roots.clone(), provider());
    let verifier = match (callers, &identity.name) {
        (Callers::Peers, Some(_)) => verifier.build(),
        (Callers::Grpc | Callers::Rest, Some(_)) => verifier.allow_unauthenticated().build(),
        (Callers::Rest, None) => Ok(WebPkiClientVerifier::no_client_auth()),
        (Callers::Peers | Callers::Grpc, None) => return Ok(None),
    };
    let verifier = verifier.map_err(|e| {
        Error::bad_input(codes::TLS_CA, "the CA certificates cannot be used to verify peers").because(e)
    })?;
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(unusable)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity.key.clone())));
    config.alpn_protocols = match callers {
        Callers::Peers | Callers::Grpc => vec![b"h2".to_vec()],
        Callers::Rest => vec![b"h2".to_vec(), b"http/1.1".to_vec()],
    };
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Some(Arc::new(config)))
}

fn unusable(error: rustls::Error) -> Error {
    Error::runtime(codes::TLS_UNUSABLE, "TLS 1.3 cannot be set up").because(error)
}
