//! The storage engine through its public interface, on real file systems.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

mod basics;
mod changed_bytes;
mod concurrent;
mod corpus;
mod full_disk;
mod support;
