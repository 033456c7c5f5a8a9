//! What the brokers report about tiered storage.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_client::{
    Admin, DescribeTierResponse, NodeId, PartitionId, TierProblem, TierReplica, TopicId,
};
use highwater_protocol::messages::METADATA_IS_OLDER;

use super::{Gap, Part, brokers_gap, of_each, responses};

/// The tiered storage of a cluster.
#[derive(Debug, Clone, Default)]
pub struct Tiers {
    /// The responses. A broker whose build has no tiered storage is neither here nor missing.
    pub brokers: Vec<(NodeId, DescribeTierResponse)>,
    /// Brokers that have not responded.
    pub missing: Vec<(NodeId, Gap)>,
}

/// The replicas of one partition that have been reported.
#[derive(Debug, Clone, Default)]
pub struct TierPartition<'a> {
    /// Each with its broker, the leader first.
    pub replicas: Vec<(NodeId, &'a TierReplica)>,
}

impl Tiers {
    /// Asks these brokers at the same time, about one topic or all.
    ///
    /// # Errors
    /// None of them responds.
    pub async fn ask(
        admin: &Admin,
        nodes: &[NodeId],
        topic: Option<TopicId>,
        deadline: Duration,
    ) -> Part<Self> {
        let asking = of_each(nodes, deadline, |node| admin.describe_tier(node, topic));
        let (found, missing) = responses(asking.await)?;
        let brokers = found.into_iter().collect();
        Ok(Self { brokers, missing })
    }

    /// Why some replicas are missing.
    #[must_use]
    pub fn gap(&self) -> Option<Gap> {
        brokers_gap(&self.missing)
    }

    /// The replicas by partition.
    #[must_use]
    pub fn partitions(&self) -> BTreeMap<(TopicId, PartitionId), TierPartition<'_>> {
        let mut all = BTreeMap::<_, TierPartition<'_>>::new();
        for (node, broker) in &self.brokers {
            for one in &broker.replicas {
                let known = &mut all
                    .entry((one.topic_id, one.partition))
                    .or_default()
                    .replicas;
                known.insert(if one.is_leader { 0 } else { known.len() }, (*node, one));
            }
        }
        all
    }

    /// Each broker that cannot use the store or finds it newer than the metadata, in a sentence without its end.
    pub fn store_problems(&self) -> impl Iterator<Item = String> {
        self.brokers.iter().filter_map(|(node, broker)| {
            if let Some(differences) = older_metadata(broker) {
                return Some(differences.to_owned());
            }
            let taken = is_owned_elsewhere(broker).then_some("another cluster owns it");
            let why = taken.or(broker.store_problem.as_deref())?;
            Some(format!("broker {node} cannot use the store: {why}"))
        })
    }
}

/// What the store has and the metadata lacks, with the remedies.
pub(crate) fn older_metadata(broker: &DescribeTierResponse) -> Option<&str> {
    let problem = broker.store_problem.as_deref();
    problem.filter(|text| text.starts_with(METADATA_IS_OLDER))
}

pub(crate) fn is_owned_elsewhere(broker: &DescribeTierResponse) -> bool {
    broker.store.is_some() && !broker.is_owner
}

impl<'a> TierPartition<'a> {
    /// The leader's replica, if it has been reported.
    #[must_use]
    pub fn leader(&self) -> Option<&'a TierReplica> {
        let (_, first) = *self.replicas.first()?;
        first.is_leader.then_some(first)
    }

    /// The first replica that needs attention. A gap needs none: its records are gone.
    #[must_use]
    pub fn troubled(&self) -> Option<(NodeId, &'a TierReplica)> {
        let mut all = self.replicas.iter().copied();
        all.find(|(_, one)| !matches!(one.problem, TierProblem::None | TierProblem::Gap))
    }

    /// The state in a word.
    #[must_use]
    pub fn state(&self) -> &'static str {
        let Some(one) = self.troubled().map(|(_, one)| one).or(self.leader()) else {
            return "unknown";
        };
        match one.problem {
            TierProblem::Conflict => "conflict",
            TierProblem::Damaged => "damaged",
            TierProblem::OpenTransaction => "open-transaction",
            TierProblem::None | TierProblem::Gap if one.is_paused => "paused",
            TierProblem::Gap => "gap",
            TierProblem::None => "ok",
            _ => "failing",
        }
    }
}
