//! Networking between a cluster's processes: TLS with certificate rotation, tokens and limits.
//!
//! A process loads one [`Tls`] and one [`Tokens`], reloads them with [`watch`], listens with [`Listener`] and
//! connects with [`Dialer`]. [`Guard`] authorizes callers. Without TLS everything is plain TCP, which
//! [`check_exposure`] allows only on loopback unless the settings explicitly say otherwise.

mod authority;
mod codes;
mod connection;
mod dialer;
mod exposure;
mod guard;
mod http;
pub mod journal;
pub mod limits;
mod listener;
mod material;
mod namespaces;
mod peer;
mod port;
mod reload;
#[cfg(feature = "simulation")]
pub mod simulation;
mod ticket;
mod tls;
mod tokens;
mod verifier;

#[cfg(test)]
mod tests;

pub use authority::{Authority, Certs, Pem, expires_at, write_certs, write_certs_with_pools};
pub use connection::{Connection, PeerInfo};
pub use dialer::{Dialer, Expect, Protocol, Traffic, check_address, is_other_machine, is_unspecified};
pub use exposure::{Exposure, check_exposure};
pub use guard::{Denied, Guard, Principal};
pub use http::serve_http;
pub use journal::Journal;
pub use listener::{Callers, Listener};
pub use material::TlsSettings;
pub use namespaces::Namespaces;
pub use peer::{PeerName, Role};
pub use reload::{RELOAD_PERIOD, Reload, certificate_seconds_left, watch};
pub use ticket::{Ticket, random_hex};
pub use tls::Tls;
pub use tokens::{Access, Tokens, hash_token, new_token};
