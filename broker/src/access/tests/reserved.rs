//! The reserved byte at the end of six requests, with which release 0.3.0 asks for another operation.

use highwater_protocol::api::AskedBy;

use super::native::vector;
use super::*;

async fn assert_refused_only_if_set<R: Request>(world: &World) {
    let link = (R::API.asked_by() == AskedBy::Brokers).then_some(NodeId::new(1));
    for byte in [0, 1] {
        let mut request = frame(&vector::<R>()).to_vec();
        assert_eq!(request.pop(), Some(0));
        request.push(byte);
        let mut peer = peer(link.map_or_else(|| user("no-rule"), node), link);
        let response = dispatch(world.shared(), &mut peer, request.into(), Instant::now());
        let outcome = decoded::<R>(awaited(response).await);
        let is_refused = outcome.as_ref().is_err_and(|(code, message)| {
            *code == ErrorCode::MalformedRequest && message.contains("reserved byte")
        });
        assert_eq!(is_refused, byte == 1, "{}: {outcome:?}", R::API);
    }
}

#[tokio::test]
async fn a_request_whose_reserved_byte_is_set_is_refused() {
    let world = World::start(SecurityMode::On, |_| {}).await;
    assert_refused_only_if_set::<m::DescribeSettingsRequest>(&world).await;
    assert_refused_only_if_set::<m::LeaseRequest>(&world).await;
    assert_refused_only_if_set::<m::CheckTierRequest>(&world).await;
    assert_refused_only_if_set::<m::RecoverTierRequest>(&world).await;
    assert_refused_only_if_set::<m::StoreQueueRequest>(&world).await;
    assert_refused_only_if_set::<m::WitnessRequest>(&world).await;
    world.broker.shutdown().await.unwrap();
}
