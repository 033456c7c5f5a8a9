//! Kafka's protocol: its messages, and their translation to and from Highwater's own requests.
//!
//! Everything here is pure: functions from bytes and values to values and bytes. Only [`client`] reads and writes,
//! on a stream that it is given. The broker's Kafka listener
//! (`broker/src/kafka`) connects them with the same handlers that serve Highwater's own protocol.
//!
//! This crate is internal, and can change in any release.
#![forbid(unsafe_code)]

#[macro_use]
pub mod api;
pub mod client;
pub mod codec;
pub mod error;
#[cfg(any(test, feature = "testing"))]
pub mod fuzzing;
pub mod messages;
#[cfg(test)]
mod sample;
