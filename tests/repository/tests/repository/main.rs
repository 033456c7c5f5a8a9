//! Rules for the sources, the documents and the container files. They need no broker.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod applications;
mod benches;
mod ci;
mod container_files;
mod docs;
mod features;
mod pinned;
mod rooms;
mod tidy;
mod tree;
