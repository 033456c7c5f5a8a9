//! Stops the heartbeats of a consumer whose application is gone.
//!
//! Heartbeats have a thread of their own, so they would keep the partitions of an application that hangs for ever. Without them
//! the session ends, as after a crash, and other members take over. The consumer joins again at the application's next call.

use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::messages::DescribeGroupsRequest;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::warn;

use super::group::Group;
use crate::outages::Reminder;
use crate::runtimes::has_ended;

/// The signs of life of an application.
#[derive(Debug)]
pub(super) struct LifeSigns {
    last_call: Instant,
    runtime: Handle,
    /// An empty task on that runtime.
    probe: Option<JoinHandle<()>>,
    /// Whether the heartbeats have stopped.
    is_absent: bool,
    warnings: Reminder,
}

impl LifeSigns {
    pub(super) fn new(runtime: Handle) -> Self {
        Self {
            last_call: Instant::now(),
            runtime,
            probe: None,
            is_absent: false,
            warnings: Reminder::default(),
        }
    }

    /// Whether the runtime on which the application has last called was shut down.
    fn has_runtime_ended(&mut self) -> bool {
        // A runtime that is blocked would collect a task for each heartbeat.
        if self
            .probe
            .as_ref()
            .is_some_and(|probe| !probe.is_finished())
        {
            return false;
        }
        self.probe = Some(self.runtime.spawn(async {}));
        has_ended(&self.runtime)
    }
}

impl Group {
    /// The application has asked for records.
    pub(super) fn on_call(&self, now: Instant) {
        if let Ok(runtime) = Handle::try_current() {
            let mut life_signs = self.life_signs.lock();
            if life_signs.runtime.id() != runtime.id() {
                life_signs.runtime = runtime;
                life_signs.probe = None;
            }
        }
        self.on_sign_of_life(now);
    }

    pub(super) fn on_sign_of_life(&self, now: Instant) {
        let mut life_signs = self.life_signs.lock();
        life_signs.last_call = now;
        if std::mem::take(&mut life_signs.is_absent) {
            self.hurry.notify_one();
        }
    }

    /// Returns when the next heartbeat may be sent.
    pub(super) async fn wait_for_application(self: &Arc<Self>) {
        loop {
            let last_call = self.life_signs.lock().last_call;
            let Some(reason) = self.absence(last_call).await else {
                return;
            };
            {
                let mut life_signs = self.life_signs.lock();
                if life_signs.last_call != last_call {
                    return;
                }
                if !std::mem::replace(&mut life_signs.is_absent, true) {
                    warn!(group = %self.id(), "{reason}, so the consumer lets its session end and other members get its partitions");
                }
            }
            self.hurry.notified().await;
        }
    }

    /// Why the consumer should give up its partitions.
    async fn absence(&self, last_call: Instant) -> Option<&'static str> {
        let limit = {
            let member = self.member.lock();
            if member.is_leaving() {
                return None;
            }
            member.profile().rebalance_timeout
        };
        if self.life_signs.lock().has_runtime_ended() {
            return Some("the application's runtime was shut down");
        }
        let now = Instant::now();
        if now - last_call < limit {
            self.warn_of_old_record(now, limit);
            return None;
        }
        let reason = "the application has not asked for records within the rebalance timeout";
        if self.has_other_members().await {
            return Some(reason);
        }
        if self.life_signs.lock().warnings.is_due(now) {
            let seconds = (now - last_call).as_secs();
            warn!(group = %self.id(), seconds, "{reason}");
        }
        None
    }

    fn warn_of_old_record(&self, now: Instant, limit: Duration) {
        let oldest = self.ledger.lock().oldest();
        if let Some((key, offset, since)) = oldest
            && now - since >= limit
            && self.life_signs.lock().warnings.is_due(now)
        {
            let (partition, seconds) = (self.name_of(key), (now - since).as_secs());
            warn!(group = %self.id(), %partition, %offset, seconds, "a record that is not marked holds back the commits of its partition");
        }
    }

    /// A member that is alone keeps its partitions: nobody else would handle them.
    async fn has_other_members(&self) -> bool {
        let request = DescribeGroupsRequest {
            groups: vec![self.subject.id().to_string()],
        };
        // This delays a heartbeat.
        let within = self.member.lock().profile().session_timeout / 6;
        let asking = self
            .keeper
            .ask_coordinator_once(&self.subject, &request, within);
        let Ok(Ok(response)) = tokio::time::timeout(within, asking).await else {
            return false;
        };
        let own = self.member.lock().profile().member_id.clone();
        let mut members = response.groups.iter().flat_map(|group| &group.members);
        members.any(|member| member.member_id != own)
    }
}
