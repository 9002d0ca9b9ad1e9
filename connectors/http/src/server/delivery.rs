//! What identifies a request that is sent again.

use hyper::HeaderMap;

use super::Config;
use super::inbox::{Checksum, Key};
use super::signature::Scheme;
use crate::{digest, json};

/// Where a request has its id.
pub(super) enum DeliveryId<'a> {
    /// A key that the client chose. Using it for another body is an error.
    Header(&'a str),
    /// A member of the body, whose other members may change between attempts, as Stripe's do.
    Field(&'a str),
    Github,
    Shopify,
    Slack,
}

impl<'a> DeliveryId<'a> {
    pub(super) fn of(config: &'a Config) -> Self {
        match (&config.idempotency_field, &config.idempotency_header, config.scheme()) {
            (Some(field), ..) => Self::Field(field),
            (_, Some(header), _) => Self::Header(header),
            (.., Some(Scheme::Github)) => Self::Github,
            (.., Some(Scheme::Stripe)) => Self::Field("id"),
            (.., Some(Scheme::Shopify)) => Self::Shopify,
            (.., Some(Scheme::Slack)) => Self::Slack,
            (.., Some(Scheme::Standard)) => Self::Header("webhook-id"),
            (.., Some(Scheme::Svix)) => Self::Header("svix-id"),
            (.., Some(Scheme::Hmac) | None) => Self::Header("Idempotency-Key"),
        }
    }

    /// For the plan.
    pub(super) fn describe(&self) -> String {
        match self {
            Self::Header(name) => format!("header `{name}`"),
            Self::Field(place) => format!("`{place}` in their body"),
            Self::Github => "header `X-GitHub-Delivery`".to_owned(),
            Self::Shopify => "header `X-Shopify-Event-Id`, topic and body".to_owned(),
            Self::Slack => "`event_id` or `trigger_id` in their body".to_owned(),
        }
    }

    /// The key, if the request has an id. Without a body, only keys that do not depend on it are found.
    pub(super) fn key(&self, headers: &HeaderMap, body: Option<&[u8]>) -> Option<Key> {
        let header = |name: &str| headers.get(name).map(|id| id.as_bytes()).filter(|id| !id.is_empty());
        let field = |place: &str| json::scalar(body?, place).map(String::into_bytes);
        let id = match self {
            Self::Header(name) => return header(name).map(digest),
            Self::Field(place) => field(place)?,
            Self::Github => header("x-github-delivery")?.to_vec(),
            Self::Slack => field("event_id").or_else(|| field("trigger_id"))?,
            // One event can cause several webhooks with different content, which must all be kept.
            Self::Shopify => {
                let event = header("x-shopify-event-id").or_else(|| header("x-shopify-webhook-id"))?;
                [event, header("x-shopify-topic").unwrap_or_default(), &digest::<32>(body?)].join(&b'\n')
            }
        };
        // No header has a line break, so after an edit these never equal a stored key that has a checksum.
        Some(digest(&[b"\n", &id[..]].concat()))
    }

    /// What must be equal for requests with one key.
    pub(super) fn checksum(&self, body: &[u8]) -> Checksum {
        if matches!(self, Self::Header(_)) {
            crc32fast::hash(body).to_le_bytes()
        } else {
            Checksum::default()
        }
    }
}
