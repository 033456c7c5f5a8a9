//! Finds the topics and partitions that a producer does not know yet. A topic has one look-up at a time, in a task of its own,
//! and all callers share its result.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use highwater_protocol::api::Api;
use highwater_protocol::ids::{PartitionId, TopicName};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::core::{ProducerCore, lookup_failed};
use super::identity;
use super::sequences::Numbering;
use super::topic::ProducerTopic;
use crate::error::SendError;

/// Callers that do not wait start a look-up of a topic at most this often.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// Callers that do not wait start look-ups of at most this many topics at a time. Results are evicted to free capacity.
const TOPICS_MAX: usize = 1024;

type LookUpResult = Result<Arc<ProducerTopic>, SendError>;

/// The latest look-up of each topic.
#[derive(Debug, Default)]
pub(super) struct LookUps(Mutex<HashMap<TopicName, Arc<LookUp>>>);

#[derive(Debug)]
struct LookUp {
    begun: Instant,
    /// The error of the look-up before this one, which holds until there is a result.
    refused_before: Option<SendError>,
    response: OnceLock<LookUpResult>,
    /// Wakes callers in the order in which they came, so that their records keep that order.
    answered: Notify,
}

impl LookUp {
    fn is_running(&self) -> bool {
        self.response.get().is_none()
    }

    fn end(&self, response: LookUpResult) {
        if self.response.set(response).is_ok() {
            self.answered.notify_waiters();
        }
    }

    /// Why the topic cannot be used, as far as that is known and will not pass by itself.
    fn rejection(&self) -> Option<SendError> {
        let Some(response) = self.response.get() else {
            return self.refused_before.clone();
        };
        let error = response.as_ref().err();
        error.filter(|error| !error.is_retriable()).cloned()
    }

    async fn wait(&self) -> LookUpResult {
        loop {
            let answered = self.answered.notified();
            if let Some(response) = self.response.get() {
                return response.clone();
            }
            answered.await;
        }
    }
}

impl LookUps {
    /// Gives all callers that wait an error.
    pub(super) fn end_all(&self, error: &SendError) {
        let all = std::mem::take(&mut *self.0.lock());
        for look_up in all.values() {
            look_up.end(Err(error.clone()));
        }
    }
}

impl ProducerCore {
    /// Waits for the topic, for at most the delivery timeout. If it lacks `partition`, that was still so after this call began.
    pub(super) fn look_up<'a>(
        self: &'a Arc<Self>,
        name: &'a str,
        partition: Option<PartitionId>,
    ) -> BoxFuture<'a, LookUpResult> {
        Box::pin(async move {
            let name = TopicName::new(name)?;
            let holds = &self.options.holds;
            let deadline = Instant::now() + self.options.delivery_timeout;
            let mark = holds.mark();
            let mut last_failure = None;
            // A look-up that began before this call may have missed the creation of the topic or the partition.
            let mut is_recent = false;
            loop {
                let (look_up, is_new) = self.join_look_up(&name)?;
                is_recent |= is_new;
                let waiting = pin!(look_up.wait());
                let waiting = holds.timeout_at(deadline, mark, waiting);
                let Ok(response) = self.client.with_timers(waiting).await else {
                    return Err(last_failure.unwrap_or_else(|| self.no_metadata(&name)));
                };
                match response {
                    Ok(topic) if partition.is_none_or(|id| id.get() < topic.count()) => {
                        return Ok(topic);
                    }
                    Err(error) if error.is_retriable() => last_failure = Some(error),
                    response if is_recent => return response,
                    _ => {}
                }
                is_recent = true;
            }
        })
    }

    /// The running look-up of a topic, and whether this call has started it.
    fn join_look_up(self: &Arc<Self>, name: &TopicName) -> Result<(Arc<LookUp>, bool), SendError> {
        let mut all = self.look_ups.0.lock();
        // Under the lock, so that `end_all` misses no caller.
        self.check_open()?;
        if let Some(running) = all.get(name).filter(|look_up| look_up.is_running()) {
            return Ok((Arc::clone(running), false));
        }
        let look_up = Arc::new(LookUp {
            begun: Instant::now(),
            refused_before: all.get(name).and_then(|before| before.rejection()),
            response: OnceLock::new(),
            answered: Notify::new(),
        });
        make_space(&mut all, name);
        all.insert(name.clone(), Arc::clone(&look_up));
        drop(all);
        if self.options.numbering != Numbering::None {
            // In parallel to the look-up, because the first batch needs the id.
            identity::ask(self);
        }
        let (core, name, shared) = (Arc::clone(self), name.clone(), Arc::clone(&look_up));
        let begin = move || ask(Arc::clone(&core), name.clone(), Arc::clone(&shared));
        self.client.spawn(begin);
        Ok((look_up, true))
    }

    /// Starts a look-up for a caller that does not wait, unless there is a recent one. Returns why the topic cannot be used, if
    /// that is known.
    pub(super) fn look_up_meanwhile(self: &Arc<Self>, name: &TopicName) -> Option<SendError> {
        let (is_due, error) = {
            let mut all = self.look_ups.0.lock();
            let has_capacity = make_space(&mut all, name);
            let last = all.get(name);
            let is_old = last.is_none_or(|last| last.begun.elapsed() >= ASK_AGAIN_AFTER);
            (
                has_capacity && is_old,
                last.and_then(|last| last.rejection()),
            )
        };
        if is_due && let Err(closed) = self.join_look_up(name) {
            return Some(closed);
        }
        error
    }

    /// The error of a caller whose time is over before the first look-up has ended.
    fn no_metadata(&self, name: &TopicName) -> SendError {
        let source = self
            .client
            .no_response(Api::Metadata, self.options.delivery_timeout);
        let topic = name.clone();
        SendError::Metadata { topic, source }
    }
}

/// Whether the topic has a place, if need be that of an answered look-up.
fn make_space(all: &mut HashMap<TopicName, Arc<LookUp>>, name: &TopicName) -> bool {
    if all.len() < TOPICS_MAX || all.contains_key(name) {
        return true;
    }
    all.retain(|_, look_up| look_up.is_running());
    all.len() < TOPICS_MAX
}

/// Asks a broker even if the client knows the topic: that may be from long ago, and keys would go to the wrong partitions.
async fn ask(core: Arc<ProducerCore>, name: TopicName, look_up: Arc<LookUp>) {
    let response = match core.client.refresh_cached(&name).await {
        Ok(found) => Ok(core.adopt(&found)),
        Err(error) => Err(lookup_failed(&name, error)),
    };
    if response.as_ref().is_err_and(SendError::is_retriable) {
        // The callers that still wait start the next look-up at once.
        tokio::time::sleep(core.options.backoff.wait(2)).await;
    }
    look_up.end(response);
}
