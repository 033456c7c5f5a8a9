//! Named objects in a bucket of S3, Google Cloud Storage or Azure, or in a directory: see [`Store`].
//!
//! Servers disagree on conditional writes, checksums and the order of listings, so nothing here relies on them. Their responses are
//! untrusted input: docs/reference/STORE-ANSWERS.md says what each one proves.
//!
//! [`Http`] is also the client for identity providers, schema registries and admin endpoints.
//!
//! This crate is internal, and can change in any release.
#![forbid(unsafe_code)]

mod bucket;
mod buffer;
mod credentials;
mod dialects;
mod directory;
mod error;
mod http;
mod location;
mod options;
mod page;
mod providers;
mod proxy;
mod renewing;
mod response;
mod stall;
mod store;

pub use credentials::Credentials;
pub use error::Error;
pub use http::Http;
pub use options::Options;
pub use proxy::Proxy;
pub use renewing::Renewing;
pub use store::Store;
