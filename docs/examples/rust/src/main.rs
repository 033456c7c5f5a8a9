//! Writes Rust structs as Avro and Protobuf records, and reads them back. The crate `schema_registry_converter` registers the
//! schemas, and puts their ids into the records in the format that Confluent's serializers use.

use std::env;
use std::error::Error;
use std::time::Duration;

use highwater_client::{Client, NewTopic, Producer, ProducerRecord, Until};
use prost::Message;
use schema_registry_converter::async_impl::avro::{AvroDecoder, AvroEncoder};
use schema_registry_converter::async_impl::proto_raw::{ProtoRawDecoder, ProtoRawEncoder};
use schema_registry_converter::async_impl::schema_registry::SrSettings;
use schema_registry_converter::schema_registry_common::{
    SchemaType, SubjectNameStrategy, SuppliedSchema,
};
use serde::{Deserialize, Serialize};

const PAYMENT_SCHEMA: &str = r#"{"type": "record", "name": "Payment", "fields": [
    {"name": "customer", "type": "string"},
    {"name": "cents", "type": "long"}
]}"#;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Payment {
    customer: String,
    cents: i64,
}

const PARCEL_SCHEMA: &str = r#"
syntax = "proto3";
package shop;

message Parcel {
  string customer = 1;
  int32 grams = 2;
}
"#;

/// The struct that `prost-build` would generate from the schema.
#[derive(Clone, PartialEq, Message)]
struct Parcel {
    #[prost(string, tag = "1")]
    customer: String,
    #[prost(int32, tag = "2")]
    grams: i32,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let broker = env::var("HIGHWATER_BOOTSTRAP").unwrap_or("127.0.0.1:7171".into());
    let url = env::var("SCHEMA_REGISTRY_URL").unwrap_or("http://127.0.0.1:7190".into());
    let client = Client::connect(broker).await?;
    let registry = SrSettings::new(url);

    for name in ["payments", "parcels"] {
        let topic = NewTopic::new(name).partitions(1).if_not_exists();
        // The broker refuses values that do not fit a schema of the topic.
        let topic = topic.config("value.schema.validation", "full");
        client.admin().create_topic(topic).await?;
    }

    let producer = client.producer().build();
    avro(&client, &producer, registry.clone()).await?;
    protobuf(&client, &producer, registry).await?;
    producer.close(Duration::from_secs(5)).await?;
    Ok(())
}

/// The subject `TOPIC-value`. An encoder registers the schema there when it is first used.
fn values_of(topic: &str, language: SchemaType, schema: &str) -> SubjectNameStrategy {
    let schema = SuppliedSchema::new(None, language, schema.into());
    SubjectNameStrategy::TopicNameStrategyWithSchema(topic.into(), false, schema)
}

async fn avro(
    client: &Client,
    producer: &Producer,
    registry: SrSettings,
) -> Result<(), Box<dyn Error>> {
    // Keep encoders and decoders, because they remember the schemas.
    let encoder = AvroEncoder::new(registry.clone());
    let decoder = AvroDecoder::new(registry);
    let subject = values_of("payments", SchemaType::Avro, PAYMENT_SCHEMA);

    let written = Payment {
        customer: "ann".into(),
        cents: 450,
    };
    let value = encoder.encode_struct(&written, &subject).await?;
    producer
        .send(ProducerRecord::new("payments", value))
        .await?;

    let mut last = None;
    let mut reader = client.reader("payments").until(Until::End).build().await?;
    while let Some(record) = reader.next().await? {
        let decoded = decoder.decode(record.value.as_deref()).await?;
        let payment: Payment = apache_avro::from_value(&decoded.value)?;
        println!("{payment:?}");
        last = Some(payment);
    }
    assert_eq!(last, Some(written));
    Ok(())
}

async fn protobuf(
    client: &Client,
    producer: &Producer,
    registry: SrSettings,
) -> Result<(), Box<dyn Error>> {
    let encoder = ProtoRawEncoder::new(registry.clone());
    let decoder = ProtoRawDecoder::new(registry);
    let subject = values_of("parcels", SchemaType::Protobuf, PARCEL_SCHEMA);

    let written = Parcel {
        customer: "bob".into(),
        grams: 1200,
    };
    let message = written.encode_to_vec();
    let value = encoder.encode(&message, "shop.Parcel", subject).await?;
    producer.send(ProducerRecord::new("parcels", value)).await?;

    let mut last = None;
    let mut reader = client.reader("parcels").until(Until::End).build().await?;
    while let Some(record) = reader.next().await? {
        // A tombstone has no message.
        if let Some(decoded) = decoder.decode(record.value.as_deref()).await? {
            let parcel = Parcel::decode(decoded.bytes.as_slice())?;
            println!("{parcel:?}");
            last = Some(parcel);
        }
    }
    assert_eq!(last, Some(written));
    Ok(())
}
