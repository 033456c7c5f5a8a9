//! Steps that repair a cluster after data was lost.

use std::fs;

use highwater_tests::waiting::retry;

use super::changes::ADD;
use super::page::{Mode, Script};
use super::site::{Site, all_have, id, items, nodes_where};

/// Repeats a command that the cluster refuses until it knows the state of all replicas.
pub(super) fn repeat(site: &mut Site, line: &str) {
    retry(line, || {
        let run = site.attempt(line, "");
        if run.status == 0 { Ok(()) } else { Err(run) }
    });
}

/// With four nodes, so that one can take the vote. The restored node gets it back when that one is taken away.
pub(super) fn restore(site: &mut Site, script: &mut Script) {
    let list = site.json("node list");
    let voter = nodes_where(&list, |node| node["voter"] == true)[2];
    let learner = nodes_where(&list, |node| node["voter"] == false)[0];
    site.stop(voter);
    site.run(&format!("cp -a data-{voter} backup"));
    site.start(voter);
    site.until_healthy();
    site.write_and_check_records();

    site.stop(voter);
    site.run(&format!("rm -r data-{voter} && mv backup data-{voter}"));
    site.run(&format!(
        "rm data-{voter}/{}",
        script.quoted("broker-epoch")
    ));
    let line = script.quoted("highwater cluster voters");
    site.run(&line.replace('N', &voter.to_string()));
    site.until("node list", |list| {
        let voters = nodes_where(list, |node| node["voter"] == true);
        voters.len() == 3 && voters.contains(&learner)
    });
    site.start(voter);
    site.until_healthy();
}

pub(super) fn replace(site: &mut Site, script: &mut Script) {
    let replace = script.take("node replace");
    let absent = site.attempt(&format!("{replace} --timeout 1s"), "");
    absent.fails(3);
    site.destroy(2);

    // A broker that has all partitions already is no replacement.
    let member = site.attempt(&replace.replace("--with 5", "--with 3"), "");
    let member = member.fails(1);
    assert!(member.contains("cannot replace node 2"), "{member}");
    site.until("node list", |list| items(list).len() == 3);

    site.run_all(&script.rest());
    site.run(&replace);
    site.run("highwater cluster health");
    site.until("partition list orders", |list| all_have(list, 3));
    site.until("node list", |list| {
        let has_share = |node: &serde_json::Value| node["voter"] == true && node["leaders"] != 0;
        items(list).len() == 3 && nodes_where(list, has_share) == [1, 3, 5]
    });
    site.run(&replace);
    if site.mode == Mode::Closed {
        let text = fs::read_to_string(site.path(&site.config_file(5))).unwrap();
        let seeds = site.localize(r#"["10.0.0.1:7175", "10.0.0.3:7175", "10.0.0.2:7175"]"#);
        assert!(text.contains(&seeds), "{text}");
    }
}

/// The leader of a partition with two replicas fails while the other one is behind.
pub(super) fn elect_unclean(site: &mut Site, script: &mut Script) {
    const PAIR: &str = "partition list pair";
    site.run("highwater topic create pair -r 2");
    site.attempt("highwater produce pair", "kept").ok();
    let list = site.json(PAIR);
    let [leader, follower] = [0, 1].map(|index| id(&list[0]["replicas"][index]));
    site.stop(follower);
    site.attempt("highwater produce pair", "lost").ok();
    site.kill(leader);
    site.start(follower);
    site.until(PAIR, |list| list[0]["leader"].is_null());

    script.fill("orders/0", "pair/0");
    repeat(site, &script.take("--unclean"));
    site.start(leader);
    site.until_healthy();
    assert_eq!(site.run("highwater consume pair -o start -e"), "kept\n");
    site.run("highwater topic delete pair");
}

pub(super) fn recover_quorum(site: &mut Site, script: &mut Script) {
    // Node 3 must know that `pair` is deleted, because its metadata is recovered and it may have no replica of that topic.
    site.until("topic list -b 10.0.0.3:7171", |list| {
        items(list).iter().all(|topic| topic["name"] != "pair")
    });
    site.destroy(1);
    site.destroy(2);
    let list = site.run(&Script::of("Quorum lost", site.mode).quoted("highwater"));
    assert!(list.contains("voter"), "{list}");
    site.stop(3);
    let mut dir = "data-3".to_owned();
    if site.mode == Mode::Closed {
        let option = script.quoted("--config");
        dir = format!("{dir} {}", option.replace("FILE", &site.config_file(3)));
    }
    script.fill("DIR", &dir);
    site.run_all(&script.through("--accept-metadata-loss"));
    site.start(3);
    let topic_config = script.quoted("highwater topic config");
    site.run(&topic_config.replace("NAME", "orders"));
    repeat(site, &script.take("--unclean"));
    for lost in ["1", "2"] {
        site.run(&script.quoted("highwater node remove").replace('N', lost));
    }

    // The lost node is refused, although its certificate is valid.
    let error = site.refused(2);
    assert!(error.contains("was removed"), "{error}");
    let says_how = error.contains("security issue");
    assert_eq!(says_how, site.mode == Mode::Closed, "{error}");

    for new in ["4", "5"] {
        for line in Script::of(ADD, site.mode).rest() {
            site.run(&line.replace('4', new));
        }
    }
    site.until_healthy();
    site.until("partition list orders", |list| all_have(list, 3));
}
