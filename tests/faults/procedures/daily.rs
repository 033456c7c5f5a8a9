//! Steps that look at a cluster, or change its topics.

use std::fs;

use super::page::Script;
use super::site::{Site, items};

pub(super) fn monitor(site: &mut Site, script: &mut Script) {
    site.until_healthy();
    // A busy machine has slow syncs, which are a finding.
    let doctor = site.attempt(&script.take("doctor"), "");
    assert!(matches!(doctor.status, 0 | 2), "{doctor:?}");
    assert!(doctor.stdout.contains("healthy"), "{doctor:?}");
    site.run_all(&script.rest());
}

pub(super) fn verify(site: &mut Site, script: &mut Script) {
    script.fill("b1:", "10.0.0.1:");
    script.fill("10m", "1s");
    let run = site.attempt(&script.take("verify"), "");
    // On a busy machine, a second may be too little for a result.
    assert!(matches!(run.status, 0 | 6), "{run:?}");
    assert!(run.stdout.contains("acknowledged"), "{run:?}");
    site.until_healthy();
}

pub(super) fn apply(site: &mut Site, script: &mut Script) {
    site.run(&script.quoted("highwater apply --export"));
    let review = script.take("--dry-run");
    site.run(&review);
    let file = site.path("cluster.toml");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(file, text + "\n[[topic]]\nname = \"clicks\"\n").unwrap();
    site.attempt(&review, "").fails(2);
    site.run_all(&script.rest());
    site.until("topic list", |list| {
        items(list).iter().any(|topic| topic["name"] == "clicks")
    });
}

/// `clicks` is from the previous step.
pub(super) fn compact(site: &mut Site, script: &mut Script) {
    site.run_all(&script.rest());
    for topic in ["prices", "clicks"] {
        let subcommand = format!("topic config {topic} get cleanup.policy");
        site.until(&subcommand, |settings| settings[0]["value"] == "compact");
    }
}

pub(super) fn protect(site: &mut Site, script: &mut Script) {
    let set = |site: &mut Site, script: &mut Script, value: &str| {
        site.run(&script.take(&format!("protected={value}")));
        site.until("topic config ledger get protected", |settings| {
            settings[0]["value"] == value
        });
    };
    site.run("highwater topic create ledger");
    set(site, script, "on");
    let delete = script.take("topic delete");
    let error = site.attempt(&delete, "").fails(1);
    assert!(error.contains("is protected"), "{error}");
    set(site, script, "off");
    site.run(&format!("{delete} --yes"));
}

/// `billing` has read the first records, while the cluster had one broker.
pub(super) fn groups(site: &mut Site, script: &mut Script) {
    let shown = site.run_all(&script.rest());
    for part in ["__offsets/1", "orders/0", "1 record again"] {
        assert!(shown.contains(part), "{shown}");
    }
}

/// The commands only: `disk_full.rs` fills disks. No record is old enough to be deleted.
pub(super) fn free_space(site: &mut Site, script: &mut Script) {
    script.fill("NAME", "orders");
    site.run_all(&script.rest());
    site.until("topic config orders get retention.ms", |settings| {
        settings[0]["value"] == "1d"
    });
}
