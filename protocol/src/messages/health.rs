//! ProbeLink and its probes, with which brokers measure the links between them and tell each other what they have measured.

use std::cmp::Ordering;

use bytes::Bytes;

use crate::codec::{wire_enum, wire_struct};
use crate::ids::{IncarnationId, NodeId};

wire_enum! {
    /// How well a link or a disk works. Each value is worse than the one before it.
    pub enum PartCondition {
        /// It works.
        Sound = 0,
        /// It works again, and is avoided until it has done so for a while.
        Held = 1,
        /// It is far slower than it was, and than the others are.
        Slow = 2,
        /// It does not answer.
        Down = 3,
    }
}

impl Ord for PartCondition {
    fn cmp(&self, other: &Self) -> Ordering {
        (*self as u8).cmp(&(*other as u8))
    }
}

impl PartialOrd for PartCondition {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

wire_struct! {
    /// What a broker has measured of its disk, or of its calls to another broker.
    pub struct PartHealth non_exhaustive {
        /// How the broker rates the disk or link.
        pub condition: PartCondition;
        /// The longest of the usual time for an answer, the last one, and the present wait, in ms.
        pub latency_ms: u32;
        /// Whether the usual time is far longer than it has been, whatever that of other parts is.
        pub is_slower: bool;
    }
}

wire_struct! {
    /// What a broker has measured of its calls to another one.
    pub struct LinkHealth non_exhaustive {
        /// The broker that is called.
        pub to: NodeId;
        /// The measurement.
        pub health: PartHealth;
    }
}

wire_struct! {
    /// A call between two brokers, or its answer. It has all that its sender has measured.
    pub struct Probe non_exhaustive {
        /// The sender's process.
        pub incarnation: IncarnationId;
        /// The number of the sender's latest round of probes, which orders the probes of one process.
        pub round: u64;
        /// The sender's disk.
        pub disk: PartHealth;
        /// The sender's calls to the other brokers.
        pub links: Vec<LinkHealth>;
        /// Bytes without a meaning, which find a link that loses only large packets. An answer has as many as its call.
        pub padding: Bytes;
    }
}

wire_struct! {
    /// Measures the link to the receiver.
    #[doc(hidden)]
    pub struct ProbeLinkRequest {
        /// The sender.
        pub from: NodeId;
        /// What the sender has measured.
        pub probe: Probe;
    }
}

wire_struct! {
    /// The answer to a probe.
    #[doc(hidden)]
    pub struct ProbeLinkResponse {
        /// What the receiver has measured.
        pub probe: Probe;
    }
}
