//! What this broker knows about the owner of the store. It writes, deletes and evicts only while that is its cluster.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_config::{TierConfig, TopicConfig};
use highwater_protocol::ids::{ClusterId, QuorumGeneration, Timestamp, TopicId};
use highwater_protocol::messages::METADATA_IS_OLDER;
use highwater_replica::agreed_settings::{Agreed, AgreedSettings};
use highwater_tier::StoreError;
use highwater_tier::catalog::{Catalog, SuspectMarks};
use highwater_tier::owner::{self, Claim, Standing};
use parking_lot::Mutex;

use super::BrokerHost;
use crate::cluster::identity::Identity;
use crate::cluster::lease::BootTime;
use crate::cluster::metadata::Metadata;

const UNCLAIMED: &str = "the store has no claim of this cluster: make sure that `tier.store` is the same store on all brokers, \
    that it is mounted, and that they may write to it. If it was emptied, put its objects back if you can. Otherwise run \
    `highwater tier recover --take-back`, and then `highwater tier repair TOPIC`, which uploads what the leaders still have";

const INHERITED: &str = "the store belongs to the quorum before `quorum recover`, and is claimed if no catalog appears for 1.5 \
    times `tier.catalog.interval`. If this lasts longer, that quorum has written one: make sure that it is gone, and run \
    `highwater tier recover --take-back`";

const OUTVOTED: &str = "most brokers name another store than this one: make sure that `tier.store` is the same store on all \
    brokers, and is written in the same way";

/// How long the controller may take to claim a store before that is a problem.
const CLAIM_WITHIN: Duration = Duration::from_secs(5);

/// The others are named when these are cured.
const DIFFERENCES_NAMED_MAX: usize = 8;

#[derive(Debug)]
pub(crate) struct Owner {
    cluster: ClusterId,
    generation: QuorumGeneration,
    settings: Arc<AgreedSettings>,
    metadata: Arc<Metadata>,
    /// How long a look counts as recent.
    pub(crate) interval: Duration,
    /// One look at a time, so an older result never replaces a newer one.
    turn: tokio::sync::Mutex<()>,
    state: Mutex<State>,
    /// `None` until this broker has caught up with the metadata.
    pub(crate) suspect_marks: Mutex<Option<SuspectMarks>>,
    /// Deleted topics that only the catalog knows of, and that still have objects.
    pub(crate) inherited_purges: Mutex<BTreeSet<TopicId>>,
}

#[derive(Debug, Default)]
struct State {
    /// The result of the latest look that succeeded, and when it began.
    seen: Option<(Standing, BootTime)>,
    unclaimed_since: Option<BootTime>,
    catalog_time: Option<Timestamp>,
    catalog_error: Option<String>,
    /// Why the schemas in the store cannot be replaced.
    schemas_error: Option<String>,
    /// What the last catalog has and the metadata lacks.
    differences: Vec<String>,
}

impl Owner {
    pub(super) fn new(
        identity: &Identity,
        config: &TierConfig,
        settings: &Arc<AgreedSettings>,
        metadata: &Arc<Metadata>,
    ) -> Self {
        Self {
            cluster: identity.cluster_id,
            generation: identity.quorum,
            settings: Arc::clone(settings),
            metadata: Arc::clone(metadata),
            interval: config.catalog_interval / 5,
            turn: tokio::sync::Mutex::default(),
            state: Mutex::default(),
            suspect_marks: Mutex::default(),
            inherited_purges: Mutex::default(),
        }
    }

    /// The settings in force.
    pub(super) fn agreed(&self) -> Arc<Agreed> {
        self.settings.at(&self.metadata.image())
    }

    /// `None` before the first look. A store that fails changes nothing.
    pub(crate) fn standing(&self) -> Option<Standing> {
        self.state.lock().seen.map(|(standing, _)| standing)
    }

    pub(crate) fn is_owner(&self) -> bool {
        matches!(self.standing(), Some(Standing::Ours(_))) && !self.agreed().is_store_outvoted
    }

    pub(crate) fn is_owned_elsewhere(&self) -> bool {
        matches!(self.standing(), Some(Standing::Foreign(_)))
    }

    /// Why a store that answers, and has no other owner, is not in order.
    pub(crate) fn problem(&self) -> Option<String> {
        if self.agreed().is_store_outvoted {
            return Some(OUTVOTED.to_owned());
        }
        let state = self.state.lock();
        let overdue = state
            .unclaimed_since
            .filter(|since| since.elapsed() > CLAIM_WITHIN.min(5 * self.interval));
        let is_inherited = matches!(state.seen, Some((Standing::Inherited, _)));
        overdue
            .map(|_| if is_inherited { INHERITED } else { UNCLAIMED }.to_owned())
            .or_else(|| state.catalog_error.clone())
            .or_else(|| {
                let all = state.schemas_error.iter().chain(&state.differences);
                let named: Vec<_> = all.take(DIFFERENCES_NAMED_MAX).cloned().collect();
                (!named.is_empty()).then(|| format!("{METADATA_IS_OLDER}: {}", named.join("; ")))
            })
    }

    /// See [`SuspectMarks::compare`]. Returns the suspect marks that are left.
    pub(crate) fn compare(
        &self,
        newest: Option<&Catalog>,
        image: &ClusterImage,
        defaults: &TopicConfig,
    ) -> Option<SuspectMarks> {
        let mut suspect_marks = self.suspect_marks.lock();
        suspect_marks.as_mut()?.compare(newest, image, defaults);
        suspect_marks.clone()
    }

    pub(crate) fn on_differences(&self, differences: Vec<String>) {
        let mut state = self.state.lock();
        if state.differences != differences {
            for difference in &differences {
                tracing::warn!("{METADATA_IS_OLDER}: {difference}");
            }
        }
        state.differences = differences;
    }

    pub(crate) fn on_schemas(&self, error: Option<String>) {
        self.state.lock().schemas_error = error;
    }

    /// When this broker last wrote the catalog.
    pub(crate) fn catalog_time(&self) -> Option<Timestamp> {
        self.state.lock().catalog_time
    }

    /// Notes when the catalog was written, that this broker need not write it, or why it could not.
    pub(crate) fn on_catalog(&self, outcome: Result<Option<Timestamp>, String>) {
        let mut state = self.state.lock();
        if outcome == Ok(None) {
            state.differences.clear();
        }
        state.catalog_error = outcome.clone().err();
        state.catalog_time = outcome.ok().flatten().or(state.catalog_time);
    }

    /// Reads the claims.
    pub(crate) async fn look(&self, host: &BrokerHost) -> Result<Standing, StoreError> {
        self.look_within(host, Duration::ZERO).await
    }

    async fn look_within(
        &self,
        host: &BrokerHost,
        age_max: Duration,
    ) -> Result<Standing, StoreError> {
        // A claim of this cluster proves nothing then: the store may be a copy, or this broker may have claimed it alone.
        if self.agreed().is_store_outvoted {
            return Err(StoreError::Failed(OUTVOTED.to_owned()));
        }
        let _turn = self.turn.lock().await;
        let seen = self.state.lock().seen;
        if let Some((standing, _)) = seen.filter(|(_, at)| at.elapsed() < age_max) {
            return Ok(standing);
        }
        let began = BootTime::now();
        let standing = Standing::of(&owner::newest(host).await?, self.cluster, self.generation);
        let mut state = self.state.lock();
        state.seen = Some((standing, began));
        state.unclaimed_since = matches!(standing, Standing::Unclaimed | Standing::Inherited)
            .then(|| state.unclaimed_since.unwrap_or(began));
        Ok(standing)
    }

    /// The claim of this cluster, if a recent look has shown that it holds.
    pub(crate) async fn confirm(&self, host: &BrokerHost) -> Result<Claim, StoreError> {
        let age_max = if host.store.is_directory() {
            Duration::ZERO
        } else {
            self.interval
        };
        match self.look_within(host, age_max).await? {
            Standing::Ours(claim) => Ok(claim),
            Standing::Foreign(claim) => Err(StoreError::Failed(claim.exclusion())),
            Standing::Inherited => Err(StoreError::Failed(INHERITED.to_owned())),
            Standing::Unclaimed => Err(StoreError::Failed(UNCLAIMED.to_owned())),
        }
    }

    /// Claims the store unless it has an owner.
    pub(crate) async fn claim(&self, host: &BrokerHost) -> Result<Standing, StoreError> {
        let newest = owner::newest(host).await?;
        if let Standing::Unclaimed | Standing::Inherited =
            Standing::of(&newest, self.cluster, self.generation)
        {
            owner::claim_after(host, &newest, self.cluster, self.generation).await?;
        }
        self.look(host).await
    }

    /// Claims the store, regardless of its current owner.
    pub(crate) async fn take_over(&self, host: &BrokerHost) -> Result<Claim, StoreError> {
        owner::take_over(host, self.cluster, self.generation).await?;
        self.look(host).await?;
        self.confirm(host).await
    }
}
