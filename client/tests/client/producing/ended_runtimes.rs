//! A producer outlives the runtime on which it was built, or says why it cannot.

use highwater_client::{Client, ErrorCode, SendError, TransactionError, TransactionResult};
use highwater_protocol::api::Api;
use tokio::runtime::{Builder, Runtime};

use crate::support::{
    BrokerAction, CoordinatorAction, DEADLINE, FakeBroker, assert_matches, eventually, fails,
    quick, record, send, send_error, succeeds,
};

/// A broker with the topic `t`, on a runtime that lasts.
fn lasting_broker() -> (Runtime, FakeBroker) {
    let mut builder = Builder::new_multi_thread();
    let runtime = builder.worker_threads(1).enable_all().build().unwrap();
    let broker = runtime.block_on(FakeBroker::with_topic(1));
    (runtime, broker)
}

/// Runs a program on a runtime that ends with it.
fn briefly<T>(program: impl Future<Output = T>) -> T {
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(program)
}

async fn connect(broker: &FakeBroker, has_own_thread: bool) -> Client {
    succeeds(quick(broker).own_thread(has_own_thread).connect()).await
}

#[test]
fn a_producer_goes_on_after_its_runtime_has_ended() {
    let (_lasting, broker) = lasting_broker();
    broker.on_first_produces(vec![BrokerAction::AppendAndForget]);
    let (producer, ack) = briefly(async {
        let producer = connect(&broker, true).await.producer().build();
        let ack = succeeds(producer.enqueue(record("a"))).await;
        eventually("it is in flight", || broker.values(0).len() == 1).await;
        (producer, ack)
    });
    briefly(succeeds(ack));
    briefly(send(&producer, record("b")));
    broker.hang_up();
    briefly(send(&producer, record("c")));
    briefly(succeeds(producer.close(DEADLINE)));
    assert_eq!(broker.values(0), ["a", "b", "c"]);
}

#[test]
fn a_producer_can_be_built_after_the_runtime_of_its_client_has_ended() {
    let (_lasting, broker) = lasting_broker();
    let client = briefly(connect(&broker, true));
    let outside = client.producer().build();
    briefly(send(&outside, record("a")));
    briefly(async { send(&client.producer().build(), record("b")).await });
}

#[test]
fn a_producer_without_handles_ends_with_its_runtime() {
    let (_lasting, broker) = lasting_broker();
    broker.on_produce(|_| BrokerAction::Refuse(ErrorCode::Busy));
    let (client, ack) = briefly(async {
        let client = connect(&broker, true).await;
        let ack = succeeds(client.producer().build().enqueue(record("a"))).await;
        (client, ack)
    });
    assert_eq!(client.counters().records_undelivered, 1);
    assert_matches!(briefly(fails(ack)), SendError::Abandoned { .. });
}

#[test]
fn without_a_thread_every_call_names_the_ended_runtime() {
    let (_lasting, broker) = lasting_broker();
    broker.on_produce(|_| BrokerAction::Refuse(ErrorCode::Busy));
    let (client, early) = briefly(async {
        let client = connect(&broker, false).await;
        let producer = client.producer().build();
        drop(succeeds(producer.enqueue(record("a"))).await);
        (client, producer)
    });
    briefly(async {
        for producer in [&early, &client.producer().build()] {
            let error = send_error(producer, record("b")).await;
            assert_matches!(error, SendError::RuntimeEnded);
            let rejected = producer.try_enqueue(record("b")).unwrap_err();
            assert_matches!(rejected.error, SendError::RuntimeEnded);
        }
        assert_eq!(fails(early.close(DEADLINE)).await.records(), 1);
    });
}

#[test]
fn a_commit_that_the_end_of_its_runtime_interrupts_is_completed_by_the_clients_thread() {
    for has_own_thread in [true, false] {
        let (_lasting, broker) = lasting_broker();
        let mut producer = briefly(async {
            let client = connect(&broker, has_own_thread).await;
            let mut producer = succeeds(client.transactional("billing").build()).await;
            let transaction = succeeds(producer.begin()).await;
            succeeds(transaction.send(record("a"))).await;
            broker.on_group_request(|_| CoordinatorAction::Refuse(ErrorCode::CoordinatorLoading));
            tokio::select! {
                committed = transaction.commit() => panic!("{committed:?}"),
                () = broker.more_requests_than(Api::EndTransaction, 0) => {}
            }
            producer
        });
        broker.on_group_request(|_| CoordinatorAction::Respond);
        if has_own_thread {
            let result = briefly(succeeds(producer.settle()));
            assert_eq!(result, Some(TransactionResult::Commit));
        } else {
            let error = briefly(fails(producer.settle()));
            assert_matches!(error, TransactionError::Abandoned { .. });
        }
    }
}
