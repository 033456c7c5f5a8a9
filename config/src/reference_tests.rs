//! The table, the typed fields and `config/highwater.toml` agree.

use std::path::Path;

use crate::{
    BrokerConfig, SETTINGS, Setting, TopicConfig, explain, load_text, reference_document,
    reference_file, topic_settings, variable,
};

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/highwater.toml");
const DOCUMENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/CONFIG.md");

/// The default as a configuration shows it on this machine.
fn default_in_force(setting: &Setting) -> String {
    match setting.auto_value(crate::machine_scale()) {
        Some(value) => setting.render(&value),
        None => setting.default.to_owned(),
    }
}

#[test]
fn the_generated_reference_files_match_the_settings_table() {
    for (path, expected) in [(FILE, reference_file()), (DOCUMENT, reference_document())] {
        if std::env::var_os("HIGHWATER_TEST_BLESS").is_some() {
            std::fs::write(path, &expected).unwrap();
        }
        assert!(
            std::fs::read_to_string(path).unwrap() == expected,
            "{path} is out of date: HIGHWATER_TEST_BLESS=1 cargo test -p highwater-config"
        );
    }
}

/// Clients read and write these settings, and their authors read only the description of the protocol.
#[test]
fn the_topic_settings_table_in_the_protocol_docs_is_up_to_date() {
    const MESSAGES: &str = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../docs/reference/MESSAGES-TOPICS.md"
    );
    const HEAD: &str = "| setting | default | values |\n|---|---|---|\n";
    let rows = topic_settings().map(|setting| {
        let values = setting.describe_values();
        format!("| `{}` | `{}` | {values} |\n", setting.key, setting.default)
    });
    let expected: String = rows.collect();
    let document = std::fs::read_to_string(MESSAGES).unwrap();
    let (before, rest) = document.split_once(HEAD).unwrap();
    let (found, after) = rest.split_once("\n\n").unwrap();
    if std::env::var_os("HIGHWATER_TEST_BLESS").is_some() {
        std::fs::write(MESSAGES, format!("{before}{HEAD}{expected}\n{after}")).unwrap();
        return;
    }
    assert!(
        format!("{found}\n") == expected,
        "docs/reference/MESSAGES-TOPICS.md is out of date: HIGHWATER_TEST_BLESS=1 cargo test -p highwater-config"
    );
}

#[test]
fn the_shipped_highwater_toml_lists_every_setting_with_its_default_value() {
    let text = std::fs::read_to_string(FILE).unwrap();
    let loaded = load_text(Path::new("highwater.toml"), &text).unwrap();
    assert_eq!(loaded.config, BrokerConfig::default());
    assert_eq!(loaded.warnings, Vec::<String>::new());
    for (setting, value, origin) in loaded.values() {
        let is_in_file = origin.to_string().starts_with("highwater.toml:");
        assert!(is_in_file, "{} is missing", setting.key);
        assert_eq!(value, default_in_force(setting), "{}", setting.key);
    }
}

#[test]
fn every_setting_in_the_reference_file_is_preceded_by_a_comment() {
    let text = std::fs::read_to_string(FILE).unwrap();
    let lines: Vec<&str> = text.lines().collect();
    for setting in SETTINGS {
        let start = format!("{} = ", setting.key);
        let is_it = |line: &&str| line.starts_with(&start);
        let at = lines.iter().position(is_it).unwrap();
        assert!(lines[at - 1].starts_with("# Values: "), "{}", setting.key);
        assert!(lines[at - 2].starts_with("# "), "{}", setting.key);
    }
}

#[test]
fn every_default_value_round_trips_through_text_and_the_config_struct() {
    let mut config = BrokerConfig::default();
    for setting in SETTINGS {
        let value = setting.parse(setting.key, setting.default).unwrap();
        assert_eq!(
            setting.render(&value),
            default_in_force(setting),
            "{}",
            setting.key
        );
        setting.place.put(&mut config, value.clone());
        assert_eq!(setting.place.get(&config), value, "{}", setting.key);
    }
    assert_eq!(config, BrokerConfig::default());
    assert_eq!(config.topic_defaults, TopicConfig::default());
    config.validate().unwrap();
}

/// A field that two settings share, or whose type cannot hold the bounds of its setting.
#[test]
fn assigning_a_value_to_one_setting_changes_no_other_setting() {
    use crate::setting::{Kind, Value};
    for setting in SETTINGS {
        let bounds: Vec<Value> = match setting.kind {
            Kind::Number { min, max } | Kind::Size { min, max } => {
                vec![Value::Number(min), Value::Number(max)]
            }
            Kind::Duration { min_ms, max_ms } => [min_ms, max_ms]
                .map(|ms| Value::Duration(std::time::Duration::from_millis(ms)))
                .to_vec(),
            Kind::Choice(choices) => {
                let works = choices.iter().filter(|choice| choice.refused.is_none());
                works
                    .map(|choice| Value::Text(choice.word.to_owned()))
                    .collect()
            }
            Kind::Ratio => vec![Value::Number(0), Value::Number(1_000_000)],
            Kind::Text | Kind::Path | Kind::Address { .. } | Kind::LogFilter => {
                vec![Value::Text("odd".to_owned())]
            }
            Kind::Addresses => vec![Value::List(vec!["odd:1".to_owned()])],
            Kind::Listeners { .. } => vec![Value::List(vec!["odd://odd:1".to_owned()])],
            Kind::Hosts => vec![Value::List(vec!["odd.example".to_owned()])],
        };
        for value in bounds {
            let mut config = BrokerConfig::default();
            setting.place.put(&mut config, value.clone());
            for other in SETTINGS {
                let now = config.value(other.key).unwrap();
                let expected = if other.key == setting.key {
                    setting.render(&value)
                } else {
                    default_in_force(other)
                };
                assert_eq!(now, expected, "{} changed {}", setting.key, other.key);
            }
        }
    }
}

#[test]
fn setting_names_are_unique_lowercase_and_never_a_dotted_prefix_of_each_other() {
    let mut names = std::collections::BTreeSet::new();
    for setting in SETTINGS {
        let Setting { key, doc, .. } = setting;
        let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '.';
        assert!(key.chars().all(allowed), "{key}");
        for name in setting.names() {
            assert!(names.insert(name), "{name} twice");
        }
        for other in SETTINGS {
            // TOML could not express both.
            assert!(!other.key.starts_with(&format!("{key}.")), "{key}");
        }
        assert!(doc.ends_with('.') && doc.is_ascii(), "{key}");
    }
}

#[test]
fn the_documentation_of_a_setting_is_found_by_name_alias_or_environment_variable() {
    for setting in SETTINGS {
        for name in setting.names() {
            assert_eq!(explain(name).unwrap().key, setting.key);
        }
        assert_eq!(explain(&variable(setting)).unwrap().key, setting.key);
    }
    let explanation = explain("log.retention.ms").unwrap();
    assert_eq!(explanation.default, "7d");
    assert_eq!(explanation.variable, "HIGHWATER_RETENTION_MS");
    assert!(explanation.is_topic);
    assert_eq!(explain("value.schema.validation").unwrap().variable, "");
    assert_eq!(
        explain("retention.sm").unwrap_err().to_string(),
        "configuration: unknown setting `retention.sm`; did you mean `retention.ms`?"
    );
    let refused = explain("ssl.keystore.location").unwrap_err();
    assert!(refused.to_string().contains("security.mode"));
}

/// Odd texts for every setting: refused, or accepted as something that is written and read back as
/// the same.
#[test]
fn every_accepted_value_round_trips_through_its_text() {
    let odd = [
        "",
        " ",
        "0",
        "1",
        "-1",
        "00",
        "1_0",
        "_1",
        "1_",
        "0x1",
        "1e3",
        "1.",
        ".1",
        "1.5",
        "+1",
        "~",
        "NaN",
        "18446744073709551615",
        "18446744073709551616",
        "4294967296",
        "2147483648",
        "1s",
        "1 s",
        "1h30m",
        "1.5h",
        "90m",
        "0s",
        "1w",
        "1000000000d",
        "1KiB",
        "1.5MiB",
        "1 GB",
        "0.1KiB",
        "16777216TiB",
        "unlimited",
        "UNLIMITED",
        "auto",
        "none",
        "off",
        "a:1",
        "a:0",
        "[::1]:7",
        "PLAINTEXT://a:1",
        "plaintext://",
        "a:1,b:2",
        ",",
        ",,a:1,",
        "ä",
        "\u{202e}",
        "\0",
        "\n",
        "'",
        "\"",
        "a=b",
        "info",
        "info,a=b",
        "a::b=TRACE",
        "text",
        "producer",
        "Delete",
        "compact",
        "Compact,Delete",
        "0.5",
        "0.000001",
        "🦀:1",
        "x\u{7f}",
    ];
    for setting in SETTINGS {
        for text in odd {
            for name in setting.names() {
                let Ok(value) = setting.parse(name, text) else {
                    continue;
                };
                let written = setting.render(&value);
                let again = setting.parse(setting.key, &written);
                let what = format!("{name} = {text:?} was written {written:?}");
                assert_eq!(again, Ok(value.clone()), "{what}");
                setting.check_range(&value).unwrap();
                let mut config = BrokerConfig::default();
                setting.place.put(&mut config, value);
                let _ = config.validate();
            }
        }
    }
}

/// A file with some bytes changed is refused or accepted, and never worse.
#[test]
fn loading_a_randomly_damaged_file_never_panics() {
    let text = reference_file().into_bytes();
    let mut random = 0x9E37_79B9_7F4A_7C15_u64;
    let mut next = |below: usize| {
        // Xorshift: any sequence does, the same one each time.
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        (random % below as u64) as usize
    };
    for _ in 0..100 {
        let mut damaged = text.clone();
        for _ in 0..=next(8) {
            let at = next(damaged.len());
            damaged[at] = b"\n\"'[]{}=.,#\\0x-\x00\xff"[next(17)];
        }
        let damaged = String::from_utf8_lossy(&damaged);
        if let Err(errors) = load_text(Path::new("x"), &damaged) {
            assert!(!errors.faults().is_empty() && !errors.to_string().is_empty());
        }
    }
}
