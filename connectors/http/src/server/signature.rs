//! Verifies the HMAC signature of a request, on its body as it was transferred.

use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use conveyor_connector_sdk::settings::Settings;
use conveyor_model::secret::SecretRef;
use conveyor_model::{Error, Result};
use hyper::HeaderMap;
use ring::hmac;

use super::auth::is_equal;
use crate::endpoint::header_name;
use crate::{codes, invalid};

const BODY: &str = "{body}";
const TIMESTAMP: &str = "{timestamp}";
const ID: &str = "{id}";
const STANDARD: &str = "{id}.{timestamp}.{body}";
const TOLERANCE: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings)]
pub(super) enum Scheme {
    Github,
    Stripe,
    Shopify,
    Slack,
    Standard,
    Svix,
    Hmac,
}

#[derive(Debug, Clone, Copy, Settings)]
enum Algorithm {
    Sha1,
    Sha256,
    Sha512,
}

#[derive(Debug, Clone, Copy, Settings)]
enum Encoding {
    Hex,
    Base64,
}

/// The setting `signature`.
#[derive(Debug, Settings)]
pub(super) struct Signature {
    /// The sender, `standard` for Standard Webhooks, or `hmac` for any other.
    pub(super) scheme: Scheme,
    /// The signing secrets. One of them must match.
    pub(super) secrets: Vec<SecretRef>,
    /// How far a signed timestamp may be from the current time.
    #[setting(shown_default = "5m")]
    tolerance: Option<Duration>,
    /// With `hmac`: the header with the signature.
    header: Option<String>,
    /// With `hmac`: the text before the signature, such as `sha256=`.
    prefix: Option<String>,
    /// With `hmac`: the hash function.
    #[setting(shown_default = "sha256")]
    algorithm: Option<Algorithm>,
    /// With `hmac`: how the signature is written.
    #[setting(shown_default = "hex")]
    encoding: Option<Encoding>,
    /// With `hmac`: the header with `{timestamp}`, in Unix seconds.
    timestamp_header: Option<String>,
    /// With `hmac`: the text that is signed, such as `{timestamp}.{body}`.
    #[setting(shown_default = "{body}")]
    signed: Option<String>,
}

/// Where a scheme puts its signature, and what it signs.
struct Layout<'a> {
    header: &'a str,
    prefix: &'a str,
    encoding: Encoding,
    signed: &'a str,
    /// The header and prefix of the timestamp.
    timestamp: Option<(&'a str, &'a str)>,
}

impl Signature {
    /// Fails with `BadInput` if the settings are incomplete, or one would be ignored.
    pub(super) fn check(&self) -> Result<()> {
        let (layout, is_generic) = (self.layout(), self.scheme == Scheme::Hmac);
        let texts = [&self.header, &self.prefix, &self.timestamp_header, &self.signed];
        let has_details =
            texts.iter().any(|text| text.is_some()) || self.algorithm.is_some() || self.encoding.is_some();
        let (why, help) = if self.secrets.is_empty() {
            ("`signature.secrets` is empty", "write `secrets: [{secret: {env: WEBHOOK_SECRET}}]`")
        } else if has_details && !is_generic {
            ("this `signature.scheme` takes only `secrets` and `tolerance`", "remove the rest, or use `hmac`")
        } else if is_generic && self.header.is_none() {
            ("`scheme: hmac` needs `signature.header`", "name the header that has the signature")
        } else if layout.signed.matches(BODY).count() != 1 {
            ("`signature.signed` must contain `{body}` once", "write it like `'{timestamp}.{body}'`")
        } else if is_generic && layout.signed.contains(ID) {
            ("`{id}` in `signature.signed` is not filled in", "use `scheme: standard` or `scheme: svix`")
        } else if layout.signed.contains(TIMESTAMP) != layout.timestamp.is_some() {
            ("`timestampHeader` and `{timestamp}` in `signed` require each other", "give both, or neither")
        } else if self.tolerance.is_some() && layout.timestamp.is_none() {
            ("`signature.tolerance` has no meaning, since no timestamp is signed", "leave it out")
        } else {
            return self
                .header
                .iter()
                .chain(&self.timestamp_header)
                .try_for_each(|h| header_name(h).map(drop));
        };
        Err(invalid(why).help(help))
    }

    /// The header with the signature.
    pub(super) fn header(&self) -> &str {
        self.layout().header
    }

    /// What is checked, for the plan.
    pub(super) fn describe(&self) -> String {
        let time = match self.layout().timestamp {
            Some(_) => format!(", made within {} s,", self.tolerance_seconds()),
            None => String::new(),
        };
        format!("a request without a valid `{}`{time} is refused before its body is parsed", self.header())
    }

    /// The checks that need no body. `now` is in Unix seconds.
    /// Fails with `BadInput` if there is no signature, or its timestamp is not within the tolerance.
    pub(super) fn admit(&self, headers: &HeaderMap, now: i64) -> Result<()> {
        let layout = self.layout();
        if items(headers, layout.header, layout.prefix).next().is_none() {
            return Err(self.wrong());
        }
        let most = self.tolerance_seconds();
        match layout.timestamp_in(headers).map(str::parse::<i64>) {
            None => Ok(()),
            Some(Ok(time)) if time.abs_diff(now) <= most => Ok(()),
            Some(_) => Err(Error::bad_input(
                codes::HTTP_SIGNATURE_TIME,
                format!("the signature has no timestamp within {most} s of the current time"),
            )
            .help("check the clocks of both machines, or raise `signature.tolerance`")),
        }
    }

    /// # Errors
    /// `BadInput` unless one of the request's signatures was made with one of the keys.
    pub(super) fn verify(&self, keys: &[Vec<u8>], headers: &HeaderMap, body: &[u8]) -> Result<()> {
        let layout = self.layout();
        let (before, after) = layout.signed.split_once(BODY).expect("`check` requires it");
        let timestamp = layout.timestamp_in(headers).unwrap_or_default();
        let id = self.id_header().and_then(|name| headers.get(name)?.to_str().ok()).unwrap_or_default();
        let [before, after] = [before, after].map(|text| text.replace(TIMESTAMP, timestamp).replace(ID, id));
        let algorithm = match self.algorithm.unwrap_or(Algorithm::Sha256) {
            Algorithm::Sha1 => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
            Algorithm::Sha256 => hmac::HMAC_SHA256,
            Algorithm::Sha512 => hmac::HMAC_SHA512,
        };
        let given = items(headers, layout.header, layout.prefix);
        let given: Vec<_> = given.filter_map(|text| layout.encoding.decode(text)).collect();
        // Standard Webhooks write their keys in base64, but some senders sign with the text itself.
        let decode = |key: &Vec<u8>| BASE64_STANDARD.decode(key.strip_prefix(b"whsec_").unwrap_or(key)).ok();
        let encoded = keys.iter().filter(|_| self.id_header().is_some());
        let decoded: Vec<_> = encoded.filter_map(decode).filter(|key| !key.is_empty()).collect();
        let is_valid = decoded.iter().chain(keys).any(|key| {
            let mut context = hmac::Context::with_key(&hmac::Key::new(algorithm, key));
            [before.as_bytes(), body, after.as_bytes()].iter().for_each(|part| context.update(part));
            let expected = context.sign();
            given.iter().any(|given| is_equal(given, expected.as_ref()))
        });
        if is_valid { Ok(()) } else { Err(self.wrong()) }
    }

    /// The header that fills in `{id}`.
    fn id_header(&self) -> Option<&'static str> {
        match self.scheme {
            Scheme::Standard => Some("webhook-id"),
            Scheme::Svix => Some("svix-id"),
            _ => None,
        }
    }

    fn layout(&self) -> Layout<'_> {
        let (header, prefix, encoding, signed, timestamp) = match self.scheme {
            Scheme::Github => ("X-Hub-Signature-256", "sha256=", Encoding::Hex, BODY, None),
            Scheme::Shopify => ("X-Shopify-Hmac-Sha256", "", Encoding::Base64, BODY, None),
            Scheme::Stripe => {
                let header = "Stripe-Signature";
                (header, "v1=", Encoding::Hex, "{timestamp}.{body}", Some((header, "t=")))
            }
            Scheme::Slack => {
                let timestamp = Some(("X-Slack-Request-Timestamp", ""));
                ("X-Slack-Signature", "v0=", Encoding::Hex, "v0:{timestamp}:{body}", timestamp)
            }
            Scheme::Standard => {
                ("webhook-signature", "v1,", Encoding::Base64, STANDARD, Some(("webhook-timestamp", "")))
            }
            Scheme::Svix => {
                ("svix-signature", "v1,", Encoding::Base64, STANDARD, Some(("svix-timestamp", "")))
            }
            Scheme::Hmac => (
                self.header.as_deref().unwrap_or_default(),
                self.prefix.as_deref().unwrap_or_default(),
                self.encoding.unwrap_or(Encoding::Hex),
                self.signed.as_deref().unwrap_or(BODY),
                self.timestamp_header.as_deref().map(|header| (header, "")),
            ),
        };
        Layout { header, prefix, encoding, signed, timestamp }
    }

    fn tolerance_seconds(&self) -> u64 {
        self.tolerance.unwrap_or(TOLERANCE).as_secs()
    }

    fn wrong(&self) -> Error {
        let what = format!("the signature in `{}` is missing or wrong", self.header());
        Error::bad_input(codes::HTTP_SIGNATURE, what)
            .help("check that the sender has one of `signature.secrets`, and that no proxy changes the body")
    }
}

impl<'a> Layout<'a> {
    /// `None` if the scheme has no timestamp, and empty if the request has none.
    fn timestamp_in(&self, headers: &'a HeaderMap) -> Option<&'a str> {
        self.timestamp.map(|(header, prefix)| items(headers, header, prefix).next().unwrap_or_default())
    }
}

impl Encoding {
    fn decode(self, text: &str) -> Option<Vec<u8>> {
        let digit = |byte: &u8| char::from(*byte).to_digit(16);
        let byte = |pair: &[u8]| u8::try_from(digit(pair.first()?)? * 16 + digit(pair.get(1)?)?).ok();
        match self {
            Self::Hex => text.as_bytes().chunks(2).map(byte).collect(),
            Self::Base64 => BASE64_STANDARD.decode(text).ok(),
        }
    }
}

/// The items of a header that have this prefix, without it. Commas separate them, or spaces if the prefix has a comma.
fn items<'a>(headers: &'a HeaderMap, name: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    let separator = if prefix.contains(',') { ' ' } else { ',' };
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values
        .flat_map(move |value| value.split(separator))
        .filter_map(move |item| item.trim().strip_prefix(prefix))
}
