//! A store that misleads or refuses, although it has lost nothing.

use std::time::Duration;

use highwater_config::CleanupPolicy;
use highwater_protocol::codec::Reserved;
use highwater_protocol::error_code::ErrorCode;
use highwater_replica::fetch::TierRead;

use super::recoveries::{catalog, found};
use super::*;
use crate::recover::Refill;
use crate::testing::Fault;
use crate::{Cache, CacheLimits};

const ALWAYS: usize = usize::MAX;

fn request(deep: bool, action: TierAction) -> CheckTierRequest {
    let (topic_id, partition) = key();
    CheckTierRequest {
        topic_id,
        partition,
        from: Offset::ZERO,
        deep,
        action,
        reserved: Reserved,
    }
}

#[test]
fn a_listed_object_is_not_given_up_because_reads_of_it_fail() {
    for fault in [Fault::Denied, Fault::CutOff, Fault::Refused] {
        let it = Fixture::uploaded(30);
        let (all, pointer, piece) = (it.replica.bytes(), it.pointer(), it.piece(0));
        it.evict();
        it.host.mislead(&piece, fault, ALWAYS);
        assert!(matches!(it.stored(), Err(TierError::Store(_))), "{fault:?}");
        let give_up = request(true, TierAction::GiveUp);
        run(it.tier_task.check(&*it.host, &it.manifests, &give_up)).unwrap_err();
        it.host.mislead(&piece, fault, 0);
        assert_eq!(it.pointer(), pointer);
        assert!(it.stored().unwrap() == all);
    }
}

#[test]
fn a_recovery_skips_no_keys_of_a_listed_object() {
    let it = Fixture::new();
    it.append(30);
    it.configure(|config| config.cleanup_policy = CleanupPolicy::Compact);
    it.upload();
    let (copy, piece) = (it.manifest(), it.piece(0));
    for fault in [Fault::Denied, Fault::CutOff, Fault::Refused] {
        let mut refill = Refill::new(key(), &copy);
        it.host.mislead(&piece, fault, ALWAYS);
        run(refill.after(&*it.host, Offset::ZERO)).unwrap_err();
        it.host.mislead(&piece, fault, 0);
        run(refill.after(&*it.host, Offset::ZERO)).unwrap();
        assert_eq!(refill.lost, 0);
    }
}

#[test]
fn a_readable_object_is_not_given_up_because_listings_are_wrong() {
    for fault in [Fault::Unlisted, Fault::ListedEmpty] {
        let mut it = Fixture::uploaded(30);
        it.evict();
        it.host.mislead(&it.piece(1), fault, ALWAYS);
        it.restart();
        assert_eq!(it.check(false, TierAction::GiveUp), []);
        assert_eq!(it.problem(), TierProblem::None);
    }
}

#[test]
fn a_recovery_does_not_lose_the_newest_round_to_an_incomplete_listing() {
    let it = Fixture::uploaded(10);
    let old = catalog(&it);
    it.append(30);
    it.upload();
    it.host.mislead(&it.head(), Fault::Unlisted, 1);
    assert_eq!(found(&it, &old).pointer, it.pointer());
    for name in it.names() {
        it.host.mislead(&name, Fault::Unlisted, ALWAYS);
    }
    assert!(found(&it, &catalog(&it)).gives_up);
}

#[test]
fn a_check_names_an_object_that_cannot_be_read() {
    let it = Fixture::uploaded(30);
    for name in [it.piece(0), it.head()] {
        it.host.mislead(&name, Fault::Refused, ALWAYS);
        for deep in [false, true] {
            let check = request(deep, TierAction::Check);
            let error = run(it.tier_task.check(&*it.host, &it.manifests, &check)).unwrap_err();
            assert_eq!(error.code, ErrorCode::PreconditionFailed);
            assert!(error.message.contains(&name), "{}", error.message);
        }
        it.host.mislead(&name, Fault::Refused, 0);
        assert_eq!(it.check(false, TierAction::Check), []);
    }
}

#[test]
fn a_waiting_reader_is_a_problem_for_as_long_as_it_waits() {
    let endings: [fn(&Fixture, &Cache); 3] = [
        |it, _| it.trim(10),
        |it, _| it.host.pass(2 * MINUTE),
        |it, cache| {
            it.host.mislead(&it.piece(0), Fault::Refused, 0);
            assert!((0..5).any(|_| reads(it, cache, 0)));
        },
    ];
    for end in endings {
        let (it, cache) = evicted();
        it.host.mislead(&it.piece(0), Fault::Refused, ALWAYS);
        for _ in 0..40 {
            assert!(!reads(&it, &cache, 0));
            reads(&it, &cache, 20);
            assert_eq!(problem(&it, &cache), TierProblem::Store);
        }
        end(&it, &cache);
        assert_eq!(problem(&it, &cache), TierProblem::None);
    }
}

#[test]
fn a_load_that_hangs_is_a_problem_after_the_timeout() {
    let (it, cache) = evicted();
    asks(&it, &cache, 0);
    let _running = cache.take_loads(it.host.moment());
    assert_eq!(problem(&it, &cache), TierProblem::None);
    it.host.pass(MINUTE);
    assert!(!asks(&it, &cache, 0));
    assert_eq!(problem(&it, &cache), TierProblem::Store);
}

fn evicted() -> (Fixture, Cache) {
    let it = Fixture::uploaded(30);
    it.evict();
    let limits = CacheLimits {
        bytes: 1 << 20,
        load_bytes: 600,
        loads_max: 8,
        timeout: MINUTE,
    };
    (it, Cache::new(limits))
}

/// Whether a reader gets records. Each offset has its own reader.
fn asks(it: &Fixture, cache: &Cache, offset: u64) -> bool {
    let (from, now) = (Offset::new(offset), it.host.moment());
    let read = cache.read(&it.manifests, it.partition(), from, 300, offset, now);
    matches!(read, TierRead::Records { .. })
}

/// The same, followed by the loads that are due a second later.
fn reads(it: &Fixture, cache: &Cache, offset: u64) -> bool {
    let has_records = asks(it, cache, offset);
    it.host.pass(Duration::from_secs(1));
    for load in cache.take_loads(it.host.moment()) {
        let _ = run(cache.load(&*it.host, &it.manifests, load));
    }
    has_records
}

fn problem(it: &Fixture, cache: &Cache) -> TierProblem {
    let waits = cache.waits(&it.manifests, it.host.moment());
    waits.added_to(it.tier_task.status()).problem
}
