//! Tickets: expiring secrets that stand for a token, so that a browser does not keep the token itself.
//!
//! A ticket is `SELECTOR-EXPIRY-RANDOM-MAC`. The selector is the start of the token's hash, and the whole hash is the
//! key of the MAC. A reader of the tokens file can compute that MAC, so a server must also record the tickets it issues.

use conveyor_model::text::hex;
use conveyor_model::{Error, Result};
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

use crate::codes;
use crate::guard::{Denied, Guard, Principal};
use crate::material::provider;
use crate::tokens::{same, unhex};

/// A ticket whose token is in the tokens file. The caller checks its expiry.
#[derive(Clone)]
pub struct Ticket {
    /// The secret.
    pub text: String,
    /// When it expires, in seconds since 1970.
    pub expires_at: u64,
    /// The current name and role of its token.
    pub principal: Principal,
}

/// `bytes` bytes from the system's secure random number generator, in hex.
pub fn random_hex(bytes: usize) -> Result<String> {
    let mut random = vec![0; bytes];
    provider()
        .secure_random
        .fill(&mut random)
        .map_err(|_| Error::runtime(codes::CERTS_RANDOM, "the system's random number generator failed"))?;
    Ok(hex(&random))
}

impl Guard {
    /// A new ticket for the token of `who`, valid only for `purpose`.
    ///
    /// # Errors
    /// If there is no such token, or no random numbers.
    pub fn issue_ticket(&self, who: &Principal, purpose: &str, expires_at: u64) -> Result<Ticket> {
        let entry = self.entry(|entry| entry.name == who.name);
        let entry = entry.ok_or(Denied::Unauthenticated("the bearer token is not known"))?;
        let signed = format!("{:08x}-{expires_at:x}-{}", selector(&entry.hash), random_hex(16)?);
        let text = format!("{signed}-{}", hex(&mac(&entry.hash, purpose, &signed)));
        Ok(Ticket { text, expires_at, principal: who.clone() })
    }

    /// Reads a ticket; `None` if it is malformed or for another purpose, or its token was revoked.
    pub fn read_ticket(&self, text: &str, purpose: &str) -> Option<Ticket> {
        let (signed, given) = text.rsplit_once('-')?;
        let given = unhex(given)?;
        let mut parts = signed.split('-');
        let selected = u32::from_str_radix(parts.next()?, 16).ok()?;
        let expires_at = u64::from_str_radix(parts.next()?, 16).ok()?;
        let entry = self.entry(|entry| {
            selector(&entry.hash) == selected && same(&mac(&entry.hash, purpose, signed), &given)
        })?;
        let principal = Principal { name: entry.name, access: entry.access };
        Some(Ticket { text: text.to_owned(), expires_at, principal })
    }
}

fn selector(hash: &[u8; 32]) -> u32 {
    u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]])
}

fn mac(hash: &[u8; 32], purpose: &str, signed: &str) -> [u8; 32] {
    let mac = Hmac::<Sha256>::new_from_slice(hash).expect("HMAC takes a key of any length");
    mac.chain_update(format!("{purpose} {signed}")).finalize().into_bytes().into()
}
