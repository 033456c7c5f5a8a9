//! `schema import`, the mirror's copy of schemas, and files that a registry has exported.

use highwater_broker::EmbeddedBroker;
use highwater_client::Client;
use highwater_registry::Registry;
use highwater_schemas::rest::Api as _;
use highwater_schemas::transfer::{dump, restore};
use highwater_tests::command_line::Broker;
use serde_json::{Value, json};

use super::mock::mock;
use crate::backup::schemas::add;
use crate::output::{Outcome as _, Text as _};
use crate::shell::{At, Cli as _, Shell};

/// A registry with one of each thing that cannot be copied.
fn troubled(path: &str) -> Value {
    let referrer = |id: u32, subject: &str| json!({"id": id, "schema": "[\"A\"]", "references": [{"name": "A", "subject": subject, "version": 1}]});
    let parts: Vec<_> = path.split('/').skip(1).collect();
    match parts[..] {
        ["subjects"] => json!([
            ":.test:s",
            "bad",
            "bad-lost",
            "bad-rules",
            "bad-secret",
            "bad-user",
            "sound",
            "tagged"
        ]),
        ["contexts"] => json!([".", ".test", ".unlisted"]),
        ["config", "tagged"] => {
            json!({"compatibilityLevel": "FULL", "alias": "sound", "validateFields": false})
        }
        ["subjects", "bad-secret", ..] => json!(403),
        ["subjects", _, "versions"] => json!([1]),
        ["subjects", subject, "versions", "1"] => {
            let mut entry = match subject {
                "bad" => json!({"id": 1, "schema": "{"}),
                "bad-lost" => referrer(900, "gone"),
                "bad-rules" => {
                    json!({"id": 3, "schema": "\"bytes\"", "ruleSet": {"domainRules": [{"type": "ENCRYPT"}]}})
                }
                "bad-user" => referrer(4, "bad"),
                "sound" => json!({"id": 5, "schema": "\"int\""}),
                "tagged" => {
                    json!({"id": 6, "schema": "\"long\"", "metadata": {"properties": {"owner": "ada"}}})
                }
                _ => return Value::Null,
            };
            entry["subject"] = json!(subject);
            entry["version"] = json!(1);
            entry
        }
        _ => Value::Null,
    }
}

const LEFT_BEHIND: [&str; 9] = [
    "subject :.test:s is not copied",
    "context :.unlisted: is not copied",
    "subject bad-secret is not copied",
    "version 1 of bad is not copied",
    "version 1 of bad-lost is not copied: a reference of it, version 1 of gone,",
    "version 1 of bad-rules is not copied: Highwater does not support rule sets",
    "version 1 of bad-user is not copied: it refers to version 1 of bad,",
    "the metadata of version 1 of tagged is not copied",
    "the setting alias of tagged is not copied",
];
const SKIP_TROUBLE: &str = "--skip-subject bad*,tagged --skip-subject :.*";

fn subjects(broker: &Broker) -> Value {
    let all = broker.json("schema list -o json");
    all.as_array()
        .unwrap()
        .iter()
        .map(|one| one["subject"].clone())
        .collect()
}

#[test]
fn an_import_copies_what_it_can_and_names_everything_else() {
    let (address, _heads) = mock(troubled);
    let broker = Broker::start();
    let import = format!("schema import --from http://{address}");
    broker
        .fails(&format!("{import} --dry-run"), 1)
        .assert_has_all(&LEFT_BEHIND);
    assert_eq!(subjects(&broker), json!([]));

    let run = broker.run(&import);
    run.exits_with(1, "2 added");
    run.stderr.assert_has_all(&LEFT_BEHIND);
    assert_eq!(subjects(&broker), json!(["sound", "tagged"]));
    assert_eq!(broker.ok("schema config tagged"), "FULL\n");
    assert!(
        add(&broker, "next") > 900,
        "records carry the ids that are left behind"
    );

    let again = broker.run(&format!("{import} -o json")).json_with_status(1);
    assert_eq!(again["present"], 2);
    assert_eq!(
        again["left_behind"].as_array().unwrap().len(),
        LEFT_BEHIND.len()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_of_many_subjects_is_complete_and_in_order() {
    let broker = Broker::start();
    let registry = Registry::of(&Client::connect(broker.address.clone()).await.unwrap());
    let names = Vec::from_iter((0..70).map(|number| format!("s{number:02}")));
    for name in names.iter().rev() {
        let target = format!("/subjects/{name}/versions");
        let body = json!({"schema": "\"int\""});
        let _: Value = registry.call("POST", &target, body).await.unwrap();
    }
    assert_eq!(subjects(&broker), json!(names));
}

#[test]
fn an_import_fails_if_its_login_may_not_read_every_subject() {
    let (address, _heads) = mock(|path| match path {
        "/subjects" => json!([]),
        _ if path.starts_with("/subjects/") => json!(403),
        _ => Value::Null,
    });
    let broker = Broker::start();
    let import = format!("schema import --from http://{address}");
    broker.refuses(&import, 4, "may not read every subject");
    broker.ok(&format!("{import} --skip-subject <any?name>"));
}

#[test]
fn skipped_subjects_are_no_failure_unless_another_refers_to_them() {
    let (address, _heads) = mock(troubled);
    let broker = Broker::start();
    let import = format!("schema import --from http://{address}");
    broker.prints(&format!("{import} {SKIP_TROUBLE}"), "skipped: bad-rules\n");
    assert_eq!(subjects(&broker), json!(["sound"]));
    assert_eq!(broker.ok("schema config tagged"), "BACKWARD\n");
    assert!(add(&broker, "next") > 900);
    broker.refuses(
        &format!("{import} --skip-subject bad"),
        1,
        "it refers to version 1 of bad,",
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_names_all_schemas_that_it_leaves_behind_and_can_skip_them() {
    let (address, _heads) = mock(troubled);
    let source = EmbeddedBroker::start().await.unwrap();
    At(source.address().to_string()).ok("topic create t -p 1");
    let broker = Broker::start();
    let from = format!(
        "t --from {} --from-registry http://{address}",
        source.kafka_address()
    );
    for subcommand in ["run --once", "promote --quiet 1ms"] {
        broker
            .fails(&format!("mirror {subcommand} {from}"), 1)
            .assert_has_all(&LEFT_BEHIND);
        assert_eq!(subjects(&broker), json!(["sound", "tagged"]));
        broker.ok(&format!("mirror {subcommand} {from} {SKIP_TROUBLE}"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_keep_lenient_schemas_repeated_ids_and_normalize_but_no_foreign_mode() {
    const BAD_DEFAULT: &str =
        r#"{"type":"record","name":"R","fields":[{"name":"n","type":"int","default":"x"}]}"#;
    let (address, _heads) = mock(|path| match path {
        "/subjects" => json!(["s"]),
        "/subjects/s/versions" => json!([1, 2]),
        "/subjects/s/versions/1" => {
            json!({"subject": "s", "version": 1, "id": 7, "schema": BAD_DEFAULT})
        }
        "/subjects/s/versions/2" => {
            json!({"subject": "s", "version": 2, "id": 7, "schema": BAD_DEFAULT})
        }
        "/mode" => json!({"mode": "READONLY"}),
        "/config/s" => json!({"compatibilityLevel": "FULL", "normalize": true}),
        _ => Value::Null,
    });
    let (first, second) = (Broker::start(), Broker::start());
    let said = "2 added, 0 present\nnot copied: the modes";
    first.prints(&format!("schema import --from http://{address}"), said);
    let imported = Registry::of(&Client::connect(first.address.clone()).await.unwrap());
    let restored = Registry::of(&Client::connect(second.address.clone()).await.unwrap());
    restore(&restored, &dump(&imported).await.unwrap())
        .await
        .unwrap();
    for version in [1, 2] {
        assert_eq!(
            second.json(&format!("schema show s {version} -o json"))["id"],
            7
        );
    }
    let mode: Value = restored.get("/mode").await.unwrap();
    assert_eq!(mode["mode"], "READWRITE");
    let config: Value = restored.get("/config/s").await.unwrap();
    assert_eq!(
        config,
        json!({"compatibilityLevel": "FULL", "normalize": true})
    );
}

#[test]
fn an_exported_version_is_registered_as_the_schema_inside_it() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let shell = Shell::new(&dir, &broker.address);
    let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
    add(&broker, "Part");
    for (file, text, options) in [
        ("a.avsc", r#"["null","Part"]"#, "--reference Part=Part"),
        (
            "a.proto",
            r#"syntax = "proto3"; message A {}"#,
            "--type protobuf",
        ),
        (
            "a.json",
            r#"{"type":"object","schema":"an annotation"}"#,
            "--type json",
        ),
    ] {
        write(file, text);
        let id = shell.json(&format!("schema add {file} {file} {options} -o json"))["id"].clone();
        write(
            "export.json",
            &shell.ok(&format!("schema show {file} -o json")),
        );
        assert_eq!(
            shell.json(&format!("schema add copy-{file} export.json -o json"))["id"],
            id
        );
    }
    shell.refuses(
        "schema add s export.json --type avro",
        1,
        "an exported JSON schema",
    );
    write(
        "export.json",
        r#"{"schema":"\"int\"","ruleSet":{"domainRules":[{"type":"ENCRYPT"}]}}"#,
    );
    shell.refuses("schema add s export.json", 1, "does not support");
}

#[test]
fn json_files_that_are_no_schemas_are_refused() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let shell = Shell::new(&dir, &broker.address);
    let write = |text: &str| std::fs::write(dir.path().join("a.json"), text).unwrap();
    for (text, reason) in [
        (
            r#"{"type":"record","name":"R","fields":[]}"#,
            "an Avro schema",
        ),
        (r#"{"schema":"\"int\"","references":7}"#, "malformed"),
        (
            r#"{"error_code":40401,"message":"not found"}"#,
            "no JSON Schema",
        ),
        (
            r#"{"schema":{"type":"int32"},"payload":1}"#,
            "no JSON Schema",
        ),
        (
            r#"{"schema":"1","metadata":{"$serde_json::private::RawValue":"1"}}"#,
            "a reserved key",
        ),
        (r#"{"title":"Tea","price":3}"#, "\"price\""),
    ] {
        write(text);
        shell.refuses("schema add s a.json", 1, reason);
        shell.refuses("schema add s a.json --dry-run", 1, reason);
    }
    shell.ok("schema add meant a.json --type json");
    write(r#"{"title":"Anything"}"#);
    shell.ok("schema add s a.json");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn json_nested_through_the_reserved_key_overflows_no_stack() {
    let mut nested = "1".to_owned();
    for _ in 0..150 {
        let inner = nested.replace('\\', "\\u005c").replace('"', "\\u0022");
        nested = format!(
            r#"{}{{"$serde_json::private::RawValue":"{inner}"}}{}"#,
            "[".repeat(60),
            "]".repeat(60)
        );
    }
    assert_eq!(highwater_registry::pretty(&nested), nested);
    let broker = Broker::start();
    let registry = Registry::of(&Client::connect(broker.address.clone()).await.unwrap());
    for (method, target) in [
        ("POST", "/subjects/s/versions"),
        ("PUT", "/config"),
        ("PUT", "/highwater/state"),
    ] {
        let body = format!(r#"{{"metadata":{nested}}}"#);
        let (status, _) = registry.send(method, target, body.into()).await.unwrap();
        assert_eq!(status, 400, "{target}");
    }
}
