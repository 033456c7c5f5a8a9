//! Whose store it is. A claim is an empty object `owners/<number>.<cluster id>.<quorum generation>`, and is never deleted.
//!
//! The highest number owns the store, and only the owner uploads, evicts and deletes. Writes are not conditional, so two clusters
//! can have claims with the same number: then neither owns it.
//!
//! If the store is a directory, its mount can vanish at any time, so a broker reads the claims before and after it writes an object
//! of a partition there. A broker that starts before the cluster's first upload has no claim to look for, and cannot tell that its
//! mount is missing.
//!
//! # Copied clusters
//!
//! A clone has a cluster id of its own, so the original's claim excludes it. An unprepared copy that reaches none of the original's
//! brokers has the same claim as the original, and only their catalogs give them away. If a controller finds new catalogs of
//! another writer three times during its term, it writes the next claim for the nil cluster id. That stops both clusters from
//! changing the store.
//!
//! With default settings this takes up to 25 minutes, which is soon enough because deletions wait for an hour. It gives no
//! protection while the original is stopped or cannot reach the store, or if `tier.sweep.delay` is shorter than five catalog
//! intervals.
//!
//! `quorum recover` may have run on a copy too. So the new quorum claims a shared store only if no new catalog appears there for
//! 1.5 catalog intervals. Meanwhile it reads from the store, but uploads and evicts nothing. `--take-back` ends that wait.

use highwater_protocol::ids::{ClusterId, QuorumGeneration};

use crate::host::{Host, StoreError};

/// The cluster of a claim that only ends the one before it.
const NOBODY: ClusterId = ClusterId::from_bytes([0; 16]);

/// A cluster's claim to the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claim {
    /// Counts the changes of the owner, from 1.
    pub number: u64,
    /// The cluster.
    pub cluster: ClusterId,
    /// Its metadata quorum.
    pub generation: QuorumGeneration,
}

/// What the claims mean for one cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// There are none.
    Unclaimed,
    /// It owns the store.
    Ours(Claim),
    /// It owned the store before `quorum recover`, and may claim it again.
    Inherited,
    /// This claim excludes it.
    Foreign(Claim),
}

impl Claim {
    /// Whether it only stops a cluster and its copy.
    #[must_use]
    pub fn is_suspension(self) -> bool {
        self.cluster == NOBODY
    }

    /// What it means for the other clusters, and the remedy.
    #[must_use]
    pub fn exclusion(self) -> String {
        if self.is_suspension() {
            return "this cluster and a copy of its data directories have used the store at the same time: stop the copy, and run \
                    `highwater tier recover --take-back` in the original".to_owned();
        }
        format!(
            "the store is owned by another cluster ({}): set another `tier.store`, or undo its recovery with `highwater tier recover --take-back`. \
             If that cluster is lost, `highwater tier recover` brings its topics back",
            self.cluster
        )
    }

    fn name(self) -> String {
        format!(
            "owners/{:06}.{}.{}",
            self.number, self.cluster, self.generation
        )
    }

    fn parse(name: &str) -> Option<Self> {
        let mut parts = name.strip_prefix("owners/")?.split('.');
        let claim = Self {
            number: parts.next()?.parse().ok()?,
            cluster: parts.next()?.parse().ok()?,
            generation: parts.next()?.parse().ok()?,
        };
        (claim.number < 1 << 62 && claim.name() == name).then_some(claim)
    }
}

impl Standing {
    /// Evaluates the result of [`newest`].
    #[must_use]
    pub fn of(newest: &[Claim], cluster: ClusterId, generation: QuorumGeneration) -> Self {
        let is_ours = |claim: &&Claim| (claim.cluster, claim.generation) == (cluster, generation);
        let is_earlier = |claim: &&Claim| {
            claim.cluster == cluster && claim.generation.number() < generation.number()
        };
        let foreign = newest
            .iter()
            .find(|claim| !is_ours(claim) && !is_earlier(claim));
        let own = newest.iter().find(is_ours);
        match (own, foreign) {
            (_, Some(other)) => Self::Foreign(*other),
            (Some(own), None) => Self::Ours(*own),
            (None, None) if newest.is_empty() => Self::Unclaimed,
            (None, None) => Self::Inherited,
        }
    }
}

/// All claims, by number.
///
/// # Errors
/// The store fails.
pub async fn claims(host: &impl Host) -> Result<Vec<Claim>, StoreError> {
    let listed = host.list("owners/").await?;
    let mut claims: Vec<_> = listed
        .iter()
        .filter_map(|(name, _)| Claim::parse(name))
        .collect();
    claims.sort_unstable();
    Ok(claims)
}

/// The claims with the highest number.
///
/// # Errors
/// The store fails.
pub async fn newest(host: &impl Host) -> Result<Vec<Claim>, StoreError> {
    let mut claims = claims(host).await?;
    let highest = claims.last().map(|claim| claim.number);
    claims.retain(|claim| Some(claim.number) == highest);
    Ok(claims)
}

/// Writes the claim after those in `newest`. One that was written since then is not overruled, but tied.
///
/// # Errors
/// The store fails.
pub async fn claim_after(
    host: &impl Host,
    newest: &[Claim],
    cluster: ClusterId,
    generation: QuorumGeneration,
) -> Result<Claim, StoreError> {
    let number = newest.last().map_or(1, |claim| claim.number + 1);
    let claim = Claim {
        number,
        cluster,
        generation,
    };
    host.put(&claim.name(), Vec::new()).await?;
    Ok(claim)
}

/// Ends a claim that two clusters share. Neither can tell which is the original, so the operator decides.
pub(crate) async fn suspend(host: &impl Host, shared: Claim) -> Result<Claim, StoreError> {
    claim_after(host, &[shared], NOBODY, QuorumGeneration::ZERO).await
}

/// Makes the cluster the owner, unless it is already.
///
/// # Errors
/// The store fails.
pub async fn take_over(
    host: &impl Host,
    cluster: ClusterId,
    generation: QuorumGeneration,
) -> Result<Claim, StoreError> {
    let newest = newest(host).await?;
    match Standing::of(&newest, cluster, generation) {
        Standing::Ours(claim) => Ok(claim),
        _ => claim_after(host, &newest, cluster, generation).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Memory, run};

    #[test]
    fn a_remote_store_belongs_to_the_cluster_that_took_it_over_last() {
        let (host, first) = (Memory::default(), QuorumGeneration::ZERO);
        let [a, b] = [1, 2].map(|byte| ClusterId::from_bytes([byte; 16]));
        let standing =
            |cluster, generation| Standing::of(&run(newest(&host)).unwrap(), cluster, generation);
        run(host.put("owners/notes.txt", Vec::new())).unwrap();
        assert_eq!(standing(a, first), Standing::Unclaimed);

        let [of_a, of_b] =
            [a, b].map(|cluster| run(claim_after(&host, &[], cluster, first)).unwrap());
        assert_eq!(
            [standing(a, first), standing(b, first)],
            [of_b, of_a].map(Standing::Foreign)
        );
        let claim = run(take_over(&host, a, first)).unwrap();
        assert_eq!(run(take_over(&host, a, first)), Ok(claim));
        assert_eq!(standing(a, first), Standing::Ours(claim));

        assert_eq!(standing(a, first.next(7)), Standing::Inherited);
        let recovered = run(take_over(&host, a, first.next(7))).unwrap();
        for other in [first, first.next(8)] {
            assert_eq!(standing(a, other), Standing::Foreign(recovered));
        }
    }
}
