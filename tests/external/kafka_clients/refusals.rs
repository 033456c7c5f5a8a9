//! A batch that is refused costs a producer no other, whatever the reason and wherever it is among those in flight.

use highwater_client::NewTopic;
use highwater_protocol::messages::CallRegistryRequest;
use highwater_tests::embedded;
use highwater_tests::raw::RawClient;
use highwater_tests::waiting::retry;

use super::{Runtime, driver, finish, start, values};

const TOPIC: &str = "refusals";

async fn only_the_refused_records_are_missing(runtime: Runtime, name: &str) {
    let cluster = start().await;
    let topic = NewTopic::new(TOPIC)
        .partitions(1)
        .config("cleanup.policy", "compact")
        .config("max.message.bytes", "4096")
        .config("message.timestamp.before.max.ms", "1h")
        .config("message.timestamp.after.max.ms", "1h")
        .config("value.schema.validation", "id");
    let client = embedded::client(&cluster).await;
    client.admin().create_topic(topic).await.unwrap();
    let request = CallRegistryRequest {
        method: "POST".to_owned(),
        target: format!("/subjects/{TOPIC}-value/versions"),
        body: r#"{"schemaType":"JSON","schema":"{}"}"#.into(),
        is_relayed: false,
    };
    let mut raw = RawClient::hello(cluster.broker(0).address());
    retry("the schema is registered", || {
        let status = raw.call(&request).unwrap().status;
        if status == 200 { Ok(()) } else { Err(status) }
    });
    let output = finish(driver(runtime, name, &cluster)).await;
    let written: u32 = output.trim().parse().unwrap();
    let expected = (0..written).map(|number| format!("\0\0\0\0\x01{number:0100}"));
    assert!(written > 0 && values(&cluster, TOPIC).await == Vec::from_iter(expected));
    cluster.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_batch_costs_the_java_producer_no_other() {
    for runtime in [Runtime::Java4, Runtime::Java3] {
        only_the_refused_records_are_missing(runtime, "Refusals.java").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_batch_costs_librdkafka_no_other() {
    only_the_refused_records_are_missing(Runtime::Python, "refusals.py").await;
}
