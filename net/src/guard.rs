//! Authorization: certificates grant access to cluster-internal services, tokens to user-facing ones.

use std::fmt;
use std::sync::Arc;

use conveyor_model::Error;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Status};

use crate::codes;
use crate::connection::PeerInfo;
use crate::namespaces::Namespaces;
use crate::peer::{PeerName, Role};
use crate::tokens::{Access, Entry, Tokens};

/// An authenticated caller: its name for the log, and its permissions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Principal {
    /// The token's name; `local` if tokens are not required.
    pub name: String,
    /// Its permissions.
    pub access: Access,
}

impl Principal {
    /// Checks its role.
    ///
    /// # Errors
    /// If the role is lower than `needed`.
    pub fn require(&self, needed: Access) -> Result<(), Denied> {
        let Self { name, access } = self;
        if *access >= needed {
            return Ok(());
        }
        Err(Denied::Forbidden(format!("{name} has the role {access}; this requires the role {needed}")))
    }
}

/// Why access is denied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Denied {
    /// The caller is not authenticated: HTTP 401, gRPC UNAUTHENTICATED.
    Unauthenticated(&'static str),
    /// The caller lacks permission: HTTP 403, gRPC PERMISSION_DENIED.
    Forbidden(String),
}

impl Denied {
    /// The stable code.
    pub fn code(&self) -> &'static str {
        match self {
            Denied::Unauthenticated(_) => codes::UNAUTHENTICATED,
            Denied::Forbidden(_) => codes::PERMISSION_DENIED,
        }
    }
}

impl fmt::Display for Denied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Denied::Unauthenticated(why) => f.write_str(why),
            Denied::Forbidden(why) => f.write_str(why),
        }
    }
}

impl From<Denied> for Status {
    fn from(denied: Denied) -> Self {
        let text = denied.to_string();
        match denied {
            Denied::Unauthenticated(_) => Status::unauthenticated(text),
            Denied::Forbidden(_) => Status::permission_denied(text),
        }
    }
}

impl From<Denied> for Error {
    fn from(denied: Denied) -> Self {
        Error::bad_input(denied.code(), denied.to_string())
    }
}

/// Authenticates and authorizes callers. Cheap to clone.
#[derive(Clone)]
pub struct Guard {
    tls: bool,
    tokens: Option<Arc<Tokens>>,
}

impl Guard {
    /// `tls` says whether the cluster's processes have certificates. Without certificates or tokens the
    /// services that they protect are open, which [`crate::check_exposure`] allows only on loopback.
    pub fn new(tls: bool, tokens: Option<Arc<Tokens>>) -> Self {
        Self { tls, tokens }
    }

    /// Whether tokens are required.
    pub fn has_tokens(&self) -> bool {
        self.tokens.is_some()
    }

    /// Authorizes an internal call: the caller's certificate must have one of `roles`; a token is not enough.
    /// Returns the caller's name if TLS is in use.
    ///
    /// # Errors
    /// If there is no certificate, or it has another role.
    pub fn peer(&self, info: Option<&PeerInfo>, roles: &[Role]) -> Result<Option<PeerName>, Denied> {
        if !self.tls {
            return Ok(None);
        }
        let name = info
            .and_then(|info| info.name.clone())
            .ok_or(Denied::Unauthenticated("this service requires the certificate of a cluster process"))?;
        if roles.contains(&name.role()) {
            return Ok(Some(name));
        }
        Err(Denied::Forbidden(format!("{name} may not call this service")))
    }

    /// [`Self::peer`] for a tonic request's extensions.
    pub fn peer_of(&self, extensions: &Extensions, roles: &[Role]) -> Result<Option<PeerName>, Denied> {
        self.peer(extensions.get::<PeerInfo>(), roles)
    }

    /// Authorizes a user or tool. `header` is the request's `authorization`, `Bearer <token>`. A certificate
    /// is not enough: it identifies a process, not a user's permissions.
    ///
    /// # Errors
    /// If the token is unknown, lacks the permission, or is limited to namespaces.
    pub fn user(&self, header: Option<&str>, needed: Access) -> Result<Principal, Denied> {
        let who = self.limited_user(header, needed)?;
        self.namespaces(&who).require_all("this request")?;
        Ok(who)
    }

    /// The namespaces that a caller may use now: none if its token was revoked.
    pub fn namespaces(&self, who: &Principal) -> Namespaces {
        match self.entry(|entry| entry.name == who.name) {
            Some(entry) => entry.namespaces,
            None if self.has_tokens() => Namespaces::Only(Default::default()),
            None => Namespaces::All,
        }
    }

    /// Like [`Self::user`], for a service that enforces [`Self::namespaces`] itself.
    ///
    /// # Errors
    /// If the token is unknown or lacks the permission.
    pub fn limited_user(&self, header: Option<&str>, needed: Access) -> Result<Principal, Denied> {
        let Some(tokens) = &self.tokens else {
            return Ok(Principal { name: "local".into(), access: Access::Admin });
        };
        let header = header.ok_or(Denied::Unauthenticated("a bearer token is required"))?;
        let (scheme, token) = header.split_once(' ').unwrap_or((header, ""));
        if !scheme.eq_ignore_ascii_case("bearer") {
            return Err(Denied::Unauthenticated("the authorization must be `Bearer <token>`"));
        }
        let (name, access) =
            tokens.find(token.trim()).ok_or(Denied::Unauthenticated("the bearer token is not known"))?;
        let principal = Principal { name, access };
        principal.require(needed)?;
        Ok(principal)
    }

    /// Authorizes reading rows from before `mask`, such as dead letters.
    ///
    /// # Errors
    /// Unless `who` is an admin, or its line in the tokens file has `dead-letters`.
    pub fn dead_letters(&self, who: &Principal) -> Result<(), Denied> {
        if who.access == Access::Admin
            || self.entry(|entry| entry.dead_letters && entry.name == who.name).is_some()
        {
            return Ok(());
        }
        Err(Denied::Forbidden(format!(
            "{} does not have the permission `dead-letters`, which values from before `mask` require",
            who.name
        )))
    }

    /// The matching line of the tokens file.
    pub(crate) fn entry(&self, matches: impl Fn(&Entry) -> bool) -> Option<Entry> {
        self.tokens.as_ref()?.entry(matches)
    }

    /// [`Self::user`] for a gRPC call's metadata.
    pub fn user_of(&self, metadata: &MetadataMap, needed: Access) -> Result<Principal, Denied> {
        let header = match metadata.get("authorization") {
            Some(value) => {
                Some(value.to_str().map_err(|_| Denied::Unauthenticated("the authorization is not text"))?)
            }
            None => None,
        };
        self.user(header, needed)
    }
}
