//! The life of a worker's task: it joins, follows its assignment and the leaders, and leaves.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::GroupEpoch;
use highwater_protocol::messages::{QueueHeartbeatRequest, QueueHeartbeatResponse};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::driver::Driver;
use super::state::Worker;
use crate::error::{QueueError, RequestError};

/// Pause between two look-ups of leaders that are in doubt.
const LOOK_UP_EVERY: Duration = Duration::from_millis(100);

/// Time limit for leaving. Leases and the membership also end by themselves.
const LEAVE_WITHIN: Duration = Duration::from_secs(3);

pub(super) fn start(worker: Arc<Worker>) -> BoxFuture<'static, Result<(), QueueError>> {
    Box::pin(async move {
        let joined = worker.beat(GroupEpoch::ZERO, false).await;
        let (assign, assignment) = watch::channel(joined.map_err(|error| worker.error(error))?);
        let runtime = worker.core.runtime.clone();
        runtime.spawn(async move {
            let mut driver = Driver::new(&worker);
            tokio::select! {
                () = driver.run() => {}
                () = worker.keep_beating(&assign) => {}
                () = worker.follow_leaders(assignment) => {}
            }
            let leaving =
                async { tokio::join!(driver.leave(), worker.beat(GroupEpoch::ZERO, true)) };
            let _ = timeout(LEAVE_WITHIN, leaving).await;
            worker.has_left.send_replace(true);
        });
        Ok(())
    })
}

impl Worker {
    async fn beat(
        &self,
        epoch: GroupEpoch,
        is_leaving: bool,
    ) -> Result<QueueHeartbeatResponse, RequestError> {
        let request = || QueueHeartbeatRequest {
            queue: self.queue.id().to_string(),
            member_id: self.member_id.clone(),
            epoch,
            is_leaving,
            topics: None,
            rack: None,
        };
        self.core
            .ask_coordinator(&self.queue, request, |_| None)
            .await
    }

    async fn keep_beating(&self, assign: &watch::Sender<QueueHeartbeatResponse>) {
        loop {
            let QueueHeartbeatResponse {
                epoch, interval_ms, ..
            } = *assign.borrow();
            sleep(Duration::from_millis(interval_ms.into())).await;
            let mut answer = self.beat(epoch, false).await;
            let code = answer.as_ref().err().and_then(RequestError::broker_code);
            if matches!(
                code,
                Some(ErrorCode::UnknownMember | ErrorCode::FencedMemberEpoch)
            ) {
                answer = self.beat(GroupEpoch::ZERO, false).await;
            }
            match answer {
                Ok(answer) => {
                    // An application that was busy need not hear of an outage that is over.
                    self.state
                        .lock()
                        .error
                        .take_if(|error| error.is_retriable());
                    assign.send_replace(answer);
                }
                Err(error) => self.report(&mut self.state.lock(), error),
            }
        }
    }

    async fn follow_leaders(&self, mut assignment: watch::Receiver<QueueHeartbeatResponse>) {
        loop {
            self.route(&assignment.borrow_and_update());
            let stale = std::mem::take(&mut self.state.lock().stale);
            for id in stale {
                let name = self.state.lock().topics.get(&id).cloned();
                if let Some(name) = name {
                    // After a failure, the topic is soon in doubt again.
                    let _ = self.core.refresh_cached(&name).await;
                }
            }
            self.route(&assignment.borrow_and_update());
            while timeout(LOOK_UP_EVERY, assignment.changed()).await.is_err()
                && self.state.lock().stale.is_empty()
            {}
        }
    }

    fn route(&self, assignment: &QueueHeartbeatResponse) {
        let mut state = self.state.lock();
        state.topics.clear();
        state.routes.clear();
        for (name, assigned) in assignment.topics.iter().zip(&assignment.assigned) {
            let topic_id = assigned.topic_id;
            state.topics.insert(topic_id, name.clone());
            for &partition in &assigned.partitions {
                let at = TopicPartition {
                    topic_id,
                    partition,
                };
                match self.leader(name, at) {
                    Some(node) => state.routes.entry(node).or_default().push(at),
                    None => _ = state.stale.insert(topic_id),
                }
            }
        }
        self.wake.notify_one();
    }
}
