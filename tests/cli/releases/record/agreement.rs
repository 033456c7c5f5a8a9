//! Records the formats of `metadata.version` 12.

use std::path::Path;
use std::time::Duration;

use serde_json::json;

use super::{SETTINGS, Story, stop_cleanly, until};

pub(super) fn record(release: &Path) {
    // With this retention, a coordinator stores its uptime once a minute.
    let mut story = Story::start_with(1, Some("offsets.retention=1h".to_owned()));
    story.create("ledger", "-p 1 -c protected=records");
    story.feed("produce ledger", "1\n");
    story.run("consume ledger -g audit -e");
    story.feed("produce ledger", "2\n");
    let records = story.count("__offsets");
    std::thread::sleep(Duration::from_secs(60));
    until("the uptime is stored", || {
        story.count("__offsets") > records
    });
    let expected = json!({
        "about": "One broker with its settings in the metadata, protected records, and the uptime of its coordinators.",
        "nodes": story.nodes,
        "settings": SETTINGS,
        "checks": [
            {"run": "topic trim ledger --before end -y", "status": 1},
            {"run": "consume ledger -e", "text": "1\n2\n"},
        ],
        "then": [
            {"run": "consume ledger -g audit -e", "text": "2\n"},
            {"run": "topic config ledger set protected=on"},
            {"run": "topic trim ledger --before 1 -y"},
        ],
    });
    stop_cleanly(&mut story.cluster);
    story.pack(release, "agreement", &["node-1".to_owned()], &expected);
}
