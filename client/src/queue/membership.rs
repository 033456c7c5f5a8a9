//! The life of a worker's task: it joins, follows its assignment and the leaders, and leaves.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use highwater_protocol::api::Request;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{GroupEpoch, TopicName};
use highwater_protocol::messages::{QueueHeartbeatRequest, QueueHeartbeatResponse};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::JobsBuilder;
use super::driver::Driver;
use super::state::Worker;
use super::troubles::Trouble;
use crate::error::{QueueError, RequestError};
use crate::outages::LOG_AFTER;
use crate::runtimes::{has_ended, need_runtime};

/// Pause between two look-ups of leaders that are in doubt.
const LOOK_UP_EVERY: Duration = Duration::from_millis(100);

/// Time limit for leaving. Leases and the membership also end by themselves.
const LEAVE_WITHIN: Duration = Duration::from_secs(3);

/// Least time for joining, which needs a connection and several requests even if nothing fails.
const JOIN_MIN: Duration = Duration::from_secs(1);

pub(super) fn start(builder: JobsBuilder) -> BoxFuture<'static, Result<Arc<Worker>, QueueError>> {
    Box::pin(async move {
        need_runtime().map_err(|error| QueueError::Request {
            queue: Arc::from(builder.queue.as_str()),
            source: error.into(),
        })?;
        let core = builder.core.for_caller().for_heartbeats().await;
        let worker = Arc::new(Worker::new(core, &builder));
        if has_ended(&worker.core.runtime) {
            return Err(worker.runtime_ended());
        }
        let joined = worker.join().await.map_err(|error| worker.error(error))?;
        let task = work(Running(Arc::clone(&worker)), joined);
        worker.core.runtime.spawn(task);
        Ok(worker)
    })
}

/// Ends the worker with its task, also if a runtime drops that task before its first poll.
struct Running(Arc<Worker>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.end();
    }
}

async fn work(running: Running, joined: QueueHeartbeatResponse) {
    let worker = &*running.0;
    let (assign, assignment) = watch::channel(joined);
    let mut driver = Driver::new(worker);
    tokio::select! {
        () = driver.run() => {}
        () = worker.keep_beating(&assign) => {}
        () = worker.follow_leaders(assignment) => {}
    }
    let leaving = async { tokio::join!(driver.leave(), worker.beat(GroupEpoch::ZERO, true)) };
    let _ = timeout(LEAVE_WITHIN, leaving).await;
}

impl Worker {
    /// Sends the first heartbeat, and retries it for the retry timeout.
    async fn join(&self) -> Result<QueueHeartbeatResponse, RequestError> {
        let (core, holds) = (&self.core, &self.core.brokers.holds);
        let limit = self.retry_timeout.max(JOIN_MIN.min(core.request_timeout));
        let (deadline, mark) = (Instant::now() + limit, holds.mark());
        let (mut failures, mut last_error) = (0, None);
        loop {
            let attempt = pin!(self.beat(GroupEpoch::ZERO, false));
            let error = match holds.timeout_at(deadline, mark, attempt).await {
                Ok(Err(error)) if error.is_retriable() => error,
                Ok(result) => return result,
                Err(_) => break,
            };
            failures += 1;
            let pause = core.backoff.wait(failures);
            if Instant::now() + pause >= deadline + holds.since(mark) {
                return Err(error);
            }
            self.troubles.note(Trouble::Outage, 1, &error);
            last_error = Some(error);
            sleep(pause).await;
        }
        let cause = last_error.or(core.brokers.outage().map(RequestError::from));
        Err(cause.unwrap_or_else(|| self.queue.timed_out(QueueHeartbeatRequest::API, limit)))
    }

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
        let mut failing_since: Option<Instant> = None;
        loop {
            let QueueHeartbeatResponse {
                epoch, interval_ms, ..
            } = *assign.borrow();
            sleep(Duration::from_millis(interval_ms.into())).await;
            if self.state.lock().is_deserted {
                continue;
            }
            let began = Instant::now();
            let mut response = self.beat(epoch, false).await;
            let code = response.as_ref().err().and_then(RequestError::broker_code);
            if matches!(
                code,
                Some(ErrorCode::UnknownMember | ErrorCode::FencedMemberEpoch)
            ) {
                response = self.beat(GroupEpoch::ZERO, false).await;
            }
            match response {
                Ok(response) => {
                    // An application that was busy need not hear of an outage that is over.
                    self.state
                        .lock()
                        .error
                        .take_if(|error| error.is_retriable());
                    assign.send_replace(response);
                    failing_since = None;
                }
                Err(error) => {
                    // Each heartbeat has been retried for about a request timeout.
                    let lasted = failing_since.get_or_insert(began).elapsed();
                    let lasted = lasted.max(self.core.request_timeout);
                    if error.is_retriable() && lasted < self.retry_timeout {
                        self.troubles.note(Trouble::Outage, 1, &error);
                    } else {
                        self.report(&mut self.state.lock(), error);
                    }
                }
            }
        }
    }

    async fn follow_leaders(&self, mut assignment: watch::Receiver<QueueHeartbeatResponse>) {
        let mut unled_since: Option<Instant> = None;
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
            let unled = self.route(&assignment.borrow_and_update());
            unled_since = unled_since.filter(|_| unled.is_some());
            if let Some(topic) = unled
                && unled_since.get_or_insert_with(Instant::now).elapsed() >= LOG_AFTER
            {
                let cause = format!("a partition of {topic} has no leader");
                self.troubles.note(Trouble::Outage, 1, &cause);
            }
            while timeout(LOOK_UP_EVERY, assignment.changed()).await.is_err()
                && self.state.lock().stale.is_empty()
            {}
        }
    }

    /// Returns a topic in which a leader is unknown.
    fn route(&self, assignment: &QueueHeartbeatResponse) -> Option<TopicName> {
        let mut state = self.state.lock();
        let (mut gone, mut unled) = (std::mem::take(&mut state.topics), None::<&TopicName>);
        state.routes.clear();
        for (name, assigned) in assignment.topics.iter().zip(&assignment.assigned) {
            let topic_id = assigned.topic_id;
            state.topics.insert(topic_id, name.clone());
            gone.remove(&topic_id);
            for &partition in &assigned.partitions {
                let at = TopicPartition {
                    topic_id,
                    partition,
                };
                match self.leader(name, at) {
                    Some(node) => state.routes.entry(node).or_default().push(at),
                    None => {
                        state.stale.insert(topic_id);
                        unled = Some(name);
                    }
                }
            }
        }
        for name in gone.values() {
            self.troubles.note(Trouble::TopicGone, 1, name);
        }
        self.wake.notify_one();
        unled.cloned()
    }
}
