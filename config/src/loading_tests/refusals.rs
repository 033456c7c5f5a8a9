//! Everything that must be refused, with the message that a person sees.

use std::io::Write;

use crate::{BrokerConfig, LoadOptions, load};

use super::*;

/// These `--set`s have one fault, whose message contains `expected`.
#[track_caller]
fn assert_fault(sets: &[&str], expected: &str) {
    let errors = messages(&load_sets(sets).unwrap_err());
    assert_eq!(errors.len(), 1, "{sets:?}: {errors:?}");
    assert!(errors[0].contains(expected), "{sets:?}: {errors:?}");
}

#[test]
fn errors_from_file_environment_and_command_line_are_reported_together() {
    let mut toml = tempfile::NamedTempFile::new().unwrap();
    let text = "retention.sm = '7d'\n\n[network]\nidle_timeout = '5m'\nthreads = 0\n\n\
                [ssl]\nkeystore.location = '/x'\n";
    toml.write_all(text.as_bytes()).unwrap();
    let errors = load(&LoadOptions {
        file: Some(toml.path().to_owned()),
        environment: environment(&[
            ("HIGHWATER_SEGMENT_BYTE", "1GiB"),
            ("HIGHWATER_LISTEN", "7171"),
        ]),
        sets: [
            "retention.bytes",
            "segment.bytes=1MiB",
            "network.connections.max=5",
        ]
        .map(String::from)
        .to_vec(),
        flags: Vec::new(),
    })
    .unwrap_err();
    let at = toml.path().display();
    assert_eq!(
        messages(&errors),
        [
            format!("{at}:1: unknown setting `retention.sm`; did you mean `retention.ms`?"),
            format!(
                "{at}:4: unknown setting `network.idle_timeout`; did you mean `network.idle.timeout`?"
            ),
            format!("{at}:5: `network.threads`: \"0\" is out of range; allowed is 1 to 1024"),
            format!(
                "{at}:8: `ssl.keystore.location`: security has other settings here: \
                 see `security.mode`, and docs/operating/SECURITY.md"
            ),
            "environment variable HIGHWATER_LISTEN: `listen`: \"7171\" is not an address: \
             the port is missing; write host:port"
                .to_owned(),
            "unknown environment variable HIGHWATER_SEGMENT_BYTE; did you mean \
             `HIGHWATER_SEGMENT_BYTES`?"
                .to_owned(),
            "--set: \"retention.bytes\" is not `key=value`".to_owned(),
            "`max.message.bytes`, `segment.bytes`: a batch of 2MiB does not fit into a segment of 1MiB"
                .to_owned(),
            "`network.connections.per.ip.max`, `network.connections.max`: one address is allowed \
             more connections (12000) than all together (5)"
                .to_owned(),
        ]
    );
    let all = errors.to_string();
    assert!(all.starts_with("9 faults in the configuration:\n  "));
}

#[test]
fn invalid_setting_values_are_refused_with_the_reason() {
    for (set, expected) in [
        ("retention.ms=", "is empty"),
        ("retention.ms=soon", "is not a duration"),
        ("retention.ms=-2", "is not a duration"),
        ("retention.ms=0", "out of range"),
        ("retention.ms=99999999999999999999", "is too large"),
        ("retention.ms=7 fortnights", "unknown unit `fortnights`"),
        ("network.idle.timeout=600", "has no unit"),
        ("network.idle.timeout=999ms", "allowed is 1s to 30d"),
        ("segment.bytes=1G", "unknown unit `G`"),
        ("segment.bytes=-1", "is not a size"),
        ("segment.bytes=4GiB", "out of range"),
        ("segment.bytes=0.3KiB", "finer than one byte"),
        ("segment.bytes=18446744073709551616", "is too large"),
        ("node.id=-1", "allowed is 0 to 2147483647"),
        ("node.id=99999999999999999999", "allowed is 0 to 2147483647"),
        ("node.id=-", "not a whole number"),
        ("node.id=4294967296", "allowed is 0 to 2147483647"),
        ("node.id=one", "not a whole number"),
        ("node.id=1.0", "not a whole number"),
        ("network.threads=0x10", "not a whole number"),
        ("listen=:7171", "the host is missing"),
        ("listen=localhost", "the port is missing"),
        ("listen=localhost:70000", "is not a port"),
        ("listen=a b:1", "is not a host name"),
        ("listen=::1:7171", "needs brackets"),
        ("listen=SSL://a:1", "needs brackets"),
        ("advertised.listen=a:0", "port 0 makes no sense"),
        ("advertised.listen=0.0.0.0:7171", "is a wildcard"),
        ("data.dir=", "must not be empty"),
        ("data.dir=a\0b", "control character"),
        ("rack=", "must not be empty"),
        ("log.level=verbose", "\"verbose\", which is neither"),
        ("log.level=info,=debug", "which is neither"),
        ("log.level=", "must not be empty"),
        ("log.format=xml", "is not one of text, json"),
        ("durability=fast", "is not one of synced, replicated"),
        (
            "cleanup.policy=compost",
            "is not one of delete, compact, delete,compact, none",
        ),
        ("min.cleanable.dirty.ratio=1.1", "allowed is 0 to 1"),
        ("min.cleanable.dirty.ratio=50%", "is not a ratio"),
        ("delete.retention.ms=unlimited", "is not a duration"),
        ("compression.type=lz4", "is not supported yet"),
        ("min.insync.replicas=0", "allowed is 1 to 32"),
        ("min.insync.replicas=all", "not a whole number"),
        ("default.replication.factor=33", "allowed is 1 to 32"),
        ("cluster.voters=0", "allowed is 1 to 9"),
        ("cluster.voters=auto", "not a whole number"),
        ("heal.after=0", "allowed is 100ms to 365d"),
        ("heal.disk.max.percent=101", "allowed is 1 to 100"),
        ("balance.on.node.add=yes", "is not one of on, off"),
        ("storage.scrub.rate=unlimited", "is not a size"),
        ("cluster.seeds=a:1,b", "the port is missing"),
        ("num.partitions=0", "out of range"),
        ("num.partitions=1000000", "out of range"),
        ("=1", "unknown setting ``"),
    ] {
        assert_fault(&[set], expected);
    }
}

#[test]
fn unsupported_kafka_settings_are_refused_with_an_explanation() {
    for (key, expected) in [
        ("log.cleaner.threads", "compaction runs by itself"),
        ("flush.messages", "use `durability`"),
        ("log.retention.hours", "use `retention.ms`"),
        ("unclean.leader.election.enable", "an operator asks for one"),
        ("replica.fetch.max.bytes", "use `replica.fetch.bytes.max`"),
        ("num.replica.fetchers", "one fetcher for each broker"),
        ("controlled.shutdown.enable", "within `shutdown.timeout`"),
        ("auto.leader.rebalance.enable", "`leader.balance.interval`"),
        ("controller.quorum.voters", "`cluster.voters`"),
        ("controller.listener.names", "`listen`"),
        ("process.roles", "`cluster.voters`"),
        ("sasl.enabled.mechanisms", "`security.mode`"),
        ("remote.storage.enable", "tiered storage"),
        ("offsets.topic.num.partitions", "groups.partitions"),
    ] {
        let errors = faults(&format!("{key} = '1'"));
        assert_eq!(errors.len(), 1, "{key}: {errors:?}");
        assert!(errors[0].contains(expected), "{key}: {errors:?}");
    }
}

#[test]
fn settings_that_conflict_with_each_other_are_refused() {
    assert_fault(
        &["max.message.bytes=64MiB"],
        "does not fit into a frame of 64MiB",
    );
    let sets = ["max.message.bytes=1MiB", "segment.bytes=512KiB"];
    assert_fault(&sets, "a segment of 512KiB");
    let sets = ["network.connection.in.flight.bytes.max=1MiB"];
    assert_fault(&sets, "can never send a frame of 64MiB");
    let sets = ["network.in.flight.bytes.max=32MiB"];
    assert_fault(&sets, "the whole broker (32MiB)");
    assert_fault(&["network.handshake.timeout=1h"], "may not take longer");
    assert_fault(&["admin.listen=127.0.0.1:7171"], "both listen on");

    let why = "with a heartbeat every 3s a session of 6s ends before three of them were missed";
    assert_fault(&["cluster.heartbeat.interval=3s"], why);
    let why = "with a heartbeat every 500ms a session of 1s499ms";
    assert_fault(&["cluster.session.timeout=1499ms"], why);
    let why = "a follower that is answered every 6s cannot show within 10s that it is in sync";
    assert_fault(&["replica.fetch.wait.max=6s"], why);
    let why = "answered every 500ms cannot show within 999ms";
    assert_fault(&["replica.lag.time.max=999ms"], why);
    let sets = ["min.insync.replicas=3", "default.replication.factor=2"];
    assert_fault(&sets, "with 2 replicas there are never 3 in sync");

    let sets = ["kafka.advertised.listeners=0.0.0.0:9092"];
    assert_fault(&sets, "0.0.0.0:9092 is a wildcard");
    let listeners = "kafka.listeners=inside://0.0.0.0:9092,outside://0.0.0.0:9094";
    let advertised = "kafka.advertised.listeners=inside://a:9092,outsides://b:9094";
    let why = "outsides://b:9094 is the address of no listener: their names are inside, outside";
    assert_fault(&[listeners, advertised], why);
    let sets = ["cluster.seeds=a:1,b:1", "kafka.listeners=0.0.0.0:9092"];
    assert_fault(&sets, "advertise kafka://HOST:PORT");
    let sets = ["kafka.listeners=a://127.0.0.1:1,a://127.0.0.1:2"];
    assert_fault(&sets, "another listener has the name a");
    let sets = ["kafka.listeners=clients://127.0.0.1:1"];
    assert_fault(&sets, "another listener has the name clients");
    // The default of a value that could not be read contradicts nothing.
    let errors = load_sets(&["network.frame.bytes.max=big", "max.message.bytes=100MiB"]);
    assert_eq!(errors.unwrap_err().faults().len(), 1);
    // At the edge, and where one of two is decided later.
    for sets in [
        &["cluster.session.timeout=1500ms"][..],
        &["replica.lag.time.max=1s"],
        &["min.insync.replicas=2", "default.replication.factor=2"],
        &["min.insync.replicas=3", "default.replication.factor=auto"],
        &["min.insync.replicas=auto", "default.replication.factor=1"],
        &["kafka.listeners=0.0.0.0:9092"],
        &["kafka.listeners=off", "kafka.advertised.listeners=a:9092"],
        &[
            "cluster.seeds=a:1,b:1",
            "kafka.listeners=0.0.0.0:9092",
            "advertised.listen=a:1",
        ],
    ] {
        load_sets(sets).unwrap();
    }
    // Two on port 0 get two ports.
    load_sets(&["listen=127.0.0.1:0", "admin.listen=127.0.0.1:0"]).unwrap();
}

#[test]
fn a_non_loopback_address_needs_an_explicit_security_mode() {
    for open in [
        "listen=0.0.0.0:7171",
        "admin.listen=[::]:7180",
        "kafka.listeners=db.example:9092",
    ] {
        let config = load_sets(&[open]).unwrap().config;
        let error = config.check_mode_is_chosen().unwrap_err().to_string();
        assert!(error.contains("--secure"), "{error}");
        assert!(error.contains("security.mode=off"), "{error}");
        let config = load_sets(&[open, "security.mode=off"]).unwrap().config;
        config.check_mode_is_chosen().unwrap();
    }
    let config = load_sets(&["listen=127.0.0.2:1"]).unwrap().config;
    config.check_mode_is_chosen().unwrap();
    for (set, words) in [
        ("security.mode=on", "needs all three files"),
        ("tls.certificate.file=a", "would not be used"),
    ] {
        let errors = messages(&load_sets(&[set]).unwrap_err());
        assert!(errors[0].contains(words), "{errors:?}");
    }
}

#[test]
fn an_unreadable_oversized_or_badly_encoded_config_file_is_refused() {
    let load_file = |path: &Path| {
        load(&LoadOptions {
            file: Some(path.to_owned()),
            ..LoadOptions::default()
        })
    };
    let error = |loaded: Result<Loaded, ConfigErrors>| loaded.unwrap_err().to_string();
    assert!(error(load_file(Path::new("/no/such"))).starts_with("cannot read /no/such: "));
    let dir = tempfile::tempdir().unwrap();
    assert!(error(load_file(dir.path())).ends_with("it is a directory"));
    let read = |bytes: &[u8]| {
        let path = dir.path().join("x.toml");
        std::fs::write(&path, bytes).unwrap();
        load_file(&path)
    };
    assert!(error(read(b"a = '\xff'")).contains("line 1: it is not UTF-8"));
    assert!(error(read(&vec![b'#'; 2 << 20])).contains("larger than 1MiB"));
    assert!(error(load_file(Path::new("/dev/zero"))).contains("larger than 1MiB"));
    assert!(read(b"").is_ok());
    assert!(read(b"\xef\xbb\xbfrack = 'a'").is_ok());
}

#[test]
fn syntax_errors_have_line_numbers_and_do_not_hide_other_errors() {
    let errors = faults("rack = 'a'\nlisten = \nretention.sm = '1d'\nrack = 'b'\n");
    for line in ["test.toml:2: ", "test.toml:4: "] {
        assert!(errors.iter().any(|e| e.starts_with(line)), "{errors:?}");
    }
    let suggestion = "did you mean `retention.ms`?";
    assert!(errors.iter().any(|e| e.contains(suggestion)), "{errors:?}");
}

#[test]
fn one_setting_under_two_names_is_refused() {
    let errors = faults("segment.bytes = '1GiB'\nlog.segment.bytes = '2GiB'\n");
    assert_eq!(errors.len(), 1);
    let twice = "test.toml:2: `segment.bytes` is given twice";
    assert!(errors[0].starts_with(twice), "{errors:?}");
    let errors = faults("'retention.ms' = '1d'\nretention.ms = '2d'");
    assert_eq!(errors.len(), 1);
}

#[test]
fn values_of_the_wrong_toml_type_are_refused() {
    for text in [
        "segment.bytes = true",
        "segment.bytes = 1.5",
        "segment.bytes = 0x10",
        "segment.bytes = [1, 2]",
        "segment.bytes = [[1]]",
        "segment.bytes = 1979-05-27",
        "segment.bytes = nan",
        "[segment.bytes]\nx = 1",
        "[[segment.bytes]]\nx = 1",
        "segment = 1",
        "cluster.seeds = [1979-05-27]",
    ] {
        assert_eq!(faults(text).len(), 1, "{text}");
    }
}

#[test]
fn errors_truncate_long_input_and_contain_no_control_characters() {
    let long = "x".repeat(100_000);
    let error = |set: &str| load_sets(&[set]).unwrap_err().to_string();
    for set in [
        format!("{long}=1"),
        format!("rack={long}"),
        format!("log.level={long}"),
    ] {
        let message = error(&set);
        assert!(message.len() < 600, "{}", message.len());
    }
    let message = error("\u{1b}[31mred=1");
    assert!(!message.contains('\u{1b}'), "{message:?}");
    let message = error("log.format=\u{1b}[31m\n");
    assert!(!message.contains(['\u{1b}', '\n']), "{message:?}");
}

#[test]
fn a_non_utf8_environment_variable_is_an_error_only_if_its_name_starts_with_highwater() {
    use std::os::unix::ffi::OsStringExt;
    let bad = || std::ffi::OsString::from_vec(vec![0xff]);
    let load_one = |name: &str| {
        let environment = vec![(name.into(), bad()), (bad(), bad())];
        load(&LoadOptions {
            environment,
            ..LoadOptions::default()
        })
    };
    let message = load_one("HIGHWATER_RACK").unwrap_err().to_string();
    assert_eq!(message, "environment variable HIGHWATER_RACK is not UTF-8");
    load_one("OTHER").unwrap();
}

#[test]
fn validate_reports_invalid_values_in_a_config_built_in_code() {
    let mut config = BrokerConfig::default();
    config.network.threads = Some(0);
    config.listen = "nowhere".to_owned();
    config.topic_defaults.segment_bytes = 1;
    let errors = config.validate().unwrap_err();
    let keys: Vec<_> = messages(&errors);
    assert_eq!(keys.len(), 4, "{keys:?}");
    let threads = "configuration: `network.threads`: \"0\"";
    assert!(keys.iter().any(|e| e.starts_with(threads)));
}

#[test]
fn a_listener_whose_name_implies_tls_or_sasl_needs_security_on() {
    let check = |name: &str, mode: &str| {
        let listeners = format!("listeners=inside://127.0.0.1:9092,{name}://127.0.0.1:9093");
        let mode = format!("security.mode={mode}");
        let mut sets = vec![&*listeners, &*mode];
        if !mode.ends_with("auto") {
            sets.extend([
                "broker.tls.certificate.file=a",
                "broker.tls.key.file=b",
                "broker.tls.trust.file=c",
            ]);
        }
        load_sets(&sets).unwrap().config.check_listener_names()
    };
    for name in [
        "SSL",
        "SASL_SSL",
        "SASL_PLAINTEXT",
        "outside-tls",
        "mTLS2",
        "SaslScram",
    ] {
        check(name, "on").unwrap();
        for mode in ["auto", "off", "permissive"] {
            let error = check(name, mode).unwrap_err().to_string();
            let expected = format!("{name} would serve plain");
            assert!(error.contains(&expected), "{error}");
        }
    }
    for name in ["PLAINTEXT", "OUTSIDE", "NO_TLS", "nonssl", "classless"] {
        check(name, "off").unwrap();
    }
}

#[test]
fn a_tls_setting_causes_a_warning_if_security_mode_is_unset() {
    let demanded = "tls.client.certificates=demanded";
    assert!(warnings(&[demanded]).contains("in spite of `tls.client.certificates`"));
    assert!(!warnings(&[demanded, "security.mode=off"]).contains("in spite of"));
}

#[test]
fn a_secret_in_an_object_store_setting_is_refused_and_kept_out_of_the_error() {
    for (set, remedy) in [
        ("tier.store=s3://id:s3cret@bucket", "`tier.credentials`"),
        ("tier.store=s3://id:s3cret@bucket\nx", "control character"),
        ("tier.store=s3cret", "s3://BUCKET/PREFIX"),
        (
            "tier.endpoint=https://store.invalid?sig=s3cret",
            "`tier.credentials`",
        ),
        ("tier.credentials=id:s3cret", "the path of a file"),
        (
            "console.registry.url=http://id:s3cret@host",
            "REGISTRY_LOGIN",
        ),
    ] {
        let error = load_sets(&[set]).unwrap_err().to_string();
        assert!(
            error.contains(remedy) && !error.contains("s3cret"),
            "{error}"
        );
    }
}
