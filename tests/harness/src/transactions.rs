//! Transactional producers that send their requests one by one, to whichever broker is responsible.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use highwater_protocol::api::Request;
use highwater_protocol::control_batch::Control;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId, ProducerEpoch, TopicId};
use highwater_protocol::messages::{
    Acks, CoordinatorKind, DescribeTransactionsRequest, EndTransactionRequest,
    FindCoordinatorRequest, InitTransactionsRequest, MetadataRequest, ProduceRequest,
    ProducerIdentity, TransactionDescription,
};
use highwater_protocol::record_batch::{Batches, set_producer, set_transactional};
use highwater_protocol::transaction_record::TransactionResult;

use crate::raw::{RawClient, Refused, batch_of, stamp_of};
use crate::requests::produce_request;
use crate::waiting::retry;

/// Time limit of every request, with its repetitions.
const WITHIN: Duration = Duration::from_secs(60);

/// A cluster, as a client without state sees it.
#[derive(Debug, Clone)]
pub struct Brokers {
    /// Their addresses. Some may be down.
    pub addresses: Vec<SocketAddr>,
}

/// The end of a transaction in a partition, or a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    /// The value of a record.
    Value(String),
    /// A marker.
    End(TransactionResult),
}

impl Brokers {
    /// Asks the brokers in turn for the address that `find` names, until `attempt` has a result with it or the time is up.
    fn with_found<T>(
        &self,
        find: impl Fn(&mut RawClient) -> io::Result<Option<SocketAddr>>,
        mut attempt: impl FnMut(SocketAddr) -> Option<T>,
    ) -> Option<T> {
        let deadline = Instant::now() + WITHIN;
        while Instant::now() < deadline {
            for address in &self.addresses {
                let found = RawClient::try_hello(*address).and_then(|mut any| find(&mut any));
                if let Some(done) = found.ok().flatten().and_then(&mut attempt) {
                    return Some(done);
                }
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        None
    }

    /// Sends a request to the broker that `find` names, until it is answered or refused for good.
    ///
    /// # Errors
    /// The error with which the request was refused.
    ///
    /// # Panics
    /// When there is no response in time.
    fn ask<R: Request>(
        &self,
        find: impl Fn(&mut RawClient) -> io::Result<Option<SocketAddr>>,
        request: &R,
    ) -> Result<R::Response, Refused> {
        let mut last = None;
        let response = self.with_found(find, |responsible| {
            let mut responsible = RawClient::try_hello(responsible).ok()?;
            match responsible.try_call(request).ok()? {
                Err(refused) if refused.code.is_retriable() => last = Some(refused),
                response => return Some(response),
            }
            None
        });
        response.unwrap_or_else(|| panic!("no response to {request:?}: {last:?}"))
    }

    /// The address of a coordinator.
    ///
    /// # Panics
    /// When there is none in time.
    #[must_use]
    pub fn coordinator(&self, kind: CoordinatorKind, id: &str) -> SocketAddr {
        let found = self.with_found(|any| find_coordinator(any, kind, id), Some);
        found.unwrap_or_else(|| panic!("{id} has no coordinator"))
    }

    /// Sends a request to a coordinator.
    ///
    /// # Errors
    /// The error, if repetitions cannot help.
    pub fn ask_coordinator<R: Request>(
        &self,
        kind: CoordinatorKind,
        id: &str,
        request: &R,
    ) -> Result<R::Response, Refused> {
        self.ask(|any| find_coordinator(any, kind, id), request)
    }

    /// Sends a request to the leader of a partition.
    ///
    /// # Errors
    /// The error, if repetitions cannot help.
    pub fn ask_leader<R: Request>(
        &self,
        topic: &str,
        partition: PartitionId,
        request: &R,
    ) -> Result<R::Response, Refused> {
        self.ask(|any| find_leader(any, topic, partition), request)
    }

    /// The state of a transactional id.
    ///
    /// # Panics
    /// When the coordinator refuses to tell.
    #[must_use]
    pub fn describe(&self, transactional_id: &str) -> TransactionDescription {
        let transactional_ids = vec![transactional_id.to_owned()];
        let request = DescribeTransactionsRequest { transactional_ids };
        let response =
            self.ask_coordinator(CoordinatorKind::Transaction, transactional_id, &request);
        let mut response = response.expect("the coordinator answers");
        response.transactions.remove(0)
    }

    /// All records and markers of a partition.
    ///
    /// # Panics
    /// When the partition cannot be read.
    #[must_use]
    pub fn read(&self, topic: &str, topic_id: TopicId, partition: PartitionId) -> Vec<Entry> {
        let fetch = |leader| {
            let mut leader = RawClient::try_hello(leader).ok()?;
            leader.fetch(topic_id, partition, Offset::ZERO).ok()
        };
        let fetched = self.with_found(|any| find_leader(any, topic, partition), fetch);
        let (bytes, _) = fetched.unwrap_or_else(|| panic!("{topic} cannot be read"));
        entries(&bytes)
    }
}

fn find_coordinator(
    any: &mut RawClient,
    kind: CoordinatorKind,
    id: &str,
) -> io::Result<Option<SocketAddr>> {
    let ids = vec![id.to_owned()];
    let response = any.try_call(&FindCoordinatorRequest { kind, ids })?;
    let mut found = response.into_iter().flat_map(|found| found.coordinators);
    let broker = found.next().and_then(|found| found.broker);
    Ok(broker.and_then(|broker| format!("{}:{}", broker.host, broker.port).parse().ok()))
}

fn find_leader(
    any: &mut RawClient,
    topic: &str,
    partition: PartitionId,
) -> io::Result<Option<SocketAddr>> {
    let topics = Some(vec![topic.to_owned()]);
    let Ok(metadata) = any.try_call(&MetadataRequest { topics })? else {
        return Ok(None);
    };
    let partitions = metadata.topics.first().map(|topic| &topic.partitions);
    let partition = partitions.and_then(|all| all.get(partition.get() as usize));
    let leader = partition.and_then(|partition| partition.leader);
    let mut brokers = metadata.brokers.iter();
    let broker = brokers.find(|broker| Some(broker.node_id) == leader);
    Ok(broker.and_then(|broker| format!("{}:{}", broker.host, broker.port).parse().ok()))
}

fn entries(bytes: &Bytes) -> Vec<Entry> {
    let mut entries = Vec::new();
    for batch in Batches::new(bytes) {
        let (header, batch) = batch.expect("whole batches");
        if header.is_control {
            if let Ok(Control::Marker(marker)) = Control::parse(batch) {
                entries.push(Entry::End(marker.result));
            }
            continue;
        }
        for record in highwater_protocol::record::records_ref(batch).expect("plain batches") {
            let value = record.expect("records decode").value.unwrap_or_default();
            entries.push(Entry::Value(String::from_utf8_lossy(value).into_owned()));
        }
    }
    entries
}

/// A transactional producer.
#[derive(Debug)]
pub struct RawProducer {
    brokers: Brokers,
    transactional_id: String,
    /// The identity of the present transaction.
    pub identity: ProducerIdentity,
    sequences: HashMap<(TopicId, PartitionId), u32>,
}

impl RawProducer {
    /// Starts a producer, and ends the transaction of the last one with this transactional id.
    ///
    /// # Errors
    /// The error of the coordinator.
    pub fn start(
        brokers: &Brokers,
        transactional_id: &str,
        timeout_ms: u32,
    ) -> Result<Self, Refused> {
        let request = InitTransactionsRequest {
            transactional_id: transactional_id.to_owned(),
            timeout_ms,
            present: None,
        };
        let kind = CoordinatorKind::Transaction;
        let response = brokers.ask_coordinator(kind, transactional_id, &request)?;
        Ok(Self {
            brokers: brokers.clone(),
            transactional_id: transactional_id.to_owned(),
            identity: response.identity,
            sequences: HashMap::new(),
        })
    }

    /// A request with the next record for a partition.
    pub fn next(
        &mut self,
        topic_id: TopicId,
        partition: PartitionId,
        value: &str,
    ) -> ProduceRequest {
        let sequence = self.sequences.entry((topic_id, partition)).or_default();
        let mut batch = batch_of([value.as_bytes()]).to_vec();
        let epoch = self.identity.producer_epoch.get();
        let stamp = stamp_of(self.identity.producer_id, epoch, *sequence);
        *sequence += 1;
        set_producer(&mut batch, Some(stamp));
        set_transactional(&mut batch);
        let mut request = produce_request(topic_id, partition, Acks::All, batch.into());
        request.transactional_id = Some(self.transactional_id.clone());
        request
    }

    /// Sends a record until it is in the partition, or refused for good.
    ///
    /// # Errors
    /// The error of the partition.
    ///
    /// # Panics
    /// When there is no response in time.
    pub fn send(
        &mut self,
        topic: &str,
        topic_id: TopicId,
        partition: u32,
        value: &str,
    ) -> Result<(), ErrorCode> {
        let partition = PartitionId::new(partition);
        let request = self.next(topic_id, partition, value);
        let code = retry("a final result", || {
            match self.brokers.ask_leader(topic, partition, &request) {
                Err(refused) => Ok(refused.code),
                Ok(response) => match response.topics[0].partitions[0].error {
                    code if code != ErrorCode::None && code.is_retriable() => Err(code),
                    code => Ok(code),
                },
            }
        });
        if code == ErrorCode::None {
            return Ok(());
        }
        // Nothing was appended, so the next record is the first one again.
        self.sequences.remove(&(topic_id, partition));
        Err(code)
    }

    /// Ends the transaction. The next one begins with another identity.
    ///
    /// # Errors
    /// The error of the coordinator.
    pub fn end(&mut self, result: TransactionResult) -> Result<(), ErrorCode> {
        let request = EndTransactionRequest {
            transactional_id: self.transactional_id.clone(),
            identity: self.identity.clone(),
            result,
        };
        let (kind, id) = (CoordinatorKind::Transaction, &self.transactional_id);
        let response = self.brokers.ask_coordinator(kind, id, &request);
        self.identity = response.map_err(|refused| refused.code)?.identity;
        self.sequences.clear();
        Ok(())
    }
}

/// The identity this many epochs later.
#[must_use]
pub fn after(identity: &ProducerIdentity, epochs: u16) -> ProducerIdentity {
    ProducerIdentity {
        producer_id: identity.producer_id,
        producer_epoch: ProducerEpoch::new(identity.producer_epoch.get() + epochs),
    }
}
