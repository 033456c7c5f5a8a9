//! The active controller: the decisions of the quorum's leader.
//!
//! ```text
//! request -> turn (one at a time) -> decide on the applied image (the crate cluster) -> propose
//!         -> committed and applied here -> respond
//! ```
//!
//! A decision is based on an image with all earlier decisions, and its records are valid only in
//! the term in which it was made. A turn ends only when the outcome of its proposal is known, even
//! if the caller no longer waits.

mod acls;
mod balancing;
pub(crate) mod brokers;
pub(crate) mod client;
mod clocks;
pub(crate) mod comparisons;
mod creation_rate;
mod description;
mod fast_path;
pub(crate) mod first_brokers;
pub(crate) mod identities;
mod internal_topics;
mod mandate;
mod move_progress;
mod ordered_queues;
mod partitions;
mod periodic_work;
mod quotas;
mod replication_factor;
pub(crate) mod silence;
mod throttles;
mod tier;
mod topics;

use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::cluster_time::HeardClocks;
use highwater_cluster::controller::active::{
    ActiveController, FastPath, PolicySettings, Situation,
};
use highwater_cluster::controller::{ControllerError, Decision};
use highwater_cluster::metadata::image::ClusterImage;
use highwater_cluster::placement::healing::HealingSettings;
use highwater_config::Switch;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{IncarnationId, NodeId};
use highwater_quorum::{ProposeError, Quorum};
use highwater_replica::agreed_settings::{Agreed, AgreedSettings};
use highwater_replica::api_error::ApiError;
use highwater_replica::topic_settings::{TopicSettings, TopicSettingsError};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::Semaphore;
use tracing::error;

use crate::cluster::lease;
use crate::cluster::peers::Peers;
use crate::resources::clock::Clock;
use crate::resources::spawn::{self, Erased, erase, restore};
use crate::telemetry::load::Load;
use crate::telemetry::metrics::Stalls;

pub(crate) use description::describe_cluster;
pub(crate) use mandate::{IsAllowed, Mandate};

/// Maximum number of requests that wait for their turn.
const WAITING_MAX: usize = 4096;

/// Interval in which a task tries to lock the policy.
const LOCK_RETRY: Duration = Duration::from_millis(1);

/// Longest time for which a scrape blocks its thread to lock the policy.
const SCRAPE_WAIT: Duration = Duration::from_millis(20);

/// The reason why a metadata change was not made.
#[derive(Debug, Error)]
pub(crate) enum ChangeError {
    #[error(transparent)]
    Refused(ControllerError),
    #[error(transparent)]
    Settings(#[from] TopicSettingsError),
    #[error(
        "nothing was changed: the password, the token or the user of this request was changed meanwhile"
    )]
    MandateLapsed,
    #[error("not changed: the rule that allowed this request was removed while it waited")]
    PermissionWithdrawn,
    /// Nothing was changed.
    #[error("this broker is not the active controller")]
    NotController,
    #[error("the outcome of the change is unknown, it may have been made: {0}")]
    InDoubt(String),
    #[error("too many changes are waiting for the controller; try again")]
    Busy,
    #[error(
        "too many replicas were created within a short time: try again in \
         {seconds} s"
    )]
    TooManyNew { seconds: u64 },
    #[error(
        "a queue with order=key{0} has unfinished jobs in the topic, which later jobs of their keys could overtake in other \
         partitions: stop the producers, let the workers finish, and try again"
    )]
    OrderedJobs(String),
    #[error("it is not known whether a queue with order=key has unfinished jobs in the topic: {0}")]
    QueuesUnknown(String),
}

impl ChangeError {
    pub(crate) fn code(&self) -> ErrorCode {
        match self {
            Self::Refused(refused) => refused.code(),
            Self::Settings(_) => ErrorCode::InvalidConfig,
            Self::MandateLapsed => ErrorCode::AuthenticationRequired,
            Self::PermissionWithdrawn => ErrorCode::NotAuthorized,
            Self::NotController => ErrorCode::NotController,
            Self::OrderedJobs(_) => ErrorCode::InvalidRequest,
            Self::QueuesUnknown(_) => ErrorCode::Busy,
            Self::InDoubt(_) => ErrorCode::RequestTimedOut,
            Self::Busy | Self::TooManyNew { .. } => ErrorCode::Busy,
        }
    }
}

impl From<ControllerError> for ChangeError {
    fn from(error: ControllerError) -> Self {
        match error {
            ControllerError::NotActive => Self::NotController,
            error => Self::Refused(error),
        }
    }
}

impl From<ChangeError> for ApiError {
    fn from(error: ChangeError) -> Self {
        ApiError::new(error.code(), error.to_string())
    }
}

/// This broker's own settings, as far as the controller uses them.
#[derive(Debug, Clone)]
pub(crate) struct ControllerSettings {
    pub(crate) cluster: highwater_config::ClusterConfig,
    pub(crate) coordinators: highwater_config::CoordinatorConfig,
    /// Maximum size of a frame between brokers.
    pub(crate) frame_bytes_max: u32,
    pub(crate) first_user_password_file: Option<std::path::PathBuf>,
    /// The number of brokers, itself included, for which this process has formed the cluster; 0 if it has not.
    pub(crate) founders: usize,
    /// Whether another cluster can have this broker's address in its metadata.
    pub(crate) has_lasting_address: bool,
}

fn policy_settings(agreed: &Agreed) -> PolicySettings {
    let (cluster, healing) = (&agreed.config.cluster, &agreed.config.healing);
    PolicySettings {
        session_ms: millis(cluster.session_timeout),
        voters: cluster.voters,
        healing: HealingSettings {
            after_ms: healing.after.map(millis),
            moves_max: healing.moves_max,
            disk_percent_max: healing.disk_percent_max,
        },
        balance_on_add: healing.balance_on_add == Switch::On,
        balance_disk_percent: agreed.config.healing.balance_disk_percent,
        leader_balance_ms: healing.leader_balance_interval.map(millis),
        isr_min_default: agreed.topics.isr_min_default(),
    }
}

type Decided<R> = Result<Decision<R>, ControllerError>;

type Decide = Box<dyn FnOnce(&Situation<'_>) -> Result<Decision<Erased>, ChangeError> + Send>;

/// Makes decisions while this broker leads the metadata quorum.
#[derive(Debug)]
pub(crate) struct Controller {
    me: NodeId,
    quorum: Arc<Quorum>,
    peers: Arc<Peers>,
    agreed: Arc<AgreedSettings>,
    load: Arc<Load>,
    stalls: Arc<Stalls>,
    settings: ControllerSettings,
    started: tokio::time::Instant,
    runtime: tokio::runtime::Handle,
    /// Serializes decisions.
    turn: tokio::sync::Mutex<()>,
    waiting: Arc<Semaphore>,
    /// Decides about brokers and periodic work, and remembers what it needs for that.
    /// Outside of a turn, lock it with [`when_free`].
    policy: Mutex<ActiveController>,
    /// Answers heartbeats during long work on the policy. Locked after `policy`.
    fast_path: Mutex<Option<FastPath>>,
    /// The policy as the last scrape saw it.
    scraped: Mutex<ActiveController>,
    /// Held while a plan of balancing is made.
    planning: Arc<tokio::sync::Mutex<()>>,
    creation_rate: Mutex<creation_rate::CreationRate>,
    clock: Arc<Clock>,
    heard_clocks: Mutex<HeardClocks>,
    /// Starts the periodic work before its next tick.
    wake: tokio::sync::Notify,
}

impl Controller {
    pub(crate) fn new(
        (me, incarnation, clock): (NodeId, IncarnationId, Arc<Clock>),
        quorum: Arc<Quorum>,
        peers: Arc<Peers>,
        agreed: Arc<AgreedSettings>,
        (load, stalls): (Arc<Load>, Arc<Stalls>),
        settings: ControllerSettings,
        runtime: tokio::runtime::Handle,
    ) -> Arc<Self> {
        let first = policy_settings(&agreed.at(&quorum.applied().image));
        let policy = ActiveController::new(me, incarnation, first);
        let heard_clocks = HeardClocks::new(first.session_ms, first.healing.after_ms);
        Arc::new(Self {
            me,
            quorum,
            peers,
            agreed,
            load,
            stalls,
            settings,
            started: tokio::time::Instant::now(),
            runtime,
            turn: tokio::sync::Mutex::new(()),
            waiting: Arc::new(Semaphore::new(WAITING_MAX)),
            scraped: Mutex::new(policy.clone()),
            policy: Mutex::new(policy),
            fast_path: Mutex::default(),
            planning: Arc::default(),
            creation_rate: Mutex::default(),
            clock,
            heard_clocks: Mutex::new(heard_clocks),
            wake: tokio::sync::Notify::new(),
        })
    }

    /// The term in which this broker is the active controller.
    pub(crate) fn term(&self) -> Result<u64, ChangeError> {
        let term = self.quorum.deciding_term();
        term.ok_or(ChangeError::NotController)
    }

    /// The image on which the next decision is based, or an older one.
    pub(crate) fn image(&self) -> Arc<ClusterImage> {
        Arc::clone(&self.quorum.applied().image)
    }

    /// The defaults of topics in force.
    fn topic_settings(&self) -> Arc<TopicSettings> {
        self.agreed.topics_at(&self.image())
    }

    /// Lets the policy decide outside of a turn. The image is taken while the policy is locked: so the fencing of
    /// a broker is either in the image, or the policy knows that it is in flight.
    async fn ask_policy<R>(
        &self,
        ask: impl FnOnce(&mut ActiveController, &Situation<'_>) -> R,
    ) -> R {
        when_free(&self.policy, |policy| self.ask(policy, ask)).await
    }

    /// Asks a copy of the policy, so that a long plan does not delay heartbeats.
    async fn ask_copy<R>(&self, ask: impl FnOnce(&mut ActiveController, &Situation<'_>) -> R) -> R {
        let mut policy = when_free(&self.policy, |policy| policy.clone()).await;
        self.ask(&mut policy, ask)
    }

    /// A copy of the policy for metrics, which cannot await. During a long plan it is the previous copy.
    fn policy_for_scrape(&self) -> ActiveController {
        if let Some(policy) = self.policy.try_lock_for(SCRAPE_WAIT) {
            self.scraped.lock().clone_from(&policy);
        }
        self.scraped.lock().clone()
    }

    fn ask<R>(
        &self,
        policy: &mut ActiveController,
        ask: impl FnOnce(&mut ActiveController, &Situation<'_>) -> R,
    ) -> R {
        self.in_situation(|now| {
            policy.configure(policy_settings(&self.agreed.at(now.image)));
            ask(policy, now)
        })
    }

    fn in_situation<R>(&self, work: impl FnOnce(&Situation<'_>) -> R) -> R {
        // Read the term before the image, so that the image contains everything of earlier terms.
        let term = self.quorum.deciding_term();
        let applied = self.quorum.applied();
        work(&Situation {
            term,
            image: &applied.image,
            index: applied.index,
            now_ms: now_ms(),
        })
    }

    /// Makes a decision, and waits until it is committed and applied. Returns the reply and the
    /// index of the applied entry. Completes even if the caller is gone.
    pub(crate) async fn change<R, D>(self: &Arc<Self>, decide: D) -> Result<(R, u64), ChangeError>
    where
        R: Send + 'static,
        D: FnOnce(&Situation<'_>) -> Result<Decision<R>, ChangeError> + Send + 'static,
    {
        let decide: Decide = Box::new(move |situation| {
            let Decision { records, reply } = decide(situation)?;
            let reply = erase(reply);
            Ok(Decision { records, reply })
        });
        let (reply, index) = self.change_erased(decide).await?;
        Ok((restore(reply), index))
    }

    /// [`Self::change`] for a decision that needs only the image. Returns the reply.
    async fn change_image<R, D>(self: &Arc<Self>, decide: D) -> Result<R, ChangeError>
    where
        R: Send + 'static,
        D: FnOnce(&ClusterImage) -> Decided<R> + Send + 'static,
    {
        Ok(self.change(move |now| Ok(decide(now.image)?)).await?.0)
    }

    /// [`Self::change`] for a decision of the policy.
    fn change_by_policy<R, D>(
        self: &Arc<Self>,
        work: &'static str,
        decide: D,
    ) -> impl Future<Output = Result<(R, u64), ChangeError>>
    where
        R: Send + 'static,
        D: FnOnce(&mut ActiveController, &Situation<'_>) -> Decided<R> + Send + 'static,
    {
        let this = Arc::clone(self);
        self.change(move |now| {
            let mut policy = this.policy.lock();
            policy.configure(policy_settings(&this.agreed.at(now.image)));
            let decided = this
                .stalls
                .time_decision(work, || this.with_fast_path(&mut policy, now, decide));
            Ok(decided?)
        })
    }

    async fn change_erased(self: &Arc<Self>, decide: Decide) -> Result<(Erased, u64), ChangeError> {
        let permit = Arc::clone(&self.waiting).try_acquire_owned();
        let permit = permit.map_err(|_| ChangeError::Busy)?;
        let mandate = Mandate::present();
        let decide: Decide = Box::new(move |now| {
            mandate.map_or(Ok(()), |mandate| mandate.check(now.image))?;
            decide(now)
        });
        let this = Arc::clone(self);
        let turn = spawn::returning(&self.runtime, async move {
            let _permit = permit;
            this.take_turn(decide).await
        });
        turn.await.unwrap_or_else(|error| {
            error!(%error, "a decision of the controller panicked");
            let reason = "the request failed inside the broker; see the broker's log";
            Err(ChangeError::InDoubt(reason.to_owned()))
        })
    }

    async fn take_turn(&self, decide: Decide) -> Result<(Erased, u64), ChangeError> {
        let _turn = self.turn.lock().await;
        let term = self.term()?;
        // Read after the term, so that the image contains everything of earlier terms.
        let applied = self.quorum.applied();
        let decision = decide(&Situation {
            term: Some(term),
            image: &applied.image,
            index: applied.index,
            now_ms: now_ms(),
        })?;
        if decision.records.is_empty() {
            return Ok((decision.reply, applied.index));
        }
        match self.quorum.propose(term, &decision.records).await {
            Ok(index) => Ok((decision.reply, index)),
            Err(ProposeError::NotLeader { .. } | ProposeError::NotApplied) => {
                Err(ChangeError::NotController)
            }
            Err(ProposeError::Unknown(reason)) => Err(ChangeError::InDoubt(reason)),
            Err(error) => Err(ChangeError::InDoubt(error.to_string())),
        }
    }
}

/// Runs `work` under the lock, and waits for the lock without blocking the thread. A turn can hold the policy for a long
/// plan, and the threads that wait for it also serve Raft and the pings.
async fn when_free<T, R>(lock: &Mutex<T>, work: impl FnOnce(&mut T) -> R) -> R {
    loop {
        if let Some(mut locked) = lock.try_lock() {
            return work(&mut locked);
        }
        tokio::time::sleep(LOCK_RETRY).await;
    }
}

/// A monotonic clock that also runs while the machine is suspended. It measures broker sessions.
fn now_ms() -> u64 {
    lease::now().millis()
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Converts the error of a broker that no longer leads the quorum.
fn or_not_controller<T>(outcome: Result<T, ProposeError>) -> Result<T, ChangeError> {
    outcome.map_err(|_| ChangeError::NotController)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_task_waits_for_a_lock_without_blocking_its_thread() {
        let lock = Mutex::new(1);
        let mut read = pin!(when_free(&lock, |value| *value));
        {
            let mut held = lock.lock();
            assert_eq!(read.as_mut().now_or_never(), None);
            *held = 2;
        }
        assert_eq!(read.await, 2);
    }
}
