//! Reads and look-ups through the cache.

use bytes::Bytes;
use highwater_protocol::ids::Timestamp;
use highwater_protocol::transaction_record::TransactionResult;
use highwater_replica::fetch::TierRead;
use highwater_replica::test_replica::{
    begin_transaction, end_transaction, guard_for, transactional,
};

use super::*;
use crate::cache::{Cache, CacheLimits, Reader};
use crate::lookup::Wanted;

/// So little that the cache holds one load at a time.
const TINY: u64 = 1;
const AMPLE: u64 = 1 << 20;

struct Reading(Fixture, Cache);

impl Reading {
    fn of(fixture: Fixture, bytes: u64) -> Self {
        fixture.evict();
        Self(
            fixture,
            Cache::new(CacheLimits {
                bytes,
                load_bytes: 600,
                loads_max: 1,
                timeout: MINUTE,
            }),
        )
    }

    fn ask(&self, reader: u64, offset: u64) -> TierRead {
        let Self(it, cache) = self;
        cache.read(
            &it.manifests,
            it.partition(),
            Offset::new(offset),
            100,
            reader,
            it.host.moment(),
        )
    }

    fn load(&self) {
        let Self(it, cache) = self;
        for load in cache.take_loads(it.host.moment()) {
            run(cache.load(&*it.host, &it.manifests, load)).unwrap();
        }
    }

    /// The batch at an offset, if this many loads bring it.
    fn read(&self, reader: u64, offset: u64, loads: usize) -> Option<Bytes> {
        for _ in 0..=loads {
            match self.ask(reader, offset) {
                TierRead::Records { records, .. } => return Some(records),
                _ => self.load(),
            }
        }
        None
    }
}

#[test]
fn remote_reads_return_the_original_log_bytes_with_a_tiny_or_large_cache() {
    for bytes in [TINY, AMPLE] {
        let fixture = Fixture::uploaded(50);
        let expected = fixture.replica.bytes();
        let it = Reading::of(fixture, bytes);
        assert!(
            (0..50)
                .flat_map(|at| it.read(1, at, 2).unwrap().to_vec())
                .eq(expected)
        );
    }
}

#[test]
fn the_cache_does_not_evict_blocks_that_are_unread_or_used_by_a_response() {
    let it = Reading::of(Fixture::uploaded(10), TINY);
    for _ in 0..2 {
        let _ = (it.ask(1, 0), it.ask(2, 5));
        (0..2).for_each(|_| it.load());
    }
    let response = it.read(1, 0, 0).unwrap();
    it.0.host.pass(MINUTE / 6);
    assert_eq!(it.read(2, 5, 5), None);
    drop(response);
    assert!(it.read(2, 5, 5).is_some());
}

#[test]
fn a_connection_with_many_pending_remote_reads_does_not_starve_another_connection() {
    let it = Reading::of(Fixture::uploaded(110), AMPLE);
    (0..10).for_each(|piece| drop(it.ask(1, 10 * piece)));
    assert!(it.read(2, 100, 5).is_some());
}

#[test]
fn a_remote_read_fails_as_unavailable_if_the_object_store_does_not_respond() {
    let it = Reading::of(Fixture::uploaded(10), AMPLE);
    assert!(matches!(it.ask(1, 0), TierRead::Loading));
    let _hanging = it.1.take_loads(it.0.host.moment());
    it.0.host.pass(MINUTE);
    assert!(matches!(it.ask(1, 0), TierRead::Unavailable(why) if why.contains("has not answered")));
}

#[test]
fn a_read_from_tiered_storage_also_returns_the_list_of_aborted_transactions() {
    let (fixture, batch) = (Fixture::new(), transactional(9, 0, 1));
    let partition = fixture.partition();
    begin_transaction(partition, &batch, guard_for(partition, &batch)).unwrap();
    end_transaction(partition, 9, 1, TransactionResult::Abort);
    fixture.upload();
    let it = Reading::of(fixture, AMPLE);
    it.read(1, 0, 2).unwrap();
    assert!(matches!(it.ask(1, 0), TierRead::Records { aborted, .. } if aborted.len() == 1));
}

#[test]
fn a_timestamp_lookup_skips_records_before_the_log_start_offset() {
    let it = Reading::of(Fixture::uploaded(10), AMPLE);
    it.read(1, 1, 2).unwrap();
    let reader = Reader {
        partition: it.0.partition(),
        id: 1,
        now: it.0.host.moment(),
    };
    let (wanted, offsets) = (
        Wanted::At(Timestamp::default()),
        Offset::new(1)..Offset::new(10),
    );
    let found = it.1.look_up(&it.0.manifests, reader, wanted, offsets);
    assert_eq!(found.unwrap().unwrap().0, Offset::new(1));
}
