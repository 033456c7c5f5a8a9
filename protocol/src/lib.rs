//! Bytes and names of Highwater: what travels on the wire and lies on the disk.
//!
//! - [`ids`] the newtypes, [`limits`] the hard bounds, [`error_code`] the one table of errors
//! - [`codec`] how values lie on the wire; [`frame`] how requests and responses are delimited;
//!   [`api`] which there are; [`messages`] one file per API; [`schema`] their layouts as values
//! - [`record_batch`] the batch header and its checks, [`checksum`] its CRC, [`record`] records inside of it,
//!   [`batch_builder`] making one, [`compression`] the codecs; [`compacted_batch`] what compaction leaves of one,
//!   [`control_batch`] those that brokers write themselves
//! - [`metadata_record`] what the metadata log is made of; [`shard_record`] the format of the records of coordinators,
//!   [`transaction_record`] those of transactions, [`group_record`] those of groups, [`queue_record`] those of queues
//! - [`schema_record`] the records of the schema registry
//! - [`queue_settings`] the settings of a queue, and the headers of its dead letters
//! - [`partitioner`] which partition a key belongs to; [`internal_topics`] the topics of coordinators
//! - [`principal`] who is at the other end of a connection
//! - [`units`] durations and sizes as people write them; [`text`] files as people save them, [`properties`] Java's
//!   syntax for settings, [`variable`] the values of environment variables
//! - [`fuzzing`] what must hold of any bytes whatever
//! - [`mutants`] rules that tests can break
//!
//! Nothing here opens a file or a socket, or knows the time.
//!
//! Apart from the types that `highwater-client` exports, this crate is internal and can change in any release.
#![forbid(unsafe_code)]

pub mod aborted;
pub mod api;
pub mod batch_builder;
pub mod checksum;
pub mod codec;
pub mod compacted_batch;
pub mod compression;
pub mod control_batch;
#[cfg(test)]
mod document_tests;
pub mod error_code;
#[doc(hidden)]
pub mod expiry_time;
pub mod frame;
pub mod fuzzing;
pub mod group_record;
pub mod hold_notice;
pub mod ids;
pub mod internal_topics;
pub mod limits;
pub mod masked;
pub mod messages;
pub mod metadata_record;
pub mod metadata_version;
pub mod mutants;
pub mod partitioner;
pub mod principal;
pub mod producer_owner;
pub mod properties;
pub mod queue_record;
pub mod queue_settings;
#[doc(hidden)]
pub mod random;
pub mod record;
pub mod record_batch;
pub mod reserved_json;
pub mod restored_batch;
#[cfg(test)]
mod sample;
pub mod schema;
pub mod schema_record;
pub mod shard_record;
pub mod text;
#[doc(hidden)]
pub mod time;
pub mod transaction_record;
pub mod units;
#[doc(hidden)]
pub mod uptime_record;
pub mod variable;
mod varint;
#[doc(hidden)]
pub mod views;
