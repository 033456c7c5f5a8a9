//! A producer: initializes itself, writes transactions, and repeats every request until it has a response.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::transaction_record::{TransactionResult, TransactionVersion};

use super::Random;
use super::partition::Batch;
use crate::transactions::tests::requests::{add, end, initialize};
use crate::transactions::{Identity, ProducerRequest, Reply};

/// What a producer requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Sent {
    ToCoordinator(ProducerRequest),
    Batch { partition: usize, batch: Batch },
}

/// The response to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Received {
    Reply(Reply),
    Appended,
    Refused(ErrorCode),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Starting,
    Idle,
    Writing {
        left: u32,
    },
    /// With version 1, producers add partitions themselves.
    Adding {
        partition: usize,
        left: u32,
    },
    Ending(TransactionResult),
    Stopped,
}

#[derive(Debug)]
pub(super) struct Producer {
    pub(super) version: TransactionVersion,
    step: Step,
    identity: Option<Identity>,
    /// The request without a response, and its number.
    pub(super) pending: Option<(u64, Sent)>,
    numbers: u64,
    tag: u32,
    /// Next sequence number in each partition.
    sequences: BTreeMap<usize, u32>,
    added: BTreeSet<usize>,
    /// Acknowledged batches of the present transaction.
    acknowledged: u32,
    /// Finished transactions: result, and the number of acknowledged batches.
    pub(super) finished: BTreeMap<u32, (TransactionResult, u32)>,
}

impl Producer {
    pub(super) fn new(version: TransactionVersion) -> Self {
        Self {
            version,
            step: Step::Starting,
            identity: None,
            pending: None,
            numbers: 0,
            tag: 0,
            sequences: BTreeMap::new(),
            added: BTreeSet::new(),
            acknowledged: 0,
            finished: BTreeMap::new(),
        }
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.step == Step::Stopped
    }

    fn send(&mut self, sent: Sent) {
        self.numbers += 1;
        self.pending = Some((self.numbers, sent));
    }

    /// Decides on the next request, if there is none without a response.
    pub(super) fn act(&mut self, random: &mut Random, tags: &mut u32, partitions: usize) {
        let gives_up = self.version == TransactionVersion::Two && random.one_in(20);
        if gives_up && matches!(self.pending, Some((_, Sent::Batch { .. }))) {
            self.step = Step::Ending(TransactionResult::Abort);
            self.pending = None;
        }
        if self.pending.is_some() {
            return;
        }
        let ask = |request| Sent::ToCoordinator(request);
        let initialize = |present| ask(initialize(5_000, present));
        let Some(identity) = self.identity else {
            self.send(initialize(None));
            return;
        };
        match self.step {
            Step::Stopped | Step::Starting => {}
            Step::Idle if random.one_in(10) => {
                self.step = Step::Starting;
                self.send(initialize(Some(identity)));
            }
            Step::Idle => {
                *tags += 1;
                (self.tag, self.acknowledged) = (*tags, 0);
                self.added.clear();
                self.step = Step::Writing {
                    left: random.below(4) as u32,
                };
            }
            Step::Writing { left: 0 } => {
                let result = if random.one_in(3) || self.acknowledged == 0 {
                    TransactionResult::Abort
                } else {
                    TransactionResult::Commit
                };
                if self.acknowledged == 0
                    && self.version == TransactionVersion::One
                    && self.added.is_empty()
                {
                    self.step = Step::Idle;
                } else {
                    self.step = Step::Ending(result);
                }
            }
            Step::Writing { left } => {
                let partition = random.below(partitions);
                if self.version == TransactionVersion::One && !self.added.contains(&partition) {
                    self.step = Step::Adding { partition, left };
                    return;
                }
                let batch = Batch {
                    identity,
                    version: self.version,
                    sequence: self.sequences.get(&partition).copied().unwrap_or(0),
                    tag: self.tag,
                };
                self.step = Step::Writing { left: left - 1 };
                self.send(Sent::Batch { partition, batch });
            }
            Step::Adding { partition, .. } => {
                self.send(ask(add(identity, self.version, partition as u8, 0)));
            }
            Step::Ending(result) => self.send(ask(end(identity, self.version, result))),
        }
    }

    /// Takes a response. Returns the identity if it is a new one.
    pub(super) fn on_response(&mut self, number: u64, received: &Received) -> Option<Identity> {
        let (_, sent) = self.pending.take_if(|(pending, _)| *pending == number)?;
        let code = match received {
            Received::Refused(code) => Some(*code),
            Received::Reply(Reply::Refused(error)) => Some(error.code),
            _ => None,
        };
        if let Some(code) = code {
            self.on_refused(number, sent, code);
            return None;
        }
        match (&sent, received) {
            (Sent::Batch { partition, .. }, Received::Appended) => {
                *self.sequences.entry(*partition).or_default() += 1;
                self.acknowledged += 1;
                None
            }
            (Sent::ToCoordinator(_), Received::Reply(Reply::Done)) => {
                if let Step::Adding { partition, left } = self.step {
                    self.added.insert(partition);
                    self.step = Step::Writing { left };
                }
                None
            }
            (Sent::ToCoordinator(_), Received::Reply(Reply::Identity(identity))) => {
                if let Step::Ending(result) = self.step {
                    self.finished.insert(self.tag, (result, self.acknowledged));
                }
                self.step = Step::Idle;
                if self.identity != Some(*identity) {
                    self.sequences.clear();
                }
                self.identity
                    .replace(*identity)
                    .filter(|old| old == identity)
                    .xor(Some(*identity))
            }
            other => panic!("not a response to the request: {other:?}"),
        }
    }

    fn on_refused(&mut self, number: u64, sent: Sent, code: ErrorCode) {
        if code.is_retriable() {
            self.pending = Some((number, sent));
            return;
        }
        let is_old = self.version == TransactionVersion::One;
        let may_abort = matches!(
            code,
            ErrorCode::TransactionAbortable
                | ErrorCode::InvalidProducerEpoch
                | ErrorCode::InvalidTransactionState
        );
        let was_abort = self.step == Step::Ending(TransactionResult::Abort);
        if may_abort && !was_abort && self.step != Step::Starting && !is_old {
            self.step = Step::Ending(TransactionResult::Abort);
            return;
        }
        assert!(
            code == ErrorCode::ProducerFenced || is_old || code == ErrorCode::TransactionNotFound,
            "{sent:?} in {:?} is refused with {code:?}",
            self.step
        );
        self.step = Step::Stopped;
    }
}
