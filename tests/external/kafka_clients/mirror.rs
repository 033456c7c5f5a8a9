//! An application in Java moves to another cluster with `highwater mirror`.

use highwater_broker::EmbeddedCluster;
use highwater_tests::command_line::command_at;

use super::Runtime::Java4;
use super::{finish, scenario, start};

const PARTITIONS: usize = 3;

/// Commits the records with the numbers `first..end`, between aborted ones. Returns the numbers that the group then reads,
/// which it does up to `stop`.
async fn work(cluster: &EmbeddedCluster, [first, end, stop]: [usize; 3]) -> Vec<usize> {
    let mut java = scenario(Java4, "Jvm.java", cluster);
    java.arg("mirrored");
    java.args([first, end, stop].map(|number| number.to_string()));
    let read = finish(java).await;
    read.lines().map(|line| line.parse().unwrap()).collect()
}

async fn run_at(cluster: &EmbeddedCluster, line: &str) {
    finish(command_at(&cluster.broker(0).address().to_string(), line)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_group_resumes_from_its_offsets_after_mirror_promotion() {
    let (source, target) = tokio::join!(start(), start());
    run_at(&source, &format!("topic create mirrored -p {PARTITIONS}")).await;
    // The group stops within a transaction, after aborted ones.
    let mut read = work(&source, [0, 300, 130]).await;
    assert_eq!(read.len(), 130);

    let from = format!("--from {}", source.broker(0).kafka_address());
    for verb in ["run mirrored --once", "promote mirrored --quiet 100ms"] {
        run_at(&target, &format!("mirror {verb} {from}")).await;
    }
    source.shutdown().await.unwrap();
    read.extend(work(&target, [300, 600, 600]).await);

    // The sort is stable, so the order within each partition is compared too.
    let by_partition = |mut numbers: Vec<usize>| {
        numbers.sort_by_key(|number| number % PARTITIONS);
        numbers
    };
    assert_eq!(by_partition(read), by_partition((0..600).collect()));
    target.shutdown().await.unwrap();
}
