//! Balance: moving replicas so that every node has its share; and what healing is doing.

use crate::codec::{wire_enum, wire_struct};
use crate::ids::{NodeId, PartitionId};

use super::TopicPartition;

wire_enum! {
    /// The requested action.
    pub enum BalanceAction {
        /// Show the moves that balancing would make.
        Plan = 0,
        /// Make them.
        Run = 1,
        /// Show the moves in progress.
        Status = 2,
        /// Cancel all moves that balancing has started.
        Cancel = 3,
    }
}

wire_enum! {
    /// The reason of a move.
    pub enum MoveReason {
        /// An operator requested it.
        Operator = 0,
        /// Every node gets its share of replicas.
        Balance = 1,
        /// A node has been unavailable for too long.
        Heal = 2,
        /// A node is being drained.
        Drain = 3,
    }
}

wire_struct! {
    /// Plans, starts, shows or cancels replica moves.
    pub struct BalanceRequest {
        /// The requested action.
        pub action: BalanceAction;
    }
}

wire_struct! {
    /// The planned moves, or those in progress.
    pub struct BalanceResponse non_exhaustive {
        /// The planned moves after `Plan` and `Run`, otherwise those in progress.
        pub moves: Vec<PlannedMove>;
        /// Number of moves that wait for their turn; after `Plan` and `Run`, of those for which no disk has room.
        pub waiting: u32;
        /// The reason if no replica is moved at present: safe mode, an outage or full disks.
        pub paused: Option<String>;
        /// Unavailable nodes, with the time until their replicas are rebuilt.
        pub absent: Vec<AbsentNode>;
    }
}

wire_struct! {
    /// A move of one partition.
    pub struct PlannedMove non_exhaustive {
        /// The topic.
        pub topic: String;
        /// The partition.
        pub partition: PartitionId;
        /// The replicas before the move.
        pub from: Vec<NodeId>;
        /// The replicas after the move.
        pub to: Vec<NodeId>;
        /// The reason.
        pub reason: MoveReason;
        /// After `Status`: how much is copied; `None` if a broker that would know does not respond.
        pub progress: Option<MoveProgress>, since 2;
    }
}

wire_struct! {
    /// The progress of a move, summed over its new replicas.
    pub struct MoveProgress non_exhaustive {
        /// Bytes that the new replicas have; at most `total_bytes`.
        pub done_bytes: u64;
        /// Bytes that they need: the size of the leader's log for each of them.
        pub total_bytes: u64;
        /// Bytes per second that they have copied lately.
        pub bytes_per_second: u64;
        /// Time until they have caught up at this rate, in ms; `None` if they are not gaining on the leader.
        pub left_ms: Option<u64>;
    }
}

wire_struct! {
    /// An unavailable node.
    pub struct AbsentNode non_exhaustive {
        /// The node.
        pub node_id: NodeId;
        /// Number of its replicas.
        pub replicas: u32;
        /// Time until its replicas are rebuilt on other nodes, in ms; `None`: they will not be.
        pub heals_in_ms: Option<u64>;
    }
}

impl PlannedMove {
    /// The partition by name.
    #[must_use]
    pub fn name(&self) -> TopicPartition {
        TopicPartition::new(&self.topic, self.partition)
    }
}

impl MoveReason {
    /// As in JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Operator => "operator",
            Self::Balance => "balance",
            Self::Heal => "heal",
            Self::Drain => "drain",
        }
    }
}
