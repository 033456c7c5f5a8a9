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
        let starting = EmbeddedBroker::start_extended(|config| config.http_listen = listen);
        let broker = starting.await.unwrap();
        let client = Client::connect(broker.address().to_string()).await.unwrap();
        create(&client, NewTopic::new("orders")).await;
        let console = console_of([broker.address()]);
        Browser::new(&console)
            .sees("/topics/orders/http", expected)
            .await;
    }
}
