//! Sending records with the schemas of their topic.

use super::*;

async fn stored(browser: &Browser, offset: u64) -> Vec<u8> {
    browser
        .get(&format!("/topics/t/0/{offset}/value"))
        .await
        .body
        .to_vec()
}

#[tokio::test]
async fn the_form_chooses_the_latest_schemas_and_a_post_without_a_choice_is_sent_as_it_is() {
    let (broker, client) = one_broker().await;
    create(&client, NewTopic::new("t").partitions(1)).await;
    let console = console_of([broker.address()]);
    let browser = Browser::new(&console);
    assert!(
        !browser
            .get("/topics/t/send")
            .await
            .text()
            .contains("value_schema")
    );
    let old = register(&client, "t-value", json!({"schema": ORDER})).await;
    let new = register(
        &client,
        "t-value",
        json!({"schema": ORDER.replace("int", "long")}),
    )
    .await;
    let key = register(&client, "t-key", json!({"schema": "\"string\""})).await;
    let form = browser.get("/topics/t/send").await.text();
    assert!(
        form.contains("selected>t-value, version 2") && form.contains("selected>t-key, version 1"),
        "{form}"
    );

    for (version, key) in [("1", "c7"), ("latest", "\"c7\"")] {
        let fields = [
            ("key", key),
            ("key_schema", "1"),
            ("value", ADA),
            ("value_schema", version),
        ];
        browser.post("/topics/t/send", &fields).await.says(303, "");
    }
    assert_eq!(stored(&browser, 0).await, framed(old, ADA_IN_AVRO));
    assert_eq!(stored(&browser, 1).await, framed(new, ADA_IN_AVRO));
    assert_eq!(search(&browser, "key = c7", "offset").await, [0, 1]);
    browser
        .get("/topics/t/0/0")
        .await
        .says(200, &format!("Keyc7 · schema {key}"));

    browser
        .post("/topics/t/records", &[("value", ADA)])
        .await
        .says(200, "offset");
    assert_eq!(stored(&browser, 2).await, ADA.as_bytes());
    let nothing = [
        ("key_schema", "1"),
        ("value_schema", "1"),
        ("tombstone", "1"),
    ];
    browser
        .post("/topics/t/records", &nothing)
        .await
        .says(200, "offset");
    assert_eq!(
        search(&browser, "key = null and value = null", "offset").await,
        [3]
    );

    let again = browser.get("/topics/t/send?like=0/0").await.text();
    assert_eq!(
        again.matches("selected>None").count(),
        2,
        "stored bytes are not encoded twice"
    );
}

#[tokio::test]
async fn a_record_that_does_not_fit_is_not_sent_and_stays_in_the_form() {
    let (broker, client) = one_broker().await;
    create(&client, NewTopic::new("t").partitions(1)).await;
    let proto =
        "syntax = \"proto3\"; message Other {} message Order { string who = 1; int32 n = 2; }";
    let id = register(
        &client,
        "t-value",
        json!({"schema": proto, "schemaType": "PROTOBUF"}),
    )
    .await;
    let console = console_of([broker.address()]);
    let browser = Browser::new(&console);
    browser
        .get("/topics/t/send")
        .await
        .says(200, "Protobuf message of the value");
    for (version, message, headers, status, reason) in [
        ("1", "", "", 400, "does not fit t-value"),
        ("1", "Missing", "", 400, "Missing"),
        ("7", "Order", "", 404, "t-value, version 7"),
        ("..", "Order", "", 400, "must be latest or"),
        ("", "Order", "", 400, "but no schema"),
        (
            "1",
            "Order",
            "__value_schema_id=x",
            400,
            "names a schema too",
        ),
    ] {
        let fields = [
            ("value", ADA),
            ("value_schema", version),
            ("value_message", message),
            ("headers", headers),
        ];
        let page = browser.post("/topics/t/send", &fields).await;
        page.says(status, reason);
        page.says(status, ADA);
        assert!(
            page.text()
                .contains(&format!("value=\"{version}\" selected"))
        );
    }
    let fields = [
        ("value", ADA),
        ("value_schema", "1"),
        ("value_message", "Order"),
        ("encoding", "base64"),
    ];
    browser
        .post("/topics/t/records", &fields)
        .await
        .says(200, "offset");
    assert_eq!(
        stored(&browser, 0).await,
        framed(id, b"\x02\x02\x0a\x03Ada\x10\x15")
    );
}

#[tokio::test]
async fn a_json_schema_is_compiled_only_within_the_memory_of_the_console() {
    let (broker, client) = one_broker().await;
    create(&client, NewTopic::new("t").partitions(1)).await;
    let letters = json!({"pattern": r"^\p{L}[\p{L} ]{0,20}$"}).to_string();
    let schema = json!({"schema": letters, "schemaType": "JSON"});
    register(&client, "t-value", schema).await;
    for (mib, status, words) in [(0, 400, "MiB of memory"), (8, 200, "offset")] {
        let mut options = crate::tests::options();
        options.schema_memory_bytes = (mib << 20) + (256 << 10);
        let cluster = crate::Cluster::open([broker.address().to_string()]);
        let console = crate::tests::console_with(options, cluster);
        let fields = [("value", "\"Ada\""), ("value_schema", "1")];
        let browser = Browser::new(&console);
        let response = browser.post("/topics/t/records", &fields).await;
        response.says(status, words);
    }
}
