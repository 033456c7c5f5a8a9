//! Rules for the sources, the documents and the container files. They need no broker.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod applications;
mod benches;
mod ci;
mod container_files;
mod docs;
mod features;
mod layers;
mod pinned;
mod tidy;
mod tree;
