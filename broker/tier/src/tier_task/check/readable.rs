//! Finds objects that the store lists but does not hand out. Only a read shows that: a listing knows nothing of a disabled
//! key or of a policy, and has the same storage class for an archived object and for one that was restored.

use futures_util::future::join_all;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::TierObject;
use highwater_replica::key::Key;

use crate::error::TierError;
use crate::host::Host;
use crate::listing::proof::get;
use crate::names;

/// One request of a check tries up to this many objects.
pub(super) const OBJECTS_MAX: usize = 1024;
const READS_AT_ONCE: usize = 16;

/// Reads one byte of each object, and fails if the store refuses that. Clients do not retry after this error.
pub(super) async fn require(
    host: &impl Host,
    key: Key,
    objects: &[TierObject],
) -> Result<(), TierError> {
    for some in objects.chunks(READS_AT_ONCE) {
        let mut reads = Vec::new();
        for object in some {
            reads.push(require_one(host, names::name(key, *object)));
        }
        for outcome in join_all(reads).await {
            outcome?;
        }
    }
    Ok(())
}

async fn require_one(host: &impl Host, name: String) -> Result<(), TierError> {
    // A single failure may be that of the network.
    if host.get(&name, 0..1).await.is_ok() {
        return Ok(());
    }
    let Err(TierError::Store(why)) = get(host, &name, 0..1).await else {
        return Ok(());
    };
    let message = format!(
        "{name} cannot be read, so consumers wait at its records once they are evicted: {why}. Restore archived objects, or \
         give the brokers access to them and to their encryption key, and check again"
    );
    Err(TierError::refused(ErrorCode::PreconditionFailed, &message))
}
