//! Schemas in backups, and the transfer that imports, mirrors and recoveries share with them.

use bytes::Bytes;
use highwater_broker::EmbeddedBroker;
use highwater_client::Client;
use highwater_protocol::schema_record::SCHEMA_IDS_SKIPPED;
use highwater_registry::Registry;
use highwater_schemas::rest::{Api, Failure};
use highwater_schemas::transfer::{dump, key, load, refresh};
use parking_lot::Mutex;

use super::damage::manifest_of;
use super::*;
use crate::shell::{At, Cli};

fn fixed(name: &str) -> String {
    json!({"type": "fixed", "name": name, "size": 1}).to_string()
}

/// Registers a schema of its own under a subject, and returns its id.
pub(crate) fn add(cli: &impl Cli, subject: &str) -> u64 {
    let file = tempfile::NamedTempFile::with_suffix(".avsc").unwrap();
    std::fs::write(&file, fixed(subject)).unwrap();
    let line = format!("schema add {subject} {} -o json", file.path().display());
    cli.json(&line)["id"].as_u64().unwrap()
}

pub(crate) fn listed(cli: &impl Cli) -> Value {
    cli.json("schema list -o json")
}

#[track_caller]
pub(crate) fn assert_skips_ids(cli: &impl Cli) {
    assert!(add(cli, "afterwards") > u64::from(SCHEMA_IDS_SKIPPED));
}

/// Another vendor's registry: its responses by target, and the targets that were asked for.
struct Foreign(Mutex<Value>, Mutex<Vec<String>>);

const REFERRER: &str = "/subjects/a%2Fb/versions/3?deleted=true";
const REFERENCED: &str = "/subjects/z/versions/1?deleted=true";

impl Foreign {
    /// Subject `z` has arrived after the list of subjects was made.
    fn new() -> Self {
        let responses = json!({
            "/subjects?deleted=true": ["a/b", "vanished"],
            "/subjects/a%2Fb/versions?deleted=true": [1, 2, 3],
            "/subjects/a%2Fb/versions?deleted=false": [3],
            "/subjects/a%2Fb/versions/1?deleted=true": {"subject": "a/b", "version": 1, "id": 40, "schema": "\"int\""},
            REFERRER: {
                "subject": "a/b", "version": 3, "id": 41, "guid": "01234567-89ab-cdef-0123-456789abcdef",
                "schema": r#"["null","z"]"#, "references": [{"name": "z", "subject": "z", "version": 1}],
            },
            REFERENCED: {"subject": "z", "version": 1, "id": 500, "schema": fixed("z")},
            "/config": {"compatibilityLevel": "FULL"},
            "/config/z": {"compatibilityLevel": "NONE"},
        });
        Self(responses.into(), Mutex::default())
    }
}

impl Api for Foreign {
    async fn send(&self, method: &str, target: &str, _: Bytes) -> Result<(u16, Bytes), Failure> {
        assert_eq!(method, "GET");
        self.1.lock().push(target.to_owned());
        let response = &mut self.0.lock()[target];
        let sent = (
            if response.is_null() { 404 } else { 200 },
            response.to_string().into(),
        );
        if response["vanishes"] == true {
            response.take();
        }
        Ok(sent)
    }
}

async fn start() -> (EmbeddedBroker, String, Registry) {
    let broker = EmbeddedBroker::start().await.unwrap();
    let address = broker.address().to_string();
    let registry = Registry::of(&Client::connect(address.clone()).await.unwrap());
    (broker, address, registry)
}

#[tokio::test]
async fn a_schema_dump_includes_referenced_schemas_even_if_the_registry_changes_meanwhile() {
    let source = Foreign::new();
    let first = dump(&source).await.unwrap();
    let found = first
        .versions
        .iter()
        .map(|one| json!([key(one), one.deleted == Some(true)]));
    let expected = json!([[["a/b", 1], true], [["z", 1], false], [["a/b", 3], false]]);
    assert_eq!(Value::from_iter(found), expected);

    source.1.lock().clear();
    assert_eq!(refresh(&source, &first).await.unwrap(), first);
    assert!(
        !source
            .1
            .lock()
            .iter()
            .any(|one| one == REFERRER || one == REFERENCED)
    );

    let circle = json!([{"name": "a", "subject": "a/b", "version": 3}]);
    source.0.lock()[REFERENCED]["references"] = circle;
    dump(&source)
        .await
        .unwrap_err()
        .message
        .assert_has("a reference of");
    source.0.lock()[REFERENCED].take();
    dump(&source)
        .await
        .unwrap_err()
        .message
        .assert_has("version 3");
    source.0.lock()[REFERRER]["vanishes"] = json!(true);
    assert_eq!(dump(&source).await.unwrap().versions, first.versions[..1]);
    source.0.lock()["/config"]["defaultRuleSet"] = json!({"domainRules": [{"type": "ENCRYPT"}]});
    dump(&source)
        .await
        .unwrap_err()
        .message
        .assert_has("rule set");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn loading_a_schema_dump_validates_before_writing_and_is_idempotent() {
    let (_broker, address, target) = start().await;
    let (cli, source) = (At(address), dump(&Foreign::new()).await.unwrap());
    let used = add(&cli, "own");
    cli.ok("schema config --compatibility forward");
    let before = dump(&target).await.unwrap();
    for (field, value) in [
        ("id", json!(used)),
        ("subject", json!(":.test:a")),
        ("ruleSet", json!({"domainRules": [{"type": "ENCRYPT"}]})),
    ] {
        let mut bad = json!(source);
        bad["versions"][2][field] = value;
        let refused = load(&target, &serde_json::from_value(bad).unwrap(), false).await;
        assert_eq!(refused.unwrap_err().status(), 422, "{field}");
    }
    assert_eq!(load(&target, &source, true).await.unwrap().added, 3);
    assert_eq!(dump(&target).await.unwrap(), before);

    assert_eq!(load(&target, &source, false).await.unwrap().added, 3);
    assert_eq!(load(&target, &source, false).await.unwrap().present, 3);
    let after = dump(&target).await.unwrap();
    let ids = Value::from_iter(after.versions.iter().map(|one| one.id));
    assert_eq!(ids, json!([40, 500, 41, used]));
    assert_eq!(after.versions[0].deleted, Some(true));
    assert_eq!(after.versions[2].guid, source.versions[2].guid);
    assert_eq!(
        json!(after.state.settings),
        json!([["", "FORWARD", null], ["z", "NONE", null]])
    );
    assert!(add(&cli, "next") > 500);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_preserves_schema_ids_and_refuses_conflicting_ids() {
    let dir = tempfile::tempdir().unwrap();
    let (source, target, third) = tokio::join!(start(), start(), start());
    let [old, new, used] = [&source, &target, &third].map(|one| Shell::new(&dir, &one.1));
    old.ok("topic create t u -p 1");
    assert_eq!(add(&old, "t"), add(&used, "other"));
    load(&source.2, &dump(&Foreign::new()).await.unwrap(), false)
        .await
        .unwrap();
    let frozen = source
        .2
        .call::<Value>("PUT", "/mode/t", json!({"mode": "READONLY"}));
    frozen.await.unwrap();
    let url = format!("file://{}/b", dir.path().display());
    old.ok(&format!("backup create {url}"));
    old.ok("backup create plain --no-schemas");
    for (name, format, schemas) in [("b", 3, 4), ("plain", 1, 0)] {
        assert_eq!(manifest_of(&dir.path().join(name))["format"], format);
        assert_eq!(
            old.json(&format!("backup verify {name} -o json"))["schemas"],
            schemas
        );
    }

    new.ok(&format!("backup restore {url} --topic u --as renamed"));
    let (saved, restored) = (
        dump(&source.2).await.unwrap(),
        dump(&target.2).await.unwrap(),
    );
    assert_eq!(restored.versions, saved.versions);
    assert_eq!(restored.state.settings, saved.state.settings);
    assert_eq!(
        restored.state.next_id,
        saved.state.next_id + SCHEMA_IDS_SKIPPED
    );
    assert_skips_ids(&new);

    used.refuses("backup restore b", 1, "--no-schemas");
    assert_eq!(len(&used.json("topic list -o json")), 0);
    used.ok("backup restore b --no-schemas");
    assert_eq!(len(&listed(&used)), 1);
}

#[test]
fn a_restore_of_a_backup_without_schemas_skips_the_ids_that_its_records_have() {
    let dir = tempfile::tempdir().unwrap();
    let (source, target) = (Broker::start(), Broker::start());
    let [old, new] = [&source, &target].map(|one| Shell::new(&dir, &one.address));
    old.ok("topic create t -p 1");
    assert_eq!(add(&old, "t"), 1);
    old.feed("produce t", "\0\0\0\0\x01x\n");
    old.ok("backup create b --no-schemas");
    old.ok("backup restore b --as at-home");
    new.ok("backup restore b --as plain --no-schemas");
    new.run("backup restore b")
        .exits_with(2, "schema id 1, which this registry lacks");
    assert_skips_ids(&new);
}

#[test]
fn a_restored_cluster_does_not_repeat_the_ids_that_were_first_given_out_after_the_backup() {
    let dir = tempfile::tempdir().unwrap();
    let brokers = [Broker::start(), Broker::start(), Broker::start()];
    let [first, second, third] = [0, 1, 2].map(|at| Shell::new(&dir, &brokers[at].address));
    first.ok("topic create t -p 1");
    first.ok("backup create a");
    second.ok("backup restore a");
    assert_eq!(second.json("backup create b -o json")["schemas"], 0);
    third.ok("backup restore b");
    let ids = [first, second, third].map(|shell| add(&shell, "late"));
    assert_eq!(ids[0], 1);
    assert!(ids[1].min(ids[2]) > u64::from(SCHEMA_IDS_SKIPPED));
    assert_ne!(ids[1], ids[2]);
}
