//! CommitTier, DropTier, DescribeTier and CheckTier: the pointers to the records in the store, and their state.
//! FlushTier and SaveCatalog bring the store up to date.

use std::cmp::Ordering;

use bytes::Bytes;

use crate::codec::{Reserved, wire_enum, wire_struct};
use crate::error_code::ErrorCode;
use crate::ids::{BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionId, Timestamp, TopicId};

/// How [`DescribeTierResponse::store_problem`] begins if the store works, but has changes that the cluster's metadata lacks.
pub const METADATA_IS_OLDER: &str = "the metadata is older than the store";

wire_struct! {
    /// An object of a partition. Its name is built from these numbers.
    pub struct TierObject {
        /// The round that wrote it.
        pub round: u64;
        /// Its number within that round.
        pub index: u32;
        /// Random for each attempt, so that no name gets two contents.
        pub nonce: u64;
    }
}

wire_struct! {
    /// Where a manifest is.
    pub struct ManifestPlace {
        /// The object that ends with it.
        pub object: TierObject;
        /// Its first byte there.
        pub position: u64;
        /// Its length.
        pub length: u32;
        /// Its digest.
        pub sha256: Bytes;
    }
}

wire_struct! {
    /// What the store has of a partition.
    pub struct TierPointer {
        /// Grows with each manifest, and never goes back.
        pub round: u64;
        /// The first offset.
        pub start: Offset;
        /// The offset after the stored records.
        pub end: Offset;
        /// The leader epoch of the last stored batch, if it is known.
        pub last_epoch: Option<LeaderEpoch>;
        /// Bytes of the stored batches.
        pub bytes: u64;
        /// The store has a copy of a compacted log, which serves only for recovery.
        pub is_copy: bool;
        /// The manifest; none if nothing is stored.
        pub manifest: Option<ManifestPlace>;
    }
}

wire_enum! {
    /// How a leader changes a pointer.
    pub enum TierChange {
        /// The next round has written a manifest.
        Round = 0,
        /// Only the start moves.
        Trim = 1,
        /// The store has a later manifest, with which the leader's log agrees.
        Adopt = 2,
        /// The store has a later manifest, and the logs are given up for it.
        Override = 3,
    }
}

wire_struct! {
    /// A change of one pointer.
    pub struct TierCommit {
        /// The topic.
        pub topic_id: TopicId;
        /// The partition.
        pub partition: PartitionId;
        /// The leader's epoch.
        pub leader_epoch: LeaderEpoch;
        /// The kind of change.
        pub change: TierChange;
        /// The proposed pointer.
        pub pointer: TierPointer;
    }
}

wire_struct! {
    /// A leader's changes of pointers.
    pub struct CommitTierRequest {
        /// The leader.
        pub node_id: NodeId;
        /// Its broker epoch.
        pub broker_epoch: BrokerEpoch;
        /// The changes.
        pub commits: Vec<TierCommit>;
        /// Deleted topics of which the store has nothing left.
        pub purged: Vec<TopicId>;
    }
}

wire_struct! {
    /// The decision about one change.
    pub struct TierDecision {
        /// `None`, or the error.
        pub error: ErrorCode;
        /// The error message.
        pub message: Option<String>;
        /// The pointer after an accepted change.
        pub pointer: Option<TierPointer>;
    }
}

wire_struct! {
    /// The controller's decisions.
    pub struct CommitTierResponse {
        /// In the order of the request.
        pub decisions: Vec<TierDecision>;
    }
}

wire_struct! {
    /// Turns tiered storage off for a paused topic.
    pub struct DropTierRequest {
        /// The topic.
        pub topic_id: TopicId;
        /// All its partitions.
        pub partitions: Vec<DropTierPartition>;
    }
}

wire_struct! {
    /// What a partition keeps.
    pub struct DropTierPartition {
        /// The partition.
        pub partition: PartitionId;
        /// The highest local start of its replicas. Earlier records are deleted.
        pub start: Offset;
        /// The highest round that the store is known to have.
        pub round_min: u64;
    }
}

wire_struct! {
    /// Tiered storage is off.
    pub struct DropTierResponse non_exhaustive {
        /// Number of partitions whose objects will be deleted.
        pub partitions: u32;
    }
}

wire_struct! {
    /// Asks a broker about its store and its tiered replicas.
    pub struct DescribeTierRequest {
        /// Only the replicas of this topic.
        pub topic_id: Option<TopicId>;
    }
}

wire_struct! {
    /// Tiered storage as one broker sees it.
    pub struct DescribeTierResponse non_exhaustive {
        /// The URL of its store, if it has one.
        pub store: Option<String>;
        /// Why the store cannot be used.
        pub store_problem: Option<String>;
        /// No other cluster is known to own the store.
        pub is_owner: bool;
        /// When this broker last wrote the catalog.
        pub catalog_time: Option<Timestamp>;
        /// Objects that it has written since its start.
        pub puts: u64;
        /// Its reads.
        pub gets: u64;
        /// Its listings.
        pub lists: u64;
        /// Its deletions.
        pub deletes: u64;
        /// Its replicas of topics that are or were tiered.
        pub replicas: Vec<TierReplica>;
    }
}

wire_enum! {
    /// What is wrong with the tier of a replica.
    pub enum TierProblem {
        /// Nothing.
        None = 0,
        /// Requests to the store fail.
        Store = 1,
        /// The store has later records, which contradict the log.
        Conflict = 2,
        /// An object is damaged or missing.
        Damaged = 3,
        /// Offsets in the tier have no records.
        Gap = 4,
        /// An open transaction holds uploads back.
        OpenTransaction = 5,
        /// The replica cannot read the manifest, so it neither evicts nor resumes.
        Unverified = 6,
    }
}

wire_struct! {
    /// A tiered replica.
    pub struct TierReplica non_exhaustive {
        /// The topic.
        pub topic_id: TopicId;
        /// The partition.
        pub partition: PartitionId;
        /// It leads.
        pub is_leader: bool;
        /// It has applied `tiered=paused`.
        pub is_paused: bool;
        /// The topic is compacted.
        pub is_copy: bool;
        /// The log start that clients see.
        pub start: Offset;
        /// The offset after the stored records.
        pub stored_end: Offset;
        /// The first offset on its disk.
        pub local_start: Offset;
        /// The high watermark.
        pub high_watermark: Offset;
        /// Bytes on its disk.
        pub local_bytes: u64;
        /// Bytes in the store.
        pub stored_bytes: u64;
        /// Bytes that are not uploaded.
        pub pending_bytes: u64;
        /// Since when the oldest of them has waited.
        pub pending_since: Option<Timestamp>;
        /// The round of the pointer.
        pub round: u64;
        /// The highest round in its last listing of the store.
        pub highest_round_seen: u64;
        /// Its worst problem.
        pub problem: TierProblem;
        /// The problem in words.
        pub message: Option<String>;
    }
}

wire_enum! {
    /// What a check does about faults.
    pub enum TierAction {
        /// Nothing.
        Check = 0,
        /// It uploads again what the leader still has.
        Repair = 1,
        /// It also replaces all other damage with gaps.
        GiveUp = 2,
        /// It ends a conflict by giving up the logs.
        UseStore = 3,
    }
}

wire_struct! {
    /// Has the leader check some objects of a partition.
    pub struct CheckTierRequest {
        /// The topic.
        pub topic_id: TopicId;
        /// The partition.
        pub partition: PartitionId;
        /// 0, or `next` of the previous response.
        pub from: Offset;
        /// Read every byte.
        pub deep: bool;
        /// What to do about faults.
        pub action: TierAction;
        /// Reserved. A message in which it is not 0 is malformed.
        pub reserved: Reserved, since 2;
    }
}

wire_struct! {
    /// How far a flush of a partition is.
    pub struct FlushProgress non_exhaustive {
        /// The offset after the records to store; none while a new leader does not know what is committed.
        pub end: Option<Offset>;
        /// Why the store does not have them yet; none if it has.
        pub obstacle: Option<String>;
    }
}

wire_enum! {
    /// What a check can find.
    pub enum TierFaultKind {
        /// An object does not exist.
        Missing = 0,
        /// An object does not verify.
        Damaged = 1,
        /// An object has a name that no broker writes.
        Unknown = 2,
        /// Offsets have no records.
        Gap = 3,
        /// The store contradicts the log.
        Conflict = 4,
    }
}

wire_struct! {
    /// A fault that a check has found.
    pub struct TierFault non_exhaustive {
        /// Its kind.
        pub kind: TierFaultKind;
        /// The object; empty for a gap.
        pub name: String;
        /// The first offset that it affects.
        pub first: Offset;
        /// The offset after the last one.
        pub end: Offset;
        /// This request has repaired it.
        pub is_repaired: bool;
    }
}

wire_struct! {
    /// The result of a check.
    pub struct CheckTierResponse non_exhaustive {
        /// Objects that were checked.
        pub objects: u64;
        /// Their bytes.
        pub bytes: u64;
        /// What was found.
        pub faults: Vec<TierFault>;
        /// Where to continue; none at the end.
        pub next: Option<Offset>;
        /// Reserved. A message in which it is not 0 is malformed.
        pub reserved: Reserved, since 2;
    }
}

wire_struct! {
    /// Has the leader begin an upload that does not wait for `tier.upload.interval`.
    #[non_exhaustive]
    pub struct FlushTierRequest {
        /// The topic.
        pub topic_id: TopicId;
        /// The partition.
        pub partition: PartitionId;
        /// `end` of an earlier response; none for the high watermark.
        pub end: Option<Offset>;
    }
}

wire_struct! {
    /// The leader responds at once, without waiting for the upload.
    #[non_exhaustive]
    pub struct FlushTierResponse {
        /// How far the upload is.
        pub progress: FlushProgress;
    }
}

wire_struct! {
    /// Has the controller's broker write the catalog and the schemas.
    #[non_exhaustive]
    pub struct SaveCatalogRequest {
        /// Maximum time to wait for that, in ms.
        pub wait_ms_max: u32;
    }
}

wire_struct! {
    /// The store has the catalog and the schemas.
    #[non_exhaustive]
    pub struct SaveCatalogResponse {
        /// The time of a complete catalog that was begun after the request.
        pub catalog_time: Timestamp;
    }
}

/// The result of a check, or of all its steps together.
pub type TierCheck = CheckTierResponse;

impl Copy for TierObject {}

impl Ord for TierObject {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.round, self.index, self.nonce).cmp(&(other.round, other.index, other.nonce))
    }
}

impl PartialOrd for TierObject {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl TierPointer {
    /// A pointer that leads to no object.
    #[must_use]
    pub fn empty(round: u64, start: Offset) -> Self {
        Self {
            round,
            start,
            end: start,
            last_epoch: None,
            bytes: 0,
            is_copy: false,
            manifest: None,
        }
    }

    /// Whether the store has records that replicas may lack.
    #[must_use]
    pub fn has_records(&self) -> bool {
        !self.is_copy && self.start < self.end
    }
}

impl Default for TierPointer {
    fn default() -> Self {
        Self::empty(0, Offset::ZERO)
    }
}
