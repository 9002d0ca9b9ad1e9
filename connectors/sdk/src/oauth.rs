//! Access tokens from the OAuth 2.0 client credentials grant (RFC 6749, section 4.4).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conveyor_model::secret::{SecretRef, Secrets as _};
use conveyor_model::{Error, Result, cause};
use conveyor_objects::EnvSecrets;
use reqwest::header::{AUTHORIZATION, HeaderValue};
use reqwest::{RequestBuilder, StatusCode, Url};
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::codes;
use crate::settings::Settings;
use crate::tls::{Tls, is_loopback};

const TIMEOUT: Duration = Duration::from_secs(30);
const MOST_BYTES: usize = 1 << 20;
/// Seconds that a token is used if the server gives no `expires_in`.
const ASSUMED_LIFETIME: f64 = 3600.0;
/// For this long, a failed request also answers the other callers.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);
/// The longest `Retry-After` that is obeyed, in seconds.
const LONGEST_PAUSE: u64 = 3600;
/// Endings of the names of fields that hold credentials.
const CREDENTIALS: [&str; 5] = ["secret", "token", "password", "assertion", "key"];
/// The errors that are quoted. Any other text of the server could repeat the secret.
const ERRORS: [&str; 9] = [
    "invalid_request",
    "invalid_client",
    "invalid_grant",
    "invalid_scope",
    "invalid_target",
    "invalid_resource",
    "unauthorized_client",
    "unsupported_grant_type",
    "access_denied",
];

/// OAuth 2.0 client credentials.
#[derive(Debug, Clone, PartialEq, Eq, Settings)]
pub struct OAuth {
    /// The token endpoint.
    token_url: String,
    /// The client's id.
    client_id: String,
    /// The client's secret.
    client_secret: SecretRef,
    /// Sends them as basic authentication, or in the body.
    #[setting(default = "basic")]
    client_auth: ClientAuth,
    /// Scopes to request.
    #[setting(default)]
    scopes: Vec<String>,
    /// The API that the token is for.
    audience: Option<String>,
    /// Other form fields, such as `resource`.
    #[setting(default)]
    form: BTreeMap<String, String>,
    /// Form fields whose values are secrets, such as `refresh_token`.
    #[setting(default)]
    secret_form: BTreeMap<String, SecretRef>,
    /// PEM file of the endpoint's CA.
    #[setting(kind = Path)]
    ca_cert: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings)]
enum ClientAuth {
    Basic,
    Body,
}

impl OAuth {
    /// Validates the settings without reading the secret, and returns the endpoint. `insecure` allows `http://` to another machine.
    ///
    /// # Errors
    /// `BadInput`, naming the setting.
    pub fn check(&self, insecure: bool) -> Result<Url> {
        let invalid =
            |why: &str| Error::bad_input(codes::SETTINGS_INVALID, format!("`oauth` is not valid: {why}"));
        let is_usable = |url: &Url| {
            matches!(url.scheme(), "http" | "https") && url.username().is_empty() && url.password().is_none()
        };
        let url = Url::parse(&self.token_url).ok().filter(is_usable).ok_or_else(|| {
            invalid("`tokenUrl` must be an HTTP URL without a user")
                .help("write it like `https://host/oauth/token`")
        })?;
        if url.scheme() == "http" && !insecure && !is_loopback(&url) {
            return Err(invalid("the client's secret would cross the network without TLS")
                .help("use `https://` in `tokenUrl`"));
        }
        if self.form.contains_key("client_secret") {
            return Err(invalid("`form` contains the secret, which would be visible in plans")
                .help("set `clientAuth: body`"));
        }
        Ok(url)
    }

    /// A warning if `tokenUrl` or `form` seems to hold a credential.
    pub fn warning(&self) -> Option<String> {
        let url = Url::parse(&self.token_url).ok()?;
        let in_url = url.query_pairs().map(|(name, _)| ("tokenUrl", name.into_owned()));
        let mut all = in_url.chain(self.form.keys().map(|name| ("form", name.clone())));
        let (setting, name) =
            all.find(|(_, name)| CREDENTIALS.iter().any(|end| name.to_lowercase().ends_with(end)))?;
        let instead = match name.as_str() {
            "client_secret" => "clientAuth: body".to_owned(),
            _ => format!("secretForm: {{'{name}': {{secret: {{env: NAME}}}}}}"),
        };
        Some(format!(
            "`{name}` in `oauth.{setting}` seems to be a credential, and shows in plans; take it out and set `{instead}`"
        ))
    }
}

/// An access token. It has no `Debug`, so that it is not logged.
#[derive(Clone)]
pub struct Token {
    /// Visible ASCII, to be sent after `Bearer`.
    pub value: Arc<str>,
    /// When the server stops accepting it.
    pub expires: Instant,
    /// When [`TokenSource::token`] replaces it: after three quarters of its lifetime.
    pub renew_at: Instant,
}

/// Requests and caches tokens. Concurrent callers share one request.
pub struct TokenSource {
    settings: OAuth,
    url: Url,
    /// Callers queue here during a request.
    cache: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    token: Option<Token>,
    /// The last failure, and when to try again.
    failure: Option<(Error, Instant)>,
}

impl TokenSource {
    /// Makes no request yet.
    ///
    /// # Errors
    /// As for [`OAuth::check`].
    pub fn new(settings: &OAuth, insecure: bool) -> Result<Self> {
        Ok(Self { url: settings.check(insecure)?, settings: settings.clone(), cache: Mutex::default() })
    }

    /// The current token. If a renewal fails, the old token is used until it expires. Cancel-safe.
    ///
    /// # Errors
    /// `Unavailable` if the endpoint is unreachable or busy, which the caller may retry; otherwise `BadInput`.
    pub async fn token(&self) -> Result<Token> {
        let mut cache = self.cache.lock().await;
        if let Some(token) = cache.token.as_ref().filter(|token| Instant::now() < token.renew_at) {
            return Ok(token.clone());
        }
        let mut pause = FAILURE_PAUSE;
        let failure = match cache.failure.take().filter(|(_, until)| Instant::now() < *until) {
            Some(failure) => failure,
            None => match self.fetch(&mut pause).await {
                Ok(token) => return Ok(cache.token.insert(token).clone()),
                Err(error) => (error, Instant::now() + pause),
            },
        };
        let error = cache.failure.insert(failure).0.duplicate();
        let token = cache.token.as_mut().filter(|token| Instant::now() < token.expires).ok_or(error)?;
        token.renew_at = Instant::now() + (token.expires - Instant::now()) / 2;
        Ok(token.clone())
    }

    /// Forgets a token that a server has refused, unless it is already replaced.
    pub async fn refused(&self, token: &Token) {
        self.cache.lock().await.token.take_if(|current| Arc::ptr_eq(&current.value, &token.value));
    }

    /// Raises `pause` to what the server asks for.
    async fn fetch(&self, pause: &mut Duration) -> Result<Token> {
        let (request, began) = (self.request()?, Instant::now());
        let mut response = request.send().await.map_err(|e| self.unreachable(e))?;
        let asked =
            response.headers().get("retry-after").and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
        *pause = Duration::from_secs(asked.unwrap_or(0).min(LONGEST_PAUSE)).max(*pause);
        let mut body = Vec::new();
        while body.len() <= MOST_BYTES
            && let Some(chunk) = response.chunk().await.map_err(|e| self.unreachable(e))?
        {
            body.extend_from_slice(&chunk);
        }
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        let is_usable = |token: &&str| {
            response.status().is_success() && !token.is_empty() && token.bytes().all(|b| b.is_ascii_graphic())
        };
        let value = body["access_token"].as_str().filter(is_usable);
        let value = value.ok_or_else(|| self.refusal(response.status(), &body))?.into();
        let seconds = body["expires_in"].as_f64().or_else(|| body["expires_in"].as_str()?.parse().ok());
        let seconds = seconds.filter(|seconds| *seconds >= 0.0).unwrap_or(ASSUMED_LIFETIME);
        let lifetime = Duration::from_secs_f64(seconds.min(u32::MAX.into()));
        Ok(Token { value, expires: began + lifetime, renew_at: began + lifetime * 3 / 4 })
    }

    /// Reads the secret and the certificates again, because they may have been renewed.
    fn request(&self) -> Result<RequestBuilder> {
        let OAuth { client_id, client_secret, client_auth, scopes, audience, ca_cert, .. } = &self.settings;
        let secret = String::from_utf8_lossy(&EnvSecrets.resolve(client_secret)?).into_owned();
        let client = Tls { ca_cert: ca_cert.clone(), ..Tls::default() }.http_client(&self.url)?;
        let client = client.timeout(TIMEOUT).build().map_err(|e| self.unreachable(e))?;
        let mut request = client.post(self.url.clone()).header("accept", "application/json");
        let mut form = BTreeMap::from([("grant_type", "client_credentials".to_owned())]);
        form.extend((!scopes.is_empty()).then(|| ("scope", scopes.join(" "))));
        form.extend(audience.clone().map(|audience| ("audience", audience)));
        form.extend(self.settings.form.iter().map(|(name, value)| (name.as_str(), value.clone())));
        for (name, reference) in &self.settings.secret_form {
            form.insert(name.as_str(), String::from_utf8_lossy(&EnvSecrets.resolve(reference)?).into_owned());
        }
        match client_auth {
            ClientAuth::Basic => {
                request = request.basic_auth(form_encoded(client_id), Some(form_encoded(&secret)))
            }
            ClientAuth::Body => form.extend([("client_id", client_id.clone()), ("client_secret", secret)]),
        }
        Ok(request.form(&form))
    }

    fn shown(&self) -> String {
        format!("the token endpoint {}{}", self.url.origin().ascii_serialization(), self.url.path())
    }

    fn unreachable(&self, error: reqwest::Error) -> Error {
        Error::unavailable(codes::OAUTH_UNAVAILABLE, format!("{} does not answer", self.shown()))
            .because(cause::shown(&error.without_url()))
            .help("check `oauth.tokenUrl`; a private CA needs `oauth.caCert`")
    }

    fn refusal(&self, status: StatusCode, body: &Value) -> Error {
        let named = ERRORS.iter().find(|name| body["error"] == **name);
        let named = named.map(|name| format!(" (`{name}`)")).unwrap_or_default();
        let what = format!("{} answers {status}{named} without an access token", self.shown());
        if status.is_server_error() || matches!(status.as_u16(), 408 | 429) {
            return Error::unavailable(codes::OAUTH_UNAVAILABLE, what).help("check the identity provider");
        }
        Error::bad_input(codes::OAUTH_REFUSED, what).help(
            "check `tokenUrl`, `clientId`, `clientSecret`, `scopes` and `audience`; some servers need `clientAuth: body`",
        )
    }
}

/// Adds a bearer token to a request. Unlike `RequestBuilder::bearer_auth`, it also sends a token that is not ASCII.
///
/// # Errors
/// `bad-secret` if the token has a control character.
pub fn with_bearer(request: RequestBuilder, token: &str) -> Result<RequestBuilder> {
    let mut value = HeaderValue::from_bytes(format!("Bearer {token}").as_bytes()).map_err(|_| {
        Error::bad_input(codes::BAD_SECRET, "the bearer token cannot be sent in a header")
            .help("remove line breaks and other control characters from it")
    })?;
    value.set_sensitive(true);
    Ok(request.header(AUTHORIZATION, value))
}

/// RFC 6749, section 2.3.1, encodes id and secret before basic authentication does.
fn form_encoded(text: &str) -> String {
    let encode = |byte: u8| match byte {
        _ if byte.is_ascii_alphanumeric() || b"-._~*".contains(&byte) => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(encode).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bearer_token_may_have_any_text_without_control_characters() {
        let url = Url::parse("http://127.0.0.1/").unwrap();
        let client = Tls::default().http_client(&url).unwrap().build().unwrap();
        let request = with_bearer(client.get(url.clone()), "Zürich").unwrap().build().unwrap();
        assert_eq!(request.headers()[AUTHORIZATION].as_bytes(), "Bearer Zürich".as_bytes());
        assert!(request.headers()[AUTHORIZATION].is_sensitive());
        let refused = with_bearer(client.get(url), "two\nlines").unwrap_err();
        assert_eq!(refused.code(), codes::BAD_SECRET);
    }
}
