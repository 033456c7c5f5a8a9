use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{MetadataVersion, TopicId};
use highwater_protocol::messages::{RaftAppendRequest, RaftBallot, RaftProbeRequest, RaftRecords};
use highwater_protocol::metadata_record::MetadataRecord;
use tokio::time::{Instant, timeout};

use super::cluster::{
    Cluster, ELECTION_TIMEOUT, STEADY_TIMEOUT, TIME_LIMIT, candidacy, followers, has_topic, node,
    topic, until,
};
use super::members::copy_dir;
use crate::{ProposeError, floor_path, write_floor};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_commits_changes_and_keeps_them_across_a_restart() {
    let mut cluster = Cluster::of(1).await;
    let (_, first) = cluster.propose(1).await;
    let confirmed = cluster.quorum(1).confirm_leadership(Duration::ZERO).await;
    confirmed.unwrap();
    cluster.restart(1).await;
    // Checked before there is a leader: the committed change must be visible at once.
    assert!(has_topic(&cluster.quorum(1).applied(), 1));
    let (_, term) = cluster.leader().await;
    assert_eq!(term, 2);
    let (_, second) = cluster.propose(2).await;
    assert!(second > first);
    // Every start of a single broker calls `form` again.
    cluster.quorum(1).form("127.0.0.1", 1).await.unwrap();
    assert!(has_topic(&cluster.quorum(1).applied(), 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_leader_is_replaced_and_catches_up_when_it_is_back() {
    let mut cluster = Cluster::of(3).await;
    let (leader, _) = cluster.propose(1).await;
    cluster.all_have(1..=3, 1).await;
    cluster.stop(leader).await;
    let (next, _) = cluster.propose(2).await;
    assert_ne!(next, leader);
    cluster.start(leader).await;
    cluster.all_have(1..=3, 2).await;
    assert!(has_topic(&cluster.quorum(leader).applied(), 1));
    let index = cluster.propose(3).await.1;
    cluster.all_have(1..=3, 3).await;
    for id in 1..=3 {
        let applied = cluster.quorum(id).applied();
        assert!(applied.index >= index);
        assert_eq!(applied.image.topics().len(), 3);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_voters_keep_committing_after_two_leaders_stop() {
    let mut cluster = Cluster::of(5).await;
    for number in 1..=2 {
        let (leader, _) = cluster.propose(number).await;
        cluster.stop(leader).await;
    }
    let (leader, _) = cluster.propose(3).await;
    let applied = cluster.quorum(leader).applied();
    assert!((1..=3).all(|number| has_topic(&applied, number)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_distinguishes_a_stopped_majority_of_voters_from_a_network_partition() {
    let mut cluster = Cluster::of(3).await;
    let node = Arc::clone(cluster.quorum(1));
    let ended = async |within| timeout(within, node.majority_ended()).await.is_ok();
    cluster.cut_off(1);
    assert!(!ended(ELECTION_TIMEOUT).await, "the others may come back");
    cluster.heal();
    cluster.stop(2).await;
    assert!(!ended(ELECTION_TIMEOUT).await, "two of three are left");
    cluster.stop(3).await;
    assert!(ended(TIME_LIMIT).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_was_cut_off_does_not_depose_the_leader() {
    let cluster = Cluster::with_timeout(3, STEADY_TIMEOUT).await;
    let (leader, term) = cluster.leader().await;
    let [follower, _] = followers(leader);
    cluster.cut_off(follower);
    cluster.propose(1).await;
    // Cut off for longer than several election timeouts.
    let has_no_leader = || cluster.quorum(follower).leader().is_none();
    until("the follower misses its leader", has_no_leader).await;
    tokio::time::sleep(STEADY_TIMEOUT * 4).await;
    cluster.heal();
    cluster.all_have([follower], 1).await;
    cluster.replicate(1..=3, 2).await;
    assert_eq!(cluster.leader().await, (leader, term));
    assert_eq!(cluster.quorum(follower).leader(), Some(node(leader)));
}

/// openraft's voters keep their term when they reject a candidate. A voter that lacks an entry would
/// be a term ahead of the other one, which alone can win, for many elections in a row.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_with_a_shorter_log_does_not_disrupt_the_election_of_an_up_to_date_voter() {
    let mut cluster = Cluster::with_timeout(3, STEADY_TIMEOUT).await;
    for number in 1..=3 {
        let (leader, term) = cluster.leader().await;
        let [short, _] = followers(leader);
        cluster.cut_off(short);
        cluster.propose(number).await;
        let has_no_leader = || cluster.quorum(short).leader().is_none();
        until("the voter misses its leader", has_no_leader).await;
        cluster.stop(leader).await;
        cluster.heal();
        let (next, next_term) = cluster.leader_other_than(leader).await;
        assert_ne!(next, short);
        assert_eq!(next_term, term + 1, "one election is enough");
        cluster.start(leader).await;
        cluster.all_have(1..=3, number).await;
    }
}

/// Otherwise the voter could depose the new leader before it hears from it, and there would be no
/// leader for another election timeout or two.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_delays_its_own_candidacy_so_that_another_candidate_can_win() {
    let deadline = Instant::now() + TIME_LIMIT;
    while !candidates_are_given_time().await {
        assert!(Instant::now() < deadline, "the machine is too busy");
    }
}

/// Votes for a new candidate all the time, which never wins. Returns false if the test stood still,
/// so that the voter had to stand itself.
async fn candidates_are_given_time() -> bool {
    let mut cluster = Cluster::of(3).await;
    cluster.replicate(1..=3, 1).await;
    let (leader, term) = cluster.leader().await;
    let [voter, candidate] = followers(leader);
    // Without responses to its probes, no voter stands.
    cluster.cut_outgoing(&[voter, candidate]);
    cluster.stop(leader).await;
    let leaders = || [voter, candidate].map(|id| cluster.quorum(id).leader());
    until("the voters miss their leader", || leaders() == [None, None]).await;
    let mut last_vote = Instant::now();
    // Without a new vote the voter stands within one and a half election timeouts.
    for term in term + 1..term + 50 {
        let request = candidacy(voter, candidate, term, (candidate, term));
        let since = last_vote;
        last_vote = Instant::now();
        let response = cluster.quorum(voter).on_vote(request).await.unwrap();
        cluster.cut_outgoing(&[candidate]);
        tokio::time::sleep(ELECTION_TIMEOUT / 25).await;
        let vote = cluster.quorum(voter).metrics(|metrics| metrics.vote);
        if !response.granted || vote.leader_id.node_id != u64::from(candidate) {
            let pause = since.elapsed();
            assert!(pause > ELECTION_TIMEOUT / 4, "it stood after {pause:?}");
            return false;
        }
    }
    true
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_isolated_leader_steps_down_and_its_uncommitted_entry_is_discarded() {
    let cluster = Cluster::with_timeout(3, STEADY_TIMEOUT).await;
    let (leader, term) = cluster.leader().await;
    cluster.cut_off(leader);
    let orphan = [topic(1)];
    let error = cluster.quorum(leader).propose(term, &orphan).await;
    let error = error.expect_err("no other node has the entry");
    assert!(matches!(error, ProposeError::Unknown(_)), "{error}");
    let mut leadership = cluster.quorum(leader).watch_leadership();
    let lost = leadership.wait_for(Option::is_none);
    let lost = timeout(TIME_LIMIT, lost).await;
    lost.expect("it gives up").expect("it runs");
    let confirmed = cluster.quorum(leader).confirm_leadership(Duration::ZERO);
    assert!(confirmed.await.is_err());
    let (next, next_term) = cluster.leader_other_than(leader).await;
    assert!(next_term > term);
    let proposed = cluster.quorum(next).propose(next_term, &[topic(2)]).await;
    proposed.expect("two of three are enough");
    cluster.heal();
    cluster.all_have(1..=3, 2).await;
    for id in 1..=3 {
        assert!(!has_topic(&cluster.quorum(id).applied(), 1));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_proposed_for_a_term_other_than_the_current_one_are_not_applied() {
    let cluster = Cluster::of(1).await;
    let quorum = cluster.quorum(1);
    let (_, term) = cluster.leader().await;
    let before = quorum.applied().index;
    let stale = RaftRecords {
        decided_in: term - 1,
        records: vec![encoded(&topic(1))],
    };
    assert_eq!(quorum.write(stale).await, Err(ProposeError::NotApplied));
    assert!(!has_topic(&quorum.applied(), 1));
    assert_eq!(quorum.applied().index, before + 1);
    let error = quorum.propose(term + 1, &[topic(1)]).await;
    assert!(matches!(error, Err(ProposeError::NotLeader { .. })));
    assert_eq!(quorum.applied().index, before + 1, "nothing was proposed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_metadata_records_of_one_raft_entry_are_applied_atomically() {
    let cluster = Cluster::of(1).await;
    let quorum = cluster.quorum(1);
    let (_, term) = cluster.leader().await;
    let mut second = topic(1);
    if let MetadataRecord::TopicCreated { id, .. } = &mut second {
        *id = TopicId::from_bytes([9; 16]);
    }
    let error = quorum.propose(term, &[topic(1), second.clone()]).await;
    assert!(matches!(error, Err(ProposeError::Contradiction(_))));
    // Bypasses the proposer's check, as if applying behaved differently.
    let entry = RaftRecords {
        decided_in: term,
        records: vec![encoded(&topic(1)), encoded(&second)],
    };
    let error = quorum.write(entry).await;
    assert!(matches!(error, Err(ProposeError::Contradiction(_))));
    assert!(!has_topic(&quorum.applied(), 1));
    cluster.propose(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_for_another_node_are_refused() {
    let cluster = Cluster::of(1).await;
    let probe = |target| RaftProbeRequest {
        target: node(target),
        from: node(3),
    };
    let error = cluster.quorum(1).on_probe(&probe(2)).unwrap_err();
    assert_eq!(error.code, ErrorCode::NodeRefused);
    let response = cluster.quorum(1).on_probe(&probe(1)).unwrap();
    assert_eq!(response.leader, Some(node(1)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_refuses_proposals_while_the_outcome_of_a_cancelled_proposal_is_unknown() {
    let mut cluster = Cluster::with_timeout(2, STEADY_TIMEOUT).await;
    let (leader, term) = cluster.leader().await;
    let other = 3 - leader;
    cluster.stop(other).await;
    let quorum = Arc::clone(cluster.quorum(leader));
    let abandoned = [topic(1)];
    {
        let propose = quorum.propose(term, &abandoned);
        tokio::pin!(propose);
        // This node alone cannot commit it.
        tokio::select! {
            result = &mut propose => panic!("{result:?}"),
            () = tokio::time::sleep(Duration::from_millis(50)) => {}
        }
    }
    assert_eq!(quorum.deciding_term(), None, "at once");
    let error = quorum.propose(term, &[topic(2)]).await;
    assert!(matches!(error, Err(ProposeError::NotLeader { .. })));
    assert_eq!(quorum.applied().image.topics().len(), 0);
    cluster.start(other).await;
    // The abandoned change is in the leader's log, and is made before any other.
    cluster.all_have([1, 2], 1).await;
    cluster.replicate([1, 2], 2).await;
    assert!(quorum.in_doubt.watch().borrow().is_empty());
}

fn encoded(record: &MetadataRecord) -> bytes::Bytes {
    record.encode(MetadataVersion::FIRST).unwrap()
}

/// Anyone who can reach the port can claim in Hello to be a certain voter.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_in_the_name_of_another_voter_do_not_depose_the_leader() {
    let cluster = Cluster::with_timeout(3, STEADY_TIMEOUT).await;
    cluster.propose(1).await;
    let (leader, term) = cluster.leader().await;
    let [one, other] = followers(leader);
    for (target, name) in [(leader, one), (one, other), (one, leader)] {
        let ballot = RaftBallot {
            term: term + 5,
            node: node(name),
            committed: true,
        };
        let claim = RaftAppendRequest {
            target: node(target),
            ballot,
            previous: None,
            entries: Vec::new(),
            commit: None,
        };
        let refused = cluster.quorum(target).on_append(claim).await.unwrap_err();
        assert_eq!(refused.code, ErrorCode::NodeRefused, "{refused:?}");
        let candidate = candidacy(target, name, term + 5, (leader, term));
        let response = cluster.quorum(target).on_vote(candidate).await.unwrap();
        assert!(!response.granted);
    }
    assert_eq!(cluster.leader().await, (leader, term));
    cluster.propose(2).await;
}

/// Commits topic 2 on the leader and one follower, stops both, and starts the follower with a log that ends before that
/// entry. Returns the stopped leader, that follower, and the voter that never had the entry.
async fn shortened_log(cluster: &mut Cluster) -> [u32; 3] {
    cluster.replicate(1..=3, 1).await;
    let (leader, _) = cluster.leader().await;
    let [wrong, lagging] = followers(leader);
    let logs = cluster.dir(wrong).join("logs");
    let earlier = tempfile::tempdir().unwrap();
    cluster.stop(wrong).await;
    copy_dir(&logs, earlier.path());
    cluster.start(wrong).await;
    cluster.cut_off(lagging);
    cluster.replicate([leader, wrong], 2).await;
    cluster.stop(leader).await;
    cluster.stop(wrong).await;
    std::fs::remove_dir_all(&logs).unwrap();
    copy_dir(earlier.path(), &logs);
    cluster.heal();
    cluster.start(wrong).await;
    [leader, wrong, lagging]
}

/// Waits until one of these voters says that the election waits, and returns its words.
pub(super) async fn awaited_by(cluster: &Cluster, voters: [u32; 2]) -> String {
    let mut awaited = None;
    until("the election waits", || {
        let quorums = voters.map(|id| cluster.quorum(id));
        let leads = quorums.map(|quorum| quorum.watch_leadership().borrow().is_some());
        assert_eq!(leads, [false; 2], "a log without the entry was elected");
        awaited = quorums.iter().find_map(|quorum| quorum.awaited_voter());
        awaited.is_some()
    })
    .await;
    awaited.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_lost_a_committed_entry_does_not_help_elect_a_leader_that_lacks_it() {
    let mut cluster = Cluster::of(3).await;
    let [leader, wrong, lagging] = shortened_log(&mut cluster).await;
    let awaited = awaited_by(&cluster, [wrong, lagging]).await;
    let is_named = awaited.contains(&format!("waits for node {leader}, without a limit"));
    assert!(is_named, "{awaited}");
    // The doubt outlasts its evidence and an orderly stop.
    cluster.stop(wrong).await;
    std::fs::remove_file(cluster.dir(wrong).join("raft/committed")).unwrap();
    cluster.start(wrong).await;
    tokio::time::sleep(ELECTION_TIMEOUT * 5).await;
    awaited_by(&cluster, [wrong, lagging]).await;
    cluster.start(leader).await;
    cluster.all_have(1..=3, 2).await;
    let marker = cluster.dir(wrong).join("raft/unproven-cut");
    until("the voter is proven again", || !marker.exists()).await;
    cluster.stop(leader).await;
    cluster.replicate([wrong, lagging], 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_can_unblock_elections_by_deleting_the_file_that_records_a_voters_data_loss() {
    let mut cluster = Cluster::of(3).await;
    let [_, wrong, lagging] = shortened_log(&mut cluster).await;
    let awaited = awaited_by(&cluster, [wrong, lagging]).await;
    let is_named = awaited.ends_with(&format!("stop-waiting --data-dir DIR` on node {wrong}"));
    assert!(is_named, "{awaited}");
    crate::Trust::withdraw_all(&cluster.dir(wrong).join("raft")).unwrap();
    cluster.replicate([wrong, lagging], 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_of_three_restarted_voters_elect_a_leader_after_a_short_wait() {
    let mut cluster = Cluster::of(3).await;
    cluster.replicate(1..=3, 1).await;
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    let began = Instant::now();
    cluster.start(1).await;
    cluster.start(2).await;
    cluster.replicate([1, 2], 2).await;
    assert!(began.elapsed() >= ELECTION_TIMEOUT * 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_disk_was_wiped_does_not_vote_for_a_candidate_that_lacks_committed_entries() {
    let mut cluster = Cluster::of(3).await;
    cluster.replicate(1..=3, 1).await;
    // The founder's first entry names it as the only voter.
    cluster.stop(1).await;
    let (leader, _) = cluster.propose(2).await;
    let probe = RaftProbeRequest {
        target: node(leader),
        from: node(1),
    };
    let floor = cluster.quorum(leader).on_probe(&probe).unwrap().last;
    let floor = floor.unwrap();
    let raft = cluster.dir(1).join("raft");
    std::fs::remove_dir_all(cluster.dir(1).join("logs")).unwrap();
    std::fs::remove_dir_all(&raft).unwrap();
    std::fs::create_dir(&raft).unwrap();
    write_floor(&raft, &floor).unwrap();
    cluster.stop(2).await;
    cluster.stop(3).await;
    cluster.start(1).await;
    let mut short = candidacy(1, 5 - leader, floor.term + 1, (leader, floor.term));
    short.last.as_mut().unwrap().index = floor.index - 1;
    let response = cluster.quorum(1).on_vote(short).await.unwrap();
    assert!(!response.granted);
    until("it has the vote of its floor", || {
        cluster.quorum(1).term() == floor.term
    })
    .await;
    cluster.start(2).await;
    cluster.start(3).await;
    cluster.all_have([1], 2).await;
    until("it has reached its floor", || !floor_path(&raft).exists()).await;
    cluster.restart(1).await;
    cluster.replicate(1..=3, 3).await;
}
