//! The commands of the page for users of Kafka.

use serde_json::Value;

use super::Page;

pub(super) const PAGE: &str = "docs/start/KAFKA.md";

#[test]
fn cluster_info_shows_the_address_that_kafka_clients_are_given() {
    let mut page = Page::with_broker(PAGE);
    let info: Value = serde_json::from_str(&page.step("cluster info")).unwrap();
    let listeners = info["brokers"][0]["listeners"].as_array().unwrap();
    let kafka = listeners.iter().find(|one| one["name"] == "kafka").unwrap();
    let address = format!("{}:{}", kafka["host"].as_str().unwrap(), kafka["port"]);
    assert_eq!(page.addresses.restore(address), "127.0.0.1:9092");
}
