//! The batches of a restored log: committed records at their original offsets, without producers and transactions.
//!
//! Producer ids and leader epochs have a meaning only in the cluster that assigned them. A restored log therefore has the
//! shape of a compacted one that was written without idempotence: plain batches, thinned batches and fillers.

use crate::compression::Compression;
use crate::ids::Offset;
use crate::record::records_ref;
use crate::record_batch::{BatchError, BatchHeader, verify_batch};

/// The highest log end of a restored partition. A segment spans at most 2^32 offsets, and 122 bytes of fillers cover as many;
/// so this bounds the segments that fillers can create to 4,096.
pub const RESTORED_END_MAX: Offset = Offset::new(1 << 44);

/// Verifies the batch at the start of `bytes` for a restored log. Unlike a producer's batch, it may lack records and may have
/// the time of its first append. Its records are checked unless they are compressed.
///
/// # Errors
/// [`BatchError`] names the first thing that is wrong.
pub fn verify_restored_batch(bytes: &[u8], bytes_max: u32) -> Result<BatchHeader, BatchError> {
    let header = verify_batch(bytes)?;
    if header.batch_bytes > bytes_max {
        return Err(BatchError::TooLarge {
            batch_bytes: header.batch_bytes,
            bytes_max,
        });
    }
    if header.producer.is_some() || header.is_transactional || header.is_control {
        return Err(BatchError::NotForProducers {
            what: "producer ids, transactions or control batches into a restored topic",
        });
    }
    if header.next_offset() > RESTORED_END_MAX {
        return Err(BatchError::OffsetOverflow {
            base_offset: header.base_offset,
            last_offset_delta: header.last_offset_delta,
        });
    }
    if header.compression == Compression::None {
        records_ref(&bytes[..header.batch_bytes as usize])
            .and_then(|mut records| records.try_for_each(|record| record.map(drop)))
            .map_err(|error| BatchError::Records {
                reason: error.to_string(),
            })?;
    }
    Ok(header)
}
