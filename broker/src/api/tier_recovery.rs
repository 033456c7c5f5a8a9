//! RecoverTier: `highwater tier recover` reads the store through a broker, which has the credentials.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_protocol::codec::Reserved;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::TopicId;
use highwater_protocol::messages::{
    ListedObject, RECOVERY_READ_BYTES_MAX, RecoverTierRequest, RecoverTierResponse, RecoveryStep,
};
use highwater_replica::api_error::ApiError;
use highwater_tier::{Host, StoreError};

use super::Response;
use super::{Call, Handle};
use crate::resources::spawn;
use crate::service::eventual::Eventual;
use crate::shared::Shared;
use crate::shared::tier::store::NO_STORE;

impl Handle for RecoverTierRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let shared = Arc::clone(call.shared);
        call.later(async move {
            let runtime = shared.replicas.tier.runtime()?;
            let answered = spawn::returning(&runtime, take_step(shared, self)).await;
            answered.map_err(|error| ApiError::new(ErrorCode::Busy, error.to_string()))?
        })
    }
}

/// The bucket may have other data, which is none of the cluster's business.
fn is_of_tier(name: &str) -> bool {
    let is_known =
        |top: &str| matches!(top, "owners" | "catalog") || top.parse::<TopicId>().is_ok();
    name.split_once('/').is_some_and(|(top, _)| is_known(top))
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"/-._".contains(&byte))
        && !name.contains("..")
}

fn unavailable(error: impl std::fmt::Display) -> ApiError {
    ApiError::new(ErrorCode::TierUnavailable, error.to_string())
}

async fn take_step(
    shared: Arc<Shared>,
    request: RecoverTierRequest,
) -> Result<RecoverTierResponse, ApiError> {
    let (tier, name) = (&shared.replicas.tier, &request.name);
    let host = tier
        .host()
        .ok_or_else(|| ApiError::new(ErrorCode::PreconditionFailed, NO_STORE))?;
    // A request outlives its connection, so none may queue up.
    let _turn = tier
        .checks
        .try_acquire()
        .map_err(|_| ApiError::new(ErrorCode::Busy, "too many requests wait for the store"))?;
    let (mut listed, mut bytes) = (BTreeMap::new(), None);
    match request.step {
        RecoveryStep::List if is_of_tier(name) => {
            listed.extend(host.list(name).await.map_err(unavailable)?);
        }
        RecoveryStep::Read
            if is_of_tier(name) && (1..=RECOVERY_READ_BYTES_MAX).contains(&request.length) =>
        {
            let end = request.position.saturating_add(request.length.into());
            bytes = match host.get(name, request.position..end).await {
                Err(StoreError::NotFound) => None,
                read => Some(read.map_err(unavailable)?),
            };
        }
        RecoveryStep::List | RecoveryStep::Read => {
            let message = "only objects of tiered storage can be read, up to 4 MiB at once";
            return Err(ApiError::new(ErrorCode::InvalidRequest, message));
        }
        RecoveryStep::ListTopics => {
            for (name, size) in host.list("").await.map_err(unavailable)? {
                if let Some(topic) = name
                    .split('/')
                    .next()
                    .filter(|top| top.parse::<TopicId>().is_ok())
                {
                    let sum: &mut u64 = listed.entry(topic.to_owned()).or_default();
                    *sum = sum.saturating_add(size);
                }
            }
        }
        RecoveryStep::TakeOver => {
            tier.owner.take_over(host).await.map_err(unavailable)?;
        }
    }
    let objects = listed
        .into_iter()
        .map(|(name, bytes)| ListedObject { name, bytes })
        .collect();
    Ok(RecoverTierResponse {
        objects,
        bytes,
        reserved: Reserved,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tiered_storage_recovery_cannot_read_unrelated_paths_in_the_object_store() {
        let topic = TopicId::from_bytes([7; 16]);
        assert!(is_of_tier("catalog/") && is_of_tier(&format!("{topic}/0/1-2.head")));
        for name in [
            "",
            "/",
            "owners",
            "backups/monday",
            "catalog/../backups",
            "catalog/%2e%2e/backups",
        ] {
            assert!(!is_of_tier(name), "{name}");
        }
    }
}
