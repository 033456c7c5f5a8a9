//! Fences silent brokers before their sessions end: asks their grantors, and lets
//! `broker/cluster/src/controller/active/silence.rs` decide. A task of its own, because the periodic work may wait long for a
//! change of the voters.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use highwater_cluster::controller::active::{Inquired, Suspicion};
use highwater_cluster::liveness::lease::lease_ms;
use highwater_cluster::liveness::peer_lease::{Incarnation, LOOKS_PER_TIMEOUT, is_objection};
use highwater_protocol::codec::Reserved;
use highwater_protocol::ids::{BrokerEpoch, NodeId};
use highwater_protocol::messages::WitnessRequest;
use tracing::{debug, warn};

use super::{Controller, millis};
use crate::cluster::peer_lease::OwnPeerLeases;

/// Runs until the quorum ends, and works while this broker is the active controller. `own` has the peer leases of this
/// process, and `epoch` its broker epoch.
pub(crate) async fn fence_silent(
    controller: Arc<Controller>,
    own: Arc<OwnPeerLeases>,
    epoch: BrokerEpoch,
) {
    let Some(timeout_ms) = controller.settings.cluster.failover().map(millis) else {
        return;
    };
    let mut leadership = controller.quorum.watch_leadership();
    loop {
        // If this broker is not watched, none is: a small cluster need not wake up.
        own.watched().await;
        if leadership.wait_for(Option::is_some).await.is_err() {
            return;
        }
        let mut questions = Vec::new();
        for suspicion in suspects(&controller, timeout_ms) {
            questions.push(ask_grantors(&controller, suspicion, &own, epoch));
        }
        let responses: Vec<_> = join_all(questions).await.into_iter().flatten().collect();
        if !responses.is_empty() {
            fence_given_up(&controller, responses).await;
        }
        tokio::time::sleep(Duration::from_millis(timeout_ms / LOOKS_PER_TIMEOUT)).await;
    }
}

/// None while the policy is locked. A long plan blocks one of the runtime's two threads; to wait for it would block the
/// other, and with it Raft and the pings.
fn suspects(controller: &Controller, timeout_ms: u64) -> Vec<Suspicion> {
    let Some(mut policy) = controller.policy.try_lock() else {
        return Vec::new();
    };
    controller.ask(&mut policy, |policy, now| policy.suspects(now, timeout_ms))
}

async fn fence_given_up(controller: &Arc<Controller>, responses: Vec<Inquired>) {
    let change = controller.change_by_policy("silence", move |policy, now| {
        policy.decide_silence(now, &responses)
    });
    match change.await {
        Ok((fenced, _)) => {
            for node in fenced {
                warn!(%node, "broker fenced: no broker has heard from it");
            }
        }
        Err(error) => debug!(%error, "a silent broker is not fenced yet"),
    }
}

/// The processes that have given the suspect up; `None` at the first one that says no. One that does not answer is only
/// missing. This process is asked first, so that no other stops granting a peer lease to a broker whose pings still arrive here.
async fn ask_grantors(
    controller: &Controller,
    suspicion: Suspicion,
    own: &OwnPeerLeases,
    epoch: BrokerEpoch,
) -> Option<Inquired> {
    let (mut agreed, mut others) = (Vec::new(), Vec::new());
    for (node, _) in &suspicion.grantors {
        if *node != controller.me {
            // Not sent before it is awaited.
            others.push(ask_grantor(controller, *node, &suspicion, own));
            continue;
        }
        let requested = own.give_up(suspicion.subject, suspicion.timeout_ms, suspicion.index);
        agreed.push(requested.await.then_some((controller.me, epoch))?);
    }
    agreed.extend(try_join_all(others).await.ok()?.into_iter().flatten());
    Some((suspicion, agreed))
}

/// `None` if the grantor does not answer or has fallen silent, and an error if it says no.
async fn ask_grantor(
    controller: &Controller,
    node: NodeId,
    suspicion: &Suspicion,
    own: &OwnPeerLeases,
) -> Result<Option<Incarnation>, ()> {
    let introduction = own.introduction(suspicion.subject, node, suspicion.timeout_ms);
    let (subject, subject_epoch) = suspicion.subject;
    let question = WitnessRequest {
        from: controller.me,
        subject,
        subject_epoch,
        timeout_ms: u32::try_from(suspicion.timeout_ms).map_err(drop)?,
        session_ms: u32::try_from(introduction.unwrap_or(0)).map_err(drop)?,
        metadata_index: suspicion.index,
        reserved: Reserved,
    };
    let within = Duration::from_millis(lease_ms(suspicion.timeout_ms));
    match controller.peers.call(node, &question, within).await {
        Ok(response) if is_objection(response.agrees, response.broker_epoch) => Err(()),
        Ok(response) => Ok(response.agrees.then_some((node, response.broker_epoch))),
        Err(_) => Ok(None),
    }
}
