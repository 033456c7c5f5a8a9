//! The tab about producing over HTTP.

use highwater_broker::EmbeddedBroker;
use highwater_client::{Client, NewTopic};
use highwater_transport::free_loopback_addresses;

use super::{Browser, console_of, create};

#[tokio::test]
async fn a_topic_shows_its_url_for_http_producers_or_how_to_get_one() {
    let at = free_loopback_addresses(1).unwrap()[0];
    let url = format!("http://{at}/topics/orders");
    for (listen, expected) in [
        (Some(at.to_string()), url.as_str()),
        (None, "Producing over HTTP is off"),
    ] {
        let starting = EmbeddedBroker::start_with(|config| config.http.listen = listen);
        let broker = starting.await.unwrap();
        let client = Client::connect(broker.address().to_string()).await.unwrap();
        create(&client, NewTopic::new("orders")).await;
        let console = console_of([broker.address()]);
        Browser::new(&console)
            .sees("/topics/orders/http", expected)
            .await;
    }
}

#[tokio::test]
async fn the_example_has_a_record_that_the_topic_takes_or_is_left_out() {
    let listen = Some(free_loopback_addresses(1).unwrap()[0].to_string());
    let starting = EmbeddedBroker::start_with(|config| config.http.listen = listen);
    let broker = starting.await.unwrap();
    let client = Client::connect(broker.address().to_string()).await.unwrap();
    let console = console_of([broker.address()]);
    let browser = Browser::new(&console);
    let topics = [
        ("keys", "key.schema.validation", "id", "hello"),
        ("states", "cleanup.policy", "compact", "greeting"),
        (
            "values",
            "value.schema.validation",
            "id",
            "demands its schema",
        ),
    ];
    for (topic, setting, value, _) in topics {
        create(&client, NewTopic::new(topic).config(setting, value)).await;
    }
    for (topic, _, _, expected) in topics {
        let path = format!("/topics/{topic}/http");
        browser.sees(&path, expected).await;
        let has_example = browser.get(&path).await.text().contains("curl");
        assert_eq!(has_example, topic != "values");
    }
}
