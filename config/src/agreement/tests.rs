use super::*;
use crate::table::find;

/// Every setting of which all brokers use one value: a value that an operator means, and a slip that would do harm.
const SLIPS: [(&str, &str, &str); 31] = [
    ("cluster.voters", "3", "1"),
    ("cluster.session.timeout", "30s", "6s"),
    ("cluster.session.timeout", "6s", "1h"),
    ("delete.topic.enable", "off", "on"),
    ("schemas.compatibility", "forward", "backward"),
    ("tier.sweep.delay", "1d", "1h"),
    ("heal.after", "never", "10m"),
    ("heal.after", "10m", "never"),
    ("default.replication.factor", "auto", "5"),
    ("default.replication.factor", "auto", "2"),
    ("default.replication.factor", "3", "auto"),
    ("offsets.retention", "90d", "7d"),
    ("transactional.id.expiration", "90d", "7d"),
    ("durability", "synced", "replicated"),
    ("flush.max.delay", "10ms", "100ms"),
    ("flush.bytes", "1MiB", "64MiB"),
    ("min.insync.replicas", "auto", "1"),
    ("min.insync.replicas", "2", "auto"),
    ("min.insync.replicas", "auto", "3"),
    ("retention.ms", "unlimited", "7d"),
    ("retention.ms", "30d", "7d"),
    ("retention.bytes", "unlimited", "1GiB"),
    ("tiered", "on", "off"),
    ("tier.upload.interval", "10s", "5m"),
    ("verify.compressed.batches", "on", "off"),
    ("cleanup.policy", "compact", "delete"),
    ("cleanup.policy", "delete", "compact"),
    ("min.compaction.lag.ms", "1d", "1h"),
    ("max.compaction.lag.ms", "unlimited", "1h"),
    ("delete.retention.ms", "30d", "1d"),
    ("message.timestamp.type", "log-append", "create"),
];

/// What each broker of a cluster with these values of a setting arrives at.
fn agreements(key: &str, values: &[&str]) -> Vec<Agreement> {
    let setting = find(key).unwrap();
    let broker = |text: &&str| {
        let mut config = BrokerConfig::default();
        let value = setting.parse(key, text).unwrap();
        setting.place.put(&mut config, value);
        config
    };
    let brokers: Vec<_> = values.iter().map(broker).collect();
    let published = brokers.iter().map(BrokerConfig::compared_values);
    let published: Vec<_> = published.collect();
    let agree = |own: usize| {
        let mut others: Vec<_> = published.iter().collect();
        others.remove(own);
        brokers[own].agree_with(&others)
    };
    (0..brokers.len()).map(agree).collect()
}

fn in_force(key: &str, values: &[&str]) -> Vec<String> {
    let all = agreements(key, values).into_iter();
    all.map(|one| one.config.value(key).unwrap()).collect()
}

#[test]
fn the_slip_of_one_broker_is_reported_and_in_force_nowhere() {
    for (key, meant, slip) in SLIPS {
        assert_eq!(in_force(key, &[meant, slip, meant]), [meant; 3], "{key}");
        for agreement in agreements(key, &[meant, slip, meant]) {
            assert_eq!(agreement.differing, [key]);
        }
    }
}

#[test]
fn a_value_that_all_brokers_have_is_in_force() {
    for (key, _, value) in SLIPS {
        assert_eq!(in_force(key, &[value; 3]), [value; 3], "{key}");
        assert_eq!(in_force(key, &[value]), [value], "{key}");
        assert!(agreements(key, &[value; 3])[0].differing.is_empty());
    }
}

#[test]
fn every_setting_with_a_common_value_has_a_slip_in_these_tests() {
    for setting in SETTINGS {
        let chosen = setting.if_different.choose(&[setting.default_value()]);
        let is_tested = SLIPS.iter().any(|(key, ..)| *key == setting.key);
        assert_eq!(chosen.is_some(), is_tested, "{}", setting.key);
        if let IfDifferent::Prefer(word) | IfDifferent::MajorityOr(word) = setting.if_different {
            setting.parse(setting.key, word).unwrap();
        }
    }
}

#[test]
fn a_shorter_retention_waits_for_the_last_broker() {
    assert_eq!(in_force("retention.ms", &["1d", "1d", "7d"]), ["7d"; 3]);
}

#[test]
fn of_two_brokers_the_one_that_wants_more_replicas_decides() {
    for (key, fewer, more) in [
        ("min.insync.replicas", "1", "auto"),
        ("min.insync.replicas", "auto", "2"),
        ("default.replication.factor", "2", "auto"),
    ] {
        assert_eq!(in_force(key, &[fewer, more]), [more; 2], "{key}");
    }
}

#[test]
fn without_a_majority_for_a_cleanup_policy_new_topics_keep_all_records() {
    let policies = in_force("cleanup.policy", &["delete", "compact"]);
    assert_eq!(policies, ["none"; 2]);
}

#[test]
fn brokers_keep_their_own_values_of_harmless_and_of_reported_settings() {
    for (key, is_reported) in [("network.threads", false), ("num.partitions", true)] {
        assert_eq!(in_force(key, &["2", "4"]), ["2", "4"]);
        let differing = &agreements(key, &["2", "4"])[0].differing;
        assert_eq!(differing.contains(&key), is_reported);
    }
}

#[test]
fn a_store_is_outvoted_only_by_a_majority_for_another_location() {
    let first_is_outvoted = |stores| agreements("tier.store", stores)[0].is_store_outvoted;
    assert!(first_is_outvoted(&["s3://b/test", "s3://b/p", "s3://b/p"]));
    assert!(!first_is_outvoted(&["s3://b/p", "s3://b/test", "s3://b/p"]));
    assert!(!first_is_outvoted(&["s3://b/p", "auto", "auto"]));
    let same = ["s3://b/p/?proxy=environment", "s3://b/p", "s3://b/p"];
    assert!(!first_is_outvoted(&same));
}

#[test]
fn names_and_values_of_a_later_build_are_ignored() {
    let later = [("durability", "eternal"), ("new.setting", "1")];
    let later = later.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let own = BrokerConfig::default();
    assert_eq!(own.agree_with(&[&later.into()]), own.agree_with(&[]));
}
