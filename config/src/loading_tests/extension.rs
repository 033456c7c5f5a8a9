//! The settings whose fields are in the extension of the broker's configuration.

use super::*;
use crate::{ExtendedBrokerConfig, ExtendedLoaded, Origin, load_extended};

fn extended(sets: &[&str]) -> Result<ExtendedLoaded, ConfigErrors> {
    load_extended(&LoadOptions {
        sets: sets.iter().map(ToString::to_string).collect(),
        ..LoadOptions::default()
    })
}

#[test]
fn a_program_that_loads_no_extension_is_told_which_settings_it_loses() {
    let sets = ["delete.topic.enable=false", "rack=a"];
    let whole = extended(&sets).unwrap();
    assert!(!whole.config.deletes_topics);
    assert!(whole.warnings.is_empty());

    let base = load_sets(&sets).unwrap();
    assert_eq!(base.config, whole.config.base);
    assert_eq!(base.origins.of("delete.topic.enable"), &Origin::Default);
    assert_eq!(base.warnings.len(), 1);
    assert!(base.warnings[0].starts_with("`delete.topic.enable` is ignored"));
}

#[test]
fn values_of_the_extension_that_were_set_in_code_are_checked() {
    let config = ExtendedBrokerConfig {
        balance_disk_percent: Some(100),
        ..ExtendedBrokerConfig::default()
    };
    let error = config.validate().unwrap_err().to_string();
    assert!(error.contains("balance.disk.percent"), "{error}");
}

#[test]
fn kafkas_settings_for_deletion_and_for_reads_from_followers_are_taken_over() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("server.properties");
    let text = "delete.topic.enable=false\n\
        replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector\n";
    std::fs::write(&path, text).unwrap();
    let options = LoadOptions {
        file: Some(path),
        ..LoadOptions::default()
    };
    let config = load_extended(&options).unwrap().config;
    assert!(!config.deletes_topics);
    assert!(config.follower_reads);
}

#[test]
fn the_http_listener_needs_a_security_mode_beyond_loopback() {
    let local = extended(&["http.listen=127.0.0.1:8082"]).unwrap();
    local.config.check_http_mode_is_chosen().unwrap();
    assert!(local.warnings.is_empty());

    let unchosen = extended(&["http.listen=0.0.0.0:8082"]).unwrap().config;
    assert_eq!(
        unchosen.beyond_loopback(),
        [("http.listen", "0.0.0.0:8082")]
    );
    let error = unchosen.check_http_mode_is_chosen().unwrap_err();
    assert!(error.to_string().contains("`http.listen` is 0.0.0.0:8082"));

    let open = extended(&["http.listen=0.0.0.0:8082", "security.mode=off"]).unwrap();
    open.config.check_http_mode_is_chosen().unwrap();
    assert!(open.warnings.concat().contains("can write to every topic"));
}

#[test]
fn the_http_listener_cannot_share_its_address() {
    for key in [
        "listen",
        "admin.listen",
        "console.listen",
        "schemas.listen",
        "kafka.listeners",
    ] {
        let other = format!("{key}=127.0.0.1:8082");
        let error = extended(&["http.listen=127.0.0.1:8082", &other]).unwrap_err();
        let expected = format!("also the address of `{key}`");
        assert!(error.to_string().contains(&expected), "{error}");
    }
    extended(&["http.listen=127.0.0.1:0", "listen=127.0.0.1:0"]).unwrap();
}

#[test]
fn setting_a_value_by_name_has_the_same_effect_as_the_flag() {
    let mut config = ExtendedBrokerConfig::default();
    config.set("delete.topic.enable", "false").unwrap();
    config.set("retention.ms", "9d").unwrap();
    config.set("retention.ms", "soon").unwrap_err();
    config.set(crate::RESTORE_ID, "1").unwrap_err();
    let flags = extended(&["delete.topic.enable=false", "retention.ms=9d"]);
    assert_eq!(config, flags.unwrap().config);
}
