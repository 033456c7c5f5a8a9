//! Quorums of several nodes in one process, over real connections on the loopback interface.

mod cluster;
mod confirmation;
mod confirmations;
mod conformance;
mod elections;
mod full_disk;
mod half_alive;
mod invalid_messages;
mod log;
mod members;
mod resignation;
mod slow_links;
mod snapshots;
#[expect(dead_code, reason = "the tests of the broker use the rest")]
#[path = "../../src/cluster/peers/test_broker.rs"]
mod test_broker;

pub(crate) use cluster::{has_topic, topic};
