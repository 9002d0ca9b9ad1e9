//! A server's response, and what messages may say of it.

use bytes::Bytes;
use conveyor_model::{Error, Result};
use hyper::header::{HeaderValue, LOCATION};
use hyper::{HeaderMap, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use reqwest::Url;

use crate::body::{Bodies, Format, Records};
use crate::endpoint::Access;
use crate::{codes, json};

/// Maximum characters of a response quoted in a message.
const QUOTED: usize = 300;
/// Parts of the address of a page that asks for credentials.
const SIGN_IN: [&str; 8] = ["login", "logon", "signin", "sso", "auth", "oauth", "oauth2", "authorize"];
const NOT_TEXT: &AsciiSet = &CONTROLS.remove(b'\t');

/// A complete response, decompressed and in UTF-8.
pub(crate) struct Response {
    /// Where it came from. Only [`Self::shown`] is fit for messages.
    pub(crate) url: Url,
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    /// The request's secrets: servers quote what they reject, and put keys into links.
    pub(crate) access: Access,
}

impl Response {
    pub(crate) fn shown(&self) -> String {
        self.access.shown(&self.url)
    }

    /// Its records, as JSON unless the settings, headers or URL indicate another format.
    pub(crate) fn records(&self, bodies: &Bodies) -> Result<Records> {
        let format = bodies.format(&self.headers).or_else(|| Format::named(self.url.path()));
        bodies
            .records(format.unwrap_or(Format::Json), self.body.clone())
            .map_err(|e| e.in_split(self.shown()))
    }

    /// The status and the server's message.
    pub(crate) fn reason(&self) -> String {
        let status = match self.status.canonical_reason() {
            Some(_) => self.status.to_string(),
            None => self.status.as_str().to_owned(),
        };
        match self.quote(&self.body) {
            words if words.is_empty() || words.to_ascii_lowercase().contains("<html") => status,
            words => format!("{status}: {words}"),
        }
    }

    /// Part of the body as one short line, with secrets redacted.
    pub(crate) fn quote(&self, part: &[u8]) -> String {
        let text = self.access.hidden.redact(part.trim_ascii(), 4 * QUOTED);
        text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(QUOTED).collect()
    }

    /// Whether it is a 303 that points to the result of a request, and not to a sign-in page or to the same path elsewhere.
    pub(crate) fn is_receipt(&self) -> bool {
        let is_result = |to: Url| {
            let words =
                to.path().split(['/', '.']).chain(to.host_str().unwrap_or_default().split('.').take(1));
            let signs_in = words.map(json::plain_name).any(|word| SIGN_IN.contains(&word.as_str()));
            !signs_in && (to.origin() == self.url.origin() || to.path() != self.url.path())
        };
        self.status == StatusCode::SEE_OTHER && self.location().is_none_or(is_result)
    }

    pub(crate) fn location(&self) -> Option<Url> {
        self.url.join(&ascii(self.headers.get(LOCATION).filter(|_| self.status.is_redirection())?)).ok()
    }

    /// The text of all headers with this name.
    pub(crate) fn header_texts(&self, name: &str) -> Vec<String> {
        self.headers.get_all(name).iter().map(ascii).collect()
    }

    pub(super) fn unexpected(&self) -> Error {
        let (url, reason) = (self.shown(), self.reason());
        if let Some(to) = self.location() {
            let to =
                if self.access.is_secret() { "another address".to_owned() } else { self.access.shown(&to) };
            let what = format!("{url} redirects to {to} with {}", self.status);
            return Error::bad_input(codes::HTTP_REDIRECT, what).help(
                "if the API has moved there, write that address as `url`; if it is a sign-in page, check the credentials",
            );
        }
        if self.is_denial() {
            return Error::bad_input(
                codes::HTTP_DENIED,
                format!("{url} refuses the credentials with {reason}"),
            )
            .help(
                "check `token`, `oauth`, `password`, `secretHeaders` or `secretQuery`, and their permissions",
            );
        }
        Error::bad_input(codes::HTTP_STATUS, format!("{url} answers {reason}"))
            .help("check `url`; name an expected status in `retryOn`, `rejectOn` or `missOn`")
    }

    pub(super) fn is_denial(&self) -> bool {
        matches!(self.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
    }
}

/// A header that holds URLs, with bytes beyond ASCII percent-encoded, so that the server gets the same bytes back.
fn ascii(header: &HeaderValue) -> String {
    percent_encode(header.as_bytes(), NOT_TEXT).to_string()
}

#[cfg(test)]
impl Response {
    /// A response with status 200 from `http://localhost/`.
    pub(crate) fn of(body: impl ToString) -> Self {
        use conveyor_connector_sdk::settings::Setting as _;
        let endpoint = crate::endpoint::Endpoint::parse(&serde_json::json!({"url": "http://localhost/"}));
        let access = endpoint.unwrap().access().unwrap();
        let (url, body) = (access.url.clone(), body.to_string().into());
        Self { url, status: StatusCode::OK, headers: HeaderMap::new(), body, access }
    }

    pub(crate) fn with(mut self, name: &'static str, value: &[u8]) -> Self {
        self.headers.append(name, HeaderValue::from_bytes(value).unwrap());
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_303_is_a_receipt_unless_it_leads_to_a_sign_in_or_a_moved_api() {
        for (status, to, is_receipt) in [
            (303, "/authors/7", true),
            (303, "https://jobs.invalid/7", true),
            (303, "/users/sign_in?next=/", false),
            (303, "https://login.invalid/x", false),
            (303, "https://localhost/", false),
            (302, "/authors/7", false),
        ] {
            let status = StatusCode::from_u16(status).unwrap();
            let answer = Response { status, ..Response::of("").with("location", to.as_bytes()) };
            assert_eq!(answer.is_receipt(), is_receipt, "{status} {to}");
        }
    }
}
