//! The operator's view of a cluster through the admin endpoints, while brokers stop and start.

use highwater_broker::EmbeddedCluster;
use highwater_client::NodeId;
use highwater_tests::embedded::{
    add_broker, client, client_at, create_replicated, quick, start_cluster,
};
use highwater_tests::http::{self, get};
use highwater_tests::waiting::{DEADLINE, eventually};
use highwater_tests::workload::Workload;
use serde_json::Value;

async fn json(cluster: &EmbeddedCluster, index: usize, path: &str) -> (u16, Value) {
    let (status, body) = get(cluster.broker(index).admin_address(), path).await;
    (status, serde_json::from_str(&body).unwrap())
}

/// A metric of a broker; `None` if the broker does not have it.
async fn metric(cluster: &EmbeddedCluster, index: usize, name: &str) -> Option<f64> {
    http::metric(cluster.broker(index).admin_address(), name).await
}

async fn sum(cluster: &EmbeddedCluster, brokers: &[usize], name: &str) -> f64 {
    let mut sum = 0.0;
    for index in brokers {
        sum += metric(cluster, *index, name).await.unwrap_or_default();
    }
    sum
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_and_the_http_api_show_a_broker_failing_and_rejoining() {
    let mut cluster = start_cluster(3, quick).await.unwrap();
    let client = client(&cluster).await;
    create_replicated(&client, "t", 4).await;
    let load = Workload::start(cluster.addresses(), "t", 4, 1).await;
    load.progress(200, DEADLINE).await;

    let all = [0, 1, 2];
    let have_roles = async || {
        sum(&cluster, &all, "controller_active").await == 1.0
            && sum(&cluster, &all, "partitions_led").await == 4.0
            && sum(&cluster, &all, "replicas").await == 12.0
    };
    eventually("one controller, and every replica has its role", have_roles).await;
    for index in all {
        // Every broker learns of a change at its own time.
        eventually("the broker sees three voters that serve", async || {
            let (status, view) = json(&cluster, index, "/v1/cluster").await;
            let (_, ready) = json(&cluster, index, "/readyz").await;
            let brokers = view["brokers"].as_array().cloned().unwrap_or_default();
            let serves = |broker: &Value| {
                broker["fenced"] == false
                    && broker["voter"] == true
                    && broker["replicas"] == 4
                    && broker["silent_ms"].is_u64()
            };
            (status, &view["node_id"]) == (200, &(index + 1).into())
                && brokers.len() == 3
                && brokers.iter().all(serves)
                && ready["status"] == "serving"
                && metric(&cluster, index, "lease_remaining_seconds").await > Some(0.0)
        })
        .await;
        let age = metric(&cluster, index, "heartbeat_age_seconds").await;
        assert!(age.is_some());
    }
    assert!(sum(&cluster, &all, "replication_sent_bytes_total").await > 0.0);
    assert!(sum(&cluster, &all, "replication_received_bytes_total").await > 0.0);

    cluster.kill(2).await.unwrap();
    let left = [0, 1];
    eventually("the loss is seen", async || {
        let (_, view) = json(&cluster, 0, "/v1/cluster").await;
        sum(&cluster, &left, "partitions_under_replicated").await == 4.0
            && sum(&cluster, &left, "brokers_fenced").await == 1.0
            // Counted after the metadata has changed.
            && sum(&cluster, &left, "isr_shrinks_total").await >= 4.0
            && view["partitions_under_replicated"] == 4
            && view["brokers"][2]["fenced"] == true
    })
    .await;
    let (_, topic) = json(&cluster, 0, "/v1/topics/t").await;
    let partitions = topic["partitions"].as_array().unwrap();
    assert_eq!(partitions.len(), 4, "{topic}");
    for partition in partitions {
        assert_eq!(partition["isr"].as_array().unwrap().len(), 2, "{partition}");
        assert_eq!(partition["offline"], Value::Null);
    }
    load.progress(200, DEADLINE).await;
    let lag = "follower_lag_records{follower=\"3\"}";
    let is_behind = async || sum(&cluster, &left, lag).await > 0.0;
    eventually("it is behind", is_behind).await;
    let (status, moves) = json(&cluster, 0, "/v1/cluster/moves").await;
    assert_eq!((status, &moves["moves"]), (200, &Value::Array(Vec::new())));
    assert_eq!(moves["absent"][0]["node_id"], 3, "{moves}");

    cluster.restart(2).await.unwrap();
    eventually("it is in sync again", async || {
        sum(&cluster, &all, "partitions_under_replicated").await == 0.0
            && sum(&cluster, &left, "isr_expands_total").await >= 4.0
    })
    .await;
    load.stop().await;
    cluster.shutdown().await.unwrap();
}

/// A load balancer must remove a broker that is cut off from the controller, but operators still
/// need its information.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_a_broker_is_not_ready_and_says_why() {
    let mut cluster = start_cluster(3, quick).await.unwrap();
    let all_vote = async || sum(&cluster, &[0, 1, 2], "quorum_voter").await == 3.0;
    eventually("three voters", all_vote).await;
    cluster.kill(1).await.unwrap();
    cluster.kill(2).await.unwrap();
    eventually("its lease has expired", async || {
        let (status, ready) = json(&cluster, 0, "/readyz").await;
        status == 503 && ready["status"] == "fenced"
    })
    .await;
    let (_, ready) = json(&cluster, 0, "/readyz").await;
    let waits_for = ready["waits_for"].as_str().unwrap();
    assert!(waits_for.contains("lease"), "{ready}");
    let lease = metric(&cluster, 0, "lease_remaining_seconds").await;
    assert_eq!(lease, Some(0.0));
    let is_leaderless = async || metric(&cluster, 0, "quorum_leader_known").await == Some(0.0);
    eventually("no leader is known", is_leaderless).await;
    let (status, _) = get(cluster.broker(0).admin_address(), "/healthz").await;
    assert_eq!(status, 200);
    let (status, view) = json(&cluster, 0, "/v1/cluster").await;
    assert_eq!((status, &view["controller_id"]), (200, &Value::Null));
    assert_eq!(view["brokers"].as_array().unwrap().len(), 3);
    let (status, refused) = json(&cluster, 0, "/v1/cluster/quorum").await;
    assert_eq!(status, 503);
    assert_eq!(refused["error"]["code"], "NotController");

    cluster.restart(1).await.unwrap();
    let serves = async || json(&cluster, 0, "/readyz").await.0 == 200;
    eventually("it serves again", serves).await;
    cluster.restart(2).await.unwrap();
    cluster.shutdown().await.unwrap();
}

/// The readiness probe of the Kubernetes manifest. If it passed too early, a drain could stop a second broker.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_on_a_new_volume_passes_the_kubernetes_readiness_probe_only_after_catching_up() {
    let manifest = include_str!("../../packaging/kubernetes/highwater.yaml");
    let probe = "/readyz?in_sync=true";
    assert!(manifest.contains(probe));
    let mut cluster = start_cluster(3, quick).await.unwrap();
    let client = client_at(&cluster.addresses()[..2]).await;
    let admin = client.admin();
    create_replicated(&client, "t", 2).await;
    for index in 0..3 {
        let is_in_sync = async || json(&cluster, index, probe).await.0 == 200;
        eventually("it is in sync", is_in_sync).await;
    }

    cluster.kill(2).await.unwrap();
    let address = cluster.addresses()[2].clone();
    let added = add_broker(&mut cluster, |config| {
        quick(3, config);
        config.listen = address;
    });
    let new = added.await.unwrap();
    eventually("it serves, and stands for the lost node", async || {
        let (status, ready) = json(&cluster, new, probe).await;
        (status, &ready["status"]) == (503, &"catching_up".into())
            && json(&cluster, new, "/readyz").await.0 == 200
    })
    .await;

    let is_removed = async || admin.remove_node(NodeId::new(3), true).await.is_ok();
    eventually("the lost node is removed", is_removed).await;
    eventually("it has a vote and the replicas", async || {
        json(&cluster, new, probe).await.0 == 200
            && metric(&cluster, new, "replicas").await == Some(2.0)
            && metric(&cluster, new, "quorum_voter").await == Some(1.0)
    })
    .await;
    cluster.shutdown().await.unwrap();
}
