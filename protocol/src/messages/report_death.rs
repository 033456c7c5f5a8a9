//! ReportDeath: a broker that was started again reports the end of its last incarnation.

use crate::codec::wire_struct;
use crate::ids::{BrokerEpoch, DirectoryId, NodeId};

wire_struct! {
    /// The process of this incarnation has ended.
    pub struct ReportDeathRequest {
        /// The broker.
        pub node_id: NodeId;
        /// Its data directory, whose lock the sender holds.
        pub directory: DirectoryId;
        /// The broker epoch of the incarnation that has ended.
        pub broker_epoch: BrokerEpoch;
    }
}

wire_struct! {
    /// The report was decided.
    pub struct ReportDeathResponse {
        /// Whether the incarnation is the registered one, and so is fenced now. Otherwise nothing was changed.
        pub is_registered: bool;
    }
}
