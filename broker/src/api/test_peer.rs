//! A peer that asks a broker of the same process, without a connection.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use highwater_protocol::api::AskedBy;
use highwater_protocol::ids::NodeId;

use super::*;
use crate::access::tests::{decoded, frame, peer};
use crate::auth::caller::Caller;
use crate::service::eventual::Barrier;

/// The other node of the tests.
pub(crate) const FOLLOWER: NodeId = NodeId::new(77);

/// What a client is answered or, where only brokers ask, a follower.
pub(crate) async fn call<R: Request>(shared: &Arc<Shared>, request: &R) -> R::Response {
    let node = match R::API.asked_by() {
        AskedBy::Clients => None,
        AskedBy::Brokers | AskedBy::Both => Some(FOLLOWER),
    };
    call_as(node, shared, request).await.unwrap()
}

/// What a peer is answered that said Hello as this node, or as a client.
pub(crate) async fn call_as<R: Request>(
    node_id: Option<NodeId>,
    shared: &Arc<Shared>,
    request: &R,
) -> Result<R::Response, ErrorCode> {
    let mut peer = peer(Caller::default(), node_id);
    peer.remote = None;
    let reply = dispatch(shared, &mut peer, frame(request), Instant::now()).await;
    assert!(!reply.closes);
    let response = Bytes::from(reply.into_slices().concat()).slice(4..);
    decoded::<R>(response).map_err(|(code, _)| code)
}

/// What the next request of the connection would have to wait for.
pub(crate) fn take_barrier(response: &mut Eventual<Response>) -> Option<Barrier> {
    match response {
        Eventual::Pending(pending) => pending.barrier.take(),
        Eventual::Ready(_) => None,
    }
}
