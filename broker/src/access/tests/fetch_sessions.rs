//! Who may use a fetch session of Highwater's own protocol, and what it reveals.

use highwater_protocol::messages::AclOperation::Read;
use highwater_protocol::messages::ResourceKind::Topic;

use super::*;

/// Only round 0 names the partition.
fn fetch(world: &World, id: u32, round: u32, offset: u64) -> m::FetchRequest {
    let mut request = world.fetch(offset, 0);
    if round > 0 {
        request.topics.clear();
    }
    request.session = Some(m::ConsumerSession {
        id,
        round,
        forgotten: Vec::new(),
    });
    request
}

fn assert_denied(response: &m::FetchResponse) {
    let result = &response.topics[0].partitions[0];
    assert_eq!(result.error, ErrorCode::NotAuthorized);
    assert_eq!(result.high_watermark, Offset::ZERO);
    assert!(result.records.is_empty());
}

#[tokio::test]
async fn a_native_session_gives_no_records_without_the_right_or_after_its_loss() {
    let rule = Acl::allow("User:reader", Read, Topic, PRESENT.topic);
    let world = World::with_rules(vec![rule.clone()]).await;
    let shared = world.shared();
    let foreign = ask(shared, user("other"), &fetch(&world, 0, 0, 0)).await;
    assert_denied(&foreign.unwrap());

    let first = ask(shared, user("reader"), &fetch(&world, 0, 0, 1)).await;
    let id = first.unwrap().session_id.unwrap();
    let mut long_poll = fetch(&world, id, 1, 1);
    long_poll.wait_ms_max = 60_000;
    let waiting = send(shared, user("reader"), &long_poll);
    assert!(matches!(waiting, Eventual::Pending(_)));
    let filters = vec![rule.into()];
    world.insist(&m::DeleteAclsRequest { filters }).await;
    world.insist(&world.produce(None)).await;
    let woken = decoded::<m::FetchRequest>(awaited(waiting).await);
    assert_denied(&woken.unwrap());
    let next = ask(shared, user("reader"), &fetch(&world, id, 2, 1)).await;
    assert_denied(&next.unwrap());
    world.broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_native_session_accepts_only_its_next_round_from_its_owner() {
    let rule = |name| Acl::allow(name, Read, Topic, PRESENT.topic);
    let world = World::with_rules(vec![rule("User:owner"), rule("User:other")]).await;
    let first = ask(world.shared(), user("owner"), &fetch(&world, 0, 0, 1)).await;
    let id = first.unwrap().session_id.unwrap();
    let refused = Err(ErrorCode::PreconditionFailed);
    for (name, round, expected) in [
        ("owner", 2, refused),
        ("owner", u32::MAX, refused),
        ("other", 1, refused),
        // Only the owner ends the session.
        ("other", 0, Ok(None)),
        ("owner", 1, Ok(Some(id))),
        ("owner", 1, refused),
        ("owner", 0, Ok(None)),
        ("owner", 2, refused),
    ] {
        let mut request = fetch(&world, id, round, 1);
        request.topics.clear();
        let response = ask(world.shared(), user(name), &request).await;
        let outcome = response.map(|one| one.session_id).map_err(|(code, _)| code);
        assert_eq!(outcome, expected, "{name}, round {round}");
    }
    world.broker.shutdown().await.unwrap();
}
