//! Records what copies store about themselves: what a mirror and a backup lack, and when old records have arrived.

use std::path::Path;

use highwater_client::moment::now;
use highwater_protocol::ids::Offset;
use highwater_storage::log::retention;
use highwater_storage::{Engine, EngineOptions, LogOptions};
use serde_json::json;

use super::{
    Fixture, SETTINGS, Story, files, kafka_listener, reach, records, releases_dir, stop_cleanly,
};

const NAME: &str = "copies";

pub(super) fn record(release: &Path) {
    let (from, listener) = kafka_listener();
    let source = Story::start_with(1, Some(listener));
    source.create("old", "-p 1");
    source.produce("old", "", &records(3, 3));
    let mut story = Story::start(1);
    let mirror = format!("mirror run old --once --from {from}");
    let before = now().millis();
    story.run(&mirror);
    let after = now().millis();
    // The group has taken the name of the queue.
    story.run("group reset mail --topic old --to 0 -y");
    source.run("queue create mail --topic old");
    let line = format!("{mirror} {}", reach(&story.cluster));
    assert_eq!(story.work.run(&line, "").status, 1);
    story.create("t", "-p 1");
    story.run("backup create backup --topic t --no-groups");

    let left_out = [
        "other topics",
        "offsets",
        "queues",
        "users",
        "ACLs",
        "quotas",
    ];
    let lacks = json!([{"topic": "old", "problem": "not all queues are copied"}]);
    let expected = json!({
        "about": "One broker with a mirror of old records that lacks a queue, and a backup that names what it leaves out.",
        "nodes": story.nodes,
        "settings": SETTINGS,
        "arrival": {"from": before, "until": after},
        "offline": [{"run": "backup show backup -o json", "json": {"left_out": left_out}}],
        "checks": [
            {"run": "mirror status -o json", "status": 2, "json": lacks, "after_loading": true},
            story.check_records("consume old -e --output json"),
        ],
        "then": [
            {"run": "mirror promote old --force", "status": 2},
            {"run": "produce old", "stdin": "later\n"},
        ],
    });
    stop_cleanly(&mut story.cluster);
    let content = ["node-1", "backup"].map(str::to_owned);
    story.pack(release, NAME, &content, &expected);
    assert_age_counts_from_arrival(release);
}

/// No record of a fixture may expire, so only the engine shows the time from which retention counts. The file `.time` has it, and
/// so does the seal or the checkpoint.
fn assert_age_counts_from_arrival(release: &Path) {
    for loses_file in [false, true] {
        let fixture = Fixture::unpack(release, NAME);
        let node = fixture.work.path().join("node-1");
        let mut lost = files(&node);
        lost.retain(|path| loses_file && path.extension().is_some_and(|end| end == "time"));
        assert_eq!(lost.is_empty(), !loses_file);
        for path in lost {
            std::fs::remove_file(path).unwrap();
        }
        let engine = Engine::open(&node, EngineOptions::default()).unwrap();
        let opened = engine.open_logs(&|_| Some(LogOptions::default()), &|_| {});
        let mut logs = opened.into_iter().map(|one| one.result.unwrap().0);
        let log = logs.find(|log| log.meta().topic.as_str() == "old").unwrap();
        let time = retention::segments_from(&log, Offset::ZERO)[0]
            .max_timestamp_ms
            .unwrap();
        let bound = |name: &str| fixture.expected["arrival"][name].as_i64().unwrap();
        assert!((bound("from")..=bound("until")).contains(&time), "{time}");
    }
}

#[test]
fn old_records_of_a_recorded_mirror_age_from_their_arrival() {
    assert_age_counts_from_arrival(&releases_dir().join("metadata-13"));
}
