//! A CA for development and small clusters. Issues certificates in memory, or writes them to a folder with keys and tokens.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use conveyor_model::{Error, Result};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType, date_time_ymd,
};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;

use crate::codes;
use crate::peer::{PeerName, Role};
use crate::ticket::random_hex;
use crate::tokens::{Access, hash_token, new_token};

/// Validity of the CA certificate, in days.
const AUTHORITY_DAYS: u32 = 3650;

/// Certificates are backdated by this much, to tolerate clock skew.
const CLOCK_SKEW: Duration = Duration::from_secs(300);

/// Maximum certificates of one kind.
const MAX_EACH: usize = 1000;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// The certificates to generate.
#[derive(Debug, Clone)]
pub struct Certs {
    /// The output folder, created if needed.
    pub out: PathBuf,
    /// Number of routers, with ids from `1`: `router-1.crt` names `conveyor://router/1`.
    pub routers: u32,
    /// Sidecars: `sidecar-1.crt` names `conveyor://sidecar/sidecar-1`.
    pub sidecars: Vec<String>,
    /// Clients: `client-alice.crt` names `conveyor://client/alice`.
    pub clients: Vec<String>,
    /// Names and addresses at which the processes are reached, besides `localhost`, `127.0.0.1` and `::1`.
    pub hosts: Vec<String>,
    /// Validity of the certificates, in days.
    pub days: u32,
    /// Reissues the certificates under the existing CA, and keeps the tokens.
    pub renew: bool,
    /// Overwrites existing files, including the CA and the tokens.
    pub force: bool,
    /// The current time in seconds since 1970, from which validity is computed.
    pub now: u64,
}

/// A certificate and its private key. It has no `Debug`, so that the key is never logged.
#[derive(Clone, PartialEq, Eq)]
pub struct Pem {
    /// The certificate, PEM.
    pub certificate: String,
    /// The key, PKCS #8 in PEM.
    pub key: String,
}

/// A CA in memory. Times are in seconds since 1970.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: Pem,
}

impl Authority {
    /// A new CA that is valid for `days` from `now`.
    ///
    /// # Errors
    /// `certs-make` if no key can be generated.
    pub fn generate(now: u64, days: u32) -> Result<Self> {
        let key = KeyPair::generate().map_err(failed)?;
        let mut params = dated(now, days);
        // During a rotation two CAs are trusted, and some clients look them up by name.
        params.distinguished_name.push(DnType::CommonName, format!("Conveyor authority {}", random_hex(4)?));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let pem =
            Pem { certificate: params.self_signed(&key).map_err(failed)?.pem(), key: key.serialize_pem() };
        Ok(Self { issuer: Issuer::new(params, key), pem })
    }

    /// An existing CA.
    ///
    /// # Errors
    /// `certs-bad-ca` if its certificate or key cannot be read.
    pub fn from_pem(pem: &Pem) -> Result<Self> {
        let wrong = |part: &str, e: rcgen::Error| {
            Error::bad_input(codes::CERTS_BAD_CA, format!("the CA's {part} cannot be used")).because(e)
        };
        let key = KeyPair::from_pem(&pem.key).map_err(|e| wrong("key", e))?;
        let issuer = Issuer::from_ca_cert_pem(&pem.certificate, key).map_err(|e| wrong("certificate", e))?;
        Ok(Self { issuer, pem: pem.clone() })
    }

    /// Its own certificate and key.
    pub fn pem(&self) -> &Pem {
        &self.pem
    }

    /// A certificate for a process or a pool or, without `name`, for an ordinary HTTPS server. Unless it is a
    /// client's, it is valid for `hosts`, `localhost`, `127.0.0.1` and `::1`.
    ///
    /// # Errors
    /// `certs-host` for a host that is neither a name nor an address.
    pub fn issue(&self, name: Option<&PeerName>, hosts: &[String], now: u64, days: u32) -> Result<Pem> {
        let key = KeyPair::generate().map_err(failed)?;
        let mut params = dated(now, days);
        params.distinguished_name.push(DnType::CommonName, name.map_or("server".to_owned(), file_stem));
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        if let Some(name) = name {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
            params.subject_alt_names.push(SanType::URI(name.to_string().try_into().map_err(failed)?));
        }
        if name.is_none_or(|name| name.role() != Role::Client) {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
            for host in ["localhost", "127.0.0.1", "::1"].into_iter().chain(hosts.iter().map(String::as_str))
            {
                params.subject_alt_names.push(host_name(host)?);
            }
        }
        Ok(Pem {
            certificate: params.signed_by(&key, &self.issuer).map_err(failed)?.pem(),
            key: key.serialize_pem(),
        })
    }
}

/// When the first certificate of a PEM text expires, in seconds since 1970.
///
/// # Errors
/// `tls-certificate` if there is none.
pub fn expires_at(certificate: &str) -> Result<u64> {
    let wrong = || Error::bad_input(codes::TLS_CERTIFICATE, "the certificate cannot be read");
    let der = CertificateDer::from_pem_slice(certificate.as_bytes()).map_err(|e| wrong().because(e))?;
    let (_, parsed) = x509_parser::parse_x509_certificate(&der).map_err(|e| wrong().because(e))?;
    Ok(u64::try_from(parsed.validity().not_after.timestamp()).unwrap_or_default())
}

struct Out {
    path: PathBuf,
    text: String,
    secret: bool,
}

struct Leaf {
    file: String,
    name: PeerName,
}

/// Writes `ca.crt`, `ca.key`, a certificate and key for each process, `tokens` with the hashes of three tokens, and the
/// tokens themselves as `viewer.token`, `operator.token` and `admin.token`. Keys and tokens are for the owner alone (0600).
/// Each file appears whole or not at all. Returns the paths.
///
/// # Errors
/// `BadInput` for bad names, for files that are there without `renew` or `force`, and for a folder that cannot be written.
pub fn write_certs(certs: &Certs) -> Result<Vec<PathBuf>> {
    write_certs_with_pools(certs, &[])
}

/// Like [`write_certs`], and adds a pool certificate for each of these roles: `routers.crt`, `sidecars.crt`.
pub fn write_certs_with_pools(certs: &Certs, pools: &[Role]) -> Result<Vec<PathBuf>> {
    let leaves = leaves(certs, pools)?;
    let at = |name: &str| certs.out.join(name);
    let mut files = Vec::new();
    let authority = if certs.renew {
        read_authority(&certs.out)?
    } else {
        let authority = Authority::generate(certs.now, AUTHORITY_DAYS)?;
        let Pem { certificate: crt, key } = authority.pem().clone();
        files.push(Out { path: at("ca.key"), text: key, secret: true });
        files.push(Out { path: at("ca.crt"), text: crt, secret: false });
        authority
    };
    for leaf in &leaves {
        let Pem { certificate: crt, key } =
            authority.issue(Some(&leaf.name), &certs.hosts, certs.now, certs.days)?;
        files.push(Out { path: at(&format!("{}.key", leaf.file)), text: key, secret: true });
        files.push(Out { path: at(&format!("{}.crt", leaf.file)), text: crt, secret: false });
    }
    if !(certs.renew && at("tokens").exists()) {
        files.extend(tokens(certs)?);
    }
    if !certs.renew && !certs.force {
        refuse_overwriting(&files)?;
    }
    fs::create_dir_all(&certs.out).map_err(|e| unwritable(&certs.out, e))?;
    for file in &files {
        write(file).map_err(|e| unwritable(&file.path, e))?;
    }
    Ok(files.into_iter().map(|file| file.path).collect())
}

fn file_stem(name: &PeerName) -> String {
    match name.role() {
        role if name.is_pool() => format!("{role}s"),
        Role::Sidecar => name.id().to_owned(),
        role => format!("{role}-{}", name.id()),
    }
}

fn leaves(certs: &Certs, pools: &[Role]) -> Result<Vec<Leaf>> {
    let routers: Vec<String> = (1..=certs.routers).map(|id| id.to_string()).collect();
    let leaf = |name| Leaf { file: file_stem(&name), name };
    let mut leaves: Vec<Leaf> = pools.iter().map(|role| leaf(PeerName::pool(*role))).collect();
    for (role, ids) in
        [(Role::Router, &routers), (Role::Sidecar, &certs.sidecars), (Role::Client, &certs.clients)]
    {
        if ids.len() > MAX_EACH {
            return Err(Error::bad_input(
                codes::CERTS_MANY,
                format!("{} certificates for a {role}", ids.len()),
            )
            .help(format!("the limit is {MAX_EACH}")));
        }
        for id in ids {
            leaves.push(leaf(PeerName::new(role, id)?));
        }
    }
    let mut names = BTreeSet::from(["ca"]);
    for leaf in &leaves {
        // A dot at the start would hide the file, or lead out of the folder.
        if leaf.file.starts_with('.') || !names.insert(&leaf.file) {
            return Err(Error::bad_input(
                codes::CERTS_NAME,
                format!("`{}` cannot be used as a certificate's file name", leaf.file),
            )
            .help("give each process its own name, other than `ca` and without a leading dot"));
        }
    }
    Ok(leaves)
}

fn read_authority(folder: &Path) -> Result<Authority> {
    let read = |path: &Path| {
        fs::read_to_string(path).map_err(|e| {
            Error::bad_input(codes::CERTS_NO_CA, "there is no CA to renew the certificates with")
                .in_split(path.display())
                .because(e)
                .help("create one: leave out --renew")
        })
    };
    let pem = Pem { key: read(&folder.join("ca.key"))?, certificate: read(&folder.join("ca.crt"))? };
    Authority::from_pem(&pem).map_err(|e| e.in_split(folder.display()))
}

fn host_name(host: &str) -> Result<SanType> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(SanType::IpAddress(address));
    }
    let wrong = || {
        Error::bad_input(
            codes::CERTS_HOST,
            format!("`{}` is neither a host name nor an address", host.escape_debug()),
        )
    };
    rustls_pki_types::DnsName::try_from(host.trim_start_matches("*.")).map_err(|_| wrong())?;
    Ok(SanType::DnsName(host.to_owned().try_into().map_err(|_| wrong())?))
}

fn dated(now: u64, days: u32) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    let now = date_time_ymd(1970, 1, 1) + Duration::from_secs(now);
    params.not_before = now - CLOCK_SKEW;
    params.not_after = now + DAY * days;
    params
}

fn tokens(certs: &Certs) -> Result<Vec<Out>> {
    let mut lines = String::from("# role name sha256-of-token; the tokens themselves are in *.token\n");
    let mut files = Vec::new();
    for access in Access::ALL {
        let token = new_token()?;
        lines.push_str(&format!("{access} {access} {}\n", hash_token(&token)));
        let path = certs.out.join(format!("{access}.token"));
        files.push(Out { path, text: format!("{token}\n"), secret: true });
    }
    files.push(Out { path: certs.out.join("tokens"), text: lines, secret: true });
    Ok(files)
}

fn refuse_overwriting(files: &[Out]) -> Result<()> {
    match files.iter().find(|file| file.path.symlink_metadata().is_ok()) {
        None => Ok(()),
        Some(file) => Err(Error::bad_input(codes::CERTS_EXIST, "the file already exists")
            .in_split(file.path.display())
            .help("use --renew to keep the CA and reissue the certificates, or --force to start over")),
    }
}

/// Writes a temporary file and renames it, so that a watcher never sees a partial file.
fn write(file: &Out) -> std::io::Result<()> {
    let mut name = file.path.file_name().unwrap_or_default().to_owned();
    name.push(".new");
    let beside = file.path.with_file_name(name);
    // A leftover from an earlier attempt could have different permissions.
    match fs::remove_file(&beside) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => return Err(e),
        _ => {}
    }
    let mode = if file.secret { 0o600 } else { 0o644 };
    let mut handle = OpenOptions::new().write(true).create_new(true).mode(mode).open(&beside)?;
    handle.write_all(file.text.as_bytes())?;
    handle.sync_all()?;
    fs::rename(&beside, &file.path)
}

fn unwritable(path: &Path, e: std::io::Error) -> Error {
    Error::bad_input(codes::CERTS_WRITE, "the file cannot be written").in_split(path.display()).because(e)
}

fn failed(e: rcgen::Error) -> Error {
    Error::runtime(codes::CERTS_MAKE, "a certificate cannot be created").because(e)
}
