//! Coordinators as state machines. A shard is a partition of an internal topic; its leader is the coordinator of all
//! groups, or all transactional ids, that belong to the shard.
//!
//! A machine's durable state is a map from keys to values. The log of the shard has the changes of the map, and the map
//! changes only after its records were appended. So nothing is ever rolled back: an append that is refused has changed
//! nothing, and a broker that loses the leadership drops the map.
//!
//! The host (the module `host`) keeps these promises, on which machines rely:
//! - all records of a decision are in one batch, so that a crash keeps all of them or none;
//! - a response, also to a request that only reads, is sent when the high watermark has passed the log end that the
//!   machine had seen. So whatever must rest on committed state alone, such as the markers of a transaction, is the
//!   response to a request;
//! - appends name the leader epoch in which the map was loaded, so that a decision never lands on a log that it was not
//!   computed from. Every epoch begins with a new machine and a load.

pub mod counters;
pub(crate) mod grace;
pub mod host;
pub mod mutant;
pub(crate) mod uptime;

use bytes::Bytes;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_cluster::moment::Moment;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{LeaderEpoch, ProducerId, Timestamp};
pub use highwater_protocol::shard_record::UnreadableRecord;
use highwater_protocol::uptime_record::UptimeRecord;

/// Identifies a request until it is answered. A ticket is never used twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// The circumstances of a decision.
#[derive(Debug, Clone, Copy)]
pub struct At<'a> {
    /// Monotonic time, for sessions and timeouts.
    pub now: Moment,
    /// The time to stamp, for what is stored.
    pub wall: Timestamp,
    /// The time by which what was stored expires.
    pub expiry: ExpiryTime,
    /// The cluster, as far as this broker knows.
    pub cluster: &'a ClusterImage,
    /// Position in the metadata log of `cluster`. As long as it is the same, so is the cluster: machines need not compare
    /// images to notice new partitions and deleted topics.
    pub cluster_index: u64,
    /// The epoch of the coordinator, which is the leader epoch of the shard.
    pub epoch: LeaderEpoch,
    /// A producer id that was never used, for machines that need one.
    pub fresh_id: Option<ProducerId>,
}

/// For how long coordinators keep what nobody uses, in ms.
#[derive(Debug, Clone, Copy)]
pub struct Retentions {
    /// `offsets.retention`
    pub offsets_ms: u64,
    /// `transactional.id.expiration`
    pub transactional_ids_ms: u64,
}

/// Maximum size of the keys and values of one decision, in bytes. Machines limit what they accept accordingly, so that
/// a change that concerns many keys at once still fits.
pub const DECISION_BYTES_MAX: usize = 15 << 20;

/// The result of a request or a tick.
#[derive(Debug)]
pub struct Decision<M: Machine> {
    /// Changes of the map. They are appended in one batch, and then applied in this order. Their keys and values must
    /// not exceed [`DECISION_BYTES_MAX`], or the decision is refused.
    pub records: Vec<M::Record>,
    /// Requests that can be answered once the records are committed. A request that is in no decision yet is held.
    pub replies: Vec<(Ticket, M::Reply)>,
    /// Whether the records contain [`At::fresh_id`]: unless they are refused, no other decision gets this id.
    pub took_fresh_id: bool,
    /// What the records delete because of its age. The host logs it once they are appended.
    pub expired: Vec<Expired>,
    /// A record for [`Machine::recall`] of later coordinators. It gets a batch of its own, and may be lost.
    pub uptime: Option<UptimeRecord>,
    /// The timestamp of the records, if it is not the present time.
    pub timestamp: Option<Timestamp>,
}

/// Something that nobody has used for its retention.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Expired {
    /// The committed offsets of this group, all of which were below the starts of their logs.
    Offsets(String),
    /// The committed offsets of this group, whose memory the coordinator needed.
    Displaced(String),
    /// This transactional id.
    TransactionalId(String),
}

impl<M: Machine> Default for Decision<M> {
    fn default() -> Self {
        Self {
            records: Vec::new(),
            replies: Vec::new(),
            took_fresh_id: false,
            expired: Vec::new(),
            uptime: None,
            timestamp: None,
        }
    }
}

/// A coordinator's state and its rules.
pub trait Machine: Sized {
    /// What operators can set.
    type Settings;
    /// A request of a client or a broker.
    type Request;
    /// Its response.
    type Reply;
    /// A change of the map.
    type Record: ShardRecord;

    /// Whether decisions may need a producer id ([`At::fresh_id`]).
    const NEEDS_IDS: bool = false;

    /// A machine with an empty map.
    fn new(settings: &Self::Settings) -> Self;

    /// Takes the times in force, which a restart of another broker can change.
    fn set_retentions(&mut self, _: Retentions) {}

    /// Decides on a request. Changes only state that is not in the log, such as sessions and held requests.
    fn decide(&mut self, ticket: Ticket, request: Self::Request, at: &At<'_>) -> Decision<Self>;

    /// Applies a change. It cannot fail, and looks only at the key of the record: the log may have been compacted, so
    /// records of other keys may be missing, older or newer.
    fn apply(&mut self, record: Self::Record);

    /// Takes a [`Decision::uptime`] that the load has found.
    fn recall(&mut self, _uptime: UptimeRecord) {}

    /// Decides what is due without a request: expired sessions, timeouts, new assignments.
    fn tick(&mut self, at: &At<'_>) -> Decision<Self>;

    /// The map was loaded from the log. Sessions and timeouts begin now.
    fn loaded(&mut self, at: &At<'_>);

    /// The shard goes on after a pause: the broker was suspended, or had no lease. Nobody could be heard in that time, so
    /// sessions and timeouts begin again as after a load. No request is held.
    fn resumed(&mut self, at: &At<'_>) {
        self.loaded(at);
    }

    /// The sender of a request no longer waits for the response.
    fn forget(&mut self, ticket: Ticket);

    /// The records of a decision were not appended, and the requests that it answered get this error. Whatever the
    /// decision was to bring about is still due.
    fn refused(&mut self, tickets: &[Ticket], at: &At<'_>);

    /// Memory in bytes, roughly, that a response holds until it is committed and sent.
    fn reply_bytes(reply: &Self::Reply) -> usize;
}

/// A key with its value, or a tombstone.
pub trait ShardRecord: Sized {
    /// The key of the record in the log.
    fn key(&self) -> Bytes;

    /// The value; `None` is a tombstone.
    fn value(&self) -> Option<Bytes>;

    /// Decodes a record. During a load the slices belong to a segment of the log: a record that keeps bytes copies them,
    /// or it would keep the segment's memory and its disk space.
    ///
    /// # Errors
    /// [`UnreadableRecord`] when a newer build wrote it, or when it is damaged.
    fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Self, UnreadableRecord>;
}

/// An error: a machine's response to a request that it does not carry out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardError {
    /// The error code.
    pub code: ErrorCode,
    /// The reason, and where possible the remedy.
    pub message: String,
}
