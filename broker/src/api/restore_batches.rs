//! RestoreBatches: appends batches at given offsets to a topic that was created for a restore or as a mirror.
//!
//! The append is a leader's ordinary append in its own epoch, with one condition: the batches must begin at the log end. So
//! replication needs nothing new, and a repeated request appends nothing. `docs/operating/BACKUP.md` has the rules.

use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::{RestoreBatchesRequest, RestoreBatchesResponse, StoredBatch};
use highwater_protocol::record_batch::verify_batch;
use highwater_protocol::restored_batch::verify_restored_batch;
use highwater_replica::api_error::ApiError;
use highwater_replica::fetch::{TierRead, TierReads};
use highwater_replica::key::Key;
use highwater_replica::partition::Partition;
use highwater_replica::storage_error::read_error;
use highwater_storage::log::cold_read;
use highwater_tier::Miss;
use tokio::time::Instant;

use super::Response;
use super::{Call, Handle};
use crate::service::acknowledgement::{AckError, Wait, acknowledged};
use crate::service::eventual::Eventual;
use crate::service::produce::preconditions::{
    append_error, check_disk, check_lease, check_storage,
};
use crate::shared::Shared;

/// Bytes of the log that one request reads back.
const READ_BACK_BYTES: usize = 1 << 20;

/// Memory that a waiting request holds.
const WAIT_BYTES: usize = 512;

impl Handle for RestoreBatchesRequest {
    fn handle(self, mut call: Call<'_, Self>) -> Eventual<Response> {
        let (wait, end) = match append(call.shared, &self) {
            Ok(appended) => appended,
            Err(rejection) => return call.refuse(rejection),
        };
        let (shared, own) = (Arc::clone(call.shared), Arc::clone(&call.peer.disk_lock));
        let deadline = Instant::now() + Duration::from_millis(self.timeout_ms.into());
        let key = (self.topic_id, self.partition);
        let read = self
            .read_back
            .map(|from| (key, from, end, call.peer.connection));
        // The batches are in the log, and are not kept while the request waits.
        call.held = WAIT_BYTES;
        call.later(async move {
            if let Some(((), error)) = acknowledged(&shared.cluster, vec![wait], deadline)
                .await
                .pop()
            {
                return Err(error.into());
            }
            let mut stored = shared
                .replicas
                .disk_slices
                .run_all(&shared, &own, read.into_iter(), read_back)
                .await?;
            let stored = stored.pop().transpose()?.unwrap_or_default();
            if !shared.cluster.lease.is_valid() {
                return Err(AckError::LeaseExpired.into());
            }
            Ok(RestoreBatchesResponse { end, stored })
        })
    }
}

/// Returns the log end, and the condition under which it is committed.
fn append(
    shared: &Shared,
    request: &RestoreBatchesRequest,
) -> Result<(Wait<()>, Offset), ApiError> {
    let partition = shared
        .replicas
        .leader((request.topic_id, request.partition), None)?;
    check_restoring(&partition, request.restore_id)?;
    check_lease(&shared.cluster)?;
    // `max.message.bytes` may have been higher when the batches were written.
    let first = verify(&request.records, shared.config.network.batch_bytes_max())?;
    if first.is_some() {
        check_disk(&shared.config, &shared.replicas)?;
        check_storage(&shared.cluster, &partition)?;
    }
    let (appended, end) = partition
        .append_at(first, &request.records, shared.clock.stamp())
        .map_err(|error| append_error(&partition, &error))?;
    if !appended.is_duplicate {
        shared.metrics.produced(request.records.len());
    }
    let wait = Wait {
        partition,
        epoch: appended.epoch,
        when: appended.ack,
        place: (),
    };
    Ok((wait, end))
}

fn check_restoring(partition: &Partition, restore_id: u64) -> Result<(), ApiError> {
    let config = partition.config();
    let problem = match config.restore_id.or(config.mirror_id) {
        Some(id) if id == restore_id => return Ok(()),
        Some(_) => "belongs to another restore or mirror",
        None => "is not being restored or mirrored",
    };
    let message = format!("topic {} {problem}", partition.topic());
    Err(ApiError::new(ErrorCode::PreconditionFailed, message))
}

/// Verifies all batches, and returns the first offset if there is one.
fn verify(mut records: &[u8], bytes_max: u32) -> Result<Option<Offset>, ApiError> {
    let (mut first, mut next) = (None, None);
    while !records.is_empty() {
        let header = verify_restored_batch(records, bytes_max).map_err(|error| ApiError {
            code: error.code(),
            message: error.to_string(),
        })?;
        if let Some(next) = next.filter(|next| *next != header.base_offset) {
            let message = format!("a batch begins at {}, not at {next}", header.base_offset);
            return Err(ApiError::new(ErrorCode::InvalidBatch, message));
        }
        first = first.or(Some(header.base_offset));
        next = Some(header.next_offset());
        records = &records[header.batch_bytes as usize..];
    }
    Ok(first)
}

fn read_back(
    shared: &Shared,
    (key, from, end, reader): &(Key, Offset, Offset, u64),
) -> Result<Vec<StoredBatch>, ApiError> {
    let partition = shared.replicas.leader(*key, None)?;
    let log = partition.log();
    let local = log
        .read(*from, *end, READ_BACK_BYTES)
        .and_then(|slice| cold_read::bring_in(log, &slice).map(|()| slice.records));
    let records = match local {
        Err(_) if (partition.log_start()..log.log_start()).contains(from) => {
            // The client asks again after a miss.
            match shared
                .replicas
                .tier
                .read(&partition, *from, READ_BACK_BYTES, *reader)
            {
                TierRead::Records { records, .. } => records,
                TierRead::Loading => return Err(Miss::Loading.into()),
                TierRead::Unavailable(message) => return Err(Miss::Unavailable(message).into()),
            }
        }
        local => local.map_err(|error| read_error(&partition, &error))?,
    };
    let (mut rest, mut stored) = (&records[..], Vec::new());
    while !rest.is_empty() {
        let header = verify_batch(rest).map_err(|error| ApiError {
            code: ErrorCode::CorruptBatch,
            message: format!("the log of topic {} is damaged: {error}", partition.topic()),
        })?;
        stored.push(StoredBatch {
            end: header.next_offset(),
            crc: header.crc,
        });
        rest = &rest[header.batch_bytes as usize..];
    }
    Ok(stored)
}

#[cfg(test)]
#[path = "restore_batches_tests.rs"]
mod tests;
