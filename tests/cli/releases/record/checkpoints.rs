//! Records the shared checkpoints of `metadata.version` 13, and checks that a start reads them.

use std::path::Path;

use highwater_storage::{Engine, EngineOptions, LogOptions};
use serde_json::json;

use super::{Fixture, SETTINGS, Story, releases_dir, until};

const NAME: &str = "checkpoints";
const NODE: &str = "node-1";

pub(super) fn record(release: &Path) {
    let mut story = Story::start(1);
    story.create("orders", "-p 1");
    story.feed("produce orders", "1\n");
    let shared = story.work.path().join(NODE).join(NAME);
    until("the checkpoint is shared", || shared.exists());
    story.cluster.kill(0).unwrap();
    let expected = json!({
        "about": "One broker, killed while only the shared file has the checkpoint of a log.",
        "nodes": story.nodes,
        "settings": SETTINGS,
        "checks": [{"run": "consume orders -e", "text": "1\n"}],
        "then": [{"run": "produce orders", "stdin": "2\n"}],
    });
    story.pack(release, NAME, &story.nodes, &expected);
    assert_recovery_skips_the_record(release);
}

/// A broker also starts if it cannot read the file, so only its engine shows that it has.
fn assert_recovery_skips_the_record(release: &Path) {
    for loses_file in [false, true] {
        let fixture = Fixture::unpack(release, NAME);
        let node = fixture.work.path().join(NODE);
        if loses_file {
            std::fs::remove_file(node.join(NAME)).unwrap();
        }
        let engine = Engine::open(&node, EngineOptions::default()).unwrap();
        let opened = engine.open_logs(&|_| Some(LogOptions::default()), &|_| {});
        let mut logs = opened.into_iter().map(|one| one.result.unwrap());
        let found = logs.find(|(log, _)| log.meta().topic.as_str() == "orders");
        let (_, report) = found.unwrap();
        assert_eq!(
            (report.end.get(), report.scanned_bytes > 0),
            (1, loses_file)
        );
    }
}

#[test]
fn recovery_begins_at_a_recorded_shared_checkpoint() {
    assert_recovery_skips_the_record(&releases_dir().join("metadata-13"));
}
