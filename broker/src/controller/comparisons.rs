//! Elects the leaders of partitions with an empty ISR: asks their candidates for their logs, and lets
//! `broker/cluster/src/controller/active/empty_isr.rs` decide. A task of its own, because a broker that does not answer
//! must not hold up the periodic work.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use highwater_cluster::controller::active::{Compared, Grounds, LogQuestion, log_questions};
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{PartitionsOfTopic, ReplicaLogsRequest, ReplicaLogsResponse};
use tokio::time::{Instant, timeout_at};
use tracing::{debug, error, info, warn};

use super::Controller;
use crate::telemetry::metrics::ReplicationCounters;

/// Longest time for a broker to report its logs.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Interval of the decisions while some responses are outstanding. Brokers that are well answer before the first one.
const DECISION_INTERVAL: Duration = Duration::from_millis(100);

/// Interval of the questions while a partition waits and the metadata does not change.
const REPEAT_INTERVAL: Duration = Duration::from_millis(250);

/// Shortest time between two searches through all partitions.
const SEARCH_PAUSE: Duration = Duration::from_millis(10);

/// Runs until the quorum ends, and works while this broker is the active controller.
pub(crate) async fn compare_logs(controller: Arc<Controller>, counters: Arc<ReplicationCounters>) {
    let mut leadership = controller.quorum.watch_leadership();
    let mut applied = controller.quorum.watch_applied();
    let mut is_waiting = false;
    while leadership.wait_for(Option::is_some).await.is_ok() {
        let image = Arc::clone(&applied.borrow_and_update().image);
        let questions = log_questions(&image);
        if !questions.is_empty() {
            is_waiting = true;
            elect_by_responses(&controller, questions, &counters).await;
        } else if is_waiting {
            // The policy forgets a wait only in a decision, also one whose last active candidate is gone.
            is_waiting = !decide_by_responses(&controller, Vec::new(), Vec::new(), &counters).await;
        }
        tokio::time::sleep(SEARCH_PAUSE).await;
        tokio::select! {
            () = tokio::time::sleep(REPEAT_INTERVAL), if is_waiting => {}
            changed = applied.changed() => {
                if changed.is_err() {
                    return;
                }
            }
        }
    }
}

/// Asks the questions, and decides as the responses arrive. Returns early if other questions are due, so that a mute broker
/// does not hold up those either.
async fn elect_by_responses(
    controller: &Arc<Controller>,
    questions: Vec<LogQuestion>,
    counters: &ReplicationCounters,
) {
    let mut requested = FuturesUnordered::new();
    for question in questions.clone() {
        requested.push(async move {
            let response = ask_for_logs(controller, question.node, question.topics()).await;
            (question, response)
        });
    }
    let (mut responses, mut open) = (Vec::new(), questions.clone());
    loop {
        let deadline = Instant::now() + DECISION_INTERVAL;
        while let Ok(Some((question, response))) = timeout_at(deadline, requested.next()).await {
            open.retain(|other| *other != question);
            responses.extend(response.map(|response| (question, response)));
        }
        decide_by_responses(controller, responses.clone(), open.clone(), counters).await;
        if open.is_empty() || log_questions(&controller.image()) != questions {
            return;
        }
    }
}

/// Returns whether the decision was made.
async fn decide_by_responses(
    controller: &Arc<Controller>,
    responses: Vec<(LogQuestion, ReplicaLogsResponse)>,
    open: Vec<LogQuestion>,
    counters: &ReplicationCounters,
) -> bool {
    let change = controller.change_by_policy("comparisons", move |policy, now| {
        let before = policy.awaited_brokers(now.image);
        let decision = policy.decide_comparisons(now, &responses, &open)?;
        let mut awaited = policy.awaited_brokers(now.image);
        awaited.retain(|node, _| !before.contains_key(node));
        Ok(decision.map(|elections| (elections, awaited)))
    });
    match change.await {
        Ok(((elections, newly_awaited), _)) => {
            log(&elections);
            let is_uncompared = |one: &&Compared| matches!(one.grounds, Grounds::WaitEnded(_));
            counters.elected_uncompared(elections.iter().filter(is_uncompared).count());
            for (node, awaited) in newly_awaited {
                let partitions = awaited.partitions;
                info!(%node, partitions, "partitions wait for the logs of a broker before they get a leader");
            }
            true
        }
        Err(error) => {
            debug!(%error, "partitions without a leader get none yet");
            false
        }
    }
}

/// The logs of a broker; `None` if it does not answer in time.
pub(super) async fn ask_for_logs(
    controller: &Controller,
    node: NodeId,
    topics: Vec<PartitionsOfTopic>,
) -> Option<ReplicaLogsResponse> {
    let request = ReplicaLogsRequest { topics };
    let timeout = controller.peers.stretched(RESPONSE_TIMEOUT);
    let response = controller.peers.call(node, &request, timeout).await;
    response
        .inspect_err(|error| warn!(%node, %error, "a broker does not report its logs"))
        .ok()
}

fn log(elections: &[Compared]) {
    for election in elections {
        let (topic, partition, leader) = (&election.topic, election.partition, election.leader);
        match &election.grounds {
            Grounds::Confirmed => {}
            Grounds::Longest => warn!(
                %topic, %partition, %leader,
                "the logs of the eligible replicas diverge; the longest one leads"
            ),
            Grounds::WaitEnded(missing) => error!(
                %topic, %partition, %leader, ?missing,
                "a leader was elected without a comparison, because the other eligible replicas stayed away; if its disk \
                 has lost committed records, they are gone"
            ),
        }
    }
    if !elections.is_empty() {
        let partitions = elections.len();
        info!(
            partitions,
            "leaders were elected from the eligible replicas"
        );
    }
}
