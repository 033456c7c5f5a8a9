//! The work of tiered storage for one replica. All of its state is in memory, and an audit rebuilds it.
//!
//! - `audit` compares the store with the pointer, before a leader changes either; `sweep` deletes dead objects
//! - `round` what to upload, and when; `attempt` writes it; `slices` takes it from the log; `backlog` how old it is
//! - `tidy` retention, verification and eviction; `status` what operators see; `flush` uploads on request
//! - `cut` replaces a piece whose first records are deleted
//! - `check` finds and repairs lost objects; `salvage` rebuilds a lost manifest

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::moment::Moment;
use highwater_protocol::ids::{LeaderEpoch, Offset};
use highwater_protocol::messages::{TierChange, TierCommit, TierObject, TierPointer};
use highwater_replica::partition::Partition;
use parking_lot::Mutex;

use crate::error::TierError;
use crate::host::{Host, Limits};
use crate::manifest::Manifest;
use crate::manifests::Manifests;
use crate::names;

mod attempt;
mod audit;
mod backlog;
mod check;
mod cut;
mod flush;
mod round;
mod salvage;
mod slices;
mod status;
mod sweep;
mod tidy;

/// What a tier task cannot see in its partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Conditions {
    /// The disk is nearly full: evict all that is stored.
    pub is_disk_low: bool,
    /// A replica is being added. It need not copy what is stored.
    pub is_moving: bool,
}

/// Uploads, retention, eviction and sweeps for one replica, in any role.
#[derive(Debug)]
pub struct TierTask {
    partition: Arc<Partition>,
    limits: Limits,
    /// Serializes writes and deletions of objects.
    turn: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

/// The steps of a visit, in order. Each backs off alone: a store that refuses deletions does not slow the uploads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Audit,
    Round,
    Cut,
    Verify,
    Recheck,
    Sweep,
}

const STEPS: [Step; 6] = [
    Step::Audit,
    Step::Round,
    Step::Cut,
    Step::Verify,
    Step::Recheck,
    Step::Sweep,
];

#[derive(Debug)]
struct Failure {
    error: TierError,
    /// How many in a row.
    count: u32,
    retry_at: Moment,
}

/// A leader epoch, and the round of the pointer. What an audit has found holds as long as both do.
type Term = (LeaderEpoch, u64);

#[derive(Debug, Default)]
struct State {
    failures: BTreeMap<Step, Failure>,
    audited: Option<(Term, Arc<Manifest>)>,
    /// The store is ahead of the pointer, and this is why it cannot be adopted.
    conflict: Option<(Term, String)>,
    audit_at: Option<Moment>,
    highest_round_seen: u64,
    /// An attempt at the next round may have left objects.
    has_orphans: bool,
    /// Objects that nothing leads to, and since when that is known.
    dead: BTreeMap<TierObject, Moment>,
    /// Objects that the pointer leads to, and that were found missing or damaged.
    lost: BTreeSet<TierObject>,
    recheck_at: Option<Moment>,
    /// The last piece that was found to begin with deleted records, and since when that is known.
    partly_deleted: Option<(TierObject, Moment)>,
    /// Since when a round has had something to do.
    waits_since: Option<Moment>,
    has_served_move: bool,
    /// A flush waits for the records before this offset.
    flush_end: Option<Offset>,
    backlog: backlog::Backlog,
}

/// The partition at one moment.
#[derive(Debug)]
struct View {
    leads_in: Option<LeaderEpoch>,
    local_start: Offset,
    pointer: Arc<TierPointer>,
}

impl View {
    fn term(&self) -> Option<Term> {
        self.leads_in.map(|epoch| (epoch, self.pointer.round))
    }

    fn head(&self) -> Option<TierObject> {
        self.pointer.manifest.as_ref().map(|place| place.object)
    }

    /// The objects that the pointer leads to, given its manifest.
    fn live(&self, manifest: &Manifest) -> BTreeSet<TierObject> {
        manifest.objects().chain(self.head()).collect()
    }
}

impl State {
    /// The pointer's manifest, if this replica leads and has audited it.
    fn manifest(&self, view: &View) -> Option<Arc<Manifest>> {
        let (term, manifest) = self.audited.as_ref()?;
        (view.term() == Some(*term)).then(|| Arc::clone(manifest))
    }

    fn conflict(&self, view: &View) -> Option<String> {
        let (term, message) = self.conflict.as_ref()?;
        (view.term() == Some(*term)).then(|| message.clone())
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl TierTask {
    /// A tier task that knows nothing about the store yet.
    #[must_use]
    pub fn new(partition: Arc<Partition>, limits: Limits) -> Self {
        Self {
            partition,
            limits,
            turn: tokio::sync::Mutex::new(()),
            state: Mutex::default(),
        }
    }

    /// Its replica.
    pub fn partition(&self) -> &Arc<Partition> {
        &self.partition
    }

    /// The sizes and times by which it works.
    #[must_use]
    pub fn limits(&self) -> Limits {
        self.limits
    }

    /// Whether a visit has something to do. Must be called regularly, because it also dates the pending records.
    pub fn is_due(&self, host: &impl Host, conditions: Conditions) -> bool {
        self.observe(host, false);
        STEPS
            .into_iter()
            .any(|step| self.is_step_due(step, host, conditions))
    }

    /// Does what is due and needs the store. Failures appear in [`Self::status`], and are retried after a pause.
    pub async fn visit(&self, host: &impl Host, manifests: &Manifests, conditions: Conditions) {
        let _turn = self.turn.lock().await;
        for step in STEPS {
            if !self.is_step_due(step, host, conditions) {
                continue;
            }
            let result = match step {
                Step::Audit => self.audit(host, manifests).await,
                Step::Round => self.round(host, manifests, conditions).await,
                Step::Cut => self.cut(host, manifests).await,
                Step::Verify => self.verify(host, manifests).await,
                Step::Recheck => self.recheck(host).await,
                Step::Sweep => self.sweep(host).await,
            };
            self.note(step, result, host.moment());
        }
    }

    /// A load for a reader has failed. A lost object is reported until it can be read again, or is no longer needed.
    pub fn on_damage(&self, error: &TierError) {
        let name = error.lost_object();
        let object = name.and_then(|name| names::parse(self.partition.key(), name));
        self.state.lock().lost.extend(object);
    }

    fn view(&self) -> View {
        // In this order: the local start follows the pointer, so an older pointer would show a gap where there is none.
        View {
            leads_in: self.partition.leads_in(),
            local_start: self.partition.log().log_start(),
            pointer: self.partition.tier().unwrap_or_default(),
        }
    }

    fn is_copy(&self) -> bool {
        self.partition.config().cleanup_policy.compacts()
    }

    /// Whether a restore or a recovery is filling the topic. Nothing may be removed until it is complete.
    fn is_locked(&self) -> bool {
        self.partition.config().restore_id.is_some()
    }

    fn day_ms(&self) -> u64 {
        millis(self.limits.sweep_delay).saturating_mul(24)
    }

    fn is_step_due(&self, step: Step, host: &impl Host, conditions: Conditions) -> bool {
        if !host.is_owner() || self.partition.is_retired() || self.partition.is_offline() {
            // Another owner may write rounds and sweep in the meantime.
            self.state.lock().audited = None;
            return false;
        }
        let (view, now) = (self.view(), host.moment());
        let mut state = self.state.lock();
        let is_audited = state.manifest(&view).is_some();
        let is_wanted = match step {
            Step::Audit => self.may_audit(&view) && (!is_audited || state.audit_at <= Some(now)),
            Step::Round => {
                self.forget_served_flush(&mut state, &view);
                self.wants_round(&mut state, &view, host, conditions)
                    || (state.flush_end.is_some() && is_audited && state.waits_since.is_some())
            }
            Step::Cut => self.wants_cut(&mut state, &view, now),
            Step::Verify => self.wants_verification(&view, host.expiry(), conditions),
            Step::Recheck => is_audited && !state.lost.is_empty() && state.recheck_at <= Some(now),
            Step::Sweep => !self.ripe(&state, &view, now).is_empty(),
        };
        if !is_wanted {
            state.failures.remove(&step);
        }
        is_wanted
            && state
                .failures
                .get(&step)
                .is_none_or(|last| last.retry_at <= now)
    }

    fn note(&self, step: Step, result: Result<(), TierError>, now: Moment) {
        let mut state = self.state.lock();
        let count = state
            .failures
            .remove(&step)
            .map_or(1, |last| last.count + 1);
        let Err(error) = result else { return };
        let longest = millis(self.limits.backoff_max);
        let retry_at = now.plus_millis((longest >> 9_u32.saturating_sub(count)).max(1));
        let failure = Failure {
            error,
            count,
            retry_at,
        };
        if failure.is_notable() && count.is_power_of_two() {
            tracing::warn!(
                topic = %self.partition.topic(), partition = %self.partition.partition(), ?step, count,
                error = %failure.error, "a step of tiered storage has failed, and is tried again"
            );
        }
        state.failures.insert(step, failure);
    }

    async fn commit(
        &self,
        host: &impl Host,
        leader_epoch: LeaderEpoch,
        change: TierChange,
        pointer: TierPointer,
        is_urgent: bool,
    ) -> Result<(), TierError> {
        let (topic_id, partition) = self.partition.key();
        let commit = TierCommit {
            topic_id,
            partition,
            leader_epoch,
            change,
            pointer,
        };
        // Waiting for other commits would take longer than such an interval allows.
        let is_hasty = self.partition.config().tier_upload_interval < Duration::from_secs(60);
        let is_awaited = self.state.lock().flush_end.is_some();
        host.commit(commit, is_urgent || is_hasty || is_awaited)
            .await
            .map_err(TierError::Refused)
    }
}

impl Failure {
    /// A few errors are part of every change of leaders.
    fn is_notable(&self) -> bool {
        self.count >= 8 || !matches!(self.error, TierError::Refused(_))
    }
}
