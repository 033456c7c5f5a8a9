//! The host with a small machine, on replicas without a network.

use std::sync::LazyLock;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_cluster::replication::leader::ReplicaView;
use highwater_config::TopicConfig;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::Acks;
use highwater_protocol::shard_record::encode_key;
use highwater_replica::test_replica::Replica;
use highwater_storage::LogOptions;

use super::*;
use crate::shard::counters::{Count, CounterReply, CounterRequest, Counters, PANICS_AT};

type Receiver = oneshot::Receiver<Outcome<Counters>>;

const UNAVAILABLE: Option<Result<u64, ErrorCode>> = Some(Err(ErrorCode::CoordinatorUnavailable));
const NOT_COORDINATOR: Option<Result<u64, ErrorCode>> = Some(Err(ErrorCode::NotCoordinator));

fn at(now_ms: u64) -> At<'static> {
    static EMPTY: LazyLock<ClusterImage> = LazyLock::new(ClusterImage::default);
    At {
        now: Moment::from_millis(now_ms),
        wall: Timestamp::from_millis(1),
        expiry: ExpiryTime::exact(Timestamp::from_millis(1)),
        cluster: &EMPTY,
        cluster_index: 0,
        epoch: LeaderEpoch::ZERO,
        fresh_id: None,
    }
}

/// A shard on a replica that leads in this epoch, not loaded yet.
fn new_shard(replica: &Replica, epoch: u32) -> Shard<Counters> {
    let partition = Arc::clone(&replica.partition);
    let epoch = LeaderEpoch::new(epoch);
    Shard::new(partition, epoch, Arc::new(()), Arc::new(|| true))
}

fn load(shard: &Shard<Counters>) -> LoadStep {
    loop {
        match shard.load_step(100, &at(0)) {
            LoadStep::More => {}
            other => return other,
        }
    }
}

fn loaded(replica: &Replica, epoch: u32) -> Shard<Counters> {
    let shard = new_shard(replica, epoch);
    assert_eq!(load(&shard), LoadStep::Done);
    shard
}

fn ask(shard: &Shard<Counters>, request: CounterRequest) -> Result<Receiver, ErrorCode> {
    let accepted = shard.request(request, &at(0));
    accepted
        .map(|accepted| accepted.outcome)
        .map_err(|error| error.code)
}

fn add(shard: &Shard<Counters>, change: u64) -> Receiver {
    let name = "a".to_owned();
    ask(shard, CounterRequest::Add { name, change }).unwrap()
}

fn read_request() -> CounterRequest {
    let name = "a".to_owned();
    CounterRequest::Read { name }
}

fn read(shard: &Shard<Counters>) -> Receiver {
    ask(shard, read_request()).unwrap()
}

fn wait_above(shard: &Shard<Counters>, above: u64) -> Receiver {
    let request = CounterRequest::Await {
        name: "a".to_owned(),
        above,
        wait_ms_max: 1000,
    };
    ask(shard, request).unwrap()
}

/// The count that a response has; `None` while there is no response.
fn count(receiver: &mut Receiver) -> Option<Result<u64, ErrorCode>> {
    let outcome = receiver.try_recv().ok()?;
    Some(match outcome {
        Ok(CounterReply { counter, twin }) => {
            assert_eq!(counter, twin);
            Ok(counter.count)
        }
        Err(error) => Err(error.code),
    })
}

fn pair() -> (Replica, Replica) {
    let [leader, follower] = Replica::two();
    leader.lead_over(&[&follower], 5, &[1, 2], 2);
    follower.catch_up(&leader);
    (leader, follower)
}

/// The controller changes the in-sync replicas within leader epoch 5.
fn change_isr(leader: &Replica, change: u32, isr: &[u32], isr_min: usize) {
    let unknown = |node: &u32| (NodeId::new(*node), ReplicaView::default());
    let mut lead = leader.leadership(5, isr, isr_min, isr.iter().map(unknown).collect());
    lead.view.partition_epoch += change;
    lead.session_ms = 6000;
    let now = Moment::from_millis(1);
    leader.partition.become_leader(lead, now).unwrap();
}

#[test]
fn a_coordinator_responds_to_writes_and_reads_only_after_its_records_are_committed() {
    let (leader, follower) = pair();
    let shard = loaded(&leader, 5);
    assert_eq!(count(&mut read(&shard)), Some(Ok(0)));
    let mut responses = [add(&shard, 1), read(&shard), add(&shard, 2), read(&shard)];
    shard.deliver();
    assert_eq!(shard.gauges().parked, 4);
    for response in &mut responses {
        assert_eq!(count(response), None, "a new leader may not have it");
    }
    follower.catch_up(&leader);
    shard.deliver();
    let counts = responses.each_mut().map(count).map(Option::unwrap);
    assert_eq!(counts, [Ok(1), Ok(1), Ok(2), Ok(2)]);
    assert_eq!(shard.gauges(), ShardGauges::default());
    // A lease that ended meanwhile makes all of it worthless.
    assert_eq!(check_lease(Ok(1), true), Ok(1));
    let refused = check_lease(Ok(1), false).unwrap_err();
    assert_eq!(refused.code, ErrorCode::NotCoordinator);
}

/// A new coordinator loads records that are not committed yet: the next one may not have them.
#[test]
fn a_new_coordinator_delays_reads_until_the_records_it_loaded_are_committed() {
    let (leader, follower) = pair();
    let _change = add(&loaded(&leader, 5), 1);
    let shard = loaded(&leader, 5);
    let mut response = read(&shard);
    shard.deliver();
    assert_eq!(count(&mut response), None);
    follower.catch_up(&leader);
    shard.deliver();
    assert_eq!(count(&mut response), Some(Ok(1)));
}

/// The log is truncated and refilled to the same end while the broker follows, and the broker sees only that it leads again.
#[test]
fn a_coordinator_from_an_old_leader_epoch_cannot_append_when_its_broker_leads_again() {
    let (one, two) = pair();
    let old = loaded(&one, 5);
    let mut lost = add(&old, 1);
    two.lead(6, &[1, 2], 1);
    let other = loaded(&two, 6);
    let mut kept = add(&other, 2);
    one.follow(&two, 6, false);
    one.catch_up(&two);
    other.deliver();
    assert_eq!(count(&mut kept), Some(Ok(1)));
    let end = one.log().end();
    assert_eq!(end.get(), 2, "as before");

    one.lead(7, &[1, 2], 1);
    let mut late = add(&old, 3);
    assert_eq!(count(&mut late), NOT_COORDINATOR);
    assert_eq!(count(&mut lost), NOT_COORDINATOR);
    assert_eq!(one.log().end(), end);
    assert!(old.is_over());
    let new = loaded(&one, 7);
    let mut next = add(&new, 4);
    two.follow(&one, 7, false);
    two.catch_up(&one);
    new.deliver();
    assert_eq!(count(&mut next), Some(Ok(2)));
    // A load that is overtaken by another epoch serves nobody.
    let late = new_shard(&one, 7);
    one.lead(8, &[1, 2], 1);
    assert_eq!(load(&late), LoadStep::Done);
    assert!(late.is_over());
}

#[test]
fn a_refused_log_append_fails_the_request_and_leaves_the_coordinator_state_unchanged() {
    let leader = Replica::alone();
    let has_capacity = Arc::new(AtomicBool::new(true));
    let capacity = Arc::clone(&has_capacity);
    let may_append = Arc::new(move || capacity.load(Ordering::Relaxed));
    let partition = Arc::clone(&leader.partition);
    let shard = Shard::<Counters>::new(partition, LeaderEpoch::new(1), Arc::new(()), may_append);
    load(&shard);
    assert_eq!(count(&mut add(&shard, 1)), Some(Ok(1)));
    has_capacity.store(false, Ordering::Relaxed);
    assert_eq!(count(&mut add(&shard, 2)), UNAVAILABLE);
    has_capacity.store(true, Ordering::Relaxed);
    // Too few replicas in sync.
    leader.lead(1, &[1], 2);
    let mut held = wait_above(&shard, 1);
    assert_eq!(count(&mut add(&shard, 3)), UNAVAILABLE);
    assert_eq!(
        count(&mut held),
        UNAVAILABLE,
        "it was to be answered with that change"
    );
    assert_eq!(shard.look(|counters| counters.refused), Some(2));
    assert_eq!(count(&mut read(&shard)), Some(Ok(1)));
}

/// On brokers with small frames, the topics of coordinators allow only small batches. A larger decision must still be
/// written, or a rebalance or a transaction never ends.
#[test]
fn max_message_bytes_does_not_limit_a_coordinators_own_writes() {
    let leader = Replica::alone();
    let config = TopicConfig {
        max_message_bytes: 1 << 10,
        ..TopicConfig::default()
    };
    let options = LogOptions::default();
    leader.partition.configure(Arc::new(config), options);
    let shard = loaded(&leader, 1);
    let name = "a".repeat(2 << 10);
    let mut large = ask(&shard, CounterRequest::Add { name, change: 1 }).unwrap();
    assert_eq!(count(&mut large), Some(Ok(1)));
}

#[test]
fn a_coordinator_fails_pending_requests_when_its_partition_falls_below_min_isr() {
    let (leader, _) = pair();
    let shard = loaded(&leader, 5);
    let (mut change, mut look) = (add(&shard, 1), read(&shard));
    change_isr(&leader, 1, &[1], 2);
    shard.deliver();
    assert_eq!(
        (count(&mut change), count(&mut look)),
        (UNAVAILABLE, UNAVAILABLE)
    );
    assert!(ErrorCode::CoordinatorUnavailable.may_have_committed());
    // The map has it, and nobody is told before it is committed.
    assert_eq!(count(&mut read(&shard)), UNAVAILABLE);
    change_isr(&leader, 2, &[1], 1);
    assert_eq!(count(&mut read(&shard)), Some(Ok(1)));
}

#[test]
fn a_long_poll_ends_on_a_state_change_timeout_cancellation_or_coordinator_pause() {
    let leader = Replica::alone();
    let shard = loaded(&leader, 1);
    let held = || shard.look(Counters::held).unwrap();
    let [mut first, mut second, gone] = [0, 1, 9].map(|above| wait_above(&shard, above));
    shard.tick(&at(100));
    assert_eq!(held(), 3);
    assert_eq!(shard.gauges().parked, 0, "they are not parked");
    drop(gone);
    assert_eq!(count(&mut add(&shard, 1)), Some(Ok(1)));
    assert_eq!((count(&mut first), count(&mut second)), (Some(Ok(1)), None));
    shard.tick(&at(200));
    assert_eq!(held(), 1);
    shard.tick(&at(1000));
    assert_eq!(count(&mut second), Some(Ok(1)));

    let mut held_now = wait_above(&shard, 5);
    shard.pause();
    assert_eq!((count(&mut held_now), held()), (NOT_COORDINATOR, 0));
    let resumed = || shard.look(|counters| counters.resumed);
    assert_eq!(resumed(), Some(0));
    assert_eq!(count(&mut read(&shard)), Some(Ok(1)), "the lease is back");
    assert_eq!(resumed(), Some(1));
    shard.tick(&at(1100));
    // The process stood still, and heard nobody.
    let mut held_now = wait_above(&shard, 5);
    shard.tick(&at(1100 + PAUSE_MS + 1));
    assert_eq!((count(&mut held_now), resumed()), (UNAVAILABLE, Some(2)));
}

#[test]
fn loading_coordinator_state_is_retried_after_a_panic() {
    let leader = Replica::alone();
    assert_eq!(count(&mut add(&loaded(&leader, 1), 1)), Some(Ok(1)));
    let shard = new_shard(&leader, 1);
    let step = shard.load_step(1 << 20, &at(PANICS_AT.millis()));
    assert!(matches!(step, LoadStep::Failed(_)), "{step:?}");
    assert!(shard.gauges().is_loading);
    assert_eq!(load(&shard), LoadStep::Done);
    assert_eq!(count(&mut read(&shard)), Some(Ok(1)));
}

#[test]
fn a_delayed_request_does_not_time_out_early_if_it_arrives_with_a_stale_timestamp() {
    let leader = Replica::alone();
    let shard = loaded(&leader, 1);
    shard.tick(&at(900));
    // It looked at the clock long before, and waits for 1000 ms.
    let mut held = wait_above(&shard, 0);
    shard.tick(&at(1000));
    assert_eq!(count(&mut held), None);
    shard.tick(&at(1900));
    assert_eq!(count(&mut held), Some(Ok(0)));
}

#[test]
fn a_coordinator_returns_busy_when_too_many_responses_are_waiting_for_replication() {
    let (leader, follower) = pair();
    let shard = loaded(&leader, 5);
    let first = add(&shard, 1);
    let reads: Vec<_> = (1..PARKED_MAX).map(|_| read(&shard)).collect();
    assert_eq!(ask(&shard, read_request()).unwrap_err(), ErrorCode::Busy);
    follower.catch_up(&leader);
    shard.deliver();
    assert_eq!(count(&mut read(&shard)), Some(Ok(1)));
    drop((first, reads));
}

#[test]
fn an_unknown_record_type_disables_the_coordinator_but_leaves_its_partition_online() {
    let leader = Replica::alone();
    let shard = loaded(&leader, 1);
    assert_eq!(count(&mut add(&shard, 1)), Some(Ok(1)));
    let mut newer = BatchBuilder::new(Compression::None, None);
    let key = encode_key(77, &1_u32);
    newer.push(Timestamp::from_millis(1), Some(&key), None, &[]);
    leader.write(&newer.build(), Acks::All, Timestamp::from_millis(1));
    // Somebody else wrote to the log of a coordinator, whose map is no longer the log's.
    assert_eq!(count(&mut add(&shard, 2)), NOT_COORDINATOR);
    assert!(shard.is_over());
    let again = new_shard(&leader, 1);
    let LoadStep::Unreadable(reason) = load(&again) else {
        panic!("it cannot be read");
    };
    assert!(reason.contains("offset 2"), "{reason}");
    assert!(reason.contains("kind 77"), "{reason}");
    let refused = ask(&again, read_request()).unwrap_err();
    assert_eq!(refused, ErrorCode::CoordinatorUnavailable);
    assert!(again.gauges().is_unreadable);
    assert_eq!(leader.partition.offline_reason(), None);
}

#[test]
fn a_coordinator_loads_its_log_in_steps_and_stays_loading_after_a_read_error() {
    let leader = Replica::alone();
    let shard = loaded(&leader, 1);
    for change in 1..=20 {
        drop(add(&shard, change));
    }
    let again = new_shard(&leader, 1);
    let steps = (0..).take_while(|_| again.load_step(1, &at(0)) == LoadStep::More);
    assert_eq!(steps.count(), 19, "a batch each");
    let reply = add(&again, 21).try_recv().unwrap().unwrap();
    let expected = Count {
        count: 21,
        change: 21,
    };
    assert_eq!(reply.counter, expected);

    let late = new_shard(&leader, 1);
    leader.engine.close().unwrap();
    assert!(matches!(load(&late), LoadStep::Failed(_)));
    assert!(late.gauges().is_loading);
}

/// Its map may have changed by half, so nobody may see it any more.
#[test]
fn a_coordinator_that_panics_loads_its_log_again() {
    let leader = Replica::alone();
    let now = at(PANICS_AT.millis());
    for panics_in_tick in [true, false] {
        let shard = loaded(&leader, 1);
        let before = count(&mut read(&shard)).unwrap().unwrap();
        assert_eq!(count(&mut add(&shard, 1)), Some(Ok(before + 1)));
        let mut held = wait_above(&shard, 5);
        if panics_in_tick {
            shard.tick(&now);
        } else {
            let refused = shard.request(read_request(), &now);
            assert_eq!(refused.unwrap_err().code, ErrorCode::NotCoordinator);
        }
        assert!(shard.is_over());
        // The tick comes after a long pause.
        let told = match panics_in_tick {
            true => ErrorCode::CoordinatorUnavailable,
            false => ErrorCode::NotCoordinator,
        };
        assert_eq!(count(&mut held), Some(Err(told)));
        assert_eq!(count(&mut read(&loaded(&leader, 1))), Some(Ok(before + 1)));
    }
}

/// Otherwise a member whose heartbeats the former coordinator answers would lose its partitions without knowing it.
#[test]
fn a_new_coordinator_enforces_timeouts_only_once_the_old_coordinator_has_stopped_serving() {
    let [leader, former] = Replica::two();
    change_isr(&leader, 0, &[1, 2], 2);
    let shard = loaded(&leader, 5);
    let mut waiting = wait_above(&shard, 0);
    shard.tick(&at(1500));
    assert_eq!(count(&mut waiting), NOT_COORDINATOR);

    former.follow(&leader, 5, false);
    former.catch_up(&leader);
    let mut early = wait_above(&shard, 0);
    shard.tick(&at(1600));
    assert_eq!(count(&mut early), NOT_COORDINATOR);
    shard.tick(&at(1700));
    let mut waiting = wait_above(&shard, 0);
    shard.tick(&at(3000));
    assert_eq!(count(&mut waiting), Some(Ok(0)));
}

#[test]
fn a_write_to_a_new_coordinator_succeeds_once_the_former_leader_has_replicated_it() {
    let [leader, former] = Replica::two();
    change_isr(&leader, 0, &[1, 2], 2);
    let shard = loaded(&leader, 5);
    shard.tick(&at(100));
    former.follow(&leader, 5, false);
    former.catch_up(&leader);
    let mut change = add(&shard, 1);
    shard.tick(&at(200));
    assert_eq!(count(&mut change), None);
    former.catch_up(&leader);
    shard.deliver();
    assert_eq!(count(&mut change), Some(Ok(1)));
}

/// The controller elects another leader as soon as it hears of the log, and this broker may learn of that late.
#[test]
fn a_coordinator_whose_log_is_offline_responds_with_not_coordinator() {
    let (leader, _follower) = pair();
    let shard = loaded(&leader, 5);
    leader.engine.close().unwrap();
    assert_eq!(count(&mut read(&shard)), NOT_COORDINATOR);
    let found = leader.fetches().leaders.find(leader.partition.key(), None);
    assert_eq!(found.unwrap_err().code, ErrorCode::PartitionOffline);
}
