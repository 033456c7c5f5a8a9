//! A follower delivers each record once, or counts it as left out.

use super::*;

async fn follow(client: &Client, parameters: &[(&str, &str)]) -> Lines {
    let parameters = [parameters, &[("follow", "1")]].concat();
    Lines::open(client, &Budget::default(), &parameters).await
}

fn numbers(range: std::ops::Range<u64>) -> impl Iterator<Item = String> {
    range.map(|number| number.to_string())
}

#[tokio::test]
async fn live_tail_resumes_from_its_cursor_and_includes_new_partitions() {
    let (_broker, client) = broker_with(NewTopic::new(TOPIC).partitions(1)).await;
    write(&client, 0, numbers(0..5)).await;
    let mut first = follow(&client, &[]).await;
    write(&client, 0, numbers(5..7)).await;
    let lines = first.until(|line| line["hits"] == 2).await;
    assert_eq!(places(&lines), [(0, 5), (0, 6)]);
    drop(first);

    write(&client, 0, numbers(7..8)).await;
    client.admin().add_partitions(TOPIC, 2).await.unwrap();
    write(&client, 1, numbers(0..1)).await;
    let mut second = follow(&client, &[("next", next_of(&lines))]).await;
    let lines = second.until(|line| line["hits"] == 2).await;
    assert_eq!(places(&lines), [(0, 7), (1, 0)]);

    client.admin().delete_topic(TOPIC).await.unwrap();
    assert_eq!(second.finish().await.last().unwrap()["end"], "error");
}

#[tokio::test]
async fn live_tail_counts_the_records_it_skips_for_a_slow_client() {
    const RECORDS: u64 = 12_000;
    let (_broker, client) = broker_with(NewTopic::new(TOPIC).partitions(1)).await;
    write(&client, 0, (0..RECORDS).map(|n| format!("{n:1000}"))).await;
    let mut follower = follow(&client, &[("from", "start"), ("value_bytes", "0")]).await;
    let (mut shown, mut skipped) = (0, 0);
    while shown + skipped < RECORDS {
        let lines = follower.until(|line| line.get("read").is_some()).await;
        shown += places(&lines).len() as u64;
        skipped += total(&lines, "skipped");
        if skipped == 0 {
            // The receiver takes a megabyte in this time.
            tokio::time::sleep(Duration::from_millis(900)).await;
        }
    }
    assert!(skipped > 0);
    assert_eq!(shown + skipped, RECORDS, "{shown} + {skipped}");
    write(&client, 0, numbers(0..1)).await;
    let lines = follower.until(|line| line.get("offset").is_some()).await;
    assert_eq!(places(&lines), [(0, RECORDS)]);
}

#[tokio::test]
async fn live_tail_misses_no_records_when_the_partition_leader_is_killed() {
    let (mut cluster, client) = crate::tests::three_brokers().await;
    let admin = client.admin();
    create(&client, NewTopic::new(TOPIC).partitions(1).replicas(3)).await;
    let began = tokio::time::Instant::now();
    let voters = async || {
        let members = admin.describe_quorum().await.unwrap().members;
        members.iter().filter(|member| member.voter).count()
    };
    while voters().await < 3 {
        assert!(began.elapsed() < DEADLINE, "the quorum does not grow");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    write(&client, 0, numbers(0..100)).await;
    let mut follower = follow(&client, &[("from", "0")]).await;
    let mut lines = follower.until(|line| line["hits"] == 100).await;
    let topic = admin.describe_topic(TOPIC).await.unwrap();
    let leader = topic.partitions[0].leader.unwrap();
    cluster.kill(leader.get() as usize - 1).await.unwrap();
    let (after, ()) = tokio::join!(
        follower.until(|line| line["offset"] == 199),
        write(&client, 0, numbers(100..200))
    );
    lines.extend(after);
    assert_eq!(places(&lines), (0..200).map(|n| (0, n)).collect::<Vec<_>>());
}
