//! State that a consumer shares with its tasks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use highwater_protocol::api::Api;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::TopicPartition;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tracing::warn;

use super::Commit;
use super::commits::Commits;
use super::first_positions::{Census, Unstored};
use super::ledger::Ledger;
use super::member::{Change, Member, Profile};
use super::start::StartPolicy;
use super::watchdog::LifeSigns;
use crate::client::ClientCore;
use crate::coordinators::Coordinated;
use crate::error::{ConsumeError, RequestError};
use crate::outages::{LOG_AFTER, Reminder};
use crate::reader::{Key, ReaderCore};

/// An application that waits for records looks at the state of the group at this interval, although it is told of
/// changes.
const LOOK_EVERY: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Group {
    pub(super) client: Arc<ClientCore>,
    /// The client's own thread, for what must go on while the application blocks its runtime.
    pub(super) keeper: Arc<ClientCore>,
    pub(super) subject: Coordinated,
    pub(super) reader: Arc<ReaderCore>,
    pub(super) start: StartPolicy,
    pub(super) commit_mode: Commit,
    pub(super) census: Census,
    pub(super) unstored: Mutex<Unstored>,
    // Locked before `member`, never after it.
    pub(super) ledger: Mutex<Ledger>,
    pub(super) life_signs: Mutex<LifeSigns>,
    /// Until when a consumer that is closing waits for the records that the application holds.
    pub(super) drain_until: Mutex<Option<Instant>>,
    // Locked before the state of the reader, never after it.
    pub(super) member: Mutex<Member>,
    pub(super) commits: Commits,
    /// Partitions that cannot be read yet, with the reasons. Locked after `member`, never before it.
    problems: Mutex<BTreeMap<Key, ConsumeError>>,
    /// Why the consumer cannot be in the group.
    failure: Mutex<Option<ConsumeError>>,
    /// Why the consumer is not in the group yet, or again, and since when. That may pass.
    trouble: Mutex<Option<(RequestError, Instant)>>,
    troubles: Mutex<Reminder>,
    /// Number of partitions that were given up although their marks were not committed.
    pub(super) given_up_uncommitted: AtomicUsize,
    /// Notified when the coordinator has to hear something at once.
    pub(super) hurry: Notify,
    /// Whether the member is in the group, and whether its membership is over.
    pub(super) progress: watch::Sender<Progress>,
    is_naming: AtomicBool,
}

/// How far the membership is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    Joining,
    Joined,
    Over,
}

impl Group {
    pub(super) fn new(
        keeper: Arc<ClientCore>,
        reader: Arc<ReaderCore>,
        profile: Profile,
        (start, census): (StartPolicy, Census),
        commit_mode: Commit,
    ) -> Arc<Self> {
        Arc::new(Self {
            client: Arc::clone(&reader.client),
            keeper,
            census,
            unstored: Mutex::new((commit_mode == Commit::Manual).then(BTreeMap::new)),
            commit_mode,
            ledger: Mutex::default(),
            life_signs: Mutex::new(LifeSigns::new(reader.client.callers_runtime())),
            drain_until: Mutex::default(),
            troubles: Mutex::default(),
            subject: Coordinated::group(&profile.group_id),
            reader,
            start,
            member: Mutex::new(Member::new(profile)),
            commits: Commits::default(),
            problems: Mutex::default(),
            failure: Mutex::default(),
            trouble: Mutex::default(),
            given_up_uncommitted: AtomicUsize::new(0),
            hurry: Notify::new(),
            progress: watch::Sender::new(Progress::Joining),
            is_naming: AtomicBool::new(false),
        })
    }

    pub(super) fn id(&self) -> Arc<str> {
        Arc::clone(self.subject.id())
    }

    /// The core whose connections do not depend on another runtime than the caller's.
    pub(super) fn nearest(&self) -> &ClientCore {
        let is_own_thread =
            Handle::try_current().is_ok_and(|caller| caller.id() == self.keeper.runtime.id());
        if is_own_thread {
            &self.keeper
        } else {
            &self.client
        }
    }

    /// For how long the first attempts to join and to find a position are repeated.
    pub(super) fn wait_timeout(&self) -> Duration {
        self.client
            .request_timeout
            .max(self.reader.options.retry_timeout)
    }

    /// Wakes the application if it waits for a batch.
    pub(super) fn tell_application(&self) {
        self.reader.arrived.give();
    }

    /// The next change that the application has to hear of, with the names of its partitions.
    pub(super) fn next_change(&self) -> Option<(Change, Vec<TopicPartition>)> {
        let mut member = self.member.lock();
        let change = member.next_change(Instant::now())?;
        let (Change::Lost(keys) | Change::Revoked(keys, _) | Change::Assigned(keys)) = &change;
        let names = keys.iter().map(|key| name_of(&member, *key)).collect();
        Some((change, names))
    }

    pub(super) fn name_of(&self, key: Key) -> TopicPartition {
        name_of(&self.member.lock(), key)
    }

    /// The partitions that the application uses, with their names and ownerships.
    pub(super) fn in_use(&self) -> BTreeMap<TopicPartition, (Key, u64)> {
        let member = self.member.lock();
        let named = |(key, ownership_epoch)| (name_of(&member, key), (key, ownership_epoch));
        member.in_use().map(named).collect()
    }

    /// A partition that the application uses.
    pub(super) fn find(&self, partition: &TopicPartition) -> Result<(Key, u64), ConsumeError> {
        let found = self
            .member
            .lock()
            .find(&partition.topic, partition.partition);
        found.ok_or_else(|| ConsumeError::NotAssigned {
            group: self.id(),
            partition: partition.clone(),
        })
    }

    pub(super) fn coordinator_failed(&self, source: RequestError) -> ConsumeError {
        let group = self.id();
        ConsumeError::Coordinator { group, source }
    }

    pub(super) fn fail(&self, error: RequestError) {
        *self.failure.lock() = Some(self.coordinator_failed(error));
        self.tell_application();
    }

    pub(super) fn failure(&self) -> Option<ConsumeError> {
        self.failure.lock().clone()
    }

    pub(super) fn set_problem(&self, key: Key, problem: Option<ConsumeError>) {
        if let Some(error) = problem {
            self.problems.lock().insert(key, error);
            self.tell_application();
        } else {
            self.problems.lock().remove(&key);
        }
    }

    /// Notes the failure of a heartbeat, or that the last one succeeded.
    pub(super) fn set_trouble(&self, error: Option<RequestError>) {
        let mut trouble = self.trouble.lock();
        let since = trouble.take().map_or_else(Instant::now, |(_, since)| since);
        if let Some(error) = &error
            && since.elapsed() >= LOG_AFTER
            && self.troubles.lock().is_due(Instant::now())
        {
            warn!(group = %self.id(), %error, "the consumer's heartbeats fail");
        }
        *trouble = error.map(|error| (error, since));
    }

    /// Whether another member with the same instance id keeps this one out.
    pub(super) fn is_kept_out(&self) -> bool {
        let trouble = self.trouble.lock();
        let code = trouble.as_ref().and_then(|(error, _)| error.broker_code());
        code == Some(ErrorCode::InstanceInUse)
    }

    /// Why the consumer could not join within the time limit.
    pub(super) fn cannot_join(&self) -> ConsumeError {
        let (trouble, after) = (self.trouble.lock().take(), self.wait_timeout());
        let timed_out = || self.subject.timed_out(Api::GroupHeartbeat, after);
        let error = trouble.map_or_else(timed_out, |(error, _)| error);
        self.coordinator_failed(error)
    }

    /// Reports what keeps the consumer from reading, if that has lasted too long or will not pass. Otherwise returns when to
    /// look again.
    pub(super) fn check_problems(&self, until: Option<Instant>) -> Result<Instant, ConsumeError> {
        if let Some(problem) = self.problem() {
            return Err(problem);
        }
        let now = Instant::now();
        let (is_joined, limit) = {
            let member = self.member.lock();
            (member.is_joined(), member.profile().rebalance_timeout)
        };
        // Each look also shows that the application is still waiting.
        let look = now + (limit / 2).clamp(Duration::from_millis(1), LOOK_EVERY);
        let until = until.map_or(look, |until| until.min(look));
        if is_joined {
            return Ok(until);
        }
        let retry_timeout = self.reader.options.retry_timeout;
        let mut trouble = self.trouble.lock();
        match &mut *trouble {
            Some((error, since)) if *since + retry_timeout <= now => {
                *since = now;
                Err(self.coordinator_failed(error.clone()))
            }
            Some((_, since)) => Ok(until.min(*since + retry_timeout)),
            None => Ok(until),
        }
    }

    /// Leaves the group, whatever the application still uses.
    pub(super) fn leave(&self) {
        self.member.lock().leave(Instant::now());
        self.hurry.notify_one();
    }

    /// The problem of a partition that is still owned. One that may pass is reported once.
    fn problem(&self) -> Option<ConsumeError> {
        let member = self.member.lock();
        let mut problems = self.problems.lock();
        problems.retain(|key, _| member.ownership_epoch_in_use(*key).is_some());
        let (key, error) = problems.first_key_value()?;
        let (key, error) = (*key, error.clone());
        if error.is_retriable() {
            problems.remove(&key);
        }
        Some(error)
    }

    /// Finds the names of assigned topics, so that the application can hear of them. One task at a time does so.
    pub(super) fn find_names(self: &Arc<Self>) {
        if self.member.lock().unnamed().is_empty() || self.is_naming.swap(true, Ordering::AcqRel) {
            return;
        }
        let group = Arc::clone(self);
        self.client.spawn(move || {
            let group = Arc::clone(&group);
            async move {
                group.learn_names().await;
                group.is_naming.store(false, Ordering::Release);
                // Another assignment may have arrived just before.
                group.find_names();
            }
        });
    }

    pub(super) async fn learn_names(&self) {
        let mut failures = 0;
        loop {
            let unnamed = {
                let mut member = self.member.lock();
                for (id, name) in self.client.metadata.names(&member.unnamed()) {
                    member.name(id, name);
                }
                if member.is_over() {
                    return;
                }
                member.unnamed()
            };
            self.tell_application();
            if unnamed.is_empty() {
                return;
            }
            if failures > 0 {
                // The coordinator knows a topic that the queried broker does not know yet.
                tokio::time::sleep(self.client.backoff.wait(failures)).await;
            }
            failures += 1;
            let topics = {
                let member = self.member.lock();
                let topics = member.profile().topics.iter().map(ToString::to_string);
                let is_complete = member.profile().pattern.is_none();
                is_complete.then(|| topics.collect())
            };
            // A failure is followed by the next attempt.
            let _ = self.client.look_up_topics(topics).await;
        }
    }
}

fn name_of(member: &Member, (topic, partition): Key) -> TopicPartition {
    match member.topic(topic) {
        Some(name) => TopicPartition::new(name.as_str(), partition),
        // The application hears of a topic when it has a name, so this is not for its eyes.
        None => TopicPartition::new(topic.to_string(), partition),
    }
}
