//! The last resort: the only complete replica is lost, and an operator gives up its latest records.

use highwater_client::{
    Client, Election, ErrorCode, NewTopic, PartitionId, PartitionName, ProducerRecord,
    TopicDescription, Until,
};
use highwater_tests::embedded::{client, quick, start_cluster};
use highwater_tests::health::index;
use highwater_tests::waiting::{DEADLINE, until_topic};

async fn produce(client: &Client, values: &[&str]) {
    let producer = client.producer().build();
    for value in values {
        let record = ProducerRecord::new("t", value.to_string());
        producer.send(record).await.unwrap();
    }
    producer.close(DEADLINE).await.unwrap();
}

async fn read(client: &Client) -> Vec<String> {
    let mut reader = client.reader("t").until(Until::End).build().await.unwrap();
    let mut values = Vec::new();
    while let Some(record) = reader.next().await.unwrap() {
        let value = record.value.as_deref().unwrap_or_default();
        values.push(String::from_utf8(value.to_vec()).unwrap());
    }
    values
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_may_give_up_what_nobody_has_any_more_and_the_old_leader_follows() {
    let mut cluster = start_cluster(3, quick).await.unwrap();
    let client = client(&cluster).await;
    let topic = NewTopic::new("t").partitions(1).replicas(2);
    let topic = topic.config("min.insync.replicas", "1");
    let admin = client.admin();
    admin.create_topic(topic).await.unwrap();
    let whole = |topic: &TopicDescription| topic.partitions[0].isr.len() == 2;
    let topic = until_topic(&admin, "t", "both are in sync", whole).await;
    let [first, second] = topic.partitions[0].replicas[..] else {
        panic!("two replicas: {topic:?}");
    };
    produce(&client, &["a", "b"]).await;

    // Only the leader has the following records.
    cluster.kill(index(second)).await.unwrap();
    until_topic(&admin, "t", "the leader is alone", |topic| {
        topic.partitions[0].isr == [first]
    })
    .await;
    produce(&client, &["only here", "and here"]).await;
    cluster.kill(index(first)).await.unwrap();
    cluster.restart(index(second)).await.unwrap();
    let topic = until_topic(
        &admin,
        "t",
        "it waits for the one that has everything",
        |topic| topic.partitions[0].leader.is_none() && topic.partitions[0].elr == [first],
    )
    .await;
    assert!(topic.partitions[0].isr.is_empty());

    let name = [PartitionName::new("t", PartitionId::ZERO)];
    let elect = |election| admin.elect_leaders(election, Some(&name));
    let clean = elect(Election::Node(second)).await.unwrap();
    assert_ne!(
        clean[0].error,
        ErrorCode::None,
        "it does not have everything"
    );
    let unclean = elect(Election::Unclean).await.unwrap();
    assert_eq!(unclean[0].error, ErrorCode::None, "{unclean:?}");
    until_topic(&admin, "t", "it leads", |topic| {
        topic.partitions[0].leader == Some(second)
    })
    .await;
    assert_eq!(read(&client).await, ["a", "b"]);
    let again = elect(Election::Unclean).await.unwrap();
    assert_ne!(again[0].error, ErrorCode::None, "there is a leader");
    produce(&client, &["c"]).await;

    // Readers of the old leader have seen the records that are given up now. The old leader truncates them and becomes
    // a follower.
    cluster.restart(index(first)).await.unwrap();
    until_topic(&admin, "t", "both are in sync again", whole).await;
    cluster.kill(index(second)).await.unwrap();
    until_topic(&admin, "t", "the old leader leads again", |topic| {
        topic.partitions[0].leader == Some(first)
    })
    .await;
    assert_eq!(read(&client).await, ["a", "b", "c"]);
    cluster.restart(index(second)).await.unwrap();
    cluster.shutdown().await.unwrap();
}
