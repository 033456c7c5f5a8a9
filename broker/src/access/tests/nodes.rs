//! The permissions of nodes, and clusters whose brokers have different modes.

use highwater_protocol::api::Api;
use highwater_protocol::ids::DirectoryId;
use highwater_protocol::metadata_version::MetadataVersions;

use super::native::Native;
use super::*;
use crate::EmbeddedCluster;

#[tokio::test]
async fn a_broker_principal_is_allowed_only_describe_operations_on_client_apis() {
    use AclOperation::{Describe, DescribeConfigs};
    let world = World::start(SecurityMode::On, |_| {}).await;
    let before = world.state();
    for api in Native::APIS {
        for (rule, frame) in Native::cases(*api, &world, PRESENT) {
            let Rule::Needs(needs) = rule else {
                continue;
            };
            let only_looks = *api == Api::OpenTransactions
                || needs
                    .iter()
                    .all(|need| matches!(need.0, Describe | DescribeConfigs));
            let reply = Native::dispatch(&world, peer(node(NodeId::new(2)), None), frame);
            let response = Native::shown(*api, awaited(reply).await);
            let is_refused = Native::refuses(&response, None);
            assert_eq!(is_refused, !only_looks, "{api:?}: {response}");
        }
    }
    assert!(world.state() == before);
    world.broker.shutdown().await.unwrap();
}

/// Two brokers whose seeds name the listener for brokers. Returns the index of the controller, too.
pub(crate) async fn closed_pair(pki: &Pki) -> (EmbeddedCluster, usize) {
    let cluster = EmbeddedCluster::start_with(2, |_, config| {
        close(config, SecurityMode::On, pki);
    });
    let cluster = cluster.await.unwrap();
    let first = cluster.broker(0).running().shared();
    let controller = usize::from(first.cluster.quorum.leader() != Some(first.cluster.node_id));
    (cluster, controller)
}

pub(crate) fn close(config: &mut BrokerConfig, mode: SecurityMode, pki: &Pki) {
    let listen = std::mem::replace(&mut config.listen, "127.0.0.1:0".to_owned());
    config.tls.broker_listen = Some(listen);
    secure(config, mode, pki);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_relayed_request_to_join_the_cluster_still_requires_the_joining_nodes_certificate() {
    let (_certificates, pki) = authority();
    let (mut cluster, controller) = closed_pair(&pki).await;
    let relay = 1 - controller;
    cluster.stop(relay).await.unwrap();
    let open = |config: &mut BrokerConfig| config.security.mode = Some(SecurityMode::Permissive);
    cluster.broker_mut(relay).configure(open);
    cluster.restart(relay).await.unwrap();
    let [relay, controller] = [relay, controller].map(|at| cluster.broker(at).running().shared());
    assert_eq!(
        controller.cluster.quorum.leader(),
        Some(controller.cluster.node_id)
    );

    let new = NodeId::new(3);
    let joining = |node_id| m::JoinClusterRequest {
        directory: DirectoryId::from_bytes([3; 16]),
        node_id,
        listeners: vec![m::Listener::for_clients("127.0.0.1", 1)],
        metadata_versions: MetadataVersions::KNOWN,
        may_replace: false,
        returns: false,
    };
    for node_id in [Some(new), Some(relay.cluster.node_id), None] {
        for caller in [Caller::default(), user("mallory")] {
            let refused = ask(relay, caller, &joining(node_id)).await.unwrap_err();
            let refused = format!("{refused:?}");
            assert!(Native::refuses(&refused, None), "{refused}");
        }
    }
    // As a build that does not name the caller would relay it.
    let mut link = peer(node(relay.cluster.node_id), Some(relay.cluster.node_id));
    let request = frame(&joining(Some(new)));
    let bare = dispatch(controller, &mut link, request, Instant::now());
    let refused = decoded::<m::JoinClusterRequest>(awaited(bare).await);
    assert_eq!(refused.unwrap_err().0, ErrorCode::NotAuthorized);
    assert_eq!(
        controller.cluster.quorum.applied().image.brokers().count(),
        2
    );

    let joined = ask(relay, node(new), &joining(Some(new))).await;
    assert_eq!(joined.unwrap().node_id, new);
    cluster.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn turning_security_on_requires_a_full_cluster_restart() {
    let (_certificates, pki) = authority();
    let mut cluster = EmbeddedCluster::start(2).await.unwrap();
    let shared = Arc::clone(cluster.broker(0).running().shared());
    let controller = shared.cluster.quorum.leader().unwrap();
    let other = NodeId::new(3 - controller.get());
    let closed = m::RegisterBrokerRequest {
        node_id: other,
        listeners: vec![m::Listener {
            security: m::ListenerSecurity::Tls,
            ..m::Listener::for_clients("127.0.0.1", 1)
        }],
        ..super::native::vector()
    };
    let at = usize::from(controller != shared.cluster.node_id);
    let client = &cluster
        .broker(at)
        .running()
        .shared()
        .cluster
        .controller_client;
    let refused = client.here(closed).await.unwrap_err();
    let names_it = format!("cannot talk to node {controller}, where it is off");
    assert!(
        refused.code.is_retriable() && refused.message.contains(&names_it),
        "{refused:?}"
    );
    drop(shared);

    // Killed, so that the metadata has both as running and open.
    for index in 0..2 {
        cluster.kill(index).await.unwrap();
    }
    for index in 0..2 {
        let closed = |config: &mut BrokerConfig| close(config, SecurityMode::On, &pki);
        cluster.broker_mut(index).configure(closed);
    }
    let restarted = tokio::time::timeout(TIME_LIMIT, cluster.restart_all());
    restarted.await.unwrap().unwrap();
    cluster.shutdown().await.unwrap();
}
