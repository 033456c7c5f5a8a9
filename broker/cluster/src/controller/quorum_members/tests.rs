use highwater_protocol::metadata_record::MetadataRecord;

use super::*;
use crate::controller::test_cluster::{node, registered, set_fenced};

fn image(active: &[u32], fenced: &[u32], removed: &[u32]) -> ClusterImage {
    let mut image = ClusterImage::default();
    for &id in active.iter().chain(fenced) {
        image.apply(&registered(id, id.into(), "h")).unwrap();
        set_fenced(&mut image, id, fenced.contains(&id));
    }
    for node_id in removed.iter().copied().map(node) {
        let record = MetadataRecord::NodeRemoved { node_id };
        image.apply(&record).unwrap();
    }
    image
}

fn members(voters: &[u32], learners: &[u32]) -> Members {
    let nodes = |numbers: &[u32]| numbers.iter().copied().map(NodeId::new).collect();
    Members {
        voters: nodes(voters),
        learners: nodes(learners),
    }
}

fn set(numbers: &[u32]) -> Option<BTreeSet<NodeId>> {
    Some(numbers.iter().copied().map(NodeId::new).collect())
}

/// Node 1 is the controller, and all nodes are settled.
fn outlook(image: &ClusterImage, voters_wanted: usize) -> Outlook {
    Outlook {
        controller: node(1),
        voters_wanted,
        passed_over: BTreeSet::new(),
        lost: BTreeSet::new(),
        settled: image.brokers().map(|(node, _)| node).collect(),
    }
}

fn plan(image: &ClusterImage, members: &Members, lost: &[u32]) -> MembersPlan {
    let mut outlook = outlook(image, 3);
    outlook.lost.extend(lost.iter().copied().map(node));
    plan_members(image, members, &outlook, |_| true)
}

/// Active nodes from 1 on, each in the rack that its letter names.
fn in_racks(racks: &str) -> ClusterImage {
    let mut image = ClusterImage::default();
    for (id, name) in (1..).zip(racks.chars()) {
        let mut record = registered(id, u64::from(id), "h");
        if let MetadataRecord::BrokerRegistered { rack, .. } = &mut record {
            *rack = Some(name.to_string());
        }
        image.apply(&record).unwrap();
        set_fenced(&mut image, id, false);
    }
    image
}

/// The same image, in which these nodes are drained.
fn drained(mut image: ClusterImage, ids: &[u32]) -> ClusterImage {
    for id in ids.iter().copied().map(node) {
        let broker = image.broker(id).unwrap();
        let record = broker.changed(id, |marks| marks.draining = true);
        image.apply(&record).unwrap();
    }
    image
}

/// The next voters, if these vote and all other nodes learn.
fn next(image: &ClusterImage, outlook: &Outlook, voters: &[u32]) -> Option<BTreeSet<NodeId>> {
    let all = image.brokers().map(|(node, _)| node.get());
    let learners: Vec<u32> = all.filter(|id| !voters.contains(id)).collect();
    plan_members(image, &members(voters, &learners), outlook, |_| true).voters
}

fn next_of_three(image: &ClusterImage, voters: &[u32]) -> Option<BTreeSet<NodeId>> {
    next(image, &outlook(image, 3), voters)
}

#[test]
fn the_quorum_grows_from_one_voter_directly_to_three() {
    let two = plan(&image(&[1, 2], &[], &[]), &members(&[1], &[2]), &[]);
    assert_eq!(two, MembersPlan::default());
    let three = plan(&image(&[1, 2, 3], &[], &[]), &members(&[1], &[2, 3]), &[]);
    assert_eq!(three.voters, set(&[1, 2, 3]));
    let five = image(&[1, 2, 3, 4, 5], &[], &[]);
    let more = plan(&five, &members(&[1, 2, 3], &[4, 5]), &[]);
    assert_eq!(more, MembersPlan::default());
}

#[test]
fn a_node_becomes_a_learner_before_it_becomes_a_voter() {
    let plan = plan(&image(&[1, 2, 3], &[], &[]), &members(&[1], &[2]), &[]);
    assert_eq!(plan.learn, [NodeId::new(3)]);
    assert_eq!(plan.voters, None);
}

#[test]
fn a_learner_that_lags_behind_the_metadata_log_is_not_promoted() {
    let image = image(&[1, 2, 3], &[], &[]);
    let members = members(&[1], &[2, 3]);
    let plan = |keeping_up: &[u32]| {
        let keeps_up = |node: NodeId| keeping_up.contains(&node.get());
        plan_members(&image, &members, &outlook(&image, 3), keeps_up)
    };
    assert_eq!(plan(&[1]).voters, None);
    assert_eq!(plan(&[1, 2]).voters, None, "two voters are no safer");
    assert_eq!(plan(&[1, 2, 3]).voters, set(&[1, 2, 3]));
}

#[test]
fn a_permanently_lost_raft_voter_is_replaced_by_a_running_learner() {
    let present = image(&[1, 2, 4], &[3], &[]);
    let fenced = plan(&present, &members(&[1, 2, 3], &[4]), &[]);
    assert_eq!(fenced.voters, None, "it may come back");
    let lost = plan(&present, &members(&[1, 2, 3], &[4]), &[3]);
    assert_eq!(lost.voters, set(&[1, 2, 4]));
    let nobody = plan(&image(&[1, 2], &[3], &[]), &members(&[1, 2, 3], &[]), &[3]);
    assert_eq!(nobody.voters, None, "two voters are no safer than three");
}

#[test]
fn a_voter_removed_from_the_cluster_is_replaced_by_a_non_voter_if_there_is_one() {
    let after = image(&[1, 2, 4], &[], &[3]);
    let first = plan(&after, &members(&[1, 2, 3], &[4]), &[]);
    assert_eq!(first.voters, set(&[1, 2, 4]));
    assert_eq!(first.remove, [NodeId::new(3)]);
    let small = plan(&image(&[1, 2], &[], &[3]), &members(&[1, 2, 3], &[]), &[]);
    assert_eq!(small.voters, set(&[1, 2]));
}

#[test]
fn new_voters_come_from_the_racks_with_the_fewest_voters() {
    assert_eq!(next_of_three(&in_racks("aabbc"), &[1]), set(&[1, 3, 5]));
    let mut image = in_racks("abcac");
    set_fenced(&mut image, 3, true);
    let replaced = plan(&image, &members(&[1, 2, 3], &[4, 5]), &[3]);
    assert_eq!(replaced.voters, set(&[1, 2, 5]));
}

#[test]
fn rack_balancing_of_voters_never_demotes_the_active_controller() {
    let image = in_racks("aabc");
    let mut outlook = outlook(&image, 3);
    assert_eq!(next(&image, &outlook, &[1, 2, 3]), set(&[1, 3, 4]));
    outlook.controller = node(2);
    assert_eq!(next(&image, &outlook, &[1, 2, 3]), set(&[2, 3, 4]));
}

#[test]
fn rack_balancing_of_voters_waits_for_lagging_or_recently_started_nodes() {
    let image = in_racks("aabc");
    for id in 1..=4 {
        let mut unsettled = outlook(&image, 3);
        unsettled.settled.remove(&node(id));
        assert_eq!(next(&image, &unsettled, &[1, 2, 3]), None, "node {id}");
        let (members, outlook) = (members(&[1, 2, 3], &[4]), outlook(&image, 3));
        let lagging = plan_members(&image, &members, &outlook, |one| one != node(id));
        assert_eq!(lagging.voters, None, "node {id}");
    }
    assert_eq!(next_of_three(&drained(image, &[4]), &[1, 2, 3]), None);
}

#[test]
fn voters_are_swapped_one_at_a_time_until_they_are_spread_evenly_over_racks() {
    for (layout, wanted) in (0..3u32.pow(7)).flat_map(|layout| [(layout, 3), (layout, 5)]) {
        let letter = |place: u32| ['a', 'b', 'c'][(layout / 3u32.pow(place) % 3) as usize];
        let racks: String = (0..7).map(letter).collect();
        let image = in_racks(&racks);
        let mut voters: Vec<u32> = (1..).take(wanted).collect();
        let mut steps = 0;
        while let Some(after) = next(&image, &outlook(&image, wanted), &voters) {
            let new = after.iter().filter(|one| !voters.contains(&one.get()));
            assert_eq!((after.len(), new.count()), (wanted, 1), "{racks}");
            assert!(after.contains(&node(1)), "{racks}");
            voters = after.iter().map(|one| one.get()).collect();
            steps += 1;
            assert!(steps < wanted, "{racks}");
        }
        let votes = |rack: char| voters.iter().filter(|id| letter(**id - 1) == rack).count();
        let most = racks.chars().map(votes).max().unwrap();
        // No choice of voters has fewer than that in every rack.
        let capacity = ['a', 'b', 'c'].map(|rack| racks.matches(rack).count().min(most - 1));
        assert!(
            capacity.iter().sum::<usize>() < wanted,
            "{racks}: {voters:?}"
        );
    }
}

#[test]
fn a_draining_node_is_replaced_as_quorum_voter_by_a_node_that_is_not_draining() {
    let image = drained(in_racks("abcac"), &[3]);
    assert_eq!(next_of_three(&image, &[1, 2, 3]), set(&[1, 2, 5]));
    let pair = drained(in_racks("ab"), &[1]);
    assert_eq!(next_of_three(&pair, &[1]), set(&[2]));
    assert_eq!(next_of_three(&pair, &[1, 2]), set(&[2]));
    assert_eq!(next_of_three(&pair, &[2]), None);
}

#[test]
fn draining_a_voter_with_no_spare_node_shrinks_the_quorum_to_an_odd_size() {
    let three = drained(in_racks("abc"), &[3]);
    assert_eq!(next_of_three(&three, &[1, 2, 3]), set(&[1]));
    assert_eq!(next_of_three(&three, &[1]), None);
    let five = drained(in_racks("aabcc"), &[5]);
    let shrunk = next(&five, &outlook(&five, 5), &[1, 2, 3, 4, 5]);
    assert_eq!(shrunk, set(&[1, 3, 4]));
}

#[test]
fn a_node_being_drained_stays_a_raft_voter_while_no_other_node_can_replace_it() {
    let mut four = drained(in_racks("abcd"), &[3]);
    set_fenced(&mut four, 4, true);
    assert_eq!(next_of_three(&four, &[1, 2, 3]), None);
    let lost = plan(&four, &members(&[1, 2, 3], &[4]), &[4]);
    assert_eq!(lost.voters, set(&[1]));

    let mut pair = drained(in_racks("ab"), &[1]);
    set_fenced(&mut pair, 2, true);
    assert_eq!(next_of_three(&pair, &[1, 2]), None);
    let all = drained(in_racks("abc"), &[1, 2, 3]);
    assert_eq!(next_of_three(&all, &[1, 2, 3]), None);
}
