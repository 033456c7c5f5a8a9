//! Records the list of known logs of `metadata.version` 12, which has slots, and checks that a start reads them.

use std::path::Path;

use highwater_protocol::ids::PartitionId;
use highwater_storage::data_dir::layout::parse_partition_dir_name;
use highwater_storage::{Engine, EngineOptions};
use serde_json::json;

use super::super::entries;
use super::{Fixture, SETTINGS, Story, releases_dir, stop_cleanly};

const NAME: &str = "slots";
const NODE: &str = "node-1";
/// A list gets slots from so many logs on.
const PARTITIONS: u32 = 200;
/// How a slot that names a log begins.
const USED_SLOT: &[u8] = b"HWkn\x01\0\0\0\x14\0\0\0";

pub(super) fn record(release: &Path) {
    let mut story = Story::start(1);
    story.create("wide", &format!("-p {PARTITIONS}"));
    story.feed(&format!("produce wide -p {}", PARTITIONS - 1), "1\n");
    story.create("late", "-p 1");
    story.feed("produce late", "2\n");
    let expected = json!({
        "about": "One broker whose list of known logs names a log in a slot.",
        "nodes": story.nodes,
        "settings": SETTINGS,
        "checks": [{"run": "consume late -e", "text": "2\n"}],
        "then": [{"run": "topic create later -p 1"}, {"run": "produce later", "stdin": "3\n"}],
    });
    stop_cleanly(&mut story.cluster);
    story.pack(release, NAME, &story.nodes, &expected);
    assert_logs_are_known(release);
}

/// A broker also starts if it cannot read the list, so only its engine shows what is known.
fn assert_logs_are_known(release: &Path) {
    let fixture = Fixture::unpack(release, NAME);
    let node = fixture.work.path().join(NODE);
    let list = std::fs::read(node.join("known-logs")).unwrap();
    assert!(list.starts_with(b"HWkl\x02\x00"), "not of version 2");
    let mut places = list.windows(USED_SLOT.len());
    assert!(places.any(|bytes| bytes == USED_SLOT), "no slot is used");

    let logs: Vec<_> = entries(&node)
        .iter()
        .filter_map(|path| parse_partition_dir_name(path.file_name()?.to_str()?))
        .collect();
    assert!(logs.len() > PARTITIONS as usize);
    let engine = Engine::open(&node, EngineOptions::default()).unwrap();
    for (topic, partition) in logs {
        assert!(!engine.never_had_log(topic, partition));
        assert!(engine.never_had_log(topic, PartitionId::new(PARTITIONS)));
    }
}

#[test]
fn logs_that_only_the_slots_of_a_recorded_list_name_are_known() {
    assert_logs_are_known(&releases_dir().join("metadata-12"));
}
