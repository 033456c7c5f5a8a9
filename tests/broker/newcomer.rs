//! A broker that has joined its cluster, and has not received the metadata yet.

use std::net::{SocketAddr, TcpListener};

use highwater_tests::cluster_process::free_addresses;
use highwater_tests::embedded::start_broker;
use highwater_tests::raw::RawClient;
use highwater_tests::waiting::retry_async;

/// With another id, such as that of its empty metadata, the broker would look like a second cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_joining_broker_reports_the_cluster_id_before_it_receives_metadata() {
    let mut founder = start_broker(|_| {}).await.unwrap();
    let cluster_id = founder.running().cluster_id();
    let seed = founder.address().to_string();
    let address: SocketAddr = free_addresses(1)[0].parse().unwrap();
    // The founder sends the metadata to the advertised address, where nobody reads it.
    let unread = TcpListener::bind("127.0.0.1:0").unwrap();
    let starting = start_broker(|config| {
        config.seeds = vec![seed];
        config.listen = address.to_string();
        config.advertised_listen = Some(unread.local_addr().unwrap().to_string());
    });
    let asking = async {
        // It refuses Hello until it belongs to a cluster.
        let mut client = retry_async("the broker has joined", || async move {
            let greeted = RawClient::try_hello_as(address, None, None);
            let greeted = greeted.map_err(|error| error.to_string())?;
            greeted.map_err(|refused| refused.message)
        })
        .await;
        // A controller would answer in its place.
        founder.kill().await.unwrap();
        client.describe_cluster()
    };
    let described = tokio::select! {
        started = starting => panic!("the start has ended: {:?}", started.err()),
        described = asking => described,
    };
    assert!(described.brokers.is_empty(), "{described:?}");
    assert_eq!(described.controller_id, None);
    assert_eq!(described.cluster_id, cluster_id);
}
