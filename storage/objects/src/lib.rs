//! Named objects in a bucket of S3, Google Cloud Storage or Azure, or in a directory: see [`Store`].
//!
//! Servers disagree on conditional writes, checksums and the order of listings, so nothing here relies on them. Their answers are
//! untrusted input.
//!
//! [`Http`] is also the client for identity providers, schema registries and admin endpoints.
#![forbid(unsafe_code)]

mod bucket;
mod buffer;
mod credentials;
mod directory;
mod error;
mod http;
mod location;
mod options;
mod providers;
mod renewing;
mod stall;
mod store;

pub use credentials::Credentials;
pub use error::Error;
pub use http::Http;
pub use options::Options;
pub use renewing::Renewing;
pub use store::Store;
