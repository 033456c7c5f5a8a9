//! Transactions in the fake cluster: the coordinator has the real rules, and all markers are written at once.

use bytes::Bytes;
use highwater_client::{ErrorCode, LeaderEpoch, PartitionId, TopicId};
use highwater_conformance::log::Log;
use highwater_coordinator::groups::{GroupRequest, TransactionEnd};
use highwater_coordinator::transactions::{
    Identity, Markers, MarkersWritten, ProducerRequest, Reply as Outcome, Request, TopicPartition,
};
use highwater_protocol::api::Api;
use highwater_protocol::codec::Decoder;
use highwater_protocol::control_batch::Marker;
use highwater_protocol::messages as m;
use highwater_protocol::record_batch::BatchHeader;
use highwater_protocol::transaction_record::TransactionVersion;

use super::answers::{Reply, body};
use super::server::Shared;
use super::world::World;

/// The partition with the offsets of all groups.
pub(super) const OFFSETS: TopicPartition = (TopicId::from_bytes([0xff; 16]), PartitionId::new(0));

/// Handles a request to the coordinator. `is_answered`: otherwise the response is lost.
pub(super) fn handle(shared: &Shared, api: Api, frame: Decoder, reply: &Reply, is_answered: bool) {
    let (transactional_id, request) = match api {
        Api::InitTransactions => {
            let requested: m::InitTransactionsRequest = body(frame, reply);
            let request = ProducerRequest::Initialize {
                timeout_ms: requested.timeout_ms,
                present: requested.present.as_ref().map(identity),
            };
            (requested.transactional_id, request)
        }
        Api::EndTransaction => {
            let requested: m::EndTransactionRequest = body(frame, reply);
            let request = ProducerRequest::End {
                identity: identity(&requested.identity),
                version: TransactionVersion::Two,
                result: requested.result,
            };
            (requested.transactional_id, request)
        }
        other => panic!("the fake coordinator does not do {other:?}"),
    };
    let world = &shared.world;
    let mut shard = world.transactions.lock();
    shard.tick(world.now_ms());
    let ticket = shard.ask(of(transactional_id, request), world.now_ms());
    drop(shard);
    write_markers(world);
    let response = world.transactions.lock().respond(ticket);
    if !is_answered {
        return;
    }
    match response.expect("all markers are written, so nothing is held") {
        Outcome::Identity(next) => {
            let identity = m::ProducerIdentity {
                producer_id: next.producer_id,
                producer_epoch: next.epoch,
            };
            if api == Api::InitTransactions {
                reply.send(&m::InitTransactionsResponse { identity });
            } else {
                reply.send(&m::EndTransactionResponse { identity });
            }
        }
        Outcome::Refused(error) => reply.refuse(error.code, &error.message),
        other => panic!("{other:?}"),
    }
}

fn of(transactional_id: String, request: ProducerRequest) -> Request {
    Request::Of {
        transactional_id,
        request,
    }
}

fn identity(message: &m::ProducerIdentity) -> Identity {
    Identity {
        producer_id: message.producer_id,
        epoch: message.producer_epoch,
    }
}

/// Makes a partition part of a transaction, as its leader does before it appends the first batch.
pub(super) fn add(
    world: &World,
    transactional_id: &str,
    identity: Identity,
    partition: TopicPartition,
) -> Result<(), ErrorCode> {
    let request = ProducerRequest::Add {
        identity,
        version: TransactionVersion::Two,
        partitions: vec![partition],
    };
    let request = of(transactional_id.to_owned(), request);
    let mut shard = world.transactions.lock();
    let ticket = shard.ask(request, world.now_ms());
    // The transaction has a deadline from now on.
    shard.tick(world.now_ms());
    match shard.respond(ticket) {
        Some(Outcome::Done) => Ok(()),
        Some(Outcome::Refused(error)) => Err(error.code),
        None => Err(ErrorCode::ConcurrentTransactions),
        other => panic!("{other:?}"),
    }
}

/// Checks whether a batch may be appended.
pub(super) fn verify(
    world: &World,
    transactional_id: Option<&str>,
    partition: TopicPartition,
    log: &Log,
    batch: &Bytes,
) -> Result<(), ErrorCode> {
    let header = BatchHeader::parse(batch).unwrap();
    assert_eq!(header.is_transactional, transactional_id.is_some());
    let (Some(id), Some(stamp)) = (transactional_id, log.begins(batch)) else {
        return Ok(());
    };
    let identity = Identity {
        producer_id: stamp.id,
        epoch: stamp.epoch,
    };
    add(world, id, identity, partition)
}

/// Writes the markers of all transactions whose result is decided.
pub(super) fn write_markers(world: &World) {
    loop {
        let markers = {
            let mut shard = world.transactions.lock();
            // The request of the last time may have been answered meanwhile.
            let ticket = shard.ask(Request::Markers { again: true }, world.now_ms());
            match shard.respond(ticket) {
                Some(Outcome::Markers(markers)) => markers,
                _ => break,
            }
        };
        let written = markers.into_iter().map(|markers| {
            for partition in &markers.partitions {
                write_marker(world, &markers, *partition);
            }
            MarkersWritten {
                transactional_id: markers.transactional_id,
                number: markers.number,
                partitions: markers.partitions,
            }
        });
        let written = Request::MarkersWritten(written.collect());
        world.transactions.lock().ask(written, world.now_ms());
    }
    world.appended.notify_waiters();
}

fn write_marker(world: &World, markers: &Markers, partition: TopicPartition) {
    if partition == OFFSETS {
        let end = TransactionEnd {
            producer_id: markers.identity.producer_id,
            producer_epoch: markers.identity.epoch,
            version: markers.version,
            result: markers.result,
            coordinator_epoch: markers.coordinator_epoch,
            decided: Some(markers.decided),
        };
        let request = GroupRequest::EndTransaction(end);
        world.shard.lock().ask(request, world.now_ms());
        return;
    }
    let marker = Marker {
        producer: markers.identity.producer_id,
        epoch: markers.identity.epoch,
        result: markers.result,
        coordinator_epoch: markers.coordinator_epoch,
    };
    let mut topics = world.topics.lock();
    if let Some(topic) = topics.values_mut().find(|topic| topic.id == partition.0) {
        let partition = &mut topic.partitions[partition.1.get() as usize];
        let epoch = LeaderEpoch::new(partition.epoch);
        partition.log.put_marker(&marker, epoch);
    }
}
