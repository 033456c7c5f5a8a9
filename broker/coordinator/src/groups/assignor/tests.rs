use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

/// A random group: topics, subscriptions, and members with what they have, and in which rack.
#[derive(Debug, Clone)]
struct Case {
    topics: Vec<(TopicId, usize)>,
    selections: Vec<Vec<usize>>,
    members: Vec<(Selected, Vec<TopicPartition>, u64)>,
    racks: Vec<u64>,
}

impl Case {
    fn situation(&self) -> Situation<'_> {
        let members = self.members.iter().map(|(selected, present, rack)| Reader {
            selected: *selected,
            present,
            rack: *rack,
        });
        Situation {
            topics: self.topics.clone(),
            selections: &self.selections,
            members: members.collect(),
            racks: self.racks.clone(),
        }
    }

    fn all(&self) -> BTreeSet<TopicPartition> {
        let topics = self.topics.iter().enumerate();
        let read = topics.filter(|(topic, _)| {
            let mut members = self.members.iter();
            members.any(|(selected, ..)| self.reads(selected, *topic))
        });
        read.flat_map(|(_, (id, count))| (0..*count).map(|partition| at(*id, partition)))
            .collect()
    }

    fn reads(&self, selected: &Selected, topic: usize) -> bool {
        let mut selected = selected.iter().flatten();
        selected.any(|selection| self.selections[*selection].contains(&topic))
    }

    /// What the members have after an assignment.
    fn with(&self, assigned: Vec<Vec<TopicPartition>>) -> Self {
        let mut next = self.clone();
        for (member, list) in next.members.iter_mut().zip(assigned) {
            member.1 = list;
        }
        next
    }
}

fn topic(number: usize) -> TopicId {
    TopicId::from_bytes((number as u128).to_be_bytes())
}

fn at(topic_id: TopicId, partition: usize) -> TopicPartition {
    TopicPartition {
        topic_id,
        partition: PartitionId::new(partition as u32),
    }
}

fn cases(selections: usize) -> impl Strategy<Value = Case> {
    let topics = prop::collection::vec(0_usize..12, 1..6);
    topics.prop_flat_map(move |counts| {
        let total: usize = counts.iter().sum();
        let selection = prop::collection::btree_set(0..counts.len(), 1..=counts.len());
        // Also partitions that do not exist, or that two members claim.
        let present = prop::collection::btree_set((0..counts.len() + 1, 0_usize..14), 0..12);
        let member = ((0..selections, 0..selections), present, 0_u32..4);
        (
            prop::collection::vec(selection, selections),
            prop::collection::vec(member, 1..9),
            prop::collection::vec(0_u64..16, total),
            any::<bool>(),
        )
            .prop_map(move |(selections, members, racks, has_racks)| {
                let members = members
                    .into_iter()
                    .map(|((named, matching), present, rack)| {
                        let present = present
                            .into_iter()
                            .map(|(of, partition)| at(topic(of), partition));
                        let selected = [Some(named), Some(matching).filter(|one| *one != named)];
                        (selected, present.collect(), 1 << rack)
                    });
                Case {
                    topics: counts
                        .iter()
                        .enumerate()
                        .map(|(of, count)| (topic(of), *count))
                        .collect(),
                    selections: selections
                        .into_iter()
                        .map(|selection| selection.into_iter().collect())
                        .collect(),
                    members: members.collect(),
                    racks: if has_racks { racks } else { Vec::new() },
                }
            })
    })
}

/// Every partition that somebody reads has one member, which subscribes to its topic.
fn check_complete(case: &Case, assigned: &[Vec<TopicPartition>]) {
    let mut seen = BTreeSet::new();
    for ((selected, ..), list) in case.members.iter().zip(assigned) {
        assert!(list.is_sorted_by(|a, b| a < b));
        for at in list {
            assert!(seen.insert(*at), "{at:?} twice");
            let place = case.topics.iter().position(|(id, _)| *id == at.topic_id);
            assert!(case.reads(selected, place.unwrap()));
        }
    }
    assert_eq!(seen, case.all());
}

/// How many partitions a member loses that it has, exists and nobody before it claims.
fn moved(case: &Case, assigned: &[Vec<TopicPartition>]) -> usize {
    let mut had = case.all();
    let members = case.members.iter().zip(assigned);
    members
        .map(|((_, present, _), list)| {
            let kept = present.iter().filter(|at| had.remove(at));
            kept.filter(|at| !list.contains(at)).count()
        })
        .sum()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn the_uniform_assignor_balances_identical_subscriptions_with_the_fewest_moves(case in cases(1)) {
        // Everybody reads everything.
        let case = Case { selections: vec![(0..case.topics.len()).collect()], ..case };
        let assigned = uniform(&case.situation());
        check_complete(&case, &assigned);
        let loads = || assigned.iter().map(Vec::len);
        prop_assert!(loads().max().unwrap() - loads().min().unwrap() <= 1);

        // The fewest moves: members give up what exceeds their share, and nothing else.
        let mut had = case.all();
        let claimed: Vec<usize> = case
            .members
            .iter()
            .map(|(_, present, _)| present.iter().filter(|at| had.remove(at)).count())
            .collect();
        let (share, mut extra) = (case.all().len() / claimed.len(), case.all().len() % claimed.len());
        let surplus = claimed.iter().map(|load| {
            let keeps_extra = usize::from(*load > share && extra > 0);
            extra -= keeps_extra;
            load.saturating_sub(share + keeps_extra)
        });
        prop_assert_eq!(moved(&case, &assigned), surplus.sum::<usize>());

        // Nothing moves without a reason.
        let next = case.with(assigned.clone());
        prop_assert_eq!(uniform(&next.situation()), assigned);
    }

    #[test]
    fn the_uniform_assignor_balances_mixed_subscriptions_until_no_single_move_helps(case in cases(3)) {
        let assigned = uniform(&case.situation());
        check_complete(&case, &assigned);
        for ((from, list), at) in assigned.iter().enumerate().flat_map(|from| from.1.iter().map(move |at| (from, at))) {
            let place = case.topics.iter().position(|(id, _)| *id == at.topic_id).unwrap();
            for (to, (selected, ..)) in case.members.iter().enumerate() {
                let may_read = case.reads(selected, place);
                prop_assert!(!may_read || assigned[to].len() + 2 > list.len(), "{at:?} from {from} to {to}");
            }
        }
        let next = case.with(assigned.clone());
        prop_assert_eq!(uniform(&next.situation()), assigned);
    }

    #[test]
    fn the_range_assignor_assigns_the_same_contiguous_ranges_for_copartitioned_topics(case in cases(3)) {
        let assigned = range(&case.situation());
        check_complete(&case, &assigned);
        for (place, (id, count)) in case.topics.iter().enumerate() {
            let of = |id: TopicId, member: usize| -> Vec<u32> {
                let list = assigned[member].iter().filter(|at| at.topic_id == id);
                list.map(|at| at.partition.get()).collect()
            };
            let readers = |place: usize| -> Vec<usize> {
                let members = case.members.iter().enumerate();
                members.filter(|(_, (selected, ..))| case.reads(selected, place)).map(|(member, _)| member).collect()
            };
            for member in readers(place) {
                let list = of(*id, member);
                prop_assert!(list.windows(2).all(|pair| pair[1] == pair[0] + 1));
                for (other, (other_id, other_count)) in case.topics.iter().enumerate() {
                    if count == other_count && readers(place) == readers(other) {
                        prop_assert_eq!(&list, &of(*other_id, member));
                    }
                }
            }
        }
    }
}

#[test]
fn the_uniform_assignor_prefers_rack_local_members_but_keeps_existing_assignments() {
    let case = |present: Vec<Vec<TopicPartition>>| Case {
        topics: vec![(topic(0), 6)],
        selections: vec![vec![0]],
        members: present
            .into_iter()
            .zip([1, 2, 4])
            .map(|(list, rack)| ([Some(0), None], list, rack))
            .collect(),
        racks: vec![4, 4, 2, 2, 1, 1],
    };
    let partitions = |list: &[usize]| list.iter().map(|of| at(topic(0), *of)).collect::<Vec<_>>();
    let new = uniform(&case(vec![Vec::new(); 3]).situation());
    assert_eq!(
        new,
        [
            partitions(&[4, 5]),
            partitions(&[2, 3]),
            partitions(&[0, 1])
        ]
    );
    let far = vec![
        partitions(&[0, 1]),
        partitions(&[4, 5]),
        partitions(&[2, 3]),
    ];
    assert_eq!(uniform(&case(far.clone()).situation()), far);
    // Whoever has to give up partitions gives up the far ones.
    let crowded = vec![partitions(&[0, 1, 4, 5]), partitions(&[2, 3]), Vec::new()];
    let levelled = uniform(&case(crowded).situation());
    assert_eq!(
        levelled,
        [
            partitions(&[4, 5]),
            partitions(&[2, 3]),
            partitions(&[0, 1])
        ]
    );
}

/// The time that a large group takes. Only a time far beyond the expected one fails: machines differ, and are busy.
#[test]
fn large_groups_are_assigned_quickly() {
    let (topics, members) = (100, 1000);
    let mut case = Case {
        topics: (0..topics).map(|of| (topic(of), 10_000 / topics)).collect(),
        selections: vec![(0..topics).collect()],
        members: vec![([Some(0), None], Vec::new(), 1); members],
        racks: Vec::new(),
    };
    let mut fastest = std::time::Duration::MAX;
    for step in 0..10 {
        let start = now();
        let assigned = uniform(&case.situation());
        fastest = fastest.min(start.elapsed());
        check_complete(&case, &assigned);
        case = case.with(assigned);
        // A tenth of the members leaves, or new ones come.
        match step % 2 {
            0 => case.members.truncate(members * 9 / 10),
            _ => case
                .members
                .resize(members, ([Some(0), None], Vec::new(), 1)),
        }
    }
    println!("10,000 partitions over 1,000 members: {fastest:?}");
    assert!(fastest.as_millis() < 1000);
}

#[expect(clippy::disallowed_methods, reason = "this test measures")]
fn now() -> std::time::Instant {
    std::time::Instant::now()
}
