use std::future::poll_fn;
use std::pin::pin;

use highwater_broker::EmbeddedBroker;
use highwater_client::NewTopic;

use super::*;
use crate::{Plan, Workload};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_workload_does_not_busy_loop_while_polling_a_killed_broker() {
    let mut broker = EmbeddedBroker::start().await.unwrap();
    let seeds = [broker.address().to_string()];
    let client = crate::workload::connect(&seeds, "test").await.unwrap();
    client
        .admin()
        .create_topic(NewTopic::new("t").partitions(1))
        .await
        .unwrap();
    let mut plan = Plan::new("t", 1);
    plan.rate = Some(10);
    let shared = Arc::clone(&Workload::start_plan(&seeds, plan).await.unwrap().shared);
    let probe = Probe {
        target: shared.targets[0].clone(),
        shared,
        client,
        end: Arc::default(),
    };
    probe.poll_tail(0).await.unwrap();
    broker.kill().await.unwrap();
    let (mut tail, mut polls) = (pin!(probe.poll_tail(0)), 0);
    let counted = poll_fn(|context| {
        polls += 1;
        tail.as_mut().poll(context)
    });
    timeout(Duration::from_millis(700), counted)
        .await
        .unwrap_err();
    assert!(polls < 70, "{polls}");
}
