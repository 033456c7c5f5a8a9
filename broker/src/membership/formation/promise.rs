//! Keeps two brokers from forming a cluster each while a seed's name gives them different addresses.
//!
//! Before a broker forms a cluster, it *claims* every broker that it has found, itself included. A broker grants the claims of
//! only one founder at a time. So of two founders that have any broker in common, at most one forms a cluster.
//!
//! A claim is a Discover request with a special `incarnation`: its first half is the complement of that of the receiver, and its
//! second half is that of the founder. Discover precedes the choice of a version, so it cannot get a field without shutting out
//! brokers of the previous release.

use std::time::Duration;

use highwater_protocol::ids::IncarnationId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a promise binds. The founder may have died; otherwise this is the time that its address has to reach all resolvers.
const BINDING: Duration = Duration::from_secs(60);

const FIRST_HALF: u128 = u128::MAX << 64;

fn bits(incarnation: IncarnationId) -> u128 {
    u128::from_be_bytes(incarnation.into_bytes())
}

/// The `incarnation` of the request by which `founder` claims `receiver`.
pub(super) fn claim(founder: IncarnationId, receiver: IncarnationId) -> IncarnationId {
    let claim = (!bits(receiver) & FIRST_HALF) | (bits(founder) & !FIRST_HALF);
    IncarnationId::from_bytes(claim.to_be_bytes())
}

/// The promise of one broker.
#[derive(Debug)]
pub(super) struct Promise {
    own: IncarnationId,
    /// The claim that was granted, and when it was last made.
    granted: Mutex<Option<(IncarnationId, Instant)>>,
}

impl Promise {
    pub(super) const fn new(own: IncarnationId) -> Self {
        let granted = Mutex::new(None);
        Self { own, granted }
    }

    /// Whether a request with this `incarnation` is answered: it is no claim, or the claim is hereby granted.
    pub(super) fn admits(&self, requested: IncarnationId) -> bool {
        if requested != claim(requested, self.own) {
            return true;
        }
        let mut granted = self.granted.lock();
        if granted.is_some_and(|(other, at)| other != requested && at.elapsed() < BINDING) {
            return false;
        }
        *granted = Some((requested, Instant::now()));
        true
    }

    /// This broker's attempt to form a cluster has failed, so it is free for another founder.
    pub(super) fn withdraw_own(&self) {
        let own = claim(self.own, self.own);
        self.granted.lock().take_if(|(granted, _)| *granted == own);
    }

    /// Whether a claim was granted, and still binds.
    pub(super) fn is_given(&self) -> bool {
        let granted = *self.granted.lock();
        granted.is_some_and(|(_, at)| at.elapsed() < BINDING)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_broker_supports_only_one_attempt_to_bootstrap_the_cluster_at_a_time() {
        let [own, first, second] = [(); 3].map(|()| IncarnationId::random());
        let promise = Promise::new(own);
        assert!(promise.admits(second) && promise.admits(own) && !promise.is_given());
        assert!(promise.admits(claim(own, own)) && !promise.admits(claim(first, own)));
        for _ in 0..2 {
            promise.withdraw_own();
            assert!(promise.admits(claim(first, own)) && promise.is_given());
            promise.withdraw_own();
            assert!(!promise.admits(claim(second, own)));
            assert!(!promise.admits(claim(own, own)));
        }
        assert!(promise.admits(second), "other requests are still answered");
        tokio::time::advance(BINDING).await;
        assert!(!promise.is_given() && promise.admits(claim(second, own)));
    }
}
