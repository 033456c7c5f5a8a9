//! The program in `docs/examples/rust`, which uses the registry through the crate `schema_registry_converter`.
//! `.ci/rust-projects` builds it and runs this.

use std::process::Command;

use highwater_broker::EmbeddedBroker;
use highwater_tests::command_line::{command_at, run_command};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn the_rust_example_writes_avro_and_protobuf_that_it_and_the_command_line_decode() {
    let program = std::env::var("TYPED_RECORDS").expect("`.ci/rust-projects` sets TYPED_RECORDS");
    let broker = EmbeddedBroker::start().await.unwrap();
    let address = broker.address().to_string();

    let mut example = Command::new(program);
    example.env("HIGHWATER_BOOTSTRAP", &address);
    example.env("SCHEMA_REGISTRY_URL", broker.schemas_url());
    example.env("NO_PROXY", "*");
    let payment = "Payment { customer: \"ann\", cents: 450 }\n";
    let parcel = "Parcel { customer: \"bob\", grams: 1200 }\n";
    // The second run finds the topics, the schemas and the records of the first.
    for runs in 1..=2 {
        let expected = [payment.repeat(runs), parcel.repeat(runs)].concat();
        assert_eq!(run_command(&mut example, b"").ok(), expected);
    }

    for (topic, expected) in [
        ("payments", json!({"customer": "ann", "cents": 450})),
        ("parcels", json!({"customer": "bob", "grams": 1200})),
    ] {
        let mut consume = command_at(&address, &format!("consume {topic} -n 1 --decode"));
        let printed = run_command(&mut consume, b"").ok();
        assert_eq!(serde_json::from_str::<Value>(&printed).unwrap(), expected);
    }
    broker.shutdown().await.unwrap();
}
