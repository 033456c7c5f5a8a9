//! Registrations that name their version.

use super::*;

fn numbered(field: &str, version: i32) -> Value {
    with(record(&[field]), "version", version)
}

async fn without_checks() -> EmbeddedBroker {
    let broker = EmbeddedBroker::start_with(|config| config.schemas.compatibility = Level::None);
    broker.await.unwrap()
}

#[tokio::test]
async fn a_registration_gets_the_version_that_it_names_or_is_refused() {
    let broker = without_checks().await;
    let at = At::of(&broker);
    for (field, version, expected) in [
        ("a", 2, "42201"),
        ("a", 1, "version 1, id 1"),
        ("b", 0, "version 2, id 2"),
        ("c", 2, "42201"),
        ("a", 2, "42201"),
        ("a", 4, "42201"),
        ("a", 3, "version 3, id 1"),
        ("a", 1, "version 1, id 1"),
        ("a", 0, "version 3, id 1"),
        ("b", 0, "version 2, id 2"),
        ("b", -1, "version 4, id 2"),
        ("b", 5, "version 5, id 2"),
    ] {
        for attempt in ["first", "repeated"] {
            let got = at.add("s", numbered(field, version)).await;
            assert_eq!(outcome(&got), expected, "{attempt} {field} as {version}");
        }
    }
    at.expect("DELETE /subjects/s/versions/5 => 5").await;
    assert_eq!(outcome(&at.add("s", numbered("b", 5)).await), "42201");
    for (line, wish, expected) in [
        ("POST /subjects/s", "1", "version 1, id 1"),
        ("POST /subjects/s/versions", "1", "version 1, id 1"),
        ("POST /subjects/s/versions", "6", "version 6, id 1"),
        ("POST /subjects/s/versions", "0", "version 6, id 1"),
    ] {
        let metadata = json!({ "properties": { "confluent:version": wish } });
        let got = at
            .send(line, with(record(&["a"]), "metadata", metadata))
            .await;
        assert_eq!(outcome(&got), expected, "{line} {wish}");
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_rollback_obeys_the_level_the_mode_and_a_dry_run() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let at = At::of(&broker);
    at.add("s", record(&["a"])).await;
    at.add("s", record(&[])).await;
    assert_eq!(outcome(&at.add("s", numbered("a", 3)).await), "409");
    at.send("PUT /config/s", json!({ "compatibility": "NONE" }))
        .await;
    let tried = at
        .send("POST /subjects/s/versions?dryRun=true", numbered("a", 3))
        .await;
    assert_eq!(tried.get("error_code"), None);
    at.send("PUT /mode/s", json!({ "mode": "READONLY" })).await;
    assert_eq!(outcome(&at.add("s", numbered("a", 3)).await), "42205");
    at.expect("GET /subjects/s/versions => [1,2]").await;
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn of_the_schemas_that_race_for_a_version_one_wins_with_all_its_repetitions() {
    let broker = without_checks().await;
    let at = At::of(&broker);
    for version in 1..=4 {
        let fields = ["a", "b", "c", "a", "b", "c"];
        let responses = join_all(fields.map(|field| at.add("s", numbered(field, version)))).await;
        let latest = at
            .send("GET /subjects/s/versions/latest", Value::Null)
            .await;
        assert_eq!(latest["version"], version);
        let count = |expected: &str| {
            responses
                .iter()
                .filter(|one| outcome(one) == expected)
                .count()
        };
        assert_eq!([count(&outcome(&latest)), count("42201")], [2, 4]);
    }
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_id_in_two_versions_is_imported_referenced_restored_and_deleted() {
    let source = without_checks().await;
    let at = At::of(&source);
    at.send("PUT /mode/s", json!({ "mode": "IMPORT" })).await;
    for (field, version, id) in [("a", 1, 7), ("b", 2, 8), ("a", 3, 7), ("a", 1, 7)] {
        let got = at.add("s", with(numbered(field, version), "id", id)).await;
        assert_eq!(outcome(&got), format!("version {version}, id {id}"));
    }
    at.add("l", list_of("s")).await;
    let target = restored(&at).await;
    At::of(&target).expect(
        r#"GET /schemas/ids/7/versions => [{"subject":"s","version":1},{"subject":"s","version":3}]
        GET /schemas/ids/7/subjects => ["s"]
        DELETE /subjects/s/versions/3 => 42206
        DELETE /subjects/s/versions/1 => 1
        GET /subjects/s/versions?deletedAsNegative=true => [-1,2,3]
        DELETE /subjects/s/versions/1?permanent=true => 1
        GET /schemas/ids/7/schema => {"fields":[{"name":"a","type":"int"}],"name":"R","type":"record"}"#,
    ).await;
    source.shutdown().await.unwrap();
    target.shutdown().await.unwrap();
}
