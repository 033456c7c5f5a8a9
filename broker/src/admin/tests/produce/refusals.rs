//! A record that is refused costs only itself.

use super::*;

/// A record of v2 whose value has the schema id 1.
fn good(number: usize) -> Value {
    let value = BASE64_STANDARD.encode(format!("\0\0\0\0\x01{number}"));
    json!({"key": "aw==", "value": value, "partition": 0})
}

/// That record with one field changed.
fn changed(field: &str, value: Value) -> Value {
    let mut record = good(0);
    record[field] = value;
    record
}

fn body_of(records: &[Value]) -> String {
    json!({ "records": records }).to_string()
}

async fn metrics(stage: &Stage) -> String {
    let admin = stage.cluster.broker(0).admin_address();
    request(admin, "GET", "/metrics", "", "").await.body
}

#[tokio::test]
async fn a_refused_http_record_costs_only_itself_for_every_reason_and_position() {
    let stage = Stage::start(2, |_, _| {}).await;
    let registry = address_in(&stage.cluster.broker(0).schemas_url());
    let schema = r#"{"schemaType":"JSON","schema":"{}"}"#;
    let path = "/subjects/logs-value/versions";
    let registered = request(registry, "POST", path, "", schema).await;
    assert_eq!(registered.json()["id"], 1);
    let configs = [
        ("cleanup.policy", "compact"),
        ("max.message.bytes", "1024"),
        ("value.schema.validation", "id"),
    ];
    stage.create_on("logs", &[&[0]], &configs).await;
    let reasons = [
        (
            changed("value", json!("A".repeat(2000))),
            413,
            "max.message.bytes",
        ),
        (changed("partition", json!(7)), 40402, "partition 7"),
        (changed("key", Value::Null), 42206, "has no key"),
        (changed("value", json!("YQ==")), 42206, "schema"),
    ];
    let mut written = 0;
    // The second broker forwards the records, which fill several batches.
    for gateway in [stage.address(0), stage.address(1)] {
        let send = async |records: &[Value]| {
            let body = body_of(records);
            request(gateway, "POST", "/topics/logs", V2_BINARY, &body).await
        };
        for (bad, code, cause) in &reasons {
            send(std::slice::from_ref(bad))
                .await
                .assert_refused(*code, cause);
            for position in [0, 70, 100] {
                let mut records = Vec::from_iter((written..written + 100).map(good));
                let mut offsets = Vec::from_iter((written..written + 100).map(Value::from));
                records.insert(position, bad.clone());
                offsets.insert(position, Value::Null);
                let response = send(&records).await;
                response.assert_refused(*code, cause);
                assert_eq!(response.column("offset"), Value::from(offsets));
                assert_eq!(response.column("error_code")[position], 50002);
                let error = response.column("error")[position].to_string();
                assert!(error.contains(cause), "{error}");
                written += 100;
            }
        }
        let mut records = Vec::from_iter(reasons.iter().map(|(bad, ..)| bad.clone()));
        records.insert(2, good(written));
        let offsets = send(&records).await.column("offset");
        assert_eq!(offsets, json!([null, null, written, null, null]));
        written += 1;
    }
    let expected = (0..written).map(|number| format!("\0\0\0\0\x01{number}"));
    assert_eq!(stage.values(0).await, Vec::from_iter(expected));

    let metrics = metrics(&stage).await;
    for (code, count) in [
        ("BatchTooLarge", 5),
        ("KeyRequired", 10),
        ("SchemaMismatch", 10),
    ] {
        let line = format!("highwater_produce_refused_total{{code=\"{code}\"}} {count}\n");
        assert!(metrics.contains(&line), "{line}");
    }
}

#[tokio::test]
async fn more_http_records_can_be_refused_than_a_leader_names_at_once() {
    let stage = Stage::with_logs(2, &[("cleanup.policy", "compact")]).await;
    let records = (0..5000).map(|number| {
        let key = (number % 1000 >= 998).then_some("k");
        json!({"partition": number % 2, "key": key, "value": number})
    });
    let response = stage.send(&body_of(&Vec::from_iter(records))).await;
    response.assert_refused(42206, "has no key");
    assert_eq!(
        stage.values(0).await,
        ["998", "1998", "2998", "3998", "4998"]
    );
    assert_eq!(
        stage.values(1).await,
        ["999", "1999", "2999", "3999", "4999"]
    );
}

/// After any status but 200, or a longer response, Fluent Bit sends the whole chunk again.
#[tokio::test]
async fn fluent_bit_learns_of_refused_lines_and_its_repetitions_store_no_line_twice() {
    let stage = Stage::with_logs(1, &[("max.message.bytes", "2048")]).await;
    let long = json!("x".repeat(3000));
    let mut records = vec![json!({ "value": long }); 30];
    records.extend((0..1000).map(|number| json!({ "value": number })));
    let (headers, body) = (
        format!("User-Agent: Fluent-Bit\r\n{V2_JSON}"),
        body_of(&records),
    );
    let mut expected = Vec::from_iter((0..1000).map(|number| number.to_string()));
    for _ in 0..3 {
        let response = stage.post("/topics/logs", &headers, &body).await;
        response.assert_refused(413, "max.message.bytes");
        assert!(
            response.head.len() + response.body.len() < 4000,
            "{response:?}"
        );
        assert_eq!(stage.values(0).await, expected);
    }

    let change = crate::api::test_requests::alter_config("logs", "max.message.bytes", Some("8192"));
    stage.change(&change).await;
    eventually("the chunk is taken", async || {
        stage.post("/topics/logs", &headers, &body).await.status == 200
    })
    .await;
    expected.extend(vec![long.to_string(); 30]);
    assert_eq!(stage.values(0).await, expected);
}

#[tokio::test]
async fn an_http_request_that_is_refused_as_a_whole_is_counted() {
    let stage = Stage::with_logs(1, &[("max.message.bytes", "1024")]).await;
    stage.send("{").await.assert_refused(400, "EOF");
    let absent = stage.post("/topics/absent", V2_JSON, ONE_RECORD).await;
    absent.assert_refused(40401, "no topic");
    let large = json!({"value": {"type": "STRING", "data": "x".repeat(2000)}}).to_string();
    let response = stage.post(&stage.v3_path().await, JSON, &large).await;
    response.assert_refused(413, "max.message.bytes");
    let metrics = metrics(&stage).await;
    for code in ["InvalidBatch", "UnknownTopicOrPartition", "BatchTooLarge"] {
        let line = format!("highwater_produce_refused_total{{code=\"{code}\"}} 1\n");
        assert!(metrics.contains(&line), "{line}");
    }
}

#[tokio::test]
async fn an_http_record_with_a_timestamp_beyond_a_limit_is_refused_and_counted() {
    let (before, after) = (
        "message.timestamp.before.max.ms",
        "message.timestamp.after.max.ms",
    );
    let stage = Stage::with_logs(1, &[(before, "3600000"), (after, "3600000")]).await;
    let path = stage.v3_path().await;
    let mut record = json!({"value": {"type": "STRING", "data": "timely"}});
    let timely = record.to_string();
    for (time, limit) in [
        ("2001-01-01T00:00:00Z", before),
        ("2200-01-01T00:00:00Z", after),
    ] {
        record["timestamp"] = json!(time);
        let response = stage.post(&path, JSON, &record.to_string()).await;
        response.assert_refused(42206, limit);
    }
    stage.post(&path, JSON, &timely).await.assert_written();
    assert_eq!(stage.values(0).await, ["timely"]);
    let metrics = metrics(&stage).await;
    let line = "highwater_produce_refused_total{code=\"InvalidTimestamp\"} 2\n";
    assert!(metrics.contains(line), "{metrics}");
}
