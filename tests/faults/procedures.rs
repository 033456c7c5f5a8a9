//! The procedures in `docs/operating`, with the pages' own commands, on an open and on a closed cluster.
//!
//! A chain is a list of sections that are followed on one cluster. The step of a section prepares what the page assumes,
//! runs the commands, and checks what the page promises. After each step no command may be left, and no record lost.

mod changes;
mod daily;
mod page;
mod repairs;
mod shrinking;
mod site;
mod snapshots;

use self::page::{Mode, Script};
use self::site::Site;

/// The heading of a section, and its step.
type Step = (&'static str, fn(&mut Site, &mut Script));

const CHANGES: &[Step] = &[
    (changes::FORM, changes::form),
    ("Monitor the cluster", daily::monitor),
    ("A link or a disk fails", daily::monitor),
    (changes::ADD, changes::add),
    ("Move partitions", changes::move_partitions),
    ("Throttling moves", changes::unthrottle),
    ("Changing the replication factor", changes::set_replicas),
    ("Restore a data directory from a backup", repairs::restore),
    ("Take a node away", changes::take_away),
    ("Replace a node or its disk", repairs::replace),
    ("Change addresses", changes::change_address),
];

const GROWTH: &[Step] = &[
    ("Grow from one broker to three", changes::grow),
    (changes::RESTART, changes::restart),
    ("Versions and upgrades", changes::upgrade),
    ("Change a broker's setting", changes::change_setting),
    ("Topics and rights in a file", daily::apply),
    ("Compacted topics", daily::compact),
    ("Protected topics", daily::protect),
    ("Consumer groups", daily::groups),
    ("Disk full", daily::free_space),
];

const SHRINKING: &[Step] = &[
    (changes::FORM, changes::form),
    ("Shrink to one broker", shrinking::shrink_and_grow),
];

const DISASTERS: &[Step] = &[
    (changes::FORM, changes::form),
    ("What survives what", daily::verify),
    ("The last resort: unclean election", repairs::elect_unclean),
    ("Quorum lost permanently", repairs::recover_quorum),
];

const SNAPSHOTS: &[Step] = &[
    (changes::FORM, changes::form),
    ("Clone a cluster from snapshots", snapshots::clone),
    ("Restore a cluster from snapshots", snapshots::restore),
];

fn follow(chain: &[Step], mode: Mode) {
    let mut site = Site::new(mode);
    for (heading, step) in chain {
        eprintln!("---- {heading}");
        let mut script = Script::of(heading, mode);
        step(&mut site, &mut script);
        let left = script.rest();
        assert!(left.is_empty(), "{heading}: not run: {left:?}");
        site.write_and_check_records();
    }
}

#[test]
fn the_documented_procedures_for_creating_and_changing_a_cluster_work_with_security_off() {
    follow(CHANGES, Mode::Open);
}

#[test]
fn documented_steps_form_and_change_a_secured_cluster() {
    follow(CHANGES, Mode::Closed);
}

#[test]
fn documented_steps_grow_an_unsecured_broker_into_a_cluster_and_upgrade_it() {
    follow(GROWTH, Mode::Open);
}

#[test]
fn the_documented_steps_for_growing_one_broker_into_a_cluster_work_with_security_on() {
    follow(GROWTH, Mode::Closed);
}

#[test]
fn documented_steps_shrink_an_unsecured_cluster_to_one_broker_and_grow_it_again() {
    follow(SHRINKING, Mode::Open);
}

#[test]
fn documented_steps_shrink_a_secured_cluster_to_one_broker_and_grow_it_again() {
    follow(SHRINKING, Mode::Closed);
}

#[test]
fn documented_steps_recover_an_unsecured_cluster_from_disasters() {
    follow(DISASTERS, Mode::Open);
}

#[test]
fn documented_steps_recover_a_secured_cluster_from_disasters() {
    follow(DISASTERS, Mode::Closed);
}

#[test]
fn documented_steps_clone_and_restore_an_unsecured_cluster_from_snapshots() {
    follow(SNAPSHOTS, Mode::Open);
}

#[test]
fn documented_steps_clone_and_restore_a_secured_cluster_from_snapshots() {
    follow(SNAPSHOTS, Mode::Closed);
}

#[test]
fn every_documented_procedure_with_commands_has_a_test() {
    let steps = [CHANGES, GROWTH, SHRINKING, DISASTERS, SNAPSHOTS].concat();
    let sections = page::sections();
    for (heading, text) in &sections {
        // A script is found by its heading, so a second section of that name would never run.
        let namesakes = sections.iter().filter(|(other, _)| other == heading);
        assert_eq!(namesakes.count(), 1, "{heading:?} is not unique");
        let has_step = steps.iter().any(|(followed, _)| followed == heading);
        let needs_step = !page::commands(text).is_empty();
        assert!(has_step || !needs_step, "no test follows {heading:?}");
    }
    for (program, reason) in page::NOT_RUN {
        let is_used = sections.iter().any(|(_, text)| text.contains(program));
        assert!(is_used, "{program} needs no excuse any more: {reason}");
    }
}
