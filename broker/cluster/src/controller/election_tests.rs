use std::collections::BTreeMap;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{BrokerEpoch, LeaderEpoch, Offset, PartitionId, TopicId};
use highwater_protocol::messages::{ReplicaLog, ReplicaLogsResponse, TopicResult};

use super::super::test_cluster::{TestCluster, named, node, nodes};
use super::super::*;

fn errors(results: &[TopicResult]) -> Vec<(&str, ErrorCode)> {
    results
        .iter()
        .map(|result| (result.name.as_str(), result.error))
        .collect()
}

#[test]
fn preferred_leader_election_succeeds_only_if_the_preferred_replica_is_in_the_isr() {
    let mut cluster = TestCluster::of(2);
    cluster.topic("a", &[1, 2], 1);
    cluster.topic("b", &[1, 2], 1);
    cluster.topic("c", &[2, 1], 1);
    cluster.fence(1);
    cluster.unfence(1);
    cluster.alter("a", &[1, 2]);

    let requested = [named("b"), named("c"), named("x"), named("a"), named("a")];
    let decision = elect_leaders(&cluster.image, Elect::Preferred, Some(&requested));
    let results = cluster.apply(decision);
    assert_eq!(
        errors(&results),
        [
            ("b/0", ErrorCode::PreconditionFailed),
            ("c/0", ErrorCode::None),
            ("x/0", ErrorCode::UnknownTopicOrPartition),
            ("a/0", ErrorCode::None),
            ("a/0", ErrorCode::None),
        ]
    );
    assert_eq!(cluster.partition("a").leader, Some(node(1)));
    assert_eq!(cluster.partition("b").leader, Some(node(2)));

    cluster.alter("b", &[1, 2]);
    let results = cluster.apply(elect_leaders(&cluster.image, Elect::Preferred, None));
    assert_eq!(errors(&results), [("b/0", ErrorCode::None)]);
}

#[test]
fn elect_leaders_elects_the_requested_node_only_if_it_is_in_the_isr() {
    let mut cluster = TestCluster::of(3);
    let id = cluster.topic("a", &[1, 2, 3], 1);
    cluster.alter("a", &[1, 2]);
    let elect = Elect::Node(node(3));
    let refused = elect_leaders(&cluster.image, elect, Some(&[named("a")])).unwrap();
    assert!(refused.records.is_empty());
    assert_eq!(refused.reply[0].error, ErrorCode::PreconditionFailed);
    let elect = Elect::Node(node(2));
    cluster.apply(elect_leaders(&cluster.image, elect, Some(&[named("a")])));
    assert_eq!(cluster.partition("a").leader, Some(node(2)));

    let chosen = BTreeMap::from([
        ((id, PartitionId::ZERO), node(1)),
        ((id, PartitionId::new(5)), node(1)),
        ((TopicId::from_bytes([9; 16]), PartitionId::ZERO), node(1)),
    ]);
    assert_eq!(cluster.apply(Ok(elect_nodes(&cluster.image, &chosen))), 1);
    assert_eq!(cluster.partition("a").leader, Some(node(1)));
}

#[test]
fn an_unclean_election_is_refused_unless_the_partition_is_leaderless_and_has_a_live_replica() {
    let mut cluster = TestCluster::of(3);
    let id = cluster.topic("a", &[1, 2, 3], 1);
    let key = (id, PartitionId::ZERO);
    let winners = BTreeMap::from([(key, LongestLog::Of(node(3)))]);
    let nobody = BTreeMap::new();
    let elect = |cluster: &TestCluster, winners| {
        let requested = [named("a")];
        elect_leaders(&cluster.image, Elect::Unclean(winners), Some(&requested))
    };
    let all = elect_leaders(&cluster.image, Elect::Unclean(&winners), None).unwrap_err();
    assert_eq!(all.code(), ErrorCode::InvalidRequest);
    let led = elect(&cluster, &winners).unwrap();
    assert_eq!(led.reply[0].error, ErrorCode::PreconditionFailed);

    cluster.alter("a", &[1]);
    cluster.fence(1);
    assert_eq!(cluster.partition("a").elr, nodes(&[1]));
    let none = elect(&cluster, &nobody).unwrap();
    assert_eq!(none.reply[0].error, ErrorCode::PreconditionFailed);
    let away = BTreeMap::from([(key, LongestLog::Of(node(1)))]);
    let away = elect(&cluster, &away).unwrap();
    assert_eq!(away.reply[0].error, ErrorCode::PreconditionFailed);

    let unknown = BTreeMap::from([(key, LongestLog::Unknown(node(2)))]);
    let unknown = elect(&cluster, &unknown).unwrap();
    assert!(unknown.records.is_empty());
    assert!(unknown.reply[0].error.is_retriable());
    let message = unknown.reply[0].message.as_deref().unwrap_or_default();
    assert!(message.contains("node 2"), "{message}");

    let results = cluster.apply(elect(&cluster, &winners));
    assert_eq!(results[0].error, ErrorCode::None);
    let partition = cluster.partition("a").clone();
    assert_eq!(partition.leader, Some(node(3)));
    assert!(partition.recovering && partition.elr.is_empty());
    // The old leader comes back as a follower.
    cluster.unfence(1);
    assert_eq!(cluster.partition("a"), &partition);
}

fn logs_of(
    cluster: &TestCluster,
    id: u32,
    topic: TopicId,
    last_epoch: Option<u32>,
    end: u64,
) -> ReplicaLogsResponse {
    ReplicaLogsResponse {
        broker_epoch: cluster.epoch(id),
        logs: vec![ReplicaLog {
            topic_id: topic,
            partition: PartitionId::ZERO,
            error: ErrorCode::None,
            last_epoch: last_epoch.map(LeaderEpoch::new),
            end: Offset::new(end),
            high_watermark: Offset::ZERO,
        }],
        histories: Vec::new(),
    }
}

#[test]
fn an_unclean_election_picks_the_highest_leader_epoch_and_then_the_longest_log() {
    let mut cluster = TestCluster::of(4);
    let id = cluster.topic("a", &[3, 1, 2], 1);
    let winner = |responses: &[(u32, ReplicaLogsResponse)]| {
        let responses = responses
            .iter()
            .map(|(id, response)| (node(*id), response.clone()))
            .collect();
        choose_winners(&cluster.image, &[named("a")], &responses)
            .get(&(id, PartitionId::ZERO))
            .copied()
    };
    let of = |id| Some(LongestLog::Of(node(id)));
    let log = |node, epoch, end| (node, logs_of(&cluster, node, id, Some(epoch), end));
    let empty = (3, logs_of(&cluster, 3, id, None, 0));
    let by_epoch = [log(1, 2, 10), log(2, 1, 99), empty];
    assert_eq!(winner(&by_epoch), of(1));
    let by_end = [log(1, 2, 10), log(2, 2, 11), log(3, 1, 99)];
    assert_eq!(winner(&by_end), of(2));
    let equal = [log(1, 2, 10), log(2, 2, 10), log(3, 2, 10)];
    assert_eq!(winner(&equal), of(3), "the first in replica order");

    // Without the report of an active replica nobody knows which log is the longest.
    let unknown = |id| Some(LongestLog::Unknown(node(id)));
    assert_eq!(winner(&[]), unknown(3));
    assert_eq!(winner(&equal[1..]), unknown(1));
    let mut earlier_life = by_end.clone();
    earlier_life[1].1.broker_epoch = BrokerEpoch::new(1);
    assert_eq!(winner(&earlier_life), unknown(2));
    let mut damaged = by_end.clone();
    damaged[1].1.logs[0].error = ErrorCode::PartitionOffline;
    assert_eq!(winner(&damaged), of(1), "it has reported, and has none");
    let no_replica = [&by_end[..], &[log(4, 9, 99)]].concat();
    assert_eq!(winner(&no_replica), of(2));

    let requested = [named("a"), named("a"), named("x")];
    assert!(
        replicas_to_ask(&cluster.image, &requested).is_empty(),
        "it is led"
    );
    cluster.alter("a", &[3]);
    cluster.fence(3);
    let whom = replicas_to_ask(&cluster.image, &requested);
    assert_eq!(whom.keys().copied().collect::<Vec<_>>(), nodes(&[1, 2]));
    assert_eq!(whom[&node(1)], cluster.partitions(&[("a", 0)]));
}

#[test]
fn an_unclean_election_picks_a_suspect_log_only_if_it_is_longer_than_the_intact_ones() {
    let mut cluster = TestCluster::of(2);
    let id = cluster.topic("a", &[1, 2], 1);
    let mut intact = logs_of(&cluster, 2, id, Some(2), 10);
    intact.logs[0].high_watermark = Offset::new(7);
    for (end, winner) in [(10, 2), (11, 1)] {
        let suspect = logs_of(&cluster, 1, id, Some(2), end);
        let responses = BTreeMap::from([(node(1), suspect), (node(2), intact.clone())]);
        let winners = choose_winners(&cluster.image, &[named("a")], &responses);
        let expected = LongestLog::Of(node(winner));
        assert_eq!(winners[&(id, PartitionId::ZERO)], expected, "{end}");
    }
}

#[test]
fn electing_the_replica_with_the_longest_log_does_not_wait_for_fenced_brokers() {
    let mut cluster = TestCluster::of(2);
    let id = cluster.topic("a", &[1, 2], 1);
    cluster.fence(2);
    let winner = |cluster: &TestCluster, responses| {
        let winners = choose_winners(&cluster.image, &[named("a")], responses);
        winners.get(&(id, PartitionId::ZERO)).copied()
    };
    let empty = BTreeMap::from([(node(1), logs_of(&cluster, 1, id, None, 0))]);
    let found = winner(&cluster, &empty);
    assert_eq!(found, Some(LongestLog::Of(node(1))), "an empty log is one");
    cluster.fence(1);
    assert_eq!(winner(&cluster, &BTreeMap::new()), None);
}
