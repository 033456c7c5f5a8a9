//! Settings, small routes, and what becomes of each parameter and field.

use super::*;

/// Sends a request that must succeed, and returns the names in its warning.
async fn ignored(at: &At, line: &str, body: &Value) -> String {
    let At(shared, origin) = at;
    let request = request(line, body);
    let response = call(shared, Some(origin), request.clone()).await;
    assert_eq!(response.status, 200, "{line}: {response:?}");
    let header = warning(&request, response.status).unwrap_or_default();
    header
        .trim_start_matches("299 highwater \"ignored: ")
        .trim_end_matches('"')
        .to_owned()
}

#[tokio::test]
async fn normalize_reads_back_is_restored_and_ends_with_its_configuration_or_subject() {
    let source = EmbeddedBroker::start().await.unwrap();
    let at = At::of(&source);
    at.add("s", record(&[])).await;
    for (line, body) in [
        ("PUT /config", json!({ "normalize": true })),
        (
            "PUT /config/s",
            json!({ "compatibility": "FULL", "normalize": true }),
        ),
        ("PUT /config/s", json!({ "normalize": false })),
        ("PUT /config/t", json!({ "normalize": true })),
        ("PUT /config/t", json!({ "compatibility": "NONE" })),
    ] {
        assert_eq!(at.send(line, body.clone()).await, body);
    }
    let target = restored(&at).await;
    At::of(&target)
        .expect(
            r#"GET /config/s => {"compatibilityLevel":"FULL","normalize":false}
        DELETE /config/t => {"compatibilityLevel":"NONE","normalize":true}
        GET /config/t => 40408
        DELETE /subjects/s => [1]
        GET /config/s => 40408
        GET /config/s?defaultToGlobal=true => {"compatibilityLevel":"BACKWARD","normalize":true}"#,
        )
        .await;
    source.shutdown().await.unwrap();
    target.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_small_routes_and_filters_answer_as_confluents_do() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let at = At::of(&broker);
    let ids = at.send("GET /v1/metadata/id", Value::Null).await;
    let cluster = ids["scope"]["clusters"]["kafka-cluster"].as_str();
    assert_eq!(cluster.map(str::len), Some(22));
    let build = at.send("GET /v1/metadata/version", Value::Null).await;
    assert_eq!(build["version"], env!("CARGO_PKG_VERSION"));
    let unknown = at
        .send("POST /compatibility/subjects/s/versions/1", record(&[]))
        .await;
    assert_eq!(outcome(&unknown), "40402");
    for name in ["a", "b"] {
        let added = at.add(name, record(&[name])).await;
        let first = at
            .send("GET /schemas/ids/1?fetchMaxId=true", Value::Null)
            .await;
        assert_eq!(first["maxId"], added["id"]);
    }
    at.expect(
        r#"GET /schemas?ruleType=ENCRYPT => []
        GET /contexts?offset=0&limit=-1 => ["."]
        GET /contexts?offset=1 => []
        GET /contexts?contextPrefix=.other => []"#,
    )
    .await;
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn what_cannot_be_ignored_is_refused_by_name() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let at = At::of(&broker);
    at.add("s", record(&[])).await;
    let before = at.send("GET /highwater/state", Value::Null).await;
    let expect_error = async |line: &str, body: Value, name: &str| {
        let got = at.send(line, body).await;
        assert_eq!(outcome(&got), "42205", "{line} {name}");
        assert!(got.to_string().contains(name), "{got}");
    };
    for line in [
        "GET /schemas?resourceType=topic",
        "GET /schemas?associationType=key",
        "GET /schemas?lifecycle=STRONG",
        "GET /schemas/ids/1?findTags=PII",
        "GET /schemas/ids/1?subject=:.other:s",
        "GET /subjects/s/versions/1?format=logical",
        "DELETE /mode?recursive=true",
        "DELETE /subjects/s?dryRun=true",
        "POST /subjects/t/versions?dryRun=yes",
    ] {
        let (_, parameter) = line.split_once('?').unwrap();
        expect_error(line, record(&[]), parameter).await;
    }
    for (name, value) in [
        ("schemaTagsToAdd", json!([{ "tags": ["PII"] }])),
        ("schemaTagsToRemove", json!([{ "tags": ["PII"] }])),
        ("propagateSchemaTags", json!(true)),
        ("metadata", json!({ "properties": { "owner": "" } })),
        ("ruleSet", json!({ "domainRules": [{}] })),
    ] {
        expect_error(
            "POST /subjects/t/versions",
            with(record(&[]), name, value),
            name,
        )
        .await;
    }
    for name in ["alias", "compatibilityGroup", "compatibilty"] {
        expect_error("PUT /config", with(json!({}), name, "FULL"), name).await;
    }
    assert_eq!(at.send("GET /highwater/state", Value::Null).await, before);
    broker.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_defaults_of_clients_pass_and_what_is_harmless_is_named() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let at = At::of(&broker);
    let defaults = json!({
        "schema": record(&[])["schema"], "schemaType": "", "references": [], "id": -1, "version": 0, "guid": null,
        "metadata": { "tags": {}, "properties": null }, "ruleSet": null, "schemaTagsToAdd": [], "propagateSchemaTags": false
    });
    let config = json!({ "compatibility": "FULL", "alias": null, "normalize": null, "validateFields": false });
    let mut referring = list_of("s");
    referring["references"][0]["id"] = json!(1);
    for (line, body, names) in [
        ("POST /subjects/s/versions?normalize=False", defaults, ""),
        (
            "POST /subjects/s/versions?force=true",
            with(record(&[]), "ts", 1),
            "force, ts",
        ),
        ("POST /subjects/l/versions", referring, "references.id"),
        (
            "POST /subjects/s",
            with(record(&[]), "version", 9),
            "version",
        ),
        ("PUT /config", config, "validateFields"),
        ("GET /subjects", record(&[]), "body"),
    ] {
        assert_eq!(ignored(&at, line, &body).await, names, "{line}");
    }
    for (line, names) in [
        ("GET /schemas/ids/1?fetchMaxId=false&subject=s&format=", ""),
        (
            "GET /subjects?deleted=False&deleted_only=False&offset=0&limit=-1",
            "",
        ),
        ("DELETE /mode?recursive=false", ""),
        ("GET /schemas/ids/1?format=other", "format"),
        ("GET /subjects?deleted=1&limit=ten&x", "deleted, limit, x"),
    ] {
        assert_eq!(ignored(&at, line, &Value::Null).await, names, "{line}");
    }
    broker.shutdown().await.unwrap();
}
