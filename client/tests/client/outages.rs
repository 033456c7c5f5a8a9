//! A client starts before its broker and outlasts outages, and its log and its counters tell of them.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_client::{Client, ClusterId, ConnectError, Counters, ErrorCode, Start};
use tokio::time::sleep;

use crate::consuming::{CLOSE, SESSION, consumer, fill, filled, on_commits, range, session_ends};
use crate::support::{
    CoordinatorAction, FakeBroker, Traces, assert_matches, build_reader, connect, eventually,
    fails, next, next_offset, quick, read_rest, reader_to_end, soon, start, succeeds,
};

const REQUEST_TIMEOUT: Duration = Duration::from_millis(300);

/// A broker with ten records that is stopped, a client that has known it, and one that has not.
async fn before_the_broker() -> (FakeBroker, Client, Client) {
    let (mut broker, old) = filled(1, 10).await;
    broker.stop().await;
    let builder = quick(&broker).request_timeout(REQUEST_TIMEOUT);
    (broker, old, builder.connect_lazily().unwrap())
}

/// Starts a stopped broker after more than a request timeout.
async fn restart_late(broker: &mut FakeBroker) {
    sleep(REQUEST_TIMEOUT * 2).await;
    broker.restart().await;
}

#[tokio::test]
async fn a_lazy_client_connects_at_its_first_use() {
    let (mut broker, old, lazy) = before_the_broker().await;
    assert_eq!(lazy.counters(), Counters::default());
    assert_eq!(lazy.cluster_id(), ClusterId::from_bytes([0; 16]));
    assert!(fails(lazy.check_connection()).await.is_retriable());
    broker.restart().await;
    succeeds(lazy.check_connection()).await;
    assert_eq!(lazy.cluster_id(), old.cluster_id());
}

#[tokio::test]
async fn a_lazy_client_refuses_bad_seeds_at_once() {
    let error = Client::builder().connect_lazily().unwrap_err();
    assert_matches!(error, ConnectError::NoSeeds);
    let error = Client::builder().seed("host:port").connect_lazily();
    assert_matches!(error, Err(ConnectError::InvalidAddress { .. }));
}

#[tokio::test]
async fn by_default_building_gives_up_after_the_request_timeout_and_names_the_broker() {
    let (broker, _old, lazy) = before_the_broker().await;
    let error = fails(lazy.reader("t").build()).await;
    assert!(error.is_retriable(), "{error}");
    assert!(error.to_string().contains(&broker.address()), "{error}");
    let error = fails(consumer(&lazy).session_timeout(SESSION).build()).await;
    assert!(error.is_retriable(), "{error}");
}

#[tokio::test]
async fn a_reader_without_a_retry_limit_starts_before_its_broker_and_outlasts_an_outage() {
    let (mut broker, old, lazy) = before_the_broker().await;
    let building = build_reader(lazy.reader("t").retry_timeout(Duration::MAX));
    let (mut reader, ()) = tokio::join!(building, restart_late(&mut broker));
    for offset in 0..10 {
        assert_eq!(next_offset(&mut reader).await, offset);
    }
    broker.stop().await;
    let returning = async {
        restart_late(&mut broker).await;
        fill(&old, 0, 10).await;
    };
    assert_eq!(tokio::join!(next_offset(&mut reader), returning).0, 10);
}

#[tokio::test]
async fn a_consumer_without_a_retry_limit_starts_before_its_broker_and_outlasts_an_outage() {
    let (mut broker, old, lazy) = before_the_broker().await;
    // This start needs the topic's partitions before the consumer joins.
    let builder = consumer(&lazy).start(Start::FromEnd(10));
    let building = succeeds(builder.retry_timeout(Duration::MAX).build());
    let (mut consumer, ()) = tokio::join!(building, restart_late(&mut broker));
    assert_eq!(range(&next(&mut consumer).await), (0, 0..10));
    broker.stop().await;
    let returning = async {
        restart_late(&mut broker).await;
        fill(&old, 0, 10).await;
    };
    let (batch, ()) = tokio::join!(next(&mut consumer), returning);
    assert_eq!(range(&batch), (0, 10..20));
    succeeds(consumer.close(CLOSE)).await;
}

#[tokio::test]
async fn an_outage_is_logged_at_its_beginning_and_its_end_and_each_attempt_is_counted() {
    let (mut broker, client) = start(1).await;
    let traces = Traces::collect();
    let mut reader = build_reader(client.reader("t").retry_timeout(Duration::MAX)).await;
    broker.stop().await;
    let outage = async {
        let has_tried = || client.counters().connections_failed >= 5;
        eventually("five attempts to connect", has_tried).await;
        assert!(traces.with("can be reached again").is_empty());
        broker.restart().await;
        fill(&connect(&broker).await, 0, 10).await;
    };
    assert_eq!(tokio::join!(next_offset(&mut reader), outage).0, 0);
    for (level, text) in [
        ("WARN", "a broker cannot be reached"),
        ("INFO", "a broker can be reached again"),
    ] {
        let line = traces.only(text);
        assert!(line.contains(level), "{line}");
        assert!(line.contains(&broker.address()), "{line}");
    }
    assert!(client.counters().connections_opened >= 2);
}

#[tokio::test]
async fn lost_partitions_are_logged_and_counted() {
    let (broker, client) = filled(2, 10).await;
    let traces = Traces::collect();
    let mut consumer = succeeds(consumer(&client).build()).await;
    next(&mut consumer).await;
    broker.skip(SESSION * 60);
    session_ends(&consumer).await;
    next(&mut consumer).await;
    assert!(traces.only("has lost its partitions").contains("WARN"));
    assert_eq!(client.counters().partitions_lost, 2);
    succeeds(consumer.close(CLOSE)).await;
}

#[tokio::test]
async fn the_counters_include_all_clones_and_handles_of_a_client() {
    let (broker, _writer) = filled(1, 30).await;
    let client = connect(&broker).await;
    let clone = client.clone();
    read_rest(&mut reader_to_end(&clone).await).await;
    let mut consumer = succeeds(consumer(&client).build()).await;
    let batch = next(&mut consumer).await;
    on_commits(
        &broker,
        CoordinatorAction::Refuse(ErrorCode::InvalidRequest),
    );
    fails(consumer.commit(&batch)).await;
    on_commits(&broker, CoordinatorAction::Respond);
    succeeds(consumer.commit(&batch)).await;
    soon(consumer.close(CLOSE)).await.unwrap();

    let counted = clone.counters().iter().filter(|(_, value)| *value > 0);
    let expected = [
        // The client's own thread has the second one.
        ("connections_opened", 2),
        ("records_read", 40),
        ("commits", 1),
        ("commits_failed", 1),
    ];
    assert_eq!(BTreeMap::from_iter(counted), BTreeMap::from(expected));
}
