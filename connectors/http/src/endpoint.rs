//! Settings shared by all HTTP clients: URL, credentials and timeouts.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use conveyor_connector_sdk::oauth::{OAuth, Token, TokenSource};
use conveyor_connector_sdk::settings::{Setting, Settings};
use conveyor_model::connector::FieldKind;
use conveyor_model::secret::{SecretPlace, SecretRef, Secrets as _};
use conveyor_model::{Error, Result};
use conveyor_objects::EnvSecrets;
use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, HeaderName, HeaderValue};
use percent_encoding::percent_decode_str;
use reqwest::Url;
use serde_json::Value;

use super::hidden::{Hidden, LONG, encoded};
use super::paging::with_param;
use super::{STATUSES, invalid, json};
use crate::codes;
use conveyor_connector_sdk::tls::{Tls, is_loopback};

/// Endings of the names of query parameters that hold credentials.
const CREDENTIALS: [&str; 10] = [
    "apikey",
    "accesskey",
    "authkey",
    "subscriptionkey",
    "accesstoken",
    "apitoken",
    "authtoken",
    "privatetoken",
    "secret",
    "password",
];
/// Whole names of such parameters.
const SHORT_CREDENTIALS: [&str; 8] = ["key", "token", "auth", "appid", "appkey", "pwd", "sig", "signature"];
/// Beginnings of URLs whose path is a credential.
const WEBHOOKS: [&str; 3] =
    ["https://hooks.slack.com/", "https://discord.com/api/webhooks/", "https://api.telegram.org/bot"];
const AS_SECRET: &str = "put the whole URL into a variable and write `url: {secret: {env: API_URL}}`";

/// The text form of the required setting `url`; empty if the setting is a secret.
#[derive(Debug, Clone)]
struct PlainUrl(Option<String>);

impl Setting for PlainUrl {
    const KIND: FieldKind = FieldKind::Text;

    fn parse(value: &Value) -> Result<Self, String> {
        Option::parse(value).map(Self)
    }
}

/// A server, and how requests are made to it.
#[derive(Debug, Clone, Settings)]
#[setting(operational)]
pub(super) struct Endpoint {
    /// The URL to request, with `http://` or `https://`. A lookup, or a sink that sends one row per request, fills in each
    /// `{column}`.
    url: PlainUrl,
    /// The URL as a secret, if any part of it is one. No part of it is shown or stored.
    #[setting(name = "url")]
    secret_url: Option<SecretRef>,
    /// Query parameters whose values are secrets, such as an API key. They are added to each request.
    #[setting(default)]
    secret_query: BTreeMap<String, SecretRef>,
    /// Bearer token. Secrets are read again for each request.
    token: Option<SecretRef>,
    /// Gets bearer tokens for `url` with OAuth 2.0 client credentials.
    oauth: Option<OAuth>,
    /// User name for basic authentication at `url`.
    username: Option<String>,
    /// Password for basic authentication at `url`.
    password: Option<SecretRef>,
    /// Additional headers for each request to `url`. A sink fills in each `{column}`.
    #[setting(default)]
    pub(super) headers: BTreeMap<String, String>,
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
    /// Statuses from `url` that are retried. 500 includes unregistered 5xx statuses. `Retry-After` is respected.
    #[setting(kind = STATUSES, default = "[408, 425, 429, 500, 502, 503, 504]")]
    pub(super) retry_on: Vec<u16>,
    /// How long a request to `url` is retried before it fails.
    #[setting(default = "15m")]
    pub(super) retry_timeout: Duration,
    /// Most requests to `url` by one subtask, such as `5/s`, `100/m` or `1000/h`.
    request_rate: Option<String>,
}

impl Endpoint {
    /// The setting `url`, unless it is a secret.
    pub(super) fn plain_url(&self) -> Option<&str> {
        self.url.0.as_deref()
    }

    /// The setting `url` as a plan has it.
    pub(super) fn identity(&self) -> Value {
        self.plain_url().map_or_else(|| serde_json::json!(self.secret_url), Value::from)
    }

    /// Validates the settings without reading secrets, and returns the URL unless it is one.
    ///
    /// # Errors
    /// `BadInput`, naming the invalid setting.
    pub(super) fn check(&self) -> Result<Option<Url>> {
        let url = self.plain_url().map(|url| self.parse_url(url)).transpose()?;
        self.tokens()?;
        self.request_gap()?;
        let has_header = self.secret_headers.keys().any(|name| name.eq_ignore_ascii_case("authorization"));
        if self.token.is_some() && self.username.is_some()
            || self.oauth.is_some() && (self.token.is_some() || self.username.is_some() || has_header)
            || self.password.is_some() && self.username.is_none()
        {
            return Err(invalid("these credentials cannot be combined")
                .help("give `token`, `oauth`, or `username` and `password`"));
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

    /// Fails with `BadInput` if `oauth` is not valid.
    pub(super) fn tokens(&self) -> Result<Option<TokenSource>> {
        self.oauth.as_ref().map(|oauth| TokenSource::new(oauth, self.insecure)).transpose()
    }

    /// The least time between the starts of two requests.
    /// Fails with `BadInput` if `requestRate` is not a rate.
    pub(super) fn request_gap(&self) -> Result<Duration> {
        let Some(rate) = &self.request_rate else { return Ok(Duration::ZERO) };
        let gap = [("/s", 1), ("/m", 60), ("/h", 3600)].into_iter().find_map(|(unit, seconds)| {
            Duration::from_secs(seconds).checked_div(rate.strip_suffix(unit)?.parse().ok()?)
        });
        gap.ok_or_else(|| {
            invalid(format!("`requestRate: {rate}` is not a rate"))
                .help("write it like `5/s`, `100/m` or `1000/h`")
        })
    }

    fn parse_url(&self, text: &str) -> Result<Url> {
        let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url =
            url.ok_or_else(|| invalid("`url` is not an HTTP URL").help("write it like `https://host/path`"))?;
        if self.secret_url.is_none() && has_user(&url) {
            return Err(invalid("`url` contains credentials, which would be visible in plans").help(format!(
                "give them as `username` and `password: {{secret: {{env: API_PASSWORD}}}}`, or {AS_SECRET}"
            )));
        }
        let has_secrets = [&self.token, &self.password, &self.secret_url].iter().any(|one| one.is_some())
            || self.oauth.is_some()
            || !self.secret_headers.is_empty()
            || !self.secret_query.is_empty();
        if url.scheme() == "http" && has_secrets && !self.insecure && !is_loopback(&url) {
            return Err(invalid("credentials would cross the network without TLS")
                .help("use `https://`, or set `insecure: true`"));
        }
        if url.scheme() == "http" && self.tls != Tls::default() {
            return Err(invalid("`tls` is set, but `url` begins with `http://`").help("use `https://`"));
        }
        Ok(url)
    }

    /// A warning if a plain `url` or `oauth` seems to hold a credential.
    pub(super) fn warning(&self) -> Option<String> {
        self.url_warning().or_else(|| self.oauth.as_ref()?.warning())
    }

    fn url_warning(&self) -> Option<String> {
        let url = Url::parse(self.plain_url()?).ok()?;
        if WEBHOOKS.iter().any(|start| url.as_str().starts_with(start)) {
            return Some(format!(
                "the path of `url` is a credential, and shows in plans and logs; {AS_SECRET}"
            ));
        }
        // A placeholder holds a column's value.
        let (name, _) = url
            .query_pairs()
            .find(|(name, value)| is_credential(name) && !value.is_empty() && !value.starts_with('{'))?;
        Some(format!(
            "`{name}` in `url` seems to be a credential, and shows in plans; take it out and set \
             `secretQuery: {{'{name}': {{secret: {{env: API_KEY}}}}}}`"
        ))
    }

    /// Whether a status is retried. RFC 9110, section 15, treats an unknown 5xx as 500.
    pub(super) fn retries(&self, status: u16) -> bool {
        let is_unknown = (509..600).contains(&status) && !matches!(status, 510 | 511);
        self.retry_on.contains(&status) || is_unknown && self.retry_on.contains(&500)
    }

    /// The setting `url`, with its placeholders. It may be a secret.
    /// Fails with `BadInput` if the secret is missing.
    pub(super) fn template(&self) -> Result<String> {
        match &self.secret_url {
            Some(reference) => Ok(resolve(reference)?.trim().to_owned()),
            None => Ok(self.plain_url().unwrap_or_default().to_owned()),
        }
    }

    /// Reads the secrets.
    /// Fails with `BadInput` if a secret is missing or cannot be used in its place.
    pub(super) fn access(&self) -> Result<Access> {
        let (template, mut hidden) = (self.template()?, Hidden::default());
        let url = self.parse_url(&template)?;
        let mut query = Vec::new();
        for (name, reference) in &self.secret_query {
            let (role, value) = (format!("secretQuery {name}"), resolve(reference)?);
            hidden.add(&role, &format!("{name}="), &encoded(value.as_bytes()), true);
            hidden.add_secret(&role, &value, true);
            query.push((name.clone(), value));
        }
        hide_url(&url, self.secret_url.is_some(), &mut hidden);
        let headers = self.all_headers(&url, |role, secret| hidden.add_secret(role, secret, true))?;
        let secret_name = self.secret_url.as_ref().map(|reference| match &reference.secret {
            SecretPlace::Env(name) | SecretPlace::File(name) => format!("the secret URL `{name}`"),
        });
        Ok(Access { template, url: without_user(url), headers, hidden, query, secret_name, token: None })
    }

    fn all_headers(&self, url: &Url, mut hide: impl FnMut(&str, &str)) -> Result<HeaderMap> {
        let mut all: Vec<_> =
            self.headers.iter().map(|(name, value)| (name.as_str(), value.clone())).collect();
        for (name, reference) in &self.secret_headers {
            let value = resolve(reference)?;
            hide(name, &value);
            all.push((name, value));
        }
        let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let mut login = None;
        if let Some(token) = &self.token {
            let token = resolve(token)?;
            hide("token", &token);
            all.push(("authorization", format!("Bearer {token}")));
        } else if let Some(user) = &self.username {
            login =
                Some((user.clone(), self.password.as_ref().map(resolve).transpose()?.unwrap_or_default()));
        } else if has_user(url) {
            hide("username", &decoded(url.username()));
            login = Some((decoded(url.username()), decoded(url.password().unwrap_or_default())));
        }
        if let Some((user, password)) = login {
            let both = BASE64_STANDARD.encode(format!("{user}:{password}"));
            hide("password", &password);
            hide("basic", &both);
            all.push(("authorization", format!("Basic {both}")));
        }
        all.iter()
            .map(|(name, value)| Ok((header_name(name)?, header_value(name, value.as_bytes())?)))
            .collect()
    }
}

/// An endpoint with the current values of its secrets.
pub(super) struct Access {
    pub(super) template: String,
    pub(super) url: Url,
    pub(super) headers: HeaderMap,
    pub(super) hidden: Hidden,
    /// From `oauth`.
    pub(super) token: Option<Token>,
    query: Vec<(String, String)>,
    /// What messages call a secret `url`.
    secret_name: Option<String>,
}

impl Access {
    /// Sends and hides an access token.
    /// Fails with `BadInput` if it cannot be a header.
    pub(super) fn authorize(&mut self, token: Token) -> Result<()> {
        let value = header_value("authorization", format!("Bearer {}", token.value).as_bytes())?;
        self.headers.insert(AUTHORIZATION, value);
        self.hidden.add_secret("oauth", &token.value, true);
        self.token = Some(token);
        Ok(())
    }

    pub(super) fn is_secret(&self) -> bool {
        self.secret_name.is_some()
    }

    /// One of the server's URLs, for messages.
    pub(super) fn shown(&self, url: &Url) -> String {
        self.secret_name.clone().unwrap_or_else(|| self.hidden.redact(shown(url).as_bytes(), usize::MAX))
    }

    /// The URL to send: with `secretQuery`, and without a user, who is in the headers.
    pub(super) fn completed(&self, url: Url) -> Url {
        self.query.iter().fold(without_user(url), |url, (name, value)| with_param(url, name, value))
    }

    /// The form in which a page's URL is stored.
    ///
    /// # Errors
    /// `BadInput` unless it is on the server that the credentials are for.
    pub(super) fn store(&self, url: Url) -> Result<String> {
        Ok(self.hidden.conceal(without_user(self.on_server(Some(url))?).as_str()))
    }

    /// The URL of a stored page.
    ///
    /// # Errors
    /// As for [`Self::store`], and if it needs a secret that is no longer configured.
    pub(super) fn restore(&self, stored: &str) -> Result<Url> {
        let url = self.hidden.reveal(stored).ok_or_else(|| {
            Error::bad_input(
                codes::HTTP_PAGING,
                "the saved page needs a secret that the settings no longer have",
            )
            .help("let this poll finish with the earlier settings, or restart it with `paging.resume: false`")
        })?;
        self.on_server(Url::parse(&url).ok())
    }

    /// # Errors
    /// `BadInput` unless there is a URL, and it is on the server that the credentials are for.
    pub(super) fn on_server(&self, url: Option<Url>) -> Result<Url> {
        url.filter(|url| url.origin() == self.url.origin()).ok_or_else(|| {
            let what = format!("the next page of {} is not on the same server", self.shown(&self.url));
            Error::bad_input(codes::HTTP_PAGING, what)
                .help("write `url` with the scheme, host and port that the server uses in its links")
        })
    }
}

/// Hides all parts of a secret URL. Of a plain one, only messages hide the query, which servers quote.
fn hide_url(url: &Url, is_secret: bool, hidden: &mut Hidden) {
    if is_secret {
        hidden.add("origin", "", &url.origin().ascii_serialization(), true);
        hidden.add("host", "", url.host_str().unwrap_or_default(), true);
        for (index, segment) in url.path().split('/').enumerate() {
            let role = format!("path {index}");
            hidden.add(&role, if segment.len() < LONG { "/" } else { "" }, segment, true);
            if segment.len() >= LONG {
                hidden.add_secret(&role, &percent_decode_str(segment).decode_utf8_lossy(), false);
            }
        }
    }
    for pair in url.query().unwrap_or_default().split('&') {
        let (name, value) = pair.split_once('=').unwrap_or(("", pair));
        let role = format!("query {name}");
        hidden.add(
            &role,
            &if name.is_empty() { "?".to_owned() } else { format!("{name}=") },
            value,
            is_secret,
        );
        if is_credential(name) || is_secret && value.len() >= LONG {
            hidden.add(&role, "", value, is_secret);
        }
    }
}

/// A URL up to its query, and the parameters that do not seem to be credentials.
pub(super) fn without_credentials(url: &str) -> (&str, Vec<&str>) {
    let (resource, query) = url.split_once('?').unwrap_or((url, ""));
    let is_other =
        |pair: &&str| !pair.is_empty() && !is_credential(pair.split('=').next().unwrap_or_default());
    (resource, query.split('&').filter(is_other).collect())
}

fn is_credential(name: &str) -> bool {
    let name = json::plain_name(name);
    SHORT_CREDENTIALS.contains(&name.as_str()) || CREDENTIALS.iter().any(|end| name.ends_with(end))
}

fn resolve(reference: &SecretRef) -> Result<String> {
    Ok(String::from_utf8_lossy(&EnvSecrets.resolve(reference)?).into_owned())
}

fn has_user(url: &Url) -> bool {
    !url.username().is_empty() || url.password().is_some()
}

fn without_user(mut url: Url) -> Url {
    if has_user(&url) {
        url.set_password(None).and_then(|()| url.set_username("")).expect("a URL with a user has a host");
    }
    url
}

/// Fails with `BadInput` if the name is not a valid header name.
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
            json!({"url": "http://api.invalid/", "secretQuery": {"key": token}}),
            json!({"url": "api.invalid:80?key=hidden"}),
        ] {
            assert!(!check(config).unwrap_err().to_string().contains("hidden"));
        }
        check(json!({"url": "http://api.invalid/", "token": token, "insecure": true})).unwrap();
        check(json!({"url": "http://[::1]/", "token": token})).unwrap();
    }

    #[test]
    fn a_credential_in_a_plain_url_is_pointed_out_and_not_quoted() {
        let endpoint = |url: &str| Endpoint::parse(&json!({"url": url})).unwrap();
        let keyed = endpoint("https://api.invalid/?sort=updated_at&X-Api-Key=k%2F1");
        assert!(keyed.warning().unwrap().contains("`secretQuery: {'X-Api-Key': {secret: {env: API_KEY}}}`"));
        assert_eq!(
            keyed.access().unwrap().hidden.redact(b"k/1 cannot use updated_at in ?sort=updated_at", 99),
            "*** cannot use updated_at in ?sort=***"
        );
        assert!(endpoint("https://hooks.slack.com/services/x").warning().unwrap().contains(AS_SECRET));
        assert_eq!(endpoint("https://api.invalid/?pageToken=1&sort_key=a&key={id}").warning(), None);
    }

    #[test]
    fn unregistered_server_errors_count_as_500() {
        let retried =
            |config| [501, 511, 522, 529].map(|status| Endpoint::parse(config).unwrap().retries(status));
        let (usual, own) = (json!({"url": "x"}), json!({"url": "x", "retryOn": [429, 529]}));
        assert_eq!(retried(&usual), [false, false, true, true]);
        assert_eq!(retried(&own), [false, false, false, true]);
    }
}
