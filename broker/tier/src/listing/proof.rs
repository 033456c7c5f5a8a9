//! What proves that an object is missing or too short. One response does not: a server whose disks are coming back denies
//! objects that it has, and a gateway can cut a response off. A listing that begins after that response must agree.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use crate::error::TierError;
use crate::host::{Host, StoreError};
use crate::mutant::{Mutant, mutate};

/// After this many reads that a listing contradicts, the store counts as failing.
const READS_MAX: usize = 3;

/// Reads a part of an object. It is missing, or shorter than the range, only with proof. The bytes are not verified.
pub(crate) async fn get(
    host: &impl Host,
    name: &str,
    range: Range<u64>,
) -> Result<Bytes, TierError> {
    if range.is_empty() {
        return Ok(Bytes::new());
    }
    for _ in 0..READS_MAX {
        match host.get(name, range.clone()).await {
            Ok(bytes) => {
                let is_whole = bytes.len() as u64 >= range.end - range.start;
                if is_whole || !is_listed(host, name, range.end).await? {
                    return Ok(bytes);
                }
            }
            Err(StoreError::NotFound) => {
                if !is_listed(host, name, 0).await? {
                    let name = name.to_owned();
                    return Err(TierError::Missing { name });
                }
            }
            Err(error) => return Err(error.into()),
        }
    }
    Err(contradiction(name))
}

/// Whether a new listing has the object, with at least this size.
async fn is_listed(host: &impl Host, name: &str, bytes: u64) -> Result<bool, StoreError> {
    mutate!(OneResponseProvesLoss => return Ok(false));
    let folder = name.trim_end_matches(|letter: char| letter != '/');
    let listed = host.list(folder).await?;
    Ok(listed
        .iter()
        .any(|(other, size)| other == name && *size >= bytes))
}

pub(super) fn contradiction(name: &str) -> TierError {
    TierError::Store(format!(
        "the store lists {name}, but does not return it: check the store. The object counts as lost only once it is no \
         longer listed"
    ))
}

/// The objects that either of two listings has. Nothing can ask for an object whose name is unknown, so a second listing
/// is the only defence against one that omits it.
pub(crate) async fn list_twice(
    host: &impl Host,
    prefix: &str,
) -> Result<Vec<(String, u64)>, StoreError> {
    let mut sizes = BTreeMap::from_iter(host.list(prefix).await?);
    for (name, size) in host.list(prefix).await? {
        let known = sizes.entry(name).or_default();
        *known = size.max(*known);
    }
    Ok(sizes.into_iter().collect())
}
