//! Files and variables as people save and type them.

use std::path::PathBuf;

use crate::BrokerConfig;

use super::*;

#[test]
fn a_config_file_loads_the_same_regardless_of_encoding_and_line_endings() {
    for (name, clean) in [
        ("a.toml", "rack = 'Zürich'\n\n[retention]\nms = '1d'"),
        (
            "a.properties",
            "broker.rack=Zürich\n\nlog.retention.hours=24",
        ),
    ] {
        let expected = load_sets(&["rack=Zürich", "retention.ms=1d"])
            .unwrap()
            .config;
        for end in ["\n", "\r\n", "\r"] {
            let plain = clean.replace('\n', end);
            let text = format!("\u{feff}{plain}");
            let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [plain.into_bytes(), text.into_bytes(), little, big] {
                assert_eq!(load_bytes(name, &bytes).unwrap().config, expected);
            }
        }
    }
    let latin = load_bytes("a.properties", b"broker.rack=Z\xfcrich");
    let error = latin.unwrap_err().to_string();
    assert!(error.contains("line 1: it is not UTF-8"), "{error}");
}

#[test]
fn each_common_toml_mistake_gives_one_error_with_its_line_and_cause() {
    for (text, cause) in [
        ("rack = “a”", "smart"),
        ("rack\u{a0}= 'a'", "non-breaking space"),
        ("data.dir = \"C:\\data\\highwater\"", "backslash"),
        ("data.dir = \"C:\\temp\"", "Windows path"),
        ("data.dir = 'C:\\data'", "Windows path"),
        ("tls.crl.file = 'D:/pki/crl.pem'", "Windows path"),
        ("tls.crl.file = \"pki\\revoked.pem\"", "backslash"),
        ("data.dir = '~/data'", "only a shell expands"),
        ("retention.ms = 7d", "need quotes"),
        ("rack: a", "this is YAML"),
        ("---\nrack: a\nnetwork:\n  threads: 2", "this is YAML"),
        ("{\n  \"rack\": \"a\"\n}", "this is JSON"),
        (
            "log.dirs=/a\nlisteners=A://a:1",
            "end its name in .properties",
        ),
    ] {
        let errors = faults(&format!("# A comment\n{text}\n"));
        assert_eq!(errors.len(), 1, "{text}: {errors:?}");
        assert!(errors[0].starts_with("test.toml:2: "), "{text}: {errors:?}");
        assert!(errors[0].contains(cause), "{text}: {errors:?}");
    }
    let twice = faults("rack = 'a'\nrack = 'b'");
    assert!(
        twice[0].starts_with("test.toml:2: duplicate key `rack`"),
        "{twice:?}"
    );
}

#[test]
fn errors_for_a_non_config_file_are_few_and_do_not_leak_its_contents() {
    let errors = faults(&"hunter2\n".repeat(500));
    assert!(errors.len() <= 20, "{errors:?}");
    let many: String = (0..2000)
        .map(|number| format!("key{number} = 1\n"))
        .collect();
    let errors = faults(&many);
    assert_eq!(errors.len(), 1);
    assert!(errors[0].contains("more than 1000 settings"), "{errors:?}");
    assert!(!faults("hunter2\n").concat().contains("hunter2"));
}

#[test]
fn multiple_data_directories_are_refused_in_files_env_vars_and_flags() {
    let flag = LoadOptions::default().flag("--data-dir", "data.dir", Some("/a,/b"));
    for loaded in [
        file("log.dirs = 'a,b'"),
        file("log.dirs = ['/a', '/b']"),
        file("data.dir = '/a, /b'"),
        load_bytes("server.properties", b"log.dirs=/a,/b"),
        load_environment(&[("HIGHWATER_DATA_DIR", "/a,/b")]),
        load_sets(&["log.dirs=/a,/b"]),
        load(&flag),
    ] {
        let error = loaded.unwrap_err().to_string();
        assert!(error.contains("a broker has one data directory"), "{error}");
    }
    load_sets(&["data.dir=/srv/a,b"]).unwrap();
}

#[test]
fn an_existing_data_directory_with_a_comma_in_its_path_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let odd = dir.path().join("a,/b");
    std::fs::create_dir_all(&odd).unwrap();
    let loaded = load_sets(&[&format!("log.dirs={}", odd.display())]).unwrap();
    assert_eq!(loaded.config.data_dir, odd);
}

#[test]
fn a_data_directory_that_belongs_to_kafka_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let set = format!("data.dir={}", dir.path().display());
    std::fs::write(dir.path().join("meta.properties"), "").unwrap();
    let error = load_sets(&[&set]).unwrap_err().to_string();
    assert!(error.contains("holds Kafka's data"), "{error}");
    // A broker that already has its data there still starts.
    std::fs::write(dir.path().join("identity"), "").unwrap();
    load_sets(&[&set]).unwrap();
}

#[test]
fn an_empty_environment_variable_is_treated_as_unset() {
    let single = crate::SETTINGS
        .iter()
        .filter(|one| one.key != "kafka.listeners");
    let names = single.map(crate::variable);
    for name in names.chain(["HIGHWATER_OTHER".to_owned()]) {
        for blank in ["", " \t", "\r", "\"\"", "''\r"] {
            let loaded = load_environment(&[(&name, blank)]).unwrap();
            assert_eq!(loaded.config, BrokerConfig::default(), "{name}");
        }
    }
}

#[test]
fn an_empty_kafka_listeners_env_var_clears_the_listeners_with_a_warning() {
    let loaded = load_environment(&[("HIGHWATER_KAFKA_LISTENERS", "")]).unwrap();
    assert_eq!(loaded.config.kafka.listeners, Some(Vec::new()));
    assert!(loaded.warnings[0].starts_with("HIGHWATER_KAFKA_LISTENERS is empty"));
}

#[test]
fn quotes_and_carriage_returns_around_a_variable_value_are_stripped() {
    for value in ["/a b\r", "\"/a b\"", "'/a b'\r", "“/a b”"] {
        let variables = [("HIGHWATER_DATA_DIR", value), ("HIGHWATER_RACK", value)];
        let config = load_environment(&variables).unwrap().config;
        assert_eq!(config.data_dir, PathBuf::from("/a b"));
        assert_eq!(config.rack.as_deref(), Some("/a b"));
    }
}

#[test]
fn an_error_caused_by_an_environment_variable_names_the_variable() {
    for (name, value) in [
        ("HIGHWATER_DATA_DIR", "\"/a"),
        ("HIGHWATER_NUM_PARTITIONS", "many"),
        ("HIGHWATER_SEGMENT_BYTES", "1MiB"),
        ("HIGHWATER_SECURITY_MODE", "on"),
    ] {
        let error = load_environment(&[(name, value)]).unwrap_err().to_string();
        assert!(error.contains(name), "{error}");
    }
}
