//! Checks a client's token and password.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use conveyor_connector_sdk::settings::Settings;
use conveyor_model::secret::{SecretRef, Secrets as _};
use conveyor_model::{Error, Result};
use conveyor_objects::EnvSecrets;
use hyper::HeaderMap;
use hyper::header::{AUTHORIZATION, HeaderValue};
use ring::hmac;

use super::Config;
use crate::{codes, invalid};

/// The setting `basicAuth`.
#[derive(Debug, Settings)]
pub(super) struct BasicAuth {
    /// The user name.
    username: String,
    /// The password.
    pub(super) password: SecretRef,
}

/// # Errors
/// `BadInput` unless the request has all credentials that the settings name; `Unavailable` if one cannot be read.
pub(super) fn authenticate(config: &Config, headers: &HeaderMap) -> Result<()> {
    if let Some(token) = &config.token {
        let token = for_request(EnvSecrets.resolve(token))?;
        let (given, name, form) = match &config.token_header {
            Some(name) => (headers.get(name).map(HeaderValue::as_bytes), name.as_str(), "TOKEN"),
            None => (authorization(headers, "bearer "), "Authorization", "Bearer TOKEN"),
        };
        if token.is_empty() || !given.is_some_and(|given| is_equal(given, &token)) {
            return Err(Error::bad_input(codes::HTTP_UNAUTHORIZED, "the token is missing or wrong")
                .help(format!("send the header `{name}: {form}`")));
        }
    }
    if let Some(BasicAuth { username, password }) = &config.basic_auth {
        let expected = [username.as_bytes(), b":", &for_request(secret(password))?].concat();
        let given = authorization(headers, "basic ").and_then(|given| BASE64_STANDARD.decode(given).ok());
        if !given.is_some_and(|given| is_equal(&given, &expected)) {
            return Err(Error::bad_input(
                codes::HTTP_UNAUTHORIZED,
                "the user or password is missing or wrong",
            )
            .help("send both with basic authentication"));
        }
    }
    Ok(())
}

/// Reads a password or a signing secret.
/// Fails with `BadInput` if it cannot be read, or is empty: any client could use that.
pub(super) fn secret(reference: &SecretRef) -> Result<Vec<u8>> {
    Some(EnvSecrets.resolve(reference)?).filter(|secret| !secret.is_empty()).ok_or_else(|| {
        invalid("a secret of `signature` or `basicAuth` is empty").help("give its variable or file a value")
    })
}

/// Logs why a secret cannot be read, and hides that from the client.
pub(super) fn for_request<T>(read: Result<T>) -> Result<T> {
    read.map_err(|error| {
        tracing::warn!(%error, "requests are refused until the secret can be read");
        Error::unavailable(codes::HTTP_NO_TOKEN, "the server cannot read its own secret")
            .help("its log says why")
    })
}

/// Compares in constant time, which `ring` offers only for tags.
pub(super) fn is_equal(given: &[u8], expected: &[u8]) -> bool {
    let key = hmac::Key::new(hmac::HMAC_SHA256, &[]);
    hmac::verify(&key, given, hmac::sign(&key, expected).as_ref()).is_ok()
}

fn authorization<'a>(headers: &'a HeaderMap, scheme: &str) -> Option<&'a [u8]> {
    let (given, rest) = headers.get(AUTHORIZATION)?.as_bytes().split_at_checked(scheme.len())?;
    given.eq_ignore_ascii_case(scheme.as_bytes()).then_some(rest)
}
