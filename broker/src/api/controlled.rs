//! Requests that any broker accepts and the active controller answers.

use std::sync::Arc;

use super::Call;
use super::Response;
use crate::access::Guarded;
use crate::controller::client::ControllerRequest;
use crate::service::controller::pass_on_for;
use crate::service::eventual::Eventual;

/// Handles every API that the controller answers.
pub(super) fn respond<R: ControllerRequest + Guarded>(
    request: R,
    call: Call<'_, R>,
) -> Eventual<Response>
where
    R::Response: Send + Sync,
{
    let count = || {
        request.new_partitions(
            &call.shared.cluster.metadata.image(),
            call.shared.replicas.topic_settings().partitions_default(),
        )
    };
    if let Err(error) = call.peer.quota_accounts.charge_partitions(count) {
        return call.refuse(error);
    }
    let (shared, requester) = (Arc::clone(call.shared), call.peer.requester());
    let origin = call.peer.origin();
    call.later(pass_on_for(shared, request, requester, origin))
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::time::Duration;

    use highwater_protocol::messages::DeleteTopicsRequest;
    use tokio::time::timeout;

    use crate::EmbeddedBroker;
    use crate::api::test_peer::call;
    use crate::api::test_requests::create_topic;
    use crate::service::controller::APPLY_TIMEOUT;

    /// A client repeats a deletion on a broker that still lists the topic. That commits nothing, so the image stays behind.
    #[tokio::test]
    async fn a_broker_with_stale_metadata_catches_up_before_responding_to_delete_topics() {
        let broker = EmbeddedBroker::start().await.unwrap();
        let shared = broker.running().shared();
        call(shared, &create_topic("orders", 1, &[])).await;
        let (index, lagging) = shared.cluster.metadata.with_index();
        let delete = DeleteTopicsRequest {
            topics: vec!["orders".to_owned()],
            ids: Vec::new(),
        };
        call(shared, &delete).await;
        shared.cluster.metadata.publish(index, lagging);

        let mut response = pin!(call(shared, &delete));
        let early = timeout(Duration::from_millis(300), &mut response).await;
        if early.is_err() {
            // The next change ends the lag.
            call(shared, &create_topic("invoices", 1, &[])).await;
            timeout(APPLY_TIMEOUT / 2, response).await.unwrap();
        }
        let image = shared.cluster.metadata.image();
        assert!(image.topic("orders").is_none(), "the topic is still listed");
    }
}
