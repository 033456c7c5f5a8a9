//! Records the formats of `metadata.version` 11.

use std::path::Path;

use serde_json::json;

use super::{SETTINGS, Story, stop_cleanly};

pub(super) fn record(release: &Path) {
    // The fixture is opened without this setting, so only what is stored protects its topics.
    let mut story = Story::start_with(1, Some("delete.topic.enable=false".to_owned()));
    story.create("ledger", "-p 1 -c protected=true");
    story.create("by-default", "-p 1");
    story.create("lifted", "-p 1");
    story.run("topic config lifted set protected=off");
    story.feed("produce ledger", "1\n");
    story.run("backup create backup");
    let refuses = json!({"run": "topic delete ledger -y", "status": 1});
    let reads = json!({"run": "consume ledger -e", "text": "1\n"});
    let expected = json!({
        "about": "One broker with two protected topics, and one whose protection was lifted; its backup.",
        "nodes": story.nodes,
        "settings": SETTINGS,
        "offline": [{"run": "backup verify backup"}],
        "checks": [refuses, {"run": "topic delete by-default -y", "status": 1}, reads],
        "then": [
            {"run": "topic config ledger set protected=off"},
            {"run": "topic config by-default set protected=off"},
            {"run": "topic delete ledger by-default lifted -y"},
            {"run": "backup restore backup"},
            refuses, reads,
        ],
    });
    stop_cleanly(&mut story.cluster);
    let content = ["node-1", "backup"].map(str::to_owned);
    story.pack(release, "protection", &content, &expected);
}
