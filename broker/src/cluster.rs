//! This broker's view of its cluster: its own identity and lease, the metadata, and the connections to the other brokers.
//!
//! # Messages that are rejected
//!
//! Brokers prove who they are only with `security.mode = on`. In every mode, identities and epochs keep out late messages and
//! mistakes. A rejected message changes nothing.
//!
//! | Message | Response |
//! |---|---|
//! | from a broker of another cluster, or of none | `WrongCluster`, and the connection is closed |
//! | for another node, which had this address before | `NodeRefused` |
//! | in the name of another broker, or a broker's request from a client | `InvalidRequest` |
//! | a heartbeat, ISR proposal or fetch of a stale incarnation | `StaleBrokerEpoch` |
//! | an ISR proposal that arrives twice, or after the next change | `StalePartitionEpoch`, with the present state |
//! | an ISR proposal of a broker that does not lead, or with a wrong member | `InvalidRequest` or `IneligibleReplica` |
//! | a fetch by a broker that is no replica | `UnknownLeaderEpoch`, without records or a high watermark |
//! | a fetch with a later last epoch than the leader's | `EpochAhead`, and the follower quarantines its log |
//! | an invalid Raft message | `InvalidRequest`, before it can stop openraft |
//! | garbage, or a count of elements that the message lacks | `MalformedRequest`, and no memory is reserved for the count |
//!
//! Nor is every claim believed. A node has applied no more metadata than the quorum's leader has seen it store. A follower's
//! progress never counts beyond the leader's log end, nor its durable end beyond its own log end.
//!
//! These checks do not stop an attacker. Unless the mode is `on`, a process that reaches the port, names a node and uses that
//! node's present epochs is that node for the others.

pub(crate) mod addresses;
pub(crate) mod forwarding;
pub(crate) mod health;
pub(crate) mod identity;
pub(crate) mod lease;
pub(crate) mod metadata;
pub(crate) mod peer_lease;
pub(crate) mod peers;
pub(crate) mod producer_ids;
pub(crate) mod queue_holds;
