//! Consumers with `client.rack` read from the follower in their rack, and from the leader when that follower is gone.

use highwater_broker::EmbeddedCluster;
use highwater_client::ProducerRecord;
use highwater_tests::health::Health;
use highwater_tests::waiting::{DEADLINE, eventually};
use highwater_tests::{embedded, http};

use super::{BROKERS, Runtime, driver, finish};

const TOPIC: &str = "racks";

async fn bytes(cluster: &EmbeddedCluster, broker: usize, kind: &str) -> u64 {
    let name = format!("{kind}_fetched_bytes_total");
    let admin = cluster.broker(broker).admin_address();
    http::metric(admin, &name).await.unwrap()
}

async fn reads_in_its_rack(runtime: Runtime, program: &str) {
    let started = EmbeddedCluster::start_with(BROKERS, |index, config| {
        config.healing.disk_percent_max = 100;
        let (host, _) = config.listen.rsplit_once(':').unwrap();
        let listener = format!("kafka://{host}:0");
        config.kafka.listeners = Some(vec![listener]);
        config.rack = Some(format!("zone-{index}"));
        config.replication.follower_reads = true;
    });
    let mut cluster = started.await.unwrap();
    let health = Health::of(cluster.addresses(), DEADLINE).await;
    health.create(TOPIC, 1, &[]).await;
    let producer = embedded::client(&cluster).await.producer().build();
    let send = |value: String| producer.send(ProducerRecord::new(TOPIC, value));
    for number in 0..20 {
        send(number.to_string()).await.unwrap();
    }

    let leader = health.leader(TOPIC, 0).await;
    let follower = (leader + 1) % BROKERS;
    let words = format!("{program} zone-{follower}");
    let reading = tokio::spawn(finish(driver(runtime, &words, &cluster)));
    eventually("the follower serves the consumer", || async {
        bytes(&cluster, follower, "follower").await > 0
    })
    .await;
    for number in 20..40 {
        send(number.to_string()).await.unwrap();
    }
    assert_eq!(bytes(&cluster, leader, "other_rack").await, 0);

    cluster.kill(follower).await.unwrap();
    for number in 40..60 {
        send(number.to_string()).await.unwrap();
    }
    send("end".to_owned()).await.unwrap();
    assert_eq!(reading.await.unwrap().trim(), "60");
    cluster.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn java_reads_from_the_follower_in_its_rack_and_goes_on_when_that_is_killed() {
    reads_in_its_rack(Runtime::Java4, "Racks.java").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn librdkafka_reads_from_the_follower_in_its_rack_and_goes_on_when_that_is_killed() {
    reads_in_its_rack(Runtime::Python, "racks.py").await;
}
