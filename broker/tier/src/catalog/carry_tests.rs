//! Each way in which metadata can be older than a catalog.

use highwater_cluster::metadata::image::ClusterImage;
use highwater_config::TopicConfig;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{Offset, PartitionId, TopicId, TopicName};
use highwater_protocol::messages::{
    ConfigEntry, HandledLetters, RESTORE_ID, TierObject, TierPointer,
};
use highwater_protocol::metadata_record::MetadataRecord;

use super::{Catalog, SuspectMarks};
use crate::queues::SavedLetters;
use crate::testing::{Memory, run};
use crate::{Host as _, names};

const ID: TopicId = TopicId::from_bytes([1; 16]);
const ON: (&str, &str) = ("tiered", "on");

fn image(id: TopicId, partitions: u32, configs: &[(&str, &str)]) -> ClusterImage {
    let configs = configs.iter().map(|&(key, value)| ConfigEntry {
        key: key.into(),
        value: value.into(),
    });
    let created = MetadataRecord::TopicCreated {
        id,
        name: TopicName::new("t").unwrap(),
        partitions,
        replicas: 1,
        isr_min: 1,
        configs: configs.collect(),
    };
    let mut image = ClusterImage::default();
    image.apply(&created).unwrap();
    image
}

fn stored(configs: &[(&str, &str)], round: u64, start: u64) -> ClusterImage {
    let mut image = image(ID, 1, configs);
    let pointer = TierPointer {
        end: Offset::new(9),
        ..TierPointer::empty(round, Offset::new(start))
    };
    let changed = MetadataRecord::TierChanged {
        topic_id: ID,
        partition: PartitionId::ZERO,
        pointer,
    };
    image.apply(&changed).unwrap();
    image
}

fn deleted(is_done: bool) -> ClusterImage {
    let mut image = image(ID, 1, &[ON]);
    image
        .apply(&MetadataRecord::TopicDeleted { id: ID })
        .unwrap();
    image
        .apply(&MetadataRecord::TierPurged {
            topic_id: ID,
            is_done,
        })
        .unwrap();
    image
}

struct Outcome {
    catalog: Catalog,
    suspect_marks: SuspectMarks,
    differences: String,
}

/// Starts twice with `local`, so that only a carried catalog still knows `saved`.
fn restart(saved: &ClusterImage, local: &ClusterImage) -> Outcome {
    let host = Memory::default();
    let start = |before: &Catalog| {
        let (mut catalog, mut suspect_marks) =
            (Catalog::of(local, host.stamp()), SuspectMarks::of(local));
        suspect_marks.compare(Some(before), local, &TopicConfig::default());
        let differences = run(catalog.carry(&host, before, local, &suspect_marks))
            .unwrap()
            .concat();
        Outcome {
            catalog,
            suspect_marks,
            differences,
        }
    };
    start(&start(&Catalog::of(saved, host.stamp())).catalog)
}

#[test]
fn catalogs_keep_what_restored_metadata_lacks_and_name_the_remedy() {
    let tiered = || image(ID, 1, &[ON]);
    for (saved, local, remedy) in [
        (tiered(), ClusterImage::default(), "recover --topic t`"),
        (image(ID, 3, &[ON]), tiered(), "add-partitions t --to 3"),
        (tiered(), image(ID, 1, &[]), "set tiered=on"),
        (
            stored(&[ON], 1, 5),
            stored(&[ON], 1, 0),
            "trim t -p 0 --before 5",
        ),
    ] {
        let Outcome {
            catalog,
            differences,
            ..
        } = restart(&saved, &local);
        assert!(differences.contains(remedy), "{remedy}: {differences}");
        assert_eq!(catalog, Catalog::of(&saved, catalog.written));
    }
    let namesake = image(TopicId::from_bytes([2; 16]), 1, &[]);
    assert!(
        restart(&tiered(), &namesake)
            .differences
            .contains("--topic t.hidden-")
    );
    assert!(
        restart(&deleted(false), &tiered())
            .differences
            .contains("topic delete t")
    );
}

#[test]
fn metadata_that_is_newer_than_the_catalog_replaces_it() {
    for local in [
        deleted(false),
        deleted(true),
        stored(&[], 2, 0),
        stored(&[ON], 2, 5),
    ] {
        let Outcome {
            catalog,
            suspect_marks,
            differences,
        } = restart(&stored(&[ON], 1, 0), &local);
        assert!(
            differences.is_empty() && suspect_marks.is_settled(),
            "{differences}"
        );
        assert_eq!(catalog, Catalog::of(&local, catalog.written));
    }
}

#[test]
fn a_restored_shorter_retention_waits_until_it_is_set_again() {
    for (key, short, long) in [
        ("retention.ms", "1h", "9d"),
        ("retention.bytes", "1GiB", "9GiB"),
    ] {
        let [local, saved] = [short, long].map(|value| stored(&[ON, (key, value)], 1, 0));
        assert!(!SuspectMarks::of(&local).may_expire(ID));
        assert!(restart(&local, &saved).suspect_marks.may_expire(ID));
        let mut outcome = restart(&saved, &local);
        assert!(outcome.differences.contains(&format!("set {key}={long}")));
        assert!(!outcome.suspect_marks.may_expire(ID));
        outcome.suspect_marks.on_image(&saved);
        outcome.suspect_marks.on_image(&local);
        assert!(outcome.suspect_marks.may_expire(ID));
    }
}

#[test]
fn the_handled_letters_of_a_hidden_topic_are_carried() {
    let (host, local) = (Memory::default(), ClusterImage::default());
    let mut before = Catalog::of(&image(ID, 1, &[ON]), host.stamp());
    before.handled.push(SavedLetters {
        queue: "jobs".to_owned(),
        pages: vec![HandledLetters {
            at: TopicPartition {
                topic_id: ID,
                partition: PartitionId::ZERO,
            },
            number: 0,
            bits: vec![1_u8].into(),
        }],
    });
    let mut next = Catalog::of(&local, host.stamp());
    run(next.carry(&host, &before, &local, &SuspectMarks::default())).unwrap();
    assert_eq!(next.handled, before.handled);
}

#[test]
fn a_hidden_incomplete_topic_without_objects_is_forgotten() {
    let saved = image(ID, 1, &[ON, (RESTORE_ID, "7")]);
    let outcome = restart(&saved, &ClusterImage::default());
    assert!(outcome.catalog.topics.is_empty() && outcome.differences.is_empty());
}

#[test]
fn a_catalog_proves_that_a_round_was_committed() {
    let suspect_marks = restart(&stored(&[ON], 2, 0), &stored(&[ON], 1, 0)).suspect_marks;
    assert_eq!(suspect_marks.proven_round((ID, PartitionId::ZERO)), Some(2));
}

#[test]
fn a_purge_is_inherited_only_if_the_topic_has_objects_and_is_not_in_use() {
    let host = Memory::default();
    let catalog = Catalog::of(&deleted(false), host.stamp());
    let inherits = |image: &ClusterImage| {
        run(catalog.unfinished_purges(&host, image))
            .unwrap()
            .contains(&ID)
    };
    assert!(!inherits(&ClusterImage::default()));
    let object = TierObject {
        round: 1,
        index: 1,
        nonce: 1,
    };
    run(host.put(&names::name((ID, PartitionId::ZERO), object), Vec::new())).unwrap();
    assert!(inherits(&ClusterImage::default()));
    assert!(!inherits(&image(ID, 1, &[ON])));
}
