//! Witness: brokers grant each other peer leases, and tell the controller when they have given a broker up.

use crate::codec::{Reserved, wire_struct};
use crate::ids::{BrokerEpoch, NodeId};

wire_struct! {
    /// A ping if the subject is the sender: "vouch for me". Otherwise the controller's question: "give it up".
    pub struct WitnessRequest {
        /// The sender.
        pub from: NodeId;
        /// The broker that the request is about.
        pub subject: NodeId;
        /// Its broker epoch.
        pub subject_epoch: BrokerEpoch;
        /// The sender's failover timeout, in ms.
        pub timeout_ms: u32;
        /// In a ping, and in a question that introduces the subject: the subject's session timeout, in ms. Otherwise 0.
        pub session_ms: u32;
        /// In a ping or a question: the index up to which the sender has applied the metadata log.
        pub metadata_index: u64;
        /// Reserved. A message in which it is not 0 is malformed.
        pub reserved: Reserved, since 2;
    }
}

wire_struct! {
    /// The answer of a witness.
    pub struct WitnessResponse {
        /// The broker epoch of the process that answers; 0 before it has registered, and after it has stopped serving for good.
        pub broker_epoch: BrokerEpoch;
        /// Whether it vouches for the subject, or has given it up.
        pub agrees: bool;
        /// Reserved. A message in which it is not 0 is malformed.
        pub reserved: Reserved, since 2;
    }
}
