//! Settings shared by all HTTP clients: URL, credentials and timeouts.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use conveyor_connector_sdk::settings::Settings;
use conveyor_model::Result;
use conveyor_model::secret::{SecretRef, Secrets as _};
use conveyor_objects::EnvSecrets;
use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, HeaderName, HeaderValue};
use reqwest::Url;

use super::{STATUSES, invalid};
use conveyor_connector_sdk::tls::{Tls, is_loopback};

/// A server, and how requests are made to it.
#[derive(Debug, Clone, Settings)]
#[setting(operational)]
pub(super) struct Endpoint {
    /// The URL to request, with `http://` or `https://`.
    pub(super) url: String,
    /// Bearer token. Secrets are read again for each request.
    token: Option<SecretRef>,
    /// User name for basic authentication at `url`.
    username: Option<String>,
    /// Password for basic authentication at `url`.
    password: Option<SecretRef>,
    /// Additional headers for each request to `url`.
    #[setting(default)]
    headers: BTreeMap<String, String>,
    /// Headers whose values are secrets, such as an API key.
    #[setting(default)]
    secret_headers: BTreeMap<String, SecretRef>,
    /// Certificates for `https`.
    #[setting(default)]
    pub(super) tls: Tls,
    /// Allows sending credentials to another machine without TLS.
    #[setting(default = false)]
    insecure: bool,
    /// Timeout of one request to `url`, including its response.
    #[setting(default = "30s")]
    pub(super) timeout: Duration,
    /// Statuses from `url` that are retried. `Retry-After` is respected.
    #[setting(kind = STATUSES, default = "[408, 425, 429, 500, 502, 503, 504]")]
    pub(super) retry_on: Vec<u16>,
    /// How long a request to `url` is retried before it fails.
    #[setting(default = "15m")]
    pub(super) retry_timeout: Duration,
}

impl Endpoint {
    /// Validates the settings without reading secrets, and returns the URL.
    ///
    /// # Errors
    /// `BadInput`, naming the invalid setting.
    pub(super) fn check(&self) -> Result<Url> {
        let url = Url::parse(&self.url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url =
            url.ok_or_else(|| invalid("`url` is not an HTTP URL").help("write it like `https://host/path`"))?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err(invalid("`url` contains credentials").help("give them as `username` and `password`"));
        }
        if self.token.is_some() && self.username.is_some()
            || self.password.is_some() && self.username.is_none()
        {
            return Err(invalid("these credentials cannot be combined")
                .help("give `token`, or `username` and `password`"));
        }
        let has_secrets = self.token.is_some() || self.password.is_some() || !self.secret_headers.is_empty();
        if url.scheme() == "http" && has_secrets && !self.insecure && !is_loopback(&url) {
            return Err(invalid("credentials would cross the network without TLS")
                .help("use `https://`, or set `insecure: true`"));
        }
        if url.scheme() == "http" && self.tls != Tls::default() {
            return Err(invalid("`tls` is set, but `url` begins with `http://`").help("use `https://`"));
        }
        for (name, value) in &self.headers {
            if header_name(name)? == AUTHORIZATION {
                return Err(invalid("`headers` contains credentials, which would be visible in plans")
                    .help("use `token` or `secretHeaders`"));
            }
            header_value(name, value.as_bytes())?;
        }
        self.secret_headers.keys().try_for_each(|name| header_name(name).map(drop))?;
        Ok(url)
    }

    /// A copy with a short retry timeout, for interactive use.
    pub(super) fn impatient(&self) -> Self {
        Self { retry_timeout: self.retry_timeout.min(Duration::from_secs(5)), ..self.clone() }
    }

    /// A request's headers with current secret values, and those values, for redaction in messages.
    ///
    /// # Errors
    /// `BadInput` if a secret is missing or is not a valid header value.
    pub(super) fn headers(&self) -> Result<(HeaderMap, Vec<String>)> {
        let mut secrets = Vec::new();
        let mut resolve = |reference: &SecretRef| -> Result<String> {
            let secret = String::from_utf8_lossy(&EnvSecrets.resolve(reference)?).into_owned();
            secrets.push(secret.clone());
            Ok(secret)
        };
        let mut all: Vec<_> =
            self.headers.iter().map(|(name, value)| (name.as_str(), value.clone())).collect();
        for (name, reference) in &self.secret_headers {
            all.push((name, resolve(reference)?));
        }
        if let Some(token) = &self.token {
            all.push(("authorization", format!("Bearer {}", resolve(token)?)));
        }
        if let Some(user) = &self.username {
            let password = self.password.as_ref().map(resolve).transpose()?.unwrap_or_default();
            let both = BASE64_STANDARD.encode(format!("{user}:{password}"));
            all.push(("authorization", format!("Basic {both}")));
            secrets.insert(0, both);
        }
        let headers =
            all.iter().map(|(name, value)| Ok((header_name(name)?, header_value(name, value.as_bytes())?)));
        Ok((headers.collect::<Result<_>>()?, secrets))
    }
}

/// # Errors
/// `BadInput` if the name is not a valid header name.
pub(super) fn header_name(name: &str) -> Result<HeaderName> {
    name.parse().map_err(|_| {
        invalid(format!("`{name}` is not a valid header name")).help("use letters, digits and `-`")
    })
}

fn header_value(name: &str, value: &[u8]) -> Result<HeaderValue> {
    let mut value = HeaderValue::from_bytes(value).map_err(|_| {
        invalid(format!("the value of the header `{name}` has a control character"))
            .help("write it on one line")
    })?;
    value.set_sensitive(true);
    Ok(value)
}

/// A URL for messages: without its query, which may hold a key.
pub(super) fn shown(url: &Url) -> String {
    format!("{}{}", url.origin().ascii_serialization(), url.path())
}

#[cfg(test)]
mod tests {
    use conveyor_connector_sdk::settings::Setting as _;
    use serde_json::json;

    use super::*;

    #[test]
    fn credentials_stay_out_of_plans_and_off_open_lines() {
        let check = |config| Endpoint::parse(&config).unwrap().check();
        let token = json!({"secret": {"env": "T"}});
        for config in [
            json!({"url": "https://me:hidden@api.invalid/"}),
            json!({"url": "https://api.invalid/", "headers": {"Authorization": "hidden"}}),
            json!({"url": "http://api.invalid/", "token": token}),
            json!({"url": "api.invalid:80?key=hidden"}),
        ] {
            assert!(!check(config).unwrap_err().to_string().contains("hidden"));
        }
        check(json!({"url": "http://api.invalid/", "token": token, "insecure": true})).unwrap();
        check(json!({"url": "http://[::1]/", "token": token})).unwrap();
    }
}
