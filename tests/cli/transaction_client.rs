//! A transactional producer that follows the rules, except for one that it breaks on purpose.

use std::time::Duration;

use bytes::Bytes;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Sequence, TopicId};
use highwater_protocol::messages as m;
use highwater_protocol::record_batch::{ProducerStamp, set_transactional};
use highwater_protocol::transaction_record::TransactionResult;

use crate::wire::{Connection, Coordinator, Failed, RESPONSE_MAX, Report, batch, produce_request};

const ID: &str = "writer";
/// Number of attempts before the client gives up.
const ATTEMPTS: usize = 300;

/// The broken rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    None,
    /// Takes every error for a permanent one.
    NeverRetries,
    /// Sends a batch again with other sequence numbers.
    Renumbers,
    /// Commits although records were refused.
    CommitsAnyway,
    /// Starts again when the end of a transaction fails.
    StartsAgain,
    /// Takes every end of a transaction for a success.
    IgnoresResult,
}

/// The end of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ended {
    Committed,
    Aborted,
    /// Another producer has the transactional id.
    Fenced,
}

struct Producer {
    fault: Fault,
    coordinator: Coordinator,
    leader: Connection,
    topic_id: TopicId,
    identity: m::ProducerIdentity,
}

/// Writes the numbers in ten transactions.
pub(crate) fn write(addresses: &[String], fault: Fault) {
    let mut leader = Connection::open(&addresses[0], RESPONSE_MAX).unwrap();
    let kind = m::CoordinatorKind::Transaction;
    let mut coordinator = Coordinator::new(kind, ID, addresses, false);
    let mut producer = Producer {
        fault,
        identity: start(&mut coordinator).unwrap(),
        coordinator,
        topic_id: leader.topic_id("numbers").unwrap(),
        leader,
    };
    let numbers: Vec<String> = (0..50).map(|number| number.to_string()).collect();
    let mut lines = Vec::new();
    let mut is_fenced = false;
    for numbers in numbers.chunks(5) {
        let ended = match is_fenced {
            true => Ended::Fenced,
            false => producer.write(numbers, numbers[0] == "20"),
        };
        is_fenced |= ended == Ended::Fenced;
        if ended != Ended::Committed {
            lines.extend(numbers.iter().map(|number| format!("failed {number}")));
        }
    }
    lines.push("done".to_owned());
    Report::open(addresses).unwrap().write(&lines);
}

fn start(coordinator: &mut Coordinator) -> Result<m::ProducerIdentity, Failed> {
    let request = m::InitTransactionsRequest {
        transactional_id: ID.to_owned(),
        timeout_ms: 60_000,
        present: None,
    };
    let mut attempts = (0..ATTEMPTS).map(|_| coordinator.ask(&request));
    let started = attempts.find_map(Result::ok);
    started
        .map(|response| response.identity)
        .ok_or(Failed(None))
}

impl Producer {
    /// Writes one transaction.
    fn write(&mut self, numbers: &[String], is_aborted: bool) -> Ended {
        let is_written = self.send(numbers) || self.fault == Fault::CommitsAnyway;
        let mut result = match is_written && !is_aborted {
            true => TransactionResult::Commit,
            false => TransactionResult::Abort,
        };
        for _ in 0..ATTEMPTS {
            let response = self.coordinator.ask(&m::EndTransactionRequest {
                transactional_id: ID.to_owned(),
                identity: self.identity.clone(),
                result,
            });
            match response {
                Ok(response) => {
                    self.identity = response.identity;
                    let is_committed = result == TransactionResult::Commit
                        || (self.fault == Fault::IgnoresResult && !is_aborted);
                    return match is_committed {
                        true => Ended::Committed,
                        false => Ended::Aborted,
                    };
                }
                Err(_) if self.fault == Fault::StartsAgain => {
                    self.identity = start(&mut self.coordinator).unwrap();
                    return Ended::Aborted;
                }
                Err(Failed(Some(ErrorCode::ProducerFenced))) => return Ended::Fenced,
                Err(Failed(Some(code))) if !code.is_retriable() => {
                    result = TransactionResult::Abort;
                }
                Err(_) => {}
            }
        }
        Ended::Fenced
    }

    /// Sends records until there is a clear response. Returns whether they were appended.
    fn send(&mut self, numbers: &[String]) -> bool {
        let mut sequence = 0;
        for _ in 0..ATTEMPTS {
            let records = self.records(sequence, numbers);
            let request = produce_request(self.topic_id, Some(ID), records);
            let response = self.leader.call(&request).unwrap();
            let error = response.topics[0].partitions[0].error;
            if error == ErrorCode::None {
                return true;
            }
            if !error.is_retriable() || self.fault == Fault::NeverRetries {
                return false;
            }
            if self.fault == Fault::Renumbers {
                sequence += 5;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        false
    }

    fn records(&self, sequence: u32, numbers: &[String]) -> Bytes {
        let stamp = ProducerStamp {
            id: self.identity.producer_id,
            epoch: self.identity.producer_epoch,
            base_sequence: Some(Sequence::new(sequence)),
        };
        let mut records = batch(Some(stamp), numbers).to_vec();
        set_transactional(&mut records);
        records.into()
    }
}
