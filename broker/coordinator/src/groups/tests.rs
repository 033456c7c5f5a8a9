//! Tests of groups against a log that is compacted, cut off and refuses appends.

mod capacity;
mod classic;
mod cuts;
mod growth;
mod heartbeats;
mod host;
mod large;
mod migration;
mod offsets;
mod permissions;
mod random;
mod readers;
