//! `highwater partition elect`

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use highwater_client::{Admin, Election, PartitionName, PartitionOutcome, TopicDescription};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::NodeId;

use crate::connect::Session;
use crate::exit::{Exit, Outcome};
use crate::output;

/// How long the command waits for the metadata to show the new leaders.
const VISIBLE_WITHIN: Duration = Duration::from_secs(2);

/// Interval at which the metadata is read meanwhile.
const PERIOD: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
#[command(after_help = "\
Without partitions, --preferred is for all of them. --unclean makes a replica the leader that is not
known to have every committed record: what it lacks is lost, and what consumers have seen may come
again differently. It is the last resort where all in-sync replicas are gone for good.

Examples:
  highwater partition elect
  highwater partition elect orders/0 --to 2
  highwater partition elect --unclean orders/3 --accept-data-loss
  highwater partition elect --unclean --offline --accept-data-loss")]
pub(super) struct ElectArgs {
    /// The partitions
    #[arg(value_name = "TOPIC/PARTITION", group = "which")]
    partitions: Vec<PartitionName>,
    /// Elect the preferred replica, if it is in sync (default)
    #[arg(long, conflicts_with_all = ["to", "unclean"])]
    preferred: bool,
    /// Elect this broker, if it is in sync
    #[arg(
        long,
        value_name = "NODE",
        conflicts_with = "unclean",
        requires = "partitions"
    )]
    to: Option<NodeId>,
    /// Elect the replica with the longest log, in sync or not
    #[arg(long, requires = "accept_data_loss", requires = "which")]
    unclean: bool,
    /// With --unclean: all partitions without a leader
    #[arg(long, requires = "unclean", group = "which")]
    offline: bool,
    /// Confirm that committed records may be lost
    #[arg(long, requires = "unclean")]
    accept_data_loss: bool,
}

impl ElectArgs {
    fn election(&self) -> Election {
        match (self.to, self.unclean) {
            (Some(node), _) => Election::Node(node),
            (None, true) => Election::Unclean,
            (None, false) => Election::Preferred,
        }
    }
}

fn leaderless(topics: &[TopicDescription]) -> Vec<PartitionName> {
    let mut names = Vec::new();
    for topic in topics {
        let offline = topic.partitions.iter().filter(|one| one.leader.is_none());
        names.extend(offline.map(|one| PartitionName::new(&topic.name, one.partition)));
    }
    names
}

/// Does it.
pub(super) async fn run(args: &ElectArgs, session: &Session) -> Outcome {
    let admin = session.admin();
    let mut partitions = args.partitions.clone();
    if args.offline {
        partitions = leaderless(&admin.list_all_topics().await?);
        if partitions.is_empty() {
            output::note("every partition has a leader");
            return Ok(Exit::Ok);
        }
    }
    let partitions = (!partitions.is_empty()).then_some(partitions.as_slice());
    let outcomes = admin.elect_leaders(args.election(), partitions).await?;
    if outcomes.is_empty() && !session.json {
        output::note("every partition whose preferred leader is in sync is led by it");
        return Ok(Exit::Ok);
    }
    let mut leaders = BTreeMap::new();
    if args.to.is_none() && !session.json {
        // The election has happened, so a failure to name its winners must not fail the command.
        let finding = find_leaders(&admin, args, &outcomes, &mut leaders);
        let _ = tokio::time::timeout(VISIBLE_WITHIN, finding).await;
    }
    super::report(outcomes, session, |name| {
        match args.to.or_else(|| leaders.get(name).copied()) {
            Some(node) => format!("has its leader: node {node}"),
            None => "has its leader; `highwater partition list` names it".to_owned(),
        }
    })
}

/// Collects leaders by partition, until every successful election has one. The response to an election does not name them.
async fn find_leaders(
    admin: &Admin,
    args: &ElectArgs,
    outcomes: &[PartitionOutcome],
    leaders: &mut BTreeMap<String, NodeId>,
) {
    while let Ok(topics) = admin.list_all_topics().await {
        for topic in &topics {
            for one in &topic.partitions {
                // A broker that is behind still names the previous leader.
                if let Some(leader) = one.leader
                    && (args.unclean || one.replicas.first() == Some(&leader))
                {
                    leaders.insert(format!("{}/{}", topic.name, one.partition), leader);
                }
            }
        }
        let mut elected = outcomes.iter().filter(|one| one.error == ErrorCode::None);
        if elected.all(|one| leaders.contains_key(&one.name)) {
            return;
        }
        tokio::time::sleep(PERIOD).await;
    }
}
