//! A client of schema registries, and what the command line and the console do with schemas and records.
//!
//! A [`Registry`] fetches schemas. With them, a [`Decoder`] turns records into JSON, and an [`Encoder`] turns JSON into
//! records. A [`filter`] selects records, and [`pretty`] and [`diff`] lay schemas out for people.
//!
//! This crate is internal, and can change in any release.

#![forbid(unsafe_code)]

mod decoder;
mod encoder;
mod fetch;
pub mod filter;
mod frame;
pub mod json;
mod listed;
mod registry;
#[cfg(test)]
mod tests;
mod text;

pub use decoder::{Decoder, Local};
pub use encoder::Encoder;
pub use fetch::{Fetched, version_path};
pub use frame::{Part, SchemaId};
pub use listed::Listed;
pub use registry::Registry;
pub use text::{Change, DiffLine, diff, pretty};
