//! The messages of Raft, by which the voters of the metadata quorum agree.
//!
//! Every request names the node that it is meant for: a message that reaches another node, because an
//! address was given to a new process, must not be taken for one of its own.

use bytes::Bytes;

use crate::codec::{wire_enum, wire_struct};
use crate::ids::NodeId;

wire_struct! {
    /// Identifies an entry of the metadata log.
    pub struct RaftLogId {
        /// Term of the leader that appended it.
        pub term: u64;
        /// That leader.
        pub node: NodeId;
        /// Index in the log.
        pub index: u64;
    }
}

wire_struct! {
    /// A node's vote, or the leader that it follows.
    pub struct RaftBallot {
        /// The term.
        pub term: u64;
        /// The candidate or leader.
        pub node: NodeId;
        /// Whether a quorum has granted the vote: the node is the leader.
        pub committed: bool;
    }
}

wire_enum! {
    /// The type of an entry.
    pub enum RaftEntryKind {
        /// No content: the first entry of a leader.
        Blank = 0,
        /// Metadata records.
        Records = 1,
        /// A new set of voters and learners.
        Membership = 2,
    }
}

wire_struct! {
    /// An entry of the metadata log.
    pub struct RaftEntry {
        /// The id of the entry.
        pub id: RaftLogId;
        /// The type.
        pub kind: RaftEntryKind;
        /// A [`RaftRecords`] or a [`RaftMembership`], encoded.
        pub body: Bytes;
    }
}

wire_struct! {
    /// The records of one entry: all of them apply, or none.
    pub struct RaftRecords {
        /// The term in which they were decided. In an entry of another term they are ignored,
        /// because the state on which the decision was based may have changed.
        pub decided_in: u64;
        /// The encoded records.
        pub records: Vec<Bytes>;
    }
}

/// For logs. It leaves the records out, because they may have the keys of passwords.
impl std::fmt::Display for RaftRecords {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let count = self.records.len();
        write!(f, "{count} records of term {}", self.decided_in)
    }
}

wire_struct! {
    /// The voters and learners.
    pub struct RaftMembership {
        /// One set of voters, or two during a change.
        pub configs: Vec<RaftVoters>;
        /// All nodes with their addresses.
        pub nodes: Vec<RaftNode>;
    }
}

wire_struct! {
    /// One set of voters.
    pub struct RaftVoters {
        /// The voters.
        pub voters: Vec<NodeId>;
    }
}

wire_struct! {
    /// A node, with its address at the time when it joined.
    pub struct RaftNode {
        /// The node.
        pub node_id: NodeId;
        /// Host.
        pub host: String;
        /// Port.
        pub port: u16;
    }
}

wire_struct! {
    /// Entries from the leader; without entries, a heartbeat.
    pub struct RaftAppendRequest {
        /// The node that the message is meant for.
        pub target: NodeId;
        /// The leader.
        pub ballot: RaftBallot;
        /// The entry before the first one.
        pub previous: Option<RaftLogId>;
        /// The entries.
        pub entries: Vec<RaftEntry>;
        /// The last committed entry.
        pub commit: Option<RaftLogId>;
    }
}

wire_enum! {
    /// The outcome of an append.
    pub enum RaftAppendOutcome {
        /// All entries are stored.
        Success = 0,
        /// The entries up to `matched` are stored.
        Partial = 1,
        /// The receiver has another entry before the first one.
        Conflict = 2,
        /// The receiver knows a newer leader or candidate.
        HigherBallot = 3,
    }
}

wire_struct! {
    /// The response to entries.
    pub struct RaftAppendResponse {
        /// The outcome.
        pub outcome: RaftAppendOutcome;
        /// With `Partial`: the last stored entry.
        pub matched: Option<RaftLogId>;
        /// With `HigherBallot`: the newer leader or candidate.
        pub ballot: Option<RaftBallot>;
    }
}

wire_struct! {
    /// A candidate's request for a vote.
    pub struct RaftVoteRequest {
        /// The node that the message is meant for.
        pub target: NodeId;
        /// The candidate.
        pub ballot: RaftBallot;
        /// Its last entry.
        pub last: Option<RaftLogId>;
    }
}

wire_struct! {
    /// The response of a voter.
    pub struct RaftVoteResponse {
        /// The current vote of the voter.
        pub ballot: RaftBallot;
        /// Whether the candidate gets the vote.
        pub granted: bool;
        /// The voter's last entry.
        pub last: Option<RaftLogId>;
    }
}

wire_struct! {
    /// A part of a snapshot.
    pub struct RaftSnapshotRequest {
        /// The node that the message is meant for.
        pub target: NodeId;
        /// The leader.
        pub ballot: RaftBallot;
        /// The id of the snapshot.
        pub snapshot_id: String;
        /// The last entry that it contains.
        pub last: Option<RaftLogId>;
        /// The entry that set `membership`.
        pub membership_id: Option<RaftLogId>;
        /// The membership at that entry.
        pub membership: RaftMembership;
        /// Position of `data` in the snapshot.
        pub offset: u64;
        /// The bytes of this part.
        pub data: Bytes;
        /// Whether this is the last part.
        pub done: bool;
    }
}

wire_struct! {
    /// The part was received.
    pub struct RaftSnapshotResponse {
        /// The leader that the receiver follows. If it is newer than the sender, the transfer ends.
        pub ballot: RaftBallot;
    }
}

wire_struct! {
    /// Asks a voter for its contact with a leader. A voter without a leader sends it before it
    /// stands for election.
    pub struct RaftProbeRequest {
        /// The node that the message is meant for.
        pub target: NodeId;
        /// The sender.
        pub from: NodeId;
    }
}

wire_struct! {
    /// The voter's contact with a leader.
    pub struct RaftProbeResponse {
        /// Its term.
        pub term: u64;
        /// The leader, if there was contact within an election timeout.
        pub leader: Option<NodeId>;
        /// Its last entry. It votes only for candidates that have this entry, too.
        pub last: Option<RaftLogId>;
        /// `None` if it has caught up with a leader since its start. Otherwise the time in ms for which it still asks that
        /// one more voter is compared, which may be 0.
        pub unproven_ms: Option<u64>, since 2;
        /// An entry that it may lack itself, and without which it votes for no candidate.
        pub required: Option<RaftLogId>, since 2;
    }
}

wire_struct! {
    /// The sender led the quorum until it was started again.
    pub struct RaftResignRequest {
        /// The node that the message is meant for.
        pub target: NodeId;
        /// The sender.
        pub from: NodeId;
        /// The term in which it led.
        pub term: u64;
    }
}

wire_struct! {
    /// The voter has taken note.
    pub struct RaftResignResponse {
        /// Whether it still followed the sender in that term.
        pub was_following: bool;
    }
}
