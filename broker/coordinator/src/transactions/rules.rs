//! The rules for one transactional id: pure functions of its state and a request.
//!
//! [`decide`] applies a request to a state. In most cases the request can be answered; while a transaction is being
//! ended, requests that belong to the next one are held.

use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{ProducerEpoch, ProducerId, Timestamp};
use highwater_protocol::messages::{MIRROR_ID, RESTORE_ID};
use highwater_protocol::transaction_record::{
    Transaction, TransactionResult, TransactionState, TransactionVersion,
};

use super::mutant::{Mutant, mutate};
use super::request::{Identity, ProducerRequest, Reply, TopicPartition, takes_markers};
use super::version_one;
use crate::shard::ShardError;

/// The most partitions of a transaction: the record of a transactional id has all of them.
pub const PARTITIONS_MAX: usize = 100_000;

/// What a decision depends on besides the state and the request.
#[derive(Debug)]
pub(super) struct Circumstances<'a> {
    pub(super) wall: Timestamp,
    pub(super) cluster: &'a ClusterImage,
    /// A producer id that was never used. Taken by the first decision that needs one.
    pub(super) fresh_id: Option<ProducerId>,
    /// The highest epoch that a producer gets. The epoch after it exists in markers only.
    pub(super) epoch_max: ProducerEpoch,
}

/// The result of a request: a response, or `None` if the request is held until the transaction has ended.
pub(super) type Outcome = Result<Option<Reply>, ShardError>;

/// An error with its reason.
pub(super) fn rejection<T>(code: ErrorCode, message: impl Into<String>) -> Result<T, ShardError> {
    let message = message.into();
    Err(ShardError { code, message })
}

/// The identity in force; while a transaction is being ended, that of its markers.
pub(super) fn identity(transaction: &Transaction) -> Identity {
    Identity {
        producer_id: transaction.producer_id,
        epoch: transaction.producer_epoch,
    }
}

/// The identity before the last change that did not fence it. Its producer may repeat the request that led to the change.
pub(super) fn last_identity(transaction: &Transaction) -> Option<Identity> {
    transaction.last_producer_epoch.map(|epoch| Identity {
        producer_id: transaction
            .previous_producer_id
            .unwrap_or(transaction.producer_id),
        epoch,
    })
}

/// The identity that the producer uses after the present transaction.
pub(super) fn next_identity(transaction: &Transaction) -> Identity {
    let present = identity(transaction);
    transaction
        .next_producer_id
        .map_or(present, |producer_id| Identity {
            producer_id,
            epoch: ProducerEpoch::ZERO,
        })
}

/// Whether a producer id is neither that of the transactional id, nor the one before or after it.
#[must_use]
pub fn is_foreign(transaction: &Transaction, producer_id: ProducerId) -> bool {
    let own = [
        transaction.previous_producer_id,
        Some(transaction.producer_id),
        transaction.next_producer_id,
    ];
    !own.contains(&Some(producer_id))
}

impl Circumstances<'_> {
    fn take_fresh_id(&mut self) -> Result<ProducerId, ShardError> {
        match self.fresh_id.take() {
            Some(id) => Ok(id),
            None => rejection(
                ErrorCode::CoordinatorUnavailable,
                "the coordinator has no producer id left; it has requested more",
            ),
        }
    }

    /// The identity after another one, if no transaction is open.
    fn successor(&mut self, of: Identity) -> Result<Identity, ShardError> {
        if mutate!(of.epoch < self.epoch_max, EpochsNotExhausted => true) {
            let epoch = ProducerEpoch::new(of.epoch.get() + 1);
            return Ok(Identity { epoch, ..of });
        }
        Ok(Identity {
            producer_id: self.take_fresh_id()?,
            epoch: ProducerEpoch::ZERO,
        })
    }
}

/// Applies a request to the state of its transactional id.
///
/// # Errors
/// The error; the state is unchanged.
pub(super) fn decide(
    state: &mut Option<Transaction>,
    request: &ProducerRequest,
    at: &mut Circumstances<'_>,
) -> Outcome {
    let Some(transaction) = state else {
        if let ProducerRequest::Initialize { timeout_ms, .. } = request {
            let transaction = state.insert(new(at.take_fresh_id()?, *timeout_ms, at.wall));
            return Ok(Some(Reply::Identity(identity(transaction))));
        }
        return rejection(
            ErrorCode::TransactionNotFound,
            "no producer has this transactional id, or it has expired: initialize the producer again",
        );
    };
    version_one::check_sender(transaction, request)?;
    match request {
        ProducerRequest::Initialize {
            timeout_ms,
            present,
        } => initialize(transaction, *timeout_ms, *present, at),
        ProducerRequest::Add {
            identity,
            version,
            partitions,
        } => add(transaction, *identity, *version, partitions, at),
        ProducerRequest::Verify {
            identity,
            partitions,
        } => verify(transaction, *identity, partitions),
        ProducerRequest::End {
            identity,
            version,
            result,
        } => match version {
            TransactionVersion::One => version_one::end(transaction, *identity, *result, at),
            TransactionVersion::Two => end(transaction, *identity, *result, at),
        },
        ProducerRequest::Abort { identity } => abort(transaction, *identity, at),
    }
}

fn new(producer_id: ProducerId, timeout_ms: u32, wall: Timestamp) -> Transaction {
    Transaction {
        version: TransactionVersion::Two,
        producer_id,
        producer_epoch: ProducerEpoch::ZERO,
        last_producer_epoch: None,
        previous_producer_id: None,
        next_producer_id: None,
        timeout_ms,
        state: TransactionState::Empty,
        topics: Vec::new(),
        begun: None,
        changed: wall,
    }
}

/// Changes the identity. `last` is the identity whose producer may repeat its request.
fn replace_identity(transaction: &mut Transaction, next: Identity, last: Option<Identity>) {
    transaction.producer_id = next.producer_id;
    transaction.producer_epoch = next.epoch;
    transaction.last_producer_epoch = last.map(|last| last.epoch);
    transaction.previous_producer_id = last
        .map(|last| last.producer_id)
        .filter(|id| *id != next.producer_id);
}

/// Why an identity that is not in force is refused.
fn not_in_force(transaction: &Transaction, requested: Identity) -> ShardError {
    let ended = (last_identity(transaction) == Some(requested))
        .then(|| transaction.state.result())
        .flatten();
    let (code, message) = match ended {
        Some(TransactionResult::Abort) => (
            ErrorCode::TransactionAbortable,
            "the transaction was aborted, because it was open longer than its timeout or because an administrator \
             decided so: abort it to begin the next one",
        ),
        Some(TransactionResult::Commit) => (
            ErrorCode::InvalidTransactionState,
            "the transaction was committed already",
        ),
        None => (
            ErrorCode::ProducerFenced,
            "another producer was started with this transactional id",
        ),
    };
    ShardError {
        code,
        message: message.to_owned(),
    }
}

fn initialize(
    transaction: &mut Transaction,
    timeout_ms: u32,
    present: Option<Identity>,
    at: &mut Circumstances<'_>,
) -> Outcome {
    let current = identity(transaction);
    let last = last_identity(transaction);
    match transaction.state {
        TransactionState::PrepareCommit | TransactionState::PrepareAbort => return Ok(None),
        TransactionState::Ongoing => {
            if present.is_some_and(|present| present != current) {
                return Err(not_in_force(transaction, present.unwrap_or(current)));
            }
            prepare(transaction, TransactionResult::Abort, at)?;
            return Ok(None);
        }
        // The response to an earlier attempt was lost.
        TransactionState::Empty if present.is_some() && present == last => {
            return Ok(Some(Reply::Identity(current)));
        }
        // Its commit has raised the epoch without telling it. The result stays, because a restore repeats the commit.
        TransactionState::CompleteCommit if present.is_some() && present == last => {
            transaction.timeout_ms = timeout_ms;
            transaction.changed = at.wall;
            return Ok(Some(Reply::Identity(current)));
        }
        TransactionState::Empty
        | TransactionState::CompleteCommit
        | TransactionState::CompleteAbort => {}
    }
    let in_force = |present| {
        present == current
            || (transaction.state != TransactionState::Empty && Some(present) == last)
    };
    if present.is_some_and(|present| !in_force(present)) {
        return Err(not_in_force(transaction, present.unwrap_or(current)));
    }
    let next = at.successor(current)?;
    // A producer whose transaction has ended may ask for the result again, but not after another one has started: it
    // would get the identity of that one. So the state does not remain Complete.
    let last = mutate!(present, ResultOutlivesProducer => Some(current));
    replace_identity(transaction, next, last);
    mutate!(transaction.state = TransactionState::Empty, ResultOutlivesProducer => ());
    transaction.timeout_ms = timeout_ms;
    transaction.changed = at.wall;
    Ok(Some(Reply::Identity(next)))
}

/// Whether a request of a producer belongs to the transaction that is open or about to begin. `Ok(false)`: the previous
/// one has not ended yet, and the request must wait.
fn is_in_force(transaction: &Transaction, requested: Identity) -> Result<bool, ShardError> {
    if mutate!(transaction.state.is_prepared(), NothingHeld => false) {
        if requested == next_identity(transaction) {
            return Ok(false);
        }
    } else if requested == identity(transaction) {
        return Ok(true);
    }
    Err(not_in_force(transaction, requested))
}

fn add(
    transaction: &mut Transaction,
    requested: Identity,
    version: TransactionVersion,
    partitions: &[TopicPartition],
    at: &Circumstances<'_>,
) -> Outcome {
    if !is_in_force(transaction, requested)? {
        return Ok(None);
    }
    let is_open = transaction.state == TransactionState::Ongoing;
    if partitions.is_empty() {
        return rejection(ErrorCode::InvalidRequest, "the request has no partitions");
    }
    if transaction
        .partition_count()
        .saturating_add(partitions.len())
        > PARTITIONS_MAX
    {
        let message = format!("a transaction has at most {PARTITIONS_MAX} partitions");
        return rejection(ErrorCode::TransactionAbortable, message);
    }
    let topics = partitions
        .iter()
        .filter_map(|(topic_id, _)| at.cluster.topic_by_id(*topic_id));
    for topic in topics {
        let name = &topic.name;
        if !takes_markers(name) {
            let message = format!("topic {name} is internal: only coordinators write to it");
            return rejection(ErrorCode::InvalidTopic, message);
        }
        if topic.configs.contains_key(MIRROR_ID) {
            let message = format!(
                "topic {name} is a mirror, and is read-only until `highwater mirror promote`"
            );
            return rejection(ErrorCode::InvalidTopic, message);
        }
        // It takes no marker, so the transaction could not end before the restore. Clients wait as for a new topic.
        if topic.configs.contains_key(RESTORE_ID) {
            let message = format!("topic {name} is being restored from a backup");
            return rejection(ErrorCode::UnknownTopicId, message);
        }
    }
    // A topic that the cluster does not have counts as deleted when the markers are written. So this broker must know
    // it now. Later coordinators know it too: their metadata includes the change that made them coordinators.
    let unknown = partitions.iter().find(|(topic_id, partition)| {
        let topic = at.cluster.topic_by_id(*topic_id);
        topic.is_none_or(|topic| topic.partition(*partition).is_none())
    });
    if let Some((topic_id, partition)) = mutate!(unknown, UnknownTopicAdded => None) {
        let message =
            format!("the coordinator does not know partition {partition} of topic {topic_id} yet");
        return rejection(ErrorCode::UnknownTopicId, message);
    }
    // An open transaction keeps the version that it began with, whichever one adds a partition.
    if !is_open {
        replace_identity(transaction, requested, None);
        transaction.version = version;
        transaction.state = TransactionState::Ongoing;
        transaction.begun = Some(at.wall);
        transaction.changed = at.wall;
    }
    for (topic_id, partition) in partitions {
        if transaction.add(*topic_id, *partition) {
            transaction.changed = at.wall;
        }
    }
    Ok(Some(Reply::Done))
}

fn verify(
    transaction: &Transaction,
    requested: Identity,
    partitions: &[TopicPartition],
) -> Outcome {
    if !is_in_force(transaction, requested)? {
        return Ok(None);
    }
    let missing = partitions
        .iter()
        .find(|(topic_id, partition)| !transaction.contains(*topic_id, *partition));
    match missing {
        _ if transaction.state != TransactionState::Ongoing => rejection(
            ErrorCode::InvalidTransactionState,
            "the producer has no open transaction",
        ),
        Some((topic_id, partition)) => rejection(
            ErrorCode::InvalidTransactionState,
            format!("partition {partition} of topic {topic_id} is not part of the transaction"),
        ),
        None => Ok(Some(Reply::Done)),
    }
}

/// Ends a transaction of version 2. The producer gets another epoch with every end, so that requests of the ended
/// transaction cannot concern the next one, however late they arrive.
pub(super) fn end(
    transaction: &mut Transaction,
    requested: Identity,
    result: TransactionResult,
    at: &mut Circumstances<'_>,
) -> Outcome {
    // The response to an earlier attempt was lost.
    if last_identity(transaction) == Some(requested)
        && let Some(decided) = transaction.state.result()
    {
        if mutate!(decided == result, OtherResultAccepted => true) {
            return Ok(Some(Reply::Identity(next_identity(transaction))));
        }
        return Err(not_in_force(transaction, requested));
    }
    if !is_in_force(transaction, requested)? {
        return Ok(None);
    }
    if transaction.state == TransactionState::Ongoing {
        prepare(transaction, result, at)?;
        // It may have begun with version 1, but its markers get the epoch of the next transaction. They carry this version,
        // and only with version 2 does a leader leave a transaction of the marker's own epoch alone.
        transaction.version = TransactionVersion::Two;
        return Ok(Some(Reply::Identity(next_identity(transaction))));
    }
    if result == TransactionResult::Commit {
        return rejection(
            ErrorCode::InvalidTransactionState,
            "the producer has no open transaction",
        );
    }
    // A partition of the transaction may still be about to be added. With a new epoch it is refused.
    mutate!(EmptyAbortKeepsEpoch => return Ok(Some(Reply::Identity(requested))));
    let next = at.successor(requested)?;
    replace_identity(transaction, next, Some(requested));
    transaction.state = TransactionState::CompleteAbort;
    transaction.version = TransactionVersion::Two;
    transaction.changed = at.wall;
    Ok(Some(Reply::Identity(next)))
}

fn abort(
    transaction: &mut Transaction,
    requested: Identity,
    at: &mut Circumstances<'_>,
) -> Outcome {
    let is_decided = transaction.state.result() == Some(TransactionResult::Abort)
        && (last_identity(transaction) == Some(requested) || identity(transaction) == requested);
    if is_decided {
        return Ok(Some(Reply::Done));
    }
    if transaction.state != TransactionState::Ongoing || identity(transaction) != requested {
        return rejection(
            ErrorCode::InvalidTransactionState,
            "this producer has no open transaction",
        );
    }
    prepare(transaction, TransactionResult::Abort, at)?;
    Ok(Some(Reply::Done))
}

/// Decides the result of an open transaction, with an epoch that fences its producer. It is one epoch for both, the end
/// and the fencing (KAFKA-19367). If there is none left, the producer gets another id when the transaction has ended.
fn prepare(
    transaction: &mut Transaction,
    result: TransactionResult,
    at: &mut Circumstances<'_>,
) -> Result<(), ShardError> {
    let ended = identity(transaction);
    if mutate!(ended.epoch >= at.epoch_max, EpochsNotExhausted => false) {
        transaction.next_producer_id = Some(at.take_fresh_id()?);
    }
    let epoch = ProducerEpoch::new(ended.epoch.get() + 1);
    replace_identity(transaction, Identity { epoch, ..ended }, Some(ended));
    decided(transaction, result, at);
    Ok(())
}

/// Moves an open transaction to the state that its result demands.
pub(super) fn decided(
    transaction: &mut Transaction,
    result: TransactionResult,
    at: &Circumstances<'_>,
) {
    transaction.state = match result {
        TransactionResult::Commit => TransactionState::PrepareCommit,
        TransactionResult::Abort => TransactionState::PrepareAbort,
    };
    transaction.changed = at.wall;
}

/// Ends a transaction whose partitions all have the marker.
pub(super) fn complete(transaction: &mut Transaction, wall: Timestamp) {
    transaction.state = match transaction.state {
        TransactionState::PrepareCommit => TransactionState::CompleteCommit,
        TransactionState::PrepareAbort => TransactionState::CompleteAbort,
        other => other,
    };
    if transaction.next_producer_id.is_some() {
        let (next, last) = (next_identity(transaction), last_identity(transaction));
        replace_identity(transaction, next, last);
        transaction.next_producer_id = None;
    }
    transaction.topics = Vec::new();
    transaction.begun = None;
    transaction.changed = wall;
}
