//! What a queue tells about jobs that have failed or expired.

use super::*;

fn peek(leader: &QueuePartition, from: u64) -> Vec<PeekedJob> {
    let requested = QueuePeek {
        at: AT,
        from: Offset::new(from),
        states: Vec::new(),
        jobs_max: u32::MAX,
    };
    leader.peek(&requested, Offset::MAX, Moment::default()).jobs
}

fn settle(leader: &mut QueuePartition, verdict: Verdict, offset: u64, reason: &str) {
    let verdict = Settlement {
        reason: Some(reason.to_owned()),
        ..settlement(verdict, (offset, offset), 1)
    };
    leader.name_worker(holder(0), &"w".into());
    leader
        .settle(holder(0), None, &[verdict], Moment::from_millis(1000))
        .unwrap();
}

fn record(offset: u64, key: Option<NonZeroU32>) -> Seen {
    Seen {
        offset: Offset::new(offset),
        key,
        not_before: Moment::default(),
        flaw: None,
    }
}

/// Stores the state, and returns its totals of dead and of expired records.
fn totals(coordinator: &mut Coordinator, leader: &mut QueuePartition) -> (u64, u64) {
    let write = leader.write(AT, Vec::new(), true, coordinator.time);
    let progress = write.progress.clone().unwrap();
    coordinator.confirm(leader, write).unwrap();
    (progress.dead_total, progress.expired_total)
}

fn losses(leader: &mut QueuePartition) -> Vec<(u64, Option<Loss>)> {
    leader
        .dead()
        .map(|dead| (dead.offset.get(), dead.loss))
        .collect()
}

#[test]
fn the_last_failure_of_a_job_is_stored_until_the_job_is_done() {
    let runs = b"\x44\0\x01";
    let failures = b"\x80\0\x01w\0\x02no\0\x01\0\0";
    let mut coordinator = Coordinator::new("backoff=none");
    let mut leader = coordinator.load();
    coordinator.admit(&mut leader, 1);
    coordinator.lease(&mut leader, 0, 1);
    settle(&mut leader, Verdict::Retry, 0, "no");
    assert_eq!(peek(&leader, 0)[0].reason.as_deref(), Some("no"));
    let write = leader.write(AT, Vec::new(), false, coordinator.time);
    assert_eq!(write.pages[0].runs, [&runs[..], failures].concat());
    assert_eq!(page::without_failures(&write.pages[0].runs), runs[..]);
    coordinator.confirm(&mut leader, write).unwrap();

    coordinator.fail_over();
    let mut leader = coordinator.load();
    let job = &peek(&leader, 0)[0];
    let told = job.worker.as_deref().zip(job.reason.as_deref());
    assert_eq!(told, Some(("w", "no")));
    coordinator.lease(&mut leader, 0, 1);
    settle(&mut leader, Verdict::Accept, 0, "");
    let write = leader.write(AT, Vec::new(), false, coordinator.time);
    assert!(write.pages[0].runs.is_empty());
}

#[test]
fn failures_beyond_the_limits_are_left_out_and_their_jobs_are_kept() {
    let mut coordinator = Coordinator::new("backoff=none leased.max=50000");
    let mut leader = coordinator.load();
    let records = (0..3000).map(|n| record(n * 10, None));
    leader.admit(records, Offset::new(30_000), coordinator.time.now);
    for (offset, _) in coordinator.lease(&mut leader, 0, 3000) {
        settle(
            &mut leader,
            Verdict::Retry,
            offset,
            &format!("{offset:é<400}"),
        );
    }
    assert_eq!(peek(&leader, 29_990)[0].reason, None);
    let write = leader.write(AT, Vec::new(), false, coordinator.time);
    let sizes = write
        .pages
        .iter()
        .map(|one| one.runs.len() - page::without_failures(&one.runs).len());
    assert!(sizes.clone().all(|bytes| bytes <= 32 << 10));
    assert!((499_000..=500_000).contains(&sizes.sum::<usize>()));
    coordinator.confirm(&mut leader, write).unwrap();
    let mut leader = coordinator.load();
    let jobs = peek(&leader, 0);
    assert_eq!(
        (jobs.len(), jobs[0].reason.as_ref().unwrap().len()),
        (1000, 511)
    );
    assert_eq!(coordinator.lease(&mut leader, 0, 9999).len(), 3000);
}

#[test]
fn every_deleted_offset_is_counted_once_and_covered_by_a_dead_letter() {
    for (start, letters) in [(5, 5), (1 << 40, 50_001)] {
        let mut coordinator = Coordinator::new("dead.letters=d");
        let mut leader = coordinator.load();
        coordinator.admit(&mut leader, 2);
        for _ in 0..2 {
            leader.on_tick(Offset::new(start), coordinator.time.now);
            assert_eq!(totals(&mut coordinator, &mut leader), (0, start));
            leader = coordinator.load();
        }
        let (losses, mut covered) = (losses(&mut leader), 0);
        for (offset, loss) in &losses {
            assert_eq!(*offset, covered);
            covered += loss.unwrap().offsets();
        }
        assert_eq!((losses.len(), covered), (letters, start));
        assert!(leader.lacks(1));
    }
}

#[test]
fn compacted_jobs_are_counted_and_do_not_free_a_key_that_is_in_use() {
    let mut coordinator = Coordinator::new("order=key dead.letters=d");
    let mut leader = coordinator.load();
    let records = [0, 3, 4].map(|offset| record(offset, Some(NonZeroU32::MIN)));
    leader.admit_counting_gaps(records.into_iter(), Offset::new(6), coordinator.time.now);
    leader.forget(
        Offset::new(3)..=Offset::new(3),
        Some(Loss::Compacted),
        |_| true,
    );
    assert_eq!(totals(&mut coordinator, &mut leader), (0, 4));
    let mut leader = coordinator.load();
    assert_eq!(losses(&mut leader), [(3, Some(Loss::Compacted))]);
    assert_eq!(coordinator.lease(&mut leader, 0, 9), [(0, 1)]);
    leader.on_dead_letter(Offset::new(3));
    coordinator.store(&mut leader).unwrap();
    assert_eq!(coordinator.lease(&mut leader, 0, 9), []);
    settle(&mut leader, Verdict::Accept, 0, "");
    coordinator.store(&mut leader).unwrap();
    assert_eq!(coordinator.lease(&mut leader, 0, 9), [(4, 1)]);
}

#[test]
fn the_reason_of_a_worker_cannot_pass_for_an_expiry() {
    let mut coordinator = Coordinator::new("dead.letters=d");
    let mut leader = coordinator.load();
    coordinator.admit(&mut leader, 1);
    coordinator.lease(&mut leader, 0, 1);
    settle(&mut leader, Verdict::Reject, 0, "(expired)");
    assert_eq!(totals(&mut coordinator, &mut leader), (1, 0));
    assert_eq!(losses(&mut coordinator.load()), [(0, None)]);
}
