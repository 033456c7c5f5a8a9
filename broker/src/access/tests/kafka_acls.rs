//! What Kafka's clients learn about rules.

use highwater_kafka::api::{encode_request, read_response};
use highwater_kafka::messages as k;
use highwater_protocol::messages::AclOperation::Read;
use highwater_protocol::messages::ResourceKind::Topic;

use super::*;

/// An administrator's request in a certain version.
async fn ask_in<R: highwater_kafka::api::Request>(
    world: &World,
    version: i16,
    request: &R,
) -> R::Response {
    let frame = Bytes::from(encode_request(request, version, 0, "test").concat()).slice(4..);
    let mut peer = peer(administrator(), None);
    peer.kafka_listener = Some("kafka".into());
    let answer = crate::kafka::dispatch(world.shared(), &mut peer, frame, Instant::now());
    let response = awaited(answer).await;
    read_response::<R>(response, version, 1000).unwrap().1
}

/// Version 0 has no patterns, so its clients would take a prefix for a name.
#[tokio::test]
async fn version_0_knows_only_literal_rules() {
    let world = World::start(SecurityMode::On, |_| {}).await;
    let prefix = Acl::allow("User:alice", Read, Topic, "or").prefixed();
    world.add(vec![prefix.clone()]).await;
    let creations = vec![k::create_acls::AclCreation {
        resource_type: 2,
        resource_name: "orders".to_owned(),
        principal: "User:alice".to_owned(),
        host: "*".to_owned(),
        operation: 3,
        permission_type: 3,
        ..Default::default()
    }];
    let created = ask_in(&world, 0, &k::create_acls::CreateAclsRequest { creations }).await;
    assert_eq!(created.results[0].error_code, 0);

    let all = k::describe_acls::DescribeAclsRequest {
        resource_type_filter: 1,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    let listed = ask_in(&world, 0, &all).await.resources;
    let names: Vec<_> = listed.iter().map(|one| &*one.resource_name).collect();
    assert_eq!(names, ["orders"]);

    let filters = vec![k::delete_acls::DeleteAclsFilter {
        resource_type_filter: 1,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    }];
    let deleted = ask_in(&world, 0, &k::delete_acls::DeleteAclsRequest { filters }).await;
    assert_eq!(deleted.filter_results[0].matching_acls.len(), 1);
    let image = world.shared().metadata.image();
    let stored: Vec<_> = image.security().acls().iter().collect();
    assert_eq!(stored, [prefix]);
    world.broker.shutdown().await.unwrap();
}
