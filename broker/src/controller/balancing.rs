//! Makes the plans of balancing. Their cost grows with the cluster, so they are made one at a time, on a copy of the policy, and
//! on a thread that may block. No heartbeat, decision or connection waits for them.

use std::sync::Arc;

use highwater_cluster::controller::active::{ActiveController, AddedBrokers, Situation};
use highwater_protocol::messages::BalanceResponse;
use tokio::time::Instant;
use tracing::{debug, info};

use super::periodic_work::log;
use super::{ChangeError, Controller, now_ms, policy_settings, when_free};
use crate::resources::spawn;

/// After a plan that gave an empty broker nothing, the next one waits this many times as long as it took.
const REST_PER_PLAN: u32 = 20;

impl Controller {
    /// Lets a copy of the policy make a plan. Fails only if the broker is stopping.
    pub(super) async fn plan<R, P>(&self, plan: P) -> Result<R, ChangeError>
    where
        R: Send + 'static,
        P: FnOnce(&mut ActiveController, &Situation<'_>) -> R + Send + 'static,
    {
        let alone = Arc::clone(&self.planning).lock_owned().await;
        self.ask_aside(move |policy, now| {
            // The work goes on if its caller is gone, so the guard belongs to it.
            let _alone = alone;
            plan(policy, now)
        })
        .await
    }

    /// The moves under way and those that wait. This takes one pass over the partitions, and does not wait for a plan.
    pub(super) async fn moves_under_way(&self) -> Result<BalanceResponse, ChangeError> {
        self.ask_aside(|policy, now| policy.moves_under_way(now))
            .await
    }

    async fn ask_aside<R, A>(&self, ask: A) -> Result<R, ChangeError>
    where
        R: Send + 'static,
        A: FnOnce(&mut ActiveController, &Situation<'_>) -> R + Send + 'static,
    {
        let mut policy = when_free(&self.policy, |policy| policy.clone()).await;
        // Read the term before the image, so that the image contains everything of earlier terms.
        let term = self.quorum.deciding_term();
        let applied = self.quorum.applied();
        let (image, index) = (Arc::clone(&applied.image), applied.index);
        policy.configure(policy_settings(&self.agreed.at(&image)));
        let planned = spawn::blocking(move || {
            let now = Situation {
                term,
                image: &image,
                index,
                now_ms: now_ms(),
            };
            ask(&mut policy, &now)
        });
        planned.await.map_err(|error| {
            debug!(%error, "a plan was not completed");
            ChangeError::NotController
        })
    }

    /// Begins to balance on request.
    pub(super) async fn run_balancing(&self) -> Result<BalanceResponse, ChangeError> {
        when_free(&self.policy, ActiveController::resume_relief).await;
        let (response, plan) = self.plan(ActiveController::plan_balancing).await?;
        if !plan.moves.is_empty() {
            info!(moves = plan.moves.len(), "balancing on request");
            when_free(&self.policy, |policy| policy.run_balancing(plan)).await;
            self.periodic_work_soon();
        }
        Ok(response)
    }

    /// Begins to balance for new brokers. Ends when the next attempt may follow.
    pub(super) async fn give_shares(self: Arc<Self>, added: AddedBrokers) {
        let planned = self.plan(move |policy, now| {
            let began = Instant::now();
            (added.plan(policy, now), began.elapsed())
        });
        let Ok((shares, took)) = planned.await else {
            return;
        };
        let Some(shares) = shares else {
            drop(self);
            tokio::time::sleep(took * REST_PER_PLAN).await;
            return;
        };
        if let Some(event) = when_free(&self.policy, |policy| shares.begin(policy)).await {
            log(&event);
            self.periodic_work_soon();
        }
    }
}
