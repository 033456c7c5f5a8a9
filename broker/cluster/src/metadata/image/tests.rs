//! What images share, and that the shortcuts give the results of a full pass.

use proptest::prelude::*;

use super::deleted_topics::DELETED_TOPICS_MAX;
use super::shared_vec::CHUNK_MAX;
use super::*;
use crate::controller::test_cluster::{node, nodes, replay};
use crate::metadata::image_changes::{LocalChange, led_elsewhere, local_changes};

fn id(number: usize) -> TopicId {
    TopicId::from_bytes((number as u128).to_be_bytes())
}

fn created(name: usize, number: usize, partitions: u32) -> MetadataRecord {
    MetadataRecord::TopicCreated {
        id: id(number),
        name: TopicName::new(&format!("t{name}")).unwrap(),
        partitions,
        replicas: 1,
        isr_min: 1,
        configs: Vec::new(),
    }
}

fn placed(topic: usize, index: u32, replicas: &[u32], removing: &[u32]) -> MetadataRecord {
    let partition = PartitionImage {
        leader: replicas.first().copied().map(node),
        replicas: nodes(replicas),
        removing: nodes(removing),
        ..PartitionImage::default()
    };
    partition.record(id(topic), PartitionId::new(index))
}

/// The number of topics and partitions of `after` that are not at the same address as in `before`.
fn copied(before: &ClusterImage, after: &ClusterImage) -> usize {
    let topics = after.topics.by_name.unshared(&before.topics.by_name);
    let names = after.topics.names.unshared(&before.topics.names);
    let partitions = after.topics().map(|topic| {
        let is_copy = |&(index, new): &(PartitionId, &PartitionImage)| {
            let old = before.partition_of(topic.id, index);
            !old.is_some_and(|old| std::ptr::eq(old, new))
        };
        topic.numbered().filter(is_copy).count()
    });
    topics.count() + names.count() + partitions.sum::<usize>()
}

#[test]
fn applying_a_record_to_a_large_image_copies_only_the_affected_chunks() {
    let mut records = vec![created(0, 0, 2000)];
    records.extend((0..2000).map(|index| placed(0, index, &[1, 2], &[])));
    records.extend((1..2000).flat_map(|n| [created(n, n, 1), placed(n, 0, &[1, 2], &[])]));
    let before = replay(&records);
    let more = MetadataRecord::PartitionsAdded {
        id: id(0),
        total: 2001,
    };
    // The records, and the number of partitions that they create or change.
    for (records, changed) in [
        (
            vec![created(5000, 5000, 1), placed(5000, 0, &[1, 2], &[])],
            1,
        ),
        (vec![more, placed(0, 2000, &[1, 2], &[])], 1),
        (vec![placed(0, 777, &[3, 2], &[])], 1),
        (vec![MetadataRecord::TopicDeleted { id: id(777) }], 0),
    ] {
        let mut after = before.clone();
        for record in &records {
            after.apply(record).unwrap();
        }
        assert!(copied(&before, &after) <= 3 * CHUNK_MAX, "{records:?}");
        assert_eq!(local_changes(&before, &after, node(2)).len(), 1);
        assert_eq!(led_elsewhere(&before, &after, node(2)).len(), changed);
    }
}

#[test]
fn the_list_of_deleted_topic_ids_evicts_the_oldest_first_even_after_loading_a_snapshot() {
    let deleted = |number| MetadataRecord::TopicDeleted { id: id(number) };
    let records: Vec<_> = (0..DELETED_TOPICS_MAX + 2).rev().map(deleted).collect();
    let before = replay(&records);
    let [mut after, mut restored] = [before.clone(), replay(&before.snapshot())];
    for image in [&mut after, &mut restored] {
        image.apply(&deleted(50_000)).unwrap();
        assert!(image.deleted_since(&before).eq([id(50_000)]));
        assert!(!image.was_deleted(id(DELETED_TOPICS_MAX - 1)));
        assert!(image.was_deleted(id(DELETED_TOPICS_MAX - 2)));
    }
    assert_eq!(after, restored);
}

/// Any record about a few topics with up to three chunks of partitions. Many contradict the image.
fn any_record() -> impl Strategy<Value = MetadataRecord> {
    let topic = || 0..6usize;
    let some_nodes = || proptest::collection::vec(1..5u32, 0..4);
    let partition = (topic(), 0..140u32, some_nodes(), some_nodes());
    prop_oneof![
        2 => (topic(), 1..140u32).prop_map(|(n, partitions)| created(n / 2, n, partitions)),
        1 => topic().prop_map(|n| MetadataRecord::TopicDeleted { id: id(n) }),
        1 => (topic(), 1..140u32)
            .prop_map(|(n, total)| MetadataRecord::PartitionsAdded { id: id(n), total }),
        12 => partition.prop_map(|(n, at, replicas, removing)| placed(n, at, &replicas, &removing)),
    ]
}

fn held_by_full_pass(image: &ClusterImage, node: NodeId) -> Held {
    let count = |nodes: &[NodeId]| nodes.iter().filter(|one| **one == node).count() as u64;
    let mut held = Held::default();
    for partition in image.all_partitions() {
        let target = partition.target();
        held.replicas += count(&partition.replicas);
        held.staying += count(&target);
        held.preferred += u64::from(target.first() == Some(&node));
    }
    held
}

/// The partitions of `image` that `other` lacks or has in another state, if node 1 has a replica in `image`.
fn differing(image: &ClusterImage, other: &ClusterImage) -> BTreeSet<(TopicId, PartitionId)> {
    let mut keys = BTreeSet::new();
    for topic in image.topics() {
        for (index, partition) in topic.numbered() {
            if partition.replicas.contains(&node(1))
                && other.partition_of(topic.id, index) != Some(partition)
            {
                keys.insert((topic.id, index));
            }
        }
    }
    keys
}

fn sizes(image: &ClusterImage) -> Vec<(TopicId, usize)> {
    let topics = image.topics();
    topics.map(|one| (one.id, one.partitions.len())).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn incremental_updates_of_the_metadata_image_match_a_full_recomputation(
        steps in proptest::collection::vec(proptest::collection::vec(any_record(), 1..8), 1..16),
    ) {
        let mut image = ClusterImage::default();
        for records in &steps {
            let before = image.clone();
            for record in records {
                // The id of a deleted topic is never used again.
                let is_reused = matches!(
                    record,
                    MetadataRecord::TopicCreated { id, .. } if image.was_deleted(*id)
                );
                let unchanged = image.clone();
                if !is_reused && image.apply(record).is_err() {
                    prop_assert_eq!(&image, &unchanged);
                }
            }
            for holder in nodes(&[1, 2, 3, 4]) {
                prop_assert_eq!(image.held_by(holder), held_by_full_pass(&image, holder));
            }
            let has_same_hash = image.sizes_hash() == before.sizes_hash();
            prop_assert_eq!(has_same_hash, sizes(&image) == sizes(&before));
            let changes = local_changes(&before, &image, node(1)).into_iter();
            let reported = changes.map(|change| match change {
                LocalChange::Hold { topic, partition, .. }
                | LocalChange::Delete { topic, partition }
                | LocalChange::Release { topic, partition } => (topic.id, partition),
            });
            let expected = &differing(&image, &before) | &differing(&before, &image);
            prop_assert_eq!(reported.collect::<BTreeSet<_>>(), expected);
        }
        prop_assert_eq!(&replay(&image.snapshot()), &image);
    }
}

#[test]
fn an_image_counts_its_partitions_that_have_only_eligible_replicas() {
    let eligible = |topic, index| {
        let partition = PartitionImage {
            replicas: nodes(&[1]),
            elr: nodes(&[1]),
            ..PartitionImage::default()
        };
        partition.record(id(topic), PartitionId::new(index))
    };
    let mut image = replay(&[created(0, 0, 2), created(1, 1, 1)]);
    for (record, count) in [
        (eligible(0, 0), 1),
        (eligible(0, 0), 1),
        (eligible(0, 1), 2),
        (eligible(1, 0), 3),
        (placed(0, 0, &[1], &[]), 2),
        (MetadataRecord::TopicDeleted { id: id(0) }, 1),
    ] {
        let before = image.clone();
        assert!(image.shares_topics_and_brokers(&before));
        image.apply(&record).unwrap();
        assert!(!image.shares_topics_and_brokers(&before));
        assert_eq!(image.undecided_count(), count, "{record:?}");
    }
}
