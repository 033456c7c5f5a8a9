//! Batches that wait for another thread, which decompresses them or checks their schemas.
//!
//! The connection begins no other request until these batches are appended or refused. So they keep their order with every
//! kind of producer, and a connection has at most one check under way. The wait for the acknowledgement overlaps as usual.

use std::sync::Arc;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::record_batch::BatchHeader;
use highwater_replica::api_error::ApiError;
use highwater_replica::partition::Partition;

use super::decompression::Decompression;
use super::inspection::{Inspected, inspect};
use super::preconditions::{check_disk, check_lease};
use super::results::Position;
use super::validation::Validation;
use super::{Checked, PartitionBatches, ProduceError, Produced, Producing, Size, stored};
use crate::resources::spawn;
use crate::service::eventual::Eventual;
use crate::shared::Shared;
use crate::shared::coordinators::Coordinators;

/// The batches for one partition.
pub(super) struct Postponed {
    pub(super) position: Position,
    pub(super) checked: Checked,
    pub(super) batches: PartitionBatches,
}

/// Checks and appends the batches that wait, and then finishes the whole request.
pub(super) fn append(
    shared: &Arc<Shared>,
    mut producing: Producing,
    waiting: Vec<Postponed>,
    mut decompression: Decompression,
    size: Size,
) -> Eventual<Produced> {
    let mut validation = Validation::of(size.record_bytes, &shared.resources);
    let shared = Arc::clone(shared);
    let call = async move {
        for mut one in waiting {
            match one
                .admit(&shared, &mut decompression, &mut validation)
                .await
            {
                Ok(partition) => {
                    let now = shared.clock.stamp();
                    let records = stored(one.checked.rules.timestamps, &one.batches.records, now);
                    producing.append(&shared, one.position, partition, &records, now);
                }
                Err(error) => {
                    producing.results.refuse(&shared, one.position, error);
                }
            }
        }
        producing.finish(&shared)
    };
    Eventual::delayed(call, size.held_bytes())
}

/// Runs work on a thread that may block. Few run at once, which bounds their memory.
pub(super) async fn on_own_thread<T: Send + 'static>(
    coordinators: &Coordinators,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    let threads = Arc::clone(&coordinators.demanded_schemas.threads);
    let turn = threads.acquire_owned().await;
    let done = spawn::blocking(move || {
        let _turn = turn;
        work()
    });
    let stopping = |_| ApiError::new(ErrorCode::Busy, "the broker is stopping");
    done.await.map_err(stopping)
}

impl Postponed {
    /// Inspects batches that were too much work for the network thread.
    async fn inspect_elsewhere(
        &self,
        shared: &Arc<Shared>,
        decompression: &mut Decompression,
    ) -> Result<Inspected, ProduceError> {
        let partition = Arc::clone(&self.checked.partition);
        let (rules, records) = (self.checked.rules, self.batches.records.clone());
        let quick_check = rules.quick_check(shared, &partition);
        // Producers limit a request by its compressed size, and with `acks=0` they never repeat it. Each partition waits for
        // a permit of its own, so it takes no more from other connections than a request of its own would.
        let mut lent = if rules.is_strict {
            decompression.clone()
        } else {
            Decompression::of_bytes(records.len(), &shared.resources.limits.memory)
        };
        let done = on_own_thread(&shared.coordinators, move || {
            lent.begin_partition();
            let open = |header: &BatchHeader, batch| {
                let opened = lent.open(header, batch, rules.decompression_base);
                opened.map_err(|error| error.in_topic(&partition))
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
    ) -> Result<Arc<Partition>, ProduceError> {
        let inspected = match self.checked.inspected.take() {
            Some(inspected) => inspected,
            None => self.inspect_elsewhere(shared, decompression).await?,
        };
        if let Some(corrected) = inspected.corrected {
            self.batches.records = corrected;
        }
        let (partition, records) = (&self.checked.partition, &self.batches.records);
        let validated = match inspected.unproven {
            Some(demand) => validation.check(shared, partition, demand, records).await,
            None => Ok(()),
        };
        // The leadership may have ended during the wait.
        let partition = shared
            .replicas
            .leader(partition.key(), self.batches.leader_epoch)?;
        check_lease(&shared.cluster)?;
        check_disk(&shared.config, &shared.replicas)?;
        match validated {
            // The producer of a batch that is in the log must not hear that it was refused, whatever has changed since.
            Err(refused) if !partition.log().has_appended(records) => {
                let counter = &shared.metrics.validation().refused_records;
                counter.inc_by(refused.invalid_records().len() as u64);
                Err(refused)
            }
            _ => Ok(partition),
        }
    }
}
