//! Detects that this node's quorum was replaced, so that the node can join the new one.
//!
//! When a quorum is lost permanently, an operator starts a new one on one node
//! (`recovery.rs`). The other nodes learn of it from their seeds, which they ask at every
//! start and periodically. Only the seeds from the configuration are trusted, because a broker that
//! learns of a newer quorum stops serving.
//!
//! - A starting node joins the new quorum under its old id, with an empty Raft log, because it has no vote there to remember.
//! - A running broker ends its part in the old quorum, so that the others cannot go on there with its vote. It stores the new
//!   generation in `identity`, so that its next start waits for a node of the new quorum.
//! - If two nodes were recovered, their generations have the same counter. They refuse each other, and stop serving when they meet.
//!
//! A majority of the old voters that is cut off, or that starts while the recovered node is down, cannot know of the recovery. It
//! continues as the old cluster until one of its seeds belongs to the new quorum. What it acknowledges meanwhile is lost where the
//! logs differ.
//!
//! In a recovered quorum, a replica may be newer than the metadata. So a starting broker sets aside, instead of removing, a replica
//! that the metadata assigns to other brokers or calls deleted.

use std::time::Duration;

use highwater_protocol::ids::{IncarnationId, QuorumGeneration};
use highwater_protocol::messages::DiscoverRequest;
use tracing::warn;

use crate::cluster::identity::Identity;
use crate::cluster::peers::Dialing;
use crate::membership::formation::FormationError;
use crate::membership::seeds::addresses;

/// Longest time for which an unresponsive seed delays the start of a broker that already belongs to
/// a cluster.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);

/// The time limit of a running broker, which nothing waits for: up to three round trips of a slow link.
const LONG_ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// Interval at which a running broker asks its seeds.
const ASK_INTERVAL: Duration = Duration::from_secs(5);

/// A newer quorum of the same cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Successor {
    pub(crate) quorum: QuorumGeneration,
    /// A seed that belongs to the newer quorum.
    pub(crate) through: String,
}

/// The reason why a broker must not continue in its quorum.
#[derive(Debug)]
pub(crate) enum GivenUp {
    /// There is a newer one.
    For(Successor),
    /// The quorum was recovered on two nodes. An operator must choose one of them.
    Contested(FormationError),
}

/// Returns the newest quorum of the seeds if it is newer than this node's. Conflicts between older quorums are
/// ignored.
///
/// # Errors
/// [`FormationError::TwoQuorums`]
pub(crate) fn newest<'a>(
    own: Option<QuorumGeneration>,
    seeds: impl Iterator<Item = (&'a String, QuorumGeneration)> + Clone,
) -> Result<Option<Successor>, FormationError> {
    let all = seeds.clone().map(|(_, quorum)| quorum).chain(own);
    let highest = all.map(QuorumGeneration::number).max();
    let mut known = own.filter(|own| Some(own.number()) == highest);
    let mut newest = None;
    for (seed, quorum) in seeds.filter(|(_, quorum)| Some(quorum.number()) == highest) {
        match known {
            Some(first) if first != quorum => {
                return Err(FormationError::TwoQuorums {
                    first,
                    second: quorum,
                    seed: seed.clone(),
                });
            }
            Some(_) => {}
            None => {
                known = Some(quorum);
                newest = Some(Successor {
                    quorum,
                    through: seed.clone(),
                });
            }
        }
    }
    Ok(newest)
}

/// Asks the seeds for their cluster and quorum. Returns the newest quorum if it is newer than this
/// node's. Seeds that do not respond are ignored.
///
/// # Errors
/// [`FormationError::OtherCluster`], [`FormationError::TwoQuorums`].
pub(crate) async fn look_for_successor(
    dialing: &Dialing,
    seeds: &[String],
    own: &Identity,
    incarnation: IncarnationId,
) -> Result<Option<Successor>, FormationError> {
    ask_seeds(dialing, seeds, own, incarnation, ASK_TIMEOUT).await
}

async fn ask_seeds(
    dialing: &Dialing,
    seeds: &[String],
    own: &Identity,
    incarnation: IncarnationId,
    timeout: Duration,
) -> Result<Option<Successor>, FormationError> {
    let request = DiscoverRequest { incarnation };
    let seeds = addresses(seeds, timeout).await;
    let requested = seeds.iter();
    let requested = requested.map(|seed| dialing.call_at(seed, &request, timeout));
    let responses = futures_util::future::join_all(requested).await;
    let mut found = Vec::with_capacity(seeds.len());
    for (seed, response) in seeds.iter().zip(responses) {
        let Ok(response) = response else { continue };
        match response.cluster_id {
            Some(cluster) if cluster == own.cluster_id => found.push((seed, response.quorum)),
            Some(other) => {
                return Err(FormationError::OtherCluster {
                    own: own.cluster_id,
                    seed: seed.clone(),
                    other,
                });
            }
            None => {}
        }
    }
    newest(Some(own.quorum), found.into_iter())
}

/// Waits until the seeds show that this broker's quorum was replaced. Without seeds it never returns.
pub(crate) async fn until_given_up(
    dialing: &Dialing,
    seeds: &[String],
    own: &Identity,
    incarnation: IncarnationId,
) -> GivenUp {
    let mut was_logged = false;
    loop {
        tokio::time::sleep(ASK_INTERVAL).await;
        let timeout = dialing.stretch.of(LONG_ASK_TIMEOUT);
        match ask_seeds(dialing, seeds, own, incarnation, timeout).await {
            Ok(Some(successor)) => return GivenUp::For(successor),
            Ok(None) => {}
            Err(error @ FormationError::TwoQuorums { .. }) => return GivenUp::Contested(error),
            Err(error) if !was_logged => {
                was_logged = true;
                warn!(%error, "a seed belongs to another cluster");
            }
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_brokers_in_conflicting_quorums_cause_an_error_unless_a_newer_quorum_replaces_both() {
        let first = QuorumGeneration::ZERO.next(1);
        let (rival, second) = (QuorumGeneration::ZERO.next(2), first.next(3));
        let seeds = ["a:1", "b:1", "c:1"].map(str::to_owned);
        let look = |own, quorums: &[QuorumGeneration]| {
            let seeds = seeds.iter().zip(quorums.iter().copied());
            newest(own, seeds).map(|found| found.map(|found| (found.quorum, found.through)))
        };
        let joins = |quorum, seed: usize| Ok(Some((quorum, seeds[seed].clone())));
        let older = QuorumGeneration::ZERO;
        assert_eq!(look(Some(first), &[first, older]), Ok(None));
        assert_eq!(look(Some(first), &[first, second]), joins(second, 1));
        assert_eq!(look(Some(first), &[rival, first, second]), joins(second, 2));
        assert_eq!(look(None, &[rival, second, first]), joins(second, 1));
        for (own, found) in [(Some(first), [first, rival]), (None, [first, rival])] {
            let error = look(own, &found).unwrap_err();
            let is_conflict = matches!(error, FormationError::TwoQuorums { .. });
            assert!(is_conflict, "{error}");
        }
        let both_newer = look(Some(QuorumGeneration::ZERO), &[first, rival]);
        assert!(both_newer.is_err());
    }
}
