//! Bearer tokens of the admin endpoint. They have 256 random bits, so an unsalted digest gives nothing away.

use highwater_protocol::masked::Masked;
use ring::digest::SHA256;

use crate::{Secret, random};

/// A new token. Its prefix lets scanners of repositories and logs find it.
#[must_use]
pub fn generate() -> Secret {
    Secret::new(format!("hwt_{}", random::text::<32>()))
}

/// The digest that brokers store for a token. Digests need not be compared in constant time: a digest does not reveal its token.
#[must_use]
pub fn digest(token: &str) -> Masked {
    Masked::new(ring::digest::digest(&SHA256, token.as_bytes()))
}
