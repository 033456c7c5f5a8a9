//! Steps that restore and clone a cluster from snapshots, and copies that start unprepared.

use highwater_tests::waiting::until;

use super::changes::{FORM, form};
use super::page::{Mode, Script};
use super::repairs::repeat;
use super::site::{Site, items};

const CONSUME: &str = "highwater consume orders -p 0 -o start -e";

/// Sets the command line of the unprepared copy of node 1 or 2 in `copy-N`, whose seeds are those two copies. Returns the
/// number under which the site knows it.
fn plan_copy(site: &mut Site, node: u32) -> u32 {
    let (options, port) = match site.mode {
        Mode::Open => (String::new(), 7271),
        Mode::Closed => {
            let file = site.config_file(node);
            (
                format!("--config {file} --set broker.listen=10.0.0.{node}:7275"),
                7275,
            )
        }
    };
    let seeds = format!("--seed 10.0.0.1:{port} --seed 10.0.0.2:{port}");
    let line = format!(
        "highwater broker --data-dir copy-{node} --listen 10.0.0.{node}:7271 {seeds} {options}"
    );
    site.launches.insert(10 + node, line);
    10 + node
}

pub(super) fn restore(site: &mut Site, script: &mut Script) {
    for node in 1..=3 {
        site.snapshot(node);
    }
    site.attempt("highwater produce orders -p 0", "lost").ok();
    for node in 1..=3 {
        site.destroy(node);
        site.run(&format!("mv copy-{node} data-{node}"));
    }
    let mut dir = "data-3".to_owned();
    if site.mode == Mode::Closed {
        let option = script.quoted("--config");
        dir = format!("{dir} {}", option.replace("FILE", &site.config_file(3)));
    }
    script.fill("DIR", &dir);
    site.run(&script.take("quorum recover"));
    for node in [3, 1, 2] {
        site.start(node);
        site.until_ready();
    }
    repeat(site, &script.take("--unclean"));
    site.until_healthy();
}

pub(super) fn clone(site: &mut Site, script: &mut Script) {
    let records = site.run(CONSUME);
    let mut clone = Site::new(site.mode);
    for node in [2, 1] {
        site.snapshot(node);
        let copy = plan_copy(site, node);
        site.refused(copy);
        let error = site.log(copy);
        assert!(error.contains("quorum recover --clone"), "{error}");
        let dir = format!("data-{node}");
        std::fs::rename(site.path(&format!("copy-{node}")), clone.path(&dir)).unwrap();
        script.fill(&format!("DIR{node}"), &dir);
    }
    let found = format!("{} -o json", script.take("--clone"));
    let founded = clone.attempt(&found, "").json();
    let join = script.take("--join-clone");
    let join = |cluster: &serde_json::Value| {
        join.replace("CLUSTER", cluster["cluster_id"].as_str().unwrap())
    };
    let wrong = clone
        .attempt(&join(&site.json("cluster info")), "")
        .fails(1);
    assert!(wrong.contains("already"), "{wrong}");
    clone.run(&join(&founded));
    for line in Script::of(FORM, site.mode).rest() {
        if !line.contains("--node-id 3") {
            clone.run(&line);
        }
        if line.contains("pki/node-1/") {
            clone.run(&line.replace("node-1", "node-2"));
        }
    }
    repeat(&mut clone, &script.take("--unclean"));

    // The clone still has node 3, at the original's address, while the original's controller crashes.
    for node in 1..=3 {
        site.kill(node);
        site.start(node);
        site.until_healthy();
    }
    clone.run_all(&script.rest());
    clone.until("node list", |list| items(list).len() == 2);
    clone.stop(2);
    clone.start(2);
    clone.attempt("highwater produce orders -p 0", "own").ok();
    assert_eq!(clone.run(CONSUME), format!("{records}own\n"));
    clone.run("highwater topic delete orders");
}

fn open_cluster() -> Site {
    let mut site = Site::new(Mode::Open);
    form(&mut site, &mut Script::of(FORM, Mode::Open));
    site.write_and_check_records();
    site
}

fn until_logged(site: &Site, node: u32, words: &str) {
    until(words, || site.log(node).contains(words));
}

#[test]
fn a_copy_waits_while_its_original_is_down_and_is_refused_when_that_returns() {
    let mut site = open_cluster();
    site.snapshot(1);
    site.kill(1);
    let copy = plan_copy(&mut site, 1);
    site.start(copy);
    until_logged(&site, copy, "none of its seeds leads to its cluster");
    site.start(1);
    until_logged(&site, copy, "this data directory is a copy");
    site.kill(copy);
    site.until_healthy();
    site.write_and_check_records();
}

#[test]
fn copies_that_started_out_of_reach_of_the_original_stop_when_it_answers() {
    let mut site = open_cluster();
    for node in [3, 2, 1] {
        site.stop(node);
    }
    site.run("cp -a data-1 copy-1 && cp -a data-2 copy-2");
    let copies = [1, 2].map(|node| plan_copy(&mut site, node));
    for copy in copies {
        site.start(copy);
    }
    site.run("highwater topic delete orders -b 10.0.0.1:7271");
    // Its metadata has only the new address by now.
    site.stop(copies[0]);
    site.start(copies[0]);
    site.until_ready();
    site.start(1);
    site.start(2);
    for copy in copies {
        until_logged(&site, copy, "this data directory is a copy");
    }
    site.start(3);
    site.until_healthy();
    site.write_and_check_records();
}

#[test]
fn brokers_that_swap_their_addresses_start_by_themselves() {
    let mut site = open_cluster();
    for (node, host) in [(1, 2), (2, 1)] {
        site.stop(node);
        let [old, new] = [node, host].map(|host| format!("--listen 10.0.0.{host}"));
        let line = site.launches[&node].replace(&old, &new);
        site.launches.insert(node, line);
    }
    site.start(1);
    site.start(2);
    site.until_healthy();
    site.write_and_check_records();
    until("the move is complete", || {
        !site.path("data-1/former-addresses").exists()
    });
}
