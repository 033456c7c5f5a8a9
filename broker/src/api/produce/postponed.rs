//! Requests whose batches wait for the check of their schemas.
//!
//! The connection begins no other request until these batches are appended or refused. So they keep their order with every
//! kind of producer, and a connection has at most one check under way. The wait for the acknowledgement overlaps as usual.

use std::sync::Arc;

use highwater_protocol::messages::{ProducePartition, ProduceRequest};
use highwater_replica::partition::Partition;
use tokio::sync::oneshot;

use super::validation::Validation;
use super::{
    Checked, PARTITION_BYTES, Place, Producing, Rejection, check_disk, check_lease, stored,
};
use crate::api::{Answer, Peer};
use crate::mutant::internal::{Mutant, mutate};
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
) -> Answer {
    // One batch keeps the whole frame in memory.
    let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    let held = partitions
        .map(|asked| asked.records.len() + PARTITION_BYTES)
        .sum();
    let (give_back, lent_turns) = oneshot::channel();
    mutate!(peer.lent_turns = Some(lent_turns), ValidatedBatchOvertaken => ());
    let mut peer = Peer {
        producer_turns: std::mem::take(&mut peer.producer_turns),
        ..peer.for_one_request()
    };
    let mut validation = Validation::of(request);
    let shared = Arc::clone(shared);
    let work = async move {
        for batches in waiting {
            match batches.admit(&shared, &mut validation).await {
                Ok(partition) => {
                    let now = shared.clock.stamp();
                    let records = stored(batches.checked.timestamps, &batches.asked.records, now);
                    producing.append(&shared, batches.place, partition, &records, now);
                }
                Err(refused) => producing.outcomes.refuse(&shared, batches.place, refused),
            }
        }
        let answer = producing.answer(&shared, &mut peer);
        if peer.has_unappended && peer.kafka_listener.is_some() {
            // The response records the gaps, which the next request must see.
            let response = answer.into_response().await;
            let _ = give_back.send(peer.producer_turns);
            return response;
        }
        let _ = give_back.send(peer.producer_turns);
        answer.into_response().await
    };
    Answer::Later(Box::pin(work), held)
}

impl Postponed {
    /// The partition, if the batches may be appended to it.
    async fn admit(
        &self,
        shared: &Arc<Shared>,
        validation: &mut Validation,
    ) -> Result<Arc<Partition>, Rejection> {
        let Checked {
            partition,
            unproven,
            ..
        } = &self.checked;
        let records = &self.asked.records;
        let verdict = match unproven {
            Some(demand) => validation.check(shared, partition, *demand, records).await,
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
