//! RegisterBroker: a broker starts a life. The response is its broker epoch.

use crate::codec::{wire_enum, wire_struct};
use crate::ids::{BrokerEpoch, DirectoryId, IncarnationId, NodeId, StartNumber};

use super::{Listener, MetadataVersions, PartitionsOfTopic};

wire_enum! {
    /// How the last incarnation of a broker ended, as far as it can prove.
    pub enum SessionEnd {
        /// Unsynced data may be lost.
        Unclean = 0,
        /// The process died, but the machine did not: the page cache is intact.
        ProcessCrash = 1,
        /// A clean shutdown: all data is on disk.
        Clean = 2,
    }
}

wire_struct! {
    /// Registers a starting broker.
    pub struct RegisterBrokerRequest {
        /// The broker.
        pub node_id: NodeId;
        /// Its data directory.
        pub directory: DirectoryId;
        /// This incarnation.
        pub incarnation: IncarnationId;
        /// The start number, which is stored durably in the data directory.
        pub start: StartNumber;
        /// Its listeners, at least one with the name `clients`.
        pub listeners: Vec<Listener>;
        /// The rack.
        pub rack: Option<String>;
        /// Version of its software.
        pub version: String;
        /// Versions of the metadata that its build supports.
        pub metadata_versions: MetadataVersions;
        /// How its last incarnation ended.
        pub session_end: SessionEnd;
        /// Broker epoch of the incarnation that `session_end` describes; `None`: there was none.
        pub last_broker_epoch: Option<BrokerEpoch>;
        /// Later incarnations that may have registered, but ended before they served clients.
        pub abandoned_starts: Vec<IncarnationId>;
        /// Partitions with damaged or missing logs.
        pub damaged: Vec<PartitionsOfTopic>;
    }
}

impl RegisterBrokerRequest {
    /// Registers again as start number `start`, after the cluster refused the number before it because it knows
    /// a later start of the node. The data directory is then a copy or a restored backup. It lacks whatever was
    /// written since that copy was made, synced or not, so the request proves nothing about any earlier
    /// incarnation.
    pub fn restored_directory(&mut self, start: StartNumber) {
        self.start = start;
        self.session_end = SessionEnd::Unclean;
        self.last_broker_epoch = None;
        self.abandoned_starts.clear();
    }
}

wire_struct! {
    /// The broker is registered, and fenced until its heartbeats say that it is ready; or a later
    /// start is registered already.
    pub struct RegisterBrokerResponse {
        /// Its broker epoch; `None`: nothing was registered, because the start in `start` is not
        /// earlier.
        pub broker_epoch: Option<BrokerEpoch>;
        /// Index of the registration in the metadata log.
        pub metadata_index: u64;
        /// The start number that is registered now.
        pub start: StartNumber;
    }
}
