//! Cryptography for brokers, clients and tools: everything that touches a key or a password.
//!
//! `ring` is the only provider. Nothing here uses a socket or a runtime.
#![forbid(unsafe_code)]

mod secret;

pub use secret::{Secret, SecretFileError};
