//! Requests whose batches wait for another thread, which decompresses them, checks their schemas, or appends them to many
//! partitions.
//!
//! The connection begins no other request until these batches are appended or refused. So they keep their order with every
//! kind of producer, and a connection has at most one check under way. The wait for the acknowledgement overlaps as usual.

use std::sync::Arc;

use futures_util::future::join;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{ProducePartition, ProduceRequest};
use highwater_protocol::record_batch::BatchHeader;
use highwater_replica::partition::Partition;
use highwater_replica::refusal::Refusal;
use tokio::sync::oneshot;

use super::inspection::{Inspected, inspect};
use super::validation::Validation;
use super::{
    Checked, PARTITION_BYTES, Place, Producing, Rejection, check_disk, check_lease, produce, stored,
};
use crate::api::decompression::Decompression;
use crate::api::surveys::{Lane, go_on_aside};
use crate::api::{Answer, Peer, ProducerTurns, Reply, Response};
use crate::resources::spawn;
use crate::service::refusal;
use crate::shared::Shared;

/// The batches for one partition.
pub(super) struct Postponed {
    pub(super) place: Place,
    pub(super) checked: Checked,
    pub(super) asked: ProducePartition,
}

/// Checks and appends the batches that wait, and then answers the whole request.
pub(super) fn answer(
    shared: &Arc<Shared>,
    peer: &mut Peer,
    request: &ProduceRequest,
    mut producing: Producing,
    waiting: Vec<Postponed>,
    mut decompression: Decompression,
) -> Answer {
    let held = bytes_of(request);
    let (give_back, producer_turns) = peer.lend_turns();
    let mut peer = Peer {
        producer_turns,
        ..peer.for_one_request()
    };
    let mut validation = Validation::of(request, shared);
    let shared = Arc::clone(shared);
    let work = async move {
        for mut batches in waiting {
            let admitted = batches.admit(&shared, &mut decompression, &mut validation);
            match admitted.await {
                Ok(partition) => {
                    let now = shared.clock.stamp();
                    let timestamps = batches.checked.rules.timestamps;
                    let records = stored(timestamps, &batches.asked.records, now);
                    producing.append(&shared, batches.place, partition, &records, now);
                }
                Err(refused) => producing.outcomes.refuse(&shared, batches.place, refused),
            }
        }
        let answer = producing.answer(&shared, &mut peer);
        respond(answer, peer, give_back).await
    };
    Answer::Later(Box::pin(work), held)
}

/// Checks, appends and acknowledges a whole request beside the network thread.
#[cold]
pub(super) fn answer_aside(
    shared: &Arc<Shared>,
    peer: &mut Peer,
    request: ProduceRequest,
    reply: Reply<ProduceRequest>,
) -> Answer {
    let held = bytes_of(&request);
    let (give_back, producer_turns) = peer.lend_turns();
    let mut peer = Peer {
        producer_turns,
        append_times: peer.append_times.take(),
        ..peer.for_aside()
    };
    let own = Arc::clone(shared);
    let work = async move {
        let answer = {
            let _gathering = own.engine.gather();
            produce(&own, &mut peer, &request, reply)
        };
        drop(request);
        let Some(lent_again) = peer.lent_turns.take() else {
            return respond(answer, peer, give_back).await;
        };
        // Some batches wait for a check.
        let pass_back = async move {
            let _ = give_back.send(lent_again.await.unwrap_or_default());
        };
        join(answer.into_response(), pass_back).await.0
    };
    go_on_aside(shared, Lane::Producers, Answer::Later(Box::pin(work), held))
}

/// The memory of a request that waits. One batch keeps the whole frame.
fn bytes_of(request: &ProduceRequest) -> usize {
    let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    partitions
        .map(|asked| asked.records.len() + PARTITION_BYTES)
        .sum()
}

/// Waits for the response, and lets the connection go on as early as the order allows.
async fn respond(
    answer: Answer,
    peer: Peer,
    give_back: oneshot::Sender<ProducerTurns>,
) -> Response {
    if peer.has_unappended && peer.kafka_listener.is_some() {
        // The response records the gaps, which the next request must see.
        let response = answer.into_response().await;
        let _ = give_back.send(peer.producer_turns);
        return response;
    }
    let _ = give_back.send(peer.producer_turns);
    answer.into_response().await
}

/// Runs work on a thread that may block. Few run at once, which bounds their memory.
pub(super) async fn on_own_thread<T: Send + 'static>(
    shared: &Shared,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Refusal> {
    let threads = Arc::clone(&shared.coordinators.demanded_schemas.threads);
    let turn = threads.acquire_owned().await;
    let done = spawn::blocking(move || {
        let _turn = turn;
        work()
    });
    let stopping = |_| refusal(ErrorCode::Busy, "the broker is stopping");
    done.await.map_err(stopping)
}

impl Postponed {
    /// Inspects batches that were too much work for the network thread.
    async fn inspect_elsewhere(
        &self,
        shared: &Arc<Shared>,
        decompression: &mut Decompression,
    ) -> Result<Inspected, Rejection> {
        let partition = Arc::clone(&self.checked.partition);
        let (rules, records) = (self.checked.rules, self.asked.records.clone());
        let quick_check = rules.quick_check(shared, &partition);
        // Producers limit a request by its compressed size, and with `acks=0` they never repeat it. Each partition waits for
        // a turn of its own, so it takes no more from other connections than a request of its own would.
        let mut lent = if rules.is_strict {
            decompression.clone()
        } else {
            Decompression::of_bytes(records.len(), &shared.limits.memory)
        };
        let done = on_own_thread(shared, move || {
            lent.begin_partition();
            let open = |header: &BatchHeader, batch| {
                let opened = lent.open(header, batch, rules.decompression_base);
                opened.map_err(|rejection| rejection.in_topic(&partition))
            };
            let inspected = inspect(&partition, &rules, &records, quick_check, open);
            (inspected, lent)
        });
        let (inspected, lent) = done.await?;
        if rules.is_strict {
            *decompression = lent;
        }
        inspected
    }

    /// The partition, if the batches may be appended to it. It corrects their headers.
    async fn admit(
        &mut self,
        shared: &Arc<Shared>,
        decompression: &mut Decompression,
        validation: &mut Validation,
    ) -> Result<Arc<Partition>, Rejection> {
        let inspected = match self.checked.inspected.take() {
            Some(inspected) => inspected,
            None => self.inspect_elsewhere(shared, decompression).await?,
        };
        if let Some(corrected) = inspected.corrected {
            self.asked.records = corrected;
        }
        let (partition, records) = (&self.checked.partition, &self.asked.records);
        let verdict = match inspected.unproven {
            Some(demand) => validation.check(shared, partition, demand, records).await,
            None => Ok(()),
        };
        // The leadership may have ended during the wait.
        let partition = shared.leader(partition.key(), self.asked.leader_epoch)?;
        check_lease(shared)?;
        check_disk(shared)?;
        match verdict {
            // The producer of a batch that is in the log must not hear that it was refused, whatever has changed since.
            Err(refused) if !partition.log().has_appended(records) => {
                let counter = &shared.metrics.validation().refused_records;
                counter.inc_by(refused.records.len() as u64);
                Err(refused)
            }
            _ => Ok(partition),
        }
    }
}
