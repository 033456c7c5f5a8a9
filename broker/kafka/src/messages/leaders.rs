//! The leaders of partitions, in responses of brokers that do not lead them any more.

use crate::codec::message;

message! {
    LeaderIdAndEpoch {
        leader_id: i32 = -1;
        leader_epoch: i32 = -1;
    }

    NodeEndpoint {
        node_id: i32;
        host: String;
        port: i32;
        rack: Option<String>;
    }
}
