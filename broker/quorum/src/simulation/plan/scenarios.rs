//! Sequences of faults that few seeds contain.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::liveness::health::Fitness;

use super::{LinkFault, Plan, TIMEOUT, VACANCY_MAX, World, node_ids};
use crate::Trust;

/// Three voters with equal logs, of which node 1 leads.
fn three_voters() -> Plan {
    let mut plan = (0..)
        .map(Plan::new)
        .find(|plan| plan.world.nodes.len() == 3)
        .unwrap();
    plan.form().unwrap();
    plan.world
        .until("all logs are equal", VACANCY_MAX, |world| {
            let ends = world.processes().map(|(_, one)| one.quorum.log.last_id());
            BTreeSet::from_iter(ends).len() == 1
        })
        .unwrap();
    plan
}

#[test]
fn a_candidate_that_its_disk_has_held_up_does_not_win_by_a_voter_that_has_since_lost_entries() {
    let mut plan = three_voters();
    plan.world.node(1).stop();
    plan.world.pass(TIMEOUT / 10).unwrap();
    // After the resignation of node 1, node 3 stands first, and cannot store its vote. So node 2 wins.
    *plan.world.node(3).machine.write_time.lock() = Duration::MAX;
    plan.mend(1).unwrap();
    plan.world
        .until("node 2 commits", VACANCY_MAX, |world| {
            world.acknowledged.1 == 2
        })
        .unwrap();

    plan.world.node(2).crash();
    plan.world
        .node(1)
        .lose_entries(u64::MAX, plan.formed, false);
    plan.mend(1).unwrap();
    plan.world.pass(TIMEOUT * 2).unwrap();
    plan.mend(3).unwrap();
    plan.world.pass(TIMEOUT * 2).unwrap();
    assert_eq!(plan.world.leader().map(|(id, _)| id), None);
    plan.recover().unwrap();
}

#[test]
fn a_node_that_rejoins_does_not_elect_a_voter_that_lacks_its_former_entries() {
    let mut plan = three_voters();
    *plan.world.node(3).machine.write_time.lock() = Duration::MAX;
    let committed = plan.world.checker.committed();
    plan.world
        .until("nodes 1 and 2 commit", VACANCY_MAX, |world| {
            world.checker.committed() > committed + 1
        })
        .unwrap();
    let last = plan.world.leader().unwrap().1.quorum.log.last_id().unwrap();

    plan.world.node(1).crash();
    plan.world
        .node(2)
        .lose_everything(&crate::wire::log_id_out(last));
    plan.world.node(3).crash();
    plan.world.pass(TIMEOUT).unwrap();
    plan.mend_all(&[2, 3]).unwrap();
    plan.world.pass(VACANCY_MAX).unwrap();
    assert_eq!(plan.world.leader().map(|(id, _)| id), None);
    plan.recover().unwrap();
}

#[test]
fn voters_that_doubt_their_logs_elect_a_leader_at_the_longest_supported_round_trip() {
    let mut plan = three_voters();
    for id in 1..=3 {
        let node = plan.world.node(id);
        node.crash();
        Trust::Cut.record(&node.raft_dir());
        for other in 1..=3 {
            // With the step that each message takes, a round trip has 480 ms.
            let long = LinkFault::Long(Duration::from_millis(220));
            plan.world.network.faults.insert((id, other), long);
        }
    }
    for id in 1..=3 {
        plan.mend(id).unwrap();
    }
    plan.world
        .until("a leader is elected", VACANCY_MAX, |world| {
            world.leader().is_some()
        })
        .unwrap();
}

#[test]
fn a_former_leader_does_not_keep_a_voter_that_has_missed_its_replacement_from_electing() {
    // The entries must queue up behind a heartbeat, which depends on the moment of the pause.
    for moment in 0..4 {
        let mut plan = three_voters();
        plan.world.pass(TIMEOUT * moment / 4).unwrap();
        plan.world.node(3).process.as_mut().unwrap().is_paused = true;
        plan.world.pass(TIMEOUT / 2).unwrap();
        let former = Arc::clone(&plan.world.leader().unwrap().1.quorum);
        former.set_fitness(Fitness::Unfit);
        plan.world
            .until("node 2 leads", VACANCY_MAX, |world| {
                world.leader().is_some_and(|(id, _)| id == 2)
            })
            .unwrap();
        // A task that still served node 3 would send heartbeats without end, in place of the purged entries.
        plan.world
            .node(1)
            .process
            .as_ref()
            .unwrap()
            .runtime
            .spawn(async move {
                former.raft.trigger().snapshot().await.unwrap();
                tokio::time::sleep(TIMEOUT / 20).await;
                former.raft.trigger().purge_log(u64::MAX - 1).await.unwrap();
            });
        plan.world.pass(TIMEOUT / 10).unwrap();

        plan.world.node(2).crash();
        plan.mend_all(&[1, 3]).unwrap();
        plan.world
            .until("a leader is elected", VACANCY_MAX, |world| {
                world.leader().is_some()
            })
            .unwrap();
    }
}

#[test]
fn a_leader_that_alone_has_the_entry_of_its_own_removal_helps_to_elect_its_successor() {
    for crashes in [true, false] {
        let mut plan = three_voters();
        plan.world.node(3).crash();
        let (_, leader) = plan.world.leader().unwrap();
        let (quorum, voters) = (Arc::clone(&leader.quorum), node_ids(&[2].into()));
        leader
            .runtime
            .spawn(async move { drop(quorum.set_voters(&voters).await) });
        plan.world
            .until("node 2 has the joint configuration", VACANCY_MAX, |world| {
                let quorum = &world.nodes[&2].process.as_ref().unwrap().quorum;
                quorum
                    .metrics(|now| now.membership_config.membership().get_joint_config().len() == 2)
            })
            .unwrap();
        // Its response is already on the way.
        plan.world.network.faults.insert((1, 2), LinkFault::Cut);
        plan.world.pass(TIMEOUT / 2).unwrap();
        if crashes {
            plan.world.node(1).crash();
            plan.mend_all(&[1, 2]).unwrap();
        }
        plan.world
            .until("node 2 commits", VACANCY_MAX, |world| {
                world.acknowledged.1 == 2
            })
            .unwrap();
        plan.recover().unwrap();
    }
}

#[test]
fn a_voter_stands_in_a_later_term_than_a_candidate_that_it_has_rejected() {
    let mut plan = three_voters();
    plan.world
        .network
        .faults
        .extend([(1, 2), (1, 3)].map(|link| (link, LinkFault::Cut)));
    let last = |world: &World, id| {
        world.nodes[&id]
            .process
            .as_ref()
            .unwrap()
            .quorum
            .log
            .last_id()
    };
    plan.world
        .until("node 1 has the longest log", TIMEOUT, |world| {
            last(world, 1) > last(world, 2)
        })
        .unwrap();
    plan.world.node(1).crash();
    plan.mend(1).unwrap();
    // Node 3 supports node 2, but cannot vote for it.
    *plan.world.node(3).machine.write_time.lock() = Duration::MAX;
    let term = |world: &World, id| world.nodes[&id].process.as_ref().unwrap().quorum.term();
    plan.world
        .until("node 2 has stood often", VACANCY_MAX, |world| {
            term(world, 2) == 5
        })
        .unwrap();

    plan.mend_links(|_| true);
    plan.world
        .until("node 1 stands", VACANCY_MAX, |world| term(world, 1) > 1)
        .unwrap();
    assert!(term(&plan.world, 1) > 5);
    plan.world
        .until("a leader is elected", VACANCY_MAX, |world| {
            world.leader().is_some()
        })
        .unwrap();
}

#[test]
fn a_change_of_one_voter_goes_through_a_joint_configuration() {
    let mut plan = three_voters();
    let (_, leader) = plan.world.leader().unwrap();
    let (quorum, voters) = (Arc::clone(&leader.quorum), node_ids(&[1, 2].into()));
    let changing = Arc::clone(&quorum);
    leader
        .runtime
        .spawn(async move { changing.set_voters(&voters).await.unwrap() });
    plan.world
        .until("the change has begun", TIMEOUT, |_| {
            quorum.is_changing_voters()
        })
        .unwrap();
    plan.world
        .until("the change has ended", TIMEOUT, |_| {
            quorum.settled_voters() == Some(2)
        })
        .unwrap();
}

#[test]
fn a_change_is_made_although_the_last_response_of_a_majority_is_older_than_an_election_timeout() {
    let mut plan = three_voters();
    for id in [2, 3] {
        plan.world.node(id).process.as_mut().unwrap().is_paused = true;
    }
    plan.world.pass(TIMEOUT * 5 / 4).unwrap();
    let (_, leader) = plan.world.leader().unwrap();
    let quorum = Arc::clone(&leader.quorum);
    let (sender, mut outcome) = tokio::sync::oneshot::channel();
    leader.runtime.spawn(async move {
        let changed = quorum.set_voters(&node_ids(&[1, 2].into())).await;
        sender.send(changed).unwrap();
    });
    plan.world.pass(TIMEOUT / 10).unwrap();
    plan.mend_all(&[2, 3]).unwrap();
    plan.world.pass(TIMEOUT).unwrap();
    assert_eq!(outcome.try_recv(), Ok(Ok(())));
}

#[test]
fn a_leader_that_stands_aside_votes_for_its_successor_at_once() {
    let mut plan = three_voters();
    let (_, leader) = plan.world.leader().unwrap();
    leader.quorum.set_fitness(Fitness::Unfit);
    plan.world
        .until("another node leads", TIMEOUT * 3 / 4, |world| {
            world.leader().is_some_and(|(id, _)| id != 1)
        })
        .unwrap();
}
