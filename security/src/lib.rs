//! Cryptography for brokers, clients and tools: everything that touches a key or a password.
//!
//! `ring` is the only provider. Nothing here uses a socket or a runtime.
//!
//! Apart from the types that `highwater-client` exports, this crate is internal and can change in any release.
#![forbid(unsafe_code)]

mod exposed;
pub mod failures;
pub mod fuzzing;
pub mod hosts;
pub mod jwt;
#[cfg(feature = "x509")]
pub mod pki;
mod platform;
pub mod random;
pub mod sasl;
pub mod scram;
mod secret;
pub mod tls;
pub mod token;

pub use exposed::set_warning_handler;
pub use secret::{Secret, SecretFileError};
