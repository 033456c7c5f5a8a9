//! `highwater node replace`

use clap::Args;
use highwater_client::{
    AdminError, BrokerDescription, PartitionDescription, PartitionName, TopicDescription,
};
use highwater_protocol::ids::NodeId;
use serde_json::json;

use super::remove;
use crate::cluster::settle;
use crate::connect::{self, Session};
use crate::exit::{Exit, Failure, Outcome};
use crate::output;

#[derive(Debug, Args)]
#[command(after_help = "\
For a broker whose disk or machine is lost. Start the new broker with an empty directory and an id that was
never used. The command waits for it, removes the old node, waits until its replicas are rebuilt, and spreads
replicas and leaderships evenly. It changes nothing if the old node is running, or if a partition has no other
replica in sync.

It exits with status 3 if nothing moves for --timeout. That and Ctrl-C end the waiting, not the moves: the
same command continues.

Examples:
  highwater node replace 2 --with 5")]
pub(super) struct ReplaceArgs {
    /// Node id of the lost broker
    #[arg(value_name = "NODE")]
    node: NodeId,
    /// Node id of the new broker
    #[arg(long, value_name = "NODE")]
    with: NodeId,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
}

pub(super) fn confirm(args: &ReplaceArgs) -> Result<(), Failure> {
    let old = args.node;
    if old == args.with {
        let message = format!("node {old} cannot replace itself");
        return Err(Failure::usage(message).hint(
            "a broker with an empty disk at its old address takes its node id again by itself",
        ));
    }
    let question = format!("Remove node {old} and give up its replicas permanently?");
    connect::confirm(&question, args.yes)
}

/// Does it.
pub(super) async fn run(args: &ReplaceArgs, session: &Session) -> Outcome {
    let (admin, old, new) = (session.admin(), args.node, args.with);
    settle::until_online(session, |online| {
        (!online.contains(&new)).then(|| format!("node {new} is not online"))
    })
    .await?;
    if let [first, others @ ..] = &depend_on(&admin.list_all_topics().await?, old)[..] {
        let message = format!(
            "no replica other than node {old} is in sync for {}, such as {first}",
            output::count(others.len() as u64 + 1, "partition"),
        );
        let hint = format!(
            "bring the missing replicas back, or accept the loss of records with `highwater partition elect {first} --unclean \
             --accept-data-loss`; a partition without another replica first needs `highwater partition move {first}={new}`"
        );
        return Err(Failure::new(Exit::Error, "last_replica", message).hint(hint));
    }
    // Brokers that are only down count, because they may come back.
    let brokers = admin.describe_cluster().await?.brokers;
    let stay = brokers
        .iter()
        .filter(|one| one.node_id != old && !one.draining);
    check_enough_brokers(&admin.list_topics().await?, args, stay.count())?;
    let lost = remove::remove(old, true, session).await?;
    settle::spread(session).await?;
    until_replaced(args, session).await?;
    let conclusion = settle::conclusion(session).await;
    let result = json!({ "node_id": old.get(), "new_node_id": new.get(), "replicas_lost": lost });
    let text = format!("node {new} has replaced node {old}; {conclusion}\n");
    session.reply(&result, &text)
}

/// A cluster can also be healthy without the new broker, so this waits until the metadata shows the replacement itself.
async fn until_replaced(args: &ReplaceArgs, session: &Session) -> Result<(), Failure> {
    let mut wait = settle::Wait::new(session, "`highwater doctor` shows what is wrong");
    loop {
        match look(args, session).await {
            Ok(None) => return Ok(()),
            Ok(Some(reason)) => wait.pause(&reason).await?,
            Err(error) if error.is_retriable() => wait.pause(&error.to_string()).await?,
            Err(error) => return Err(error.into()),
        }
    }
}

async fn look(args: &ReplaceArgs, session: &Session) -> Result<Option<String>, AdminError> {
    let topics = session.admin().list_all_topics().await?;
    let cluster = session.admin().describe_cluster().await?;
    if cluster.controller_id.is_none() {
        return Ok(Some("a controller has to be elected".to_owned()));
    }
    Ok(unfinished(args, &cluster.brokers, &topics))
}

/// What the replacement still lacks.
fn unfinished(
    args: &ReplaceArgs,
    brokers: &[BrokerDescription],
    topics: &[TopicDescription],
) -> Option<String> {
    let (old, new) = (args.node, args.with);
    let state = |node: NodeId| {
        brokers
            .iter()
            .find(|one| one.node_id == node)
            .map(super::state)
    };
    if state(old).is_some() {
        return Some(format!("node {old} is still in the cluster"));
    }
    if state(new) != Some("online") {
        return Some(format!(
            "node {old} is removed, but node {new} is not online"
        ));
    }
    topics.iter().find_map(|topic| {
        let mut partitions = topic.partitions.iter();
        let lacking =
            partitions.find(|one| one.replicas.contains(&old) || one.is_under_replicated())?;
        let name = PartitionName::new(&topic.name, lacking.partition);
        Some(format!(
            "node {old} is removed, but {name} lacks a replica in sync"
        ))
    })
}

/// A removal cannot be undone, so it is refused if the brokers that stay are too few to rebuild the replicas of the old node.
fn check_enough_brokers(
    topics: &[TopicDescription],
    args: &ReplaceArgs,
    brokers: usize,
) -> Result<(), Failure> {
    let (old, new) = (args.node, args.with);
    let lacks_brokers = |topic: &&TopicDescription| {
        let mut partitions = topic.partitions.iter();
        usize::from(topic.replication_factor()) > brokers
            && partitions.any(|one| one.replicas.contains(&old))
    };
    let Some(topic) = topics.iter().find(lacks_brokers) else {
        return Ok(());
    };
    let message = format!(
        "node {new} cannot replace node {old}: topic {} has {}, and only {} would be left for them",
        topic.name,
        output::count(topic.replication_factor().into(), "replica"),
        output::count(brokers as u64, "broker"),
    );
    let hint = "start a broker with an empty directory and an id that was never used, and name it with --with";
    Err(Failure::new(Exit::Error, "too_few_brokers", message).hint(hint))
}

/// The partitions whose committed records may exist only on this node.
fn depend_on(topics: &[TopicDescription], node: NodeId) -> Vec<PartitionName> {
    let depends = |one: &&PartitionDescription| {
        one.replicas.contains(&node) && one.isr.iter().all(|member| *member == node)
    };
    let mut names = Vec::new();
    for topic in topics {
        let partitions = topic.partitions.iter().filter(depends);
        names.extend(partitions.map(|one| PartitionName::new(&topic.name, one.partition)));
    }
    names
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::TopicId;

    use super::*;
    use crate::replicas::sample;

    #[test]
    fn node_replace_is_refused_if_too_few_brokers_would_remain_for_the_replicas() {
        let topics = [TopicDescription {
            name: "t".to_owned(),
            topic_id: TopicId::from_bytes([1; 16]),
            partitions: vec![sample(0, &[1, 2, 3], &[1, 3])],
        }];
        let replace = |old| ReplaceArgs {
            node: NodeId::new(old),
            with: NodeId::new(3),
            yes: true,
        };
        assert_eq!(
            check_enough_brokers(&topics, &replace(2), 2)
                .unwrap_err()
                .message,
            "node 3 cannot replace node 2: topic t has 3 replicas, and only 2 brokers would be left for them"
        );
        check_enough_brokers(&topics, &replace(2), 3).unwrap();
        check_enough_brokers(&topics, &replace(4), 2).unwrap();
    }

    #[test]
    fn a_replacement_is_finished_only_with_the_new_node_and_all_replicas() {
        let args = ReplaceArgs {
            node: NodeId::new(2),
            with: NodeId::new(3),
            yes: true,
        };
        let lacks = |nodes: &[u32], replicas: &[u32], isr: &[u32]| {
            let brokers: Vec<_> = nodes.iter().copied().map(crate::node::sample).collect();
            let topic = TopicDescription {
                name: "t".to_owned(),
                topic_id: TopicId::from_bytes([1; 16]),
                partitions: vec![sample(0, replicas, isr)],
            };
            unfinished(&args, &brokers, &[topic]).unwrap_or_default()
        };
        assert_eq!(lacks(&[1, 3], &[1, 3], &[1, 3]), "");
        assert!(lacks(&[1, 2, 3], &[1, 3], &[1, 3]).contains("node 2 is still"));
        assert!(lacks(&[1, 4], &[1, 4], &[1, 4]).contains("node 3 is not online"));
        assert!(lacks(&[1, 3], &[1, 3], &[1]).contains("t/0 lacks"));
        assert!(lacks(&[1, 3], &[1, 2], &[1, 2]).contains("t/0 lacks"));
    }

    #[test]
    fn node_replacement_finds_the_partitions_that_have_no_in_sync_replica_on_another_node() {
        let topic = TopicDescription {
            name: "t".to_owned(),
            topic_id: TopicId::from_bytes([1; 16]),
            partitions: vec![
                sample(0, &[1, 2], &[1, 2]),
                sample(1, &[1, 2], &[1]),
                sample(2, &[1, 2], &[2]),
                sample(3, &[2], &[]),
                sample(4, &[1], &[]),
            ],
        };
        let names = depend_on(&[topic], NodeId::new(2));
        let names: Vec<_> = names.iter().map(ToString::to_string).collect();
        assert_eq!(names, ["t/2", "t/3"]);
    }
}
