//! A source that has lost records and was written again, in the same leader epoch. What is planted only in the mirror stands for
//! records that the source has lost after they were copied.

use super::{Stage, plant};
use crate::output::Outcome as _;
use crate::shell::Cli as _;

/// Both sides have the key `a` at offset 0 of a compacted topic.
async fn compacted() -> Stage {
    let stage = Stage::new("t -p 1 -c mirror.id=7 -c cleanup.policy=compact").await;
    plant(&stage.source.0, 0, "a").await;
    stage.copy("t");
    stage
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_the_source_lacks_pass_for_compacted_only_if_later_ones_have_their_keys() {
    let stage = compacted().await;
    for key in ["b", "c"] {
        plant(&stage.to.address, 0, key).await;
    }
    plant(&stage.source.0, 2, "c").await;
    stage.mirror("run t --once").fails_with(1, "has other keys");
    assert_eq!(stage.to.ok("consume t -e"), "a\nb\nc\n");
    plant(&stage.source.0, 0, "b").await;
    assert_eq!(stage.copy("t"), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_compares_an_earlier_record_if_compaction_has_removed_the_last() {
    let stage = compacted().await;
    plant(&stage.to.address, 0, "lost").await;
    plant(&stage.to.address, 500, "b").await;
    plant(&stage.source.0, 0, "new").await;
    plant(&stage.source.0, 501, "b").await;
    stage
        .mirror("run t --once")
        .fails_with(1, "another record at offset 1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_mirror_stays_stopped_when_the_source_deletes_the_records_that_differ() {
    let stage = Stage::new("t -p 1").await;
    stage.source.feed("produce t", "a\n");
    stage.copy("t");
    plant(&stage.to.address, 0, "lost").await;
    stage.source.feed("produce t", "b\n");
    stage.mirror("run t --once").fails_with(1, "truncated");
    stage.source.ok("topic trim t --before 2 -y");
    stage.mirror("run t --once").fails_with(1, "an earlier run");
    stage.copy("t --follow-deletions");
}
