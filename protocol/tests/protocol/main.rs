//! The codecs against checked-in bytes.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

mod corpus;
mod queue_settings;
mod vectors;
