//! The step that shrinks a cluster to one broker, and lets it grow again.

use serde_json::Value;

use super::changes::ADD;
use super::page::Script;
use super::site::{Site, all_have, items, nodes_where};

fn voters(list: &Value) -> Vec<u32> {
    nodes_where(list, |node| node["voter"] == true)
}

/// Checks that the cluster is one of this size, and that the group `billing` goes on where it had stopped.
fn check_size(site: &mut Site, brokers: usize, votes: usize) {
    site.until("node list", |list| {
        (items(list).len(), voters(list).len()) == (brokers, votes)
    });
    for topic in ["orders", "__offsets"] {
        let subcommand = format!("partition list {topic}");
        site.until(&subcommand, |list| all_have(list, brokers));
    }
    site.until_healthy();
    site.write_and_check_records();
    let read = site.run("highwater consume orders -g billing -e");
    assert_eq!(read.lines().count(), 2, "{read}");
}

pub(super) fn shrink_and_grow(site: &mut Site, script: &mut Script) {
    // The group then has an offset in every partition that gets records.
    site.run("highwater consume orders -g billing -o start -e");
    site.run_all(&script.through("node remove"));
    check_size(site, 2, 1);

    // The harder case: the broker that leaves is the only voter, and so the controller.
    let leaves = voters(&site.json("node list"))[0];
    for words in ["drain ", "ssh node", "remove "] {
        script.fill(&format!("{words}2"), &format!("{words}{leaves}"));
    }
    site.run_all(&script.rest());
    check_size(site, 1, 1);
    let last = voters(&site.json("node list"))[0];
    site.stop(last);
    site.start(last);
    check_size(site, 1, 1);

    for node in ["4", "5"] {
        for line in Script::of(ADD, site.mode).rest() {
            site.run(&line.replace('4', node));
        }
    }
    site.run(&script.quoted("highwater cluster grow"));
    check_size(site, 3, 3);
}
