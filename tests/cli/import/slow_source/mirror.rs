//! `highwater mirror`, from the scripted broker.

use std::time::Duration;

use highwater_kafka::error::codes;
use highwater_tests::command_line::{Broker, Run};

use super::{Script, Stage};
use crate::output::{Outcome as _, Text as _};
use crate::shell::Cli as _;

impl Stage {
    fn for_mirror(script: Script) -> Self {
        Self::with_target(script, Broker::start())
    }

    fn mirror(&self, line: &str) -> Run {
        self.to.run(&format!("mirror {line} --from {}", self.from))
    }
}

#[test]
fn a_mirror_completes_despite_throttling_and_empty_fetch_responses() {
    let stage = Stage::for_mirror(Script {
        quota_bytes: Some(4 << 20),
        hold: Duration::from_secs(4),
        empty_fetches: 2,
        is_compacted: true,
        ..Script::default()
    });
    let run = stage.mirror("run t --once -o json --timeout 3s");
    run.stderr
        .assert_has_all(&["delays a fetch", "a quota of the source slows"]);
    assert!(!run.stderr.contains("no response"), "{run:?}");
    assert_eq!(run.json()["is_complete"], true);
    assert_eq!(stage.copied(), "0123");
}

#[test]
fn a_mirror_times_out_if_the_source_quota_blocks_every_fetch() {
    let stage = Stage::for_mirror(Script {
        quota_bytes: Some(0),
        ..Script::default()
    });
    let run = stage.mirror("run t --once --timeout 1s");
    run.fails_with(3, "because of a quota");
}

#[test]
fn a_mirror_fails_on_endless_empty_fetches_unless_the_source_topic_is_compacted() {
    let stage = Stage::for_mirror(Script {
        empty_fetches: u32::MAX,
        ..Script::default()
    });
    let once = "run t --once --timeout 3s -o json";
    let stalled = stage.mirror(once);
    stalled.fails_with(3, "no records from offset 2");
    assert_eq!(stalled.json_with_status(3)["is_complete"], false);

    stage.script.lock().is_compacted = true;
    stage.script.lock().is_highwater = true;
    stage.mirror(once).fails_with(3, "no records from offset 2");
    stage.script.lock().is_highwater = false;
    stage.script.lock().tombstone_ms = Some(1);
    stage.mirror(once).fails_with(1, "delete.retention.ms");

    stage.script.lock().tombstone_ms = Some(86_400_000);
    stage.mirror(once).fails_with(1, "delete.retention.ms");
    stage.to.ok("topic delete t -y");
    assert_eq!(stage.mirror(once).json()["lag"], 0);
    assert_eq!(stage.copied(), "01");
}

#[test]
fn a_mirror_detects_source_log_truncation_from_leader_epochs() {
    let stage = Stage::for_mirror(Script {
        epoch: 3,
        ..Script::default()
    });
    stage.mirror("run t --once").ok();
    let run = |epoch, epoch_end| {
        *stage.script.lock() = Script {
            epoch,
            epoch_end,
            ..Script::default()
        };
        stage.mirror("run t --once")
    };
    run(4, Some(2)).fails_with(1, "other records from offset 2");
    run(0, Some(-1)).fails_with(1, "an earlier leader epoch");
    stage.mirror("status").exits_with(2, "truncated");
    run(4, None).ok();
    stage.mirror("status").ok();
}

#[test]
fn mirror_promote_fails_if_it_cannot_read_all_consumer_groups_of_the_source() {
    let stage = Stage::for_mirror(Script::default());
    stage.mirror("run t --once").ok();
    let promote = |coordinator, offsets_error, groups_error| {
        *stage.script.lock() = Script {
            coordinator,
            offsets_error,
            groups_error,
            ..Script::default()
        };
        stage.mirror("promote t --quiet 1ms --timeout 2s")
    };
    promote(-1, 0, 0).fails_with(3, "a coordinator of groups is offline");
    promote(0, 0, codes::COORDINATOR_LOAD_IN_PROGRESS).fails_with(3, "still being loaded");
    let denied = promote(0, codes::TOPIC_AUTHORIZATION_FAILED, 0);
    denied.fails_with(4, "may not describe");
    promote(0, 0, 0).ok_with("complete");
}
