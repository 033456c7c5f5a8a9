//! Queues in catalogs.

use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{Offset, PartitionId, Timestamp, TopicName};
use highwater_protocol::messages as m;

use crate::catalog::Catalog;
use crate::envelope::{Flaw, open, seal, with_checksum};
use crate::fuzzing::{KEY, OBJECT};
use crate::queues::{SavedLetters, SavedQueue};
use crate::testing::run;

/// A queue with three partitions, in which only the record `stuck` before `next` is unfinished. Each page counts as 15 bytes,
/// and a response has capacity for two.
pub(super) fn saved(stuck: u8, next: u64, mut bytes_left: usize) -> SavedQueue {
    let at = |number| TopicPartition {
        topic_id: KEY.0,
        partition: PartitionId::new(number),
    };
    let describe = |request: m::DescribeQueueRequest| {
        let partitions = (0..3).map(at).map(|at| m::QueuePartitionDescription {
            at,
            first_unfinished: Offset::new(stuck.into()),
            next: Offset::new(next),
            report: m::QueueReport {
                ready: 1,
                leased: 0,
                waiting: 0,
                blocked: 0,
                dead: 0,
                is_full: false,
                dead_letter_error: None,
                holders: Vec::new(),
            },
            dead_total: 0,
            expired_total: 0,
            pages: Vec::from_iter(request.pages_of.contains(&at).then(|| m::QueuePage {
                number: 0,
                runs: vec![1, 0, stuck].into(),
            })),
        });
        let response = m::DescribeQueueResponse {
            definition: m::QueueDefinition::new(m::QueueKind::Shared),
            topics: vec![TopicName::new("orders").unwrap()],
            members: Vec::new(),
            partitions: partitions.collect(),
            redriven: vec![m::RedrivePosition {
                at: at(9),
                next: Offset::new(next / 2),
            }],
            handled: None,
        };
        std::future::ready(
            (request.pages_of.len() <= 2)
                .then_some(response)
                .ok_or(ErrorCode::InvalidRequest),
        )
    };
    let read = SavedQueue::read(
        "mail".into(),
        |_| true,
        &mut bytes_left,
        describe,
        |code| Some(*code),
    );
    run(read).unwrap().unwrap()
}

/// One handled letter of the queue that [`saved`] returns.
pub(super) fn handled(offset: u64) -> SavedLetters {
    let at = TopicPartition {
        topic_id: KEY.0,
        partition: PartitionId::new(9),
    };
    SavedLetters {
        queue: "mail".into(),
        pages: m::HandledLetters::of(at, [Offset::new(offset)]),
    }
}

pub(super) fn catalog_with(queues: Vec<SavedQueue>) -> Catalog {
    Catalog {
        queues,
        ..Catalog::of(&ClusterImage::default(), Timestamp::from_millis(1))
    }
}

/// `next` and the number of pages, by partition.
fn outline(queue: &SavedQueue) -> Vec<(u64, usize)> {
    queue
        .positions
        .iter()
        .map(|one| (one.next.get(), one.pages.len()))
        .collect()
}

#[test]
fn a_queue_state_too_large_to_upload_is_reduced_to_the_offset_of_its_first_unfinished_job() {
    assert_eq!(outline(&saved(2, 9, 100)), [(9, 1); 3]);
    assert_eq!(outline(&saved(2, 9, 20)), [(9, 1), (2, 0), (2, 0)]);
}

#[test]
fn rolling_a_queue_back_to_an_older_saved_state_does_not_undo_an_offset_reset() {
    let mut reset = saved(1, 3, 100);
    assert!(reset.rewind(&saved(4, 9, 100)));
    assert_eq!(outline(&reset), [(1, 0); 3]);

    let (mut ordered, mut older) = (saved(10, 12, 100), saved(4, 9, 100));
    ordered.definition.settings.push(m::ConfigEntry {
        key: "order".into(),
        value: "key".into(),
    });
    older.positions.pop();
    assert!(!ordered.rewind(&older));
    assert_eq!(outline(&ordered), [(4, 0), (4, 0), (12, 1)]);
}

#[test]
fn cluster_metadata_in_the_object_store_uses_format_version_2_only_if_it_has_queues() {
    for (queues, version) in [(Vec::new(), 1), (vec![saved(2, 9, 100)], 2)] {
        let catalog = catalog_with(queues);
        let sealed = seal(KEY, OBJECT, &catalog);
        assert_eq!(
            (sealed[5], open(KEY, OBJECT, &sealed)),
            (version, Ok(catalog))
        );
        let mut later = sealed[..sealed.len() - 4].to_vec();
        later[5] = 6;
        assert_eq!(
            open::<Catalog>(KEY, OBJECT, &with_checksum(&later)),
            Err(Flaw::Version(6))
        );
    }
}

#[test]
fn a_catalog_has_format_version_4_only_if_it_has_handled_dead_letters() {
    for (handled, schema_id_next, version) in [
        (Vec::new(), Some(7), 3),
        (vec![handled(20)], Some(7), 4),
        (vec![handled(20)], None, 4),
    ] {
        let catalog = Catalog {
            schema_id_next,
            handled,
            ..catalog_with(vec![saved(2, 9, 100)])
        };
        let sealed = seal(KEY, OBJECT, &catalog);
        assert_eq!(
            (sealed[5], open(KEY, OBJECT, &sealed)),
            (version, Ok(catalog))
        );
    }
}

#[test]
fn a_catalog_with_a_growing_topic_has_format_version_5_and_ends_with_its_id() {
    let catalog = Catalog {
        growing: vec![highwater_protocol::ids::TopicId::from_bytes([7; 16])],
        ..catalog_with(Vec::new())
    };
    let sealed = seal(KEY, OBJECT, &catalog);
    assert!(sealed[..sealed.len() - 4].ends_with(&[7; 16]));
    assert_eq!((sealed[5], open(KEY, OBJECT, &sealed)), (5, Ok(catalog)));
}
