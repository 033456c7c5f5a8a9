//! What comes back from the store alone.

use highwater_cluster::metadata::image::ClusterImage;
use highwater_config::CleanupPolicy;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::LeaderEpoch;
use highwater_protocol::messages::{self as m, ConfigEntry, TierPointer};
use highwater_protocol::record_batch::Batches;
use highwater_protocol::restored_batch::verify_restored_batch;
use highwater_protocol::transaction_record::TransactionResult::{Abort, Commit};
use highwater_replica::test_replica::{
    begin_transaction, end_transaction, guard_for, transactional,
};

use super::*;
use crate::catalog::{Catalog, CatalogPartition, CatalogTopic};
use crate::recover::{Found, Positions, Refill, find};

/// The present state, with a group that is five records behind.
pub(super) fn catalog(it: &Fixture) -> Catalog {
    let (end, now) = (it.partition().high_watermark(), it.host.stamp());
    let policy = if it.pointer().is_copy {
        "compact"
    } else {
        "delete"
    };
    let entry = |(key, value): (&str, &str)| ConfigEntry {
        key: key.into(),
        value: value.into(),
    };
    let topic = CatalogTopic {
        id: key().0,
        name: it.partition().topic().clone(),
        replicas: 1,
        configs: [("tiered", "on"), ("cleanup.policy", policy)]
            .map(entry)
            .into(),
        partitions: vec![CatalogPartition {
            leader_epoch: LeaderEpoch::ZERO,
            end: Some(end),
            pointer: Some(it.pointer()),
        }],
    };
    let offset = Offset::new(end.get() - 5);
    let committed = Some(m::CommittedOffset {
        offset,
        leader_epoch: None,
        metadata: None,
        committed_at: now,
    });
    let partitions = vec![m::OffsetFetchPartition {
        partition: key().1,
        error: ErrorCode::None,
        committed,
    }];
    let group = m::OffsetFetchGroupResult {
        group_id: "billing".into(),
        error: ErrorCode::None,
        message: None,
        topics: vec![m::OffsetFetchTopic {
            topic_id: key().0,
            partitions,
        }],
    };
    Catalog {
        topics: vec![topic],
        groups: vec![group],
        is_complete: true,
        ..Catalog::of(&ClusterImage::default(), now)
    }
}

pub(super) fn found(it: &Fixture, catalog: &Catalog) -> Found {
    let topic = &catalog.topics[0];
    run(find(&*it.host, topic, key(), &topic.partitions[0])).unwrap()
}

#[test]
fn recovery_from_remote_storage_finds_the_latest_start_and_end_offsets_of_a_partition() {
    let it = Fixture::uploaded(10);
    let old = catalog(&it);
    it.append(30);
    it.upload();
    let newest = found(&it, &old);
    assert_eq!(
        (
            newest.pointer,
            newest.leader_epoch.get(),
            newest.warnings.len()
        ),
        (it.pointer(), 1, 0)
    );

    it.trim(15);
    it.lose(&it.piece(2));
    let trimmed = found(&it, &catalog(&it));
    assert_eq!(trimmed.pointer, it.pointer());
    assert!(trimmed.warnings[0].contains("10 offsets, the first at 20"));
    it.lose(&it.head());
    let headless = found(&it, &catalog(&it));
    assert_eq!(headless.pointer, it.pointer());
    assert!(headless.warnings[0].contains("tier repair"));

    let mut positions = Positions::default();
    positions.rewind(&old, &[(key(), headless)].into());
    assert_eq!(positions.all.pop_first().unwrap().1.offset.get(), 15);
    it.host.world().objects.insert(it.head(), "damaged".into());
    assert!(found(&it, &old).gives_up);

    it.host.set_pointer(&TierPointer::empty(3, Offset::new(15)));
    assert_eq!(found(&it, &catalog(&it)).pointer, it.pointer());
}

#[test]
fn restoring_a_compacted_log_from_the_store_omits_aborted_records() {
    let it = Fixture::new();
    it.append(3);
    for (producer, result) in [(8, Abort), (9, Commit)] {
        let batch = transactional(producer, 0, 2);
        begin_transaction(it.partition(), &batch, guard_for(it.partition(), &batch)).unwrap();
        it.append(12);
        end_transaction(it.partition(), producer, 1, result);
    }
    it.replica.log().trim_prefix(Offset::new(2)).unwrap();
    it.configure(|config| config.cleanup_policy = CleanupPolicy::Compact);
    it.upload();
    let copy = found(&it, &catalog(&it)).manifest;
    let read = || {
        let (mut refill, mut next, mut offsets) =
            (Refill::new(key(), &copy), Offset::ZERO, Vec::new());
        while next < copy.end {
            for batch in Batches::new(&run(refill.after(&*it.host, next)).unwrap()) {
                let header = verify_restored_batch(batch.unwrap().1, u32::MAX).unwrap();
                assert_eq!(header.base_offset, next);
                offsets.extend((next.get()..).take(header.record_count as usize));
                next = header.next_offset();
            }
        }
        (offsets, refill.lost)
    };
    let kept: Vec<_> = (2..3).chain(5..17).chain(18..32).collect();
    assert_eq!(read(), (kept.clone(), 0));
    it.host.damage(&it.piece(0), 80);
    assert_eq!(read(), (kept[2..].to_vec(), 4), "only one block is lost");
}

#[test]
fn recovery_from_tiered_storage_rewinds_group_offsets_that_are_past_the_uploaded_records() {
    let it = Fixture::uploaded(10);
    let older = catalog(&it);
    it.append(8);
    let newer = catalog(&it);
    let all = [(key(), found(&it, &newer))].into();
    let mut positions = Positions::default();
    for (catalog, is_done, offset) in [(newer, false, 10), (older, true, 5)] {
        assert_eq!(positions.rewind(&catalog, &all), is_done);
        assert_eq!(
            positions.all[&("billing".to_owned(), key())].offset.get(),
            offset
        );
    }
}

#[test]
fn a_queue_recovered_with_older_offsets_keeps_its_newest_settings() {
    let it = Fixture::uploaded(10);
    let mut older = catalog(&it);
    it.append(8);
    let mut newer = catalog(&it);
    newer.groups.clear();
    newer.queues = vec![queues::saved(12, 18, 100)];
    newer.queues[0].definition.is_paused = true;
    older.queues = vec![queues::saved(2, 9, 100); 2];
    older.queues[1].name = "deleted".into();
    let all = [(key(), found(&it, &newer))].into();
    let mut positions = Positions::default();
    assert!(!positions.rewind(&newer, &all) && !positions.queues["mail"].1);
    assert!(positions.rewind(&older, &all));
    let mut expected = older.queues[0].clone();
    expected.definition.is_paused = true;
    assert_eq!(
        positions.queues,
        [("mail".to_owned(), (expected, true))].into()
    );
}

#[test]
fn recovery_from_object_storage_skips_a_corrupt_manifest_that_was_never_committed() {
    let it = Fixture::uploaded(10);
    it.host.world().holds_commits = true;
    it.append(1);
    it.upload();
    it.host.damage(it.names().last().unwrap(), 80);
    let newest = run(newest_manifest(&*it.host, key())).unwrap().unwrap();
    assert_eq!(newest.0, it.pointer());
    assert_eq!(
        found(&it, &catalog(&it)).pointer.manifest,
        it.pointer().manifest
    );
}

#[test]
fn a_recovered_queue_gets_its_handled_dead_letters_from_the_same_catalog_as_its_state() {
    let it = Fixture::uploaded(10);
    let with = |letter: Option<u64>| Catalog {
        queues: vec![queues::saved(2, 9, 100)],
        handled: Vec::from_iter(letter.map(queues::handled)),
        ..catalog(&it)
    };
    let (oldest, covered) = (with(Some(20)), with(Some(21)));
    it.append(8);
    let all = [(key(), found(&it, &covered))].into();
    let mut positions = Positions::default();
    for (catalog, expected) in [
        (with(Some(22)), queues::handled(22).pages),
        (with(None), Vec::new()),
        (covered, queues::handled(21).pages),
        (oldest, queues::handled(21).pages),
    ] {
        positions.rewind(&catalog, &all);
        assert_eq!(positions.handled["mail"], expected);
    }
}
