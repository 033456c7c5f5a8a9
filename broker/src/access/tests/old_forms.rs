//! The operations that release 0.3.0 sends in the requests of other APIs.

use highwater_protocol::api::AskedBy;
use highwater_protocol::old_forms::HasOldForm;

use super::native::vector;
use super::*;

/// Sends the old form of the API's test vector. If it is for brokers, Hello has named its sender.
async fn ask_in_old_form<R: HasOldForm>(
    world: &World,
    caller: Caller,
) -> Result<R::Response, ErrorCode> {
    let old = vector::<R>().to_old();
    let link = (R::API.asked_by() == AskedBy::Brokers).then_some(NodeId::new(1));
    let answer = dispatch(
        world.shared(),
        &mut peer(caller, link),
        frame(&old),
        Instant::now(),
    );
    let response = decoded::<R::Old>(awaited(answer).await).map_err(|(code, _)| code)?;
    Ok(R::response_from_old(response).expect("the response has the result"))
}

async fn assert_refused_under_its_own_name<R: HasOldForm>(world: &World) {
    let (name, refused) = (
        R::API.name(),
        ask_in_old_form::<R>(world, user("no-rule")).await,
    );
    assert_eq!(refused, Err(ErrorCode::NotAuthorized), "{name}");
    let is_it = |line: &serde_json::Value| line["api"] == name && line["outcome"] == "refused";
    eventually(name, async || world.audit().iter().any(is_it)).await;
}

#[tokio::test]
async fn an_old_form_is_authorized_and_audited_as_the_operation_that_it_carries() {
    let world = World::start(SecurityMode::On, |_| {}).await;
    assert_refused_under_its_own_name::<m::SetLogLevelRequest>(&world).await;
    assert_refused_under_its_own_name::<m::PeekQueueRequest>(&world).await;
    assert_refused_under_its_own_name::<m::FlushTierRequest>(&world).await;
    assert_refused_under_its_own_name::<m::SaveCatalogRequest>(&world).await;
    assert_refused_under_its_own_name::<m::RemindQueueRequest>(&world).await;
    assert_refused_under_its_own_name::<m::ProbeLinkRequest>(&world).await;
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_reminders_and_probes_of_an_older_broker_are_answered_in_the_old_form() {
    let world = World::start(SecurityMode::On, |_| {}).await;
    let older = || node(NodeId::new(1));
    let reminded = ask_in_old_form::<m::RemindQueueRequest>(&world, older()).await;
    assert_eq!(reminded, Ok(m::RemindQueueResponse { reserved: false }));
    let probed = ask_in_old_form::<m::ProbeLinkRequest>(&world, older()).await;
    assert_eq!(probed.unwrap().probe.padding.len(), 4);
    world.broker.shutdown().await.unwrap();
}
