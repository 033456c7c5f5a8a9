//! Keeps a suspect apart from a share consumer's other records, in all partitions that this broker leads.
//!
//! Highwater's own workers do that themselves. Kafka's clients know nothing of suspects, and fetch ahead while they work, so a
//! crash would cost an attempt of every record that they hold.
//!
//! A record is a *suspect* if its last attempt may have failed because of another record: its lease expired, or its worker was
//! lost, left, or let go of it without blaming it. A good record dies of another's crashes only if it shares all of them, so it is
//! enough to deliver a suspect alone for its last two attempts. It gets no extra attempt, so `attempts=1` gives no protection.
//!
//! A share consumer gets a suspect only while it holds no other record, and then gets nothing else. For the first `lease` in which
//! a suspect is ready, members that hold records get no further ones, so that one of them comes free.
//!
//! Brokers do not know what a member holds at other brokers. So when a share consumer first asks for the last attempt of a suspect,
//! the record waits once more. The pause is 1 second at the broker with the lowest id and 2 seconds longer at each following one,
//! and the ninth begins at 1 again. A member that has had the previous attempt itself has not crashed, and causes only the pause of
//! 1 second. The pauses do not help if a job takes longer than 2 seconds.

use std::collections::BTreeSet;

use highwater_cluster::moment::Moment;
use highwater_replica::key::Key;

use super::LedQueue;

/// What a worker may lease now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Allowance {
    Anything,
    /// It holds nothing, and a suspect is next in this partition.
    SuspectFirst(Key),
    /// It holds other records.
    NoSuspect,
    /// It holds a suspect, or must finish its records to make way for one.
    Nothing,
}

/// The allowance of a share consumer that fetches from the requested partitions.
pub(super) fn allowance(
    queue: &LedQueue,
    member_id: &str,
    requested: &BTreeSet<Key>,
    now: Moment,
) -> Allowance {
    let (mut is_busy, mut must_make_way, mut suspect) = (false, false, None);
    for served in queue.all() {
        let mut state = served.state.lock();
        let holder = state.holder(member_id);
        let Some(machine) = state.machine() else {
            continue;
        };
        if holder.is_some_and(|holder| machine.has_lone_lease(holder)) {
            return Allowance::Nothing;
        }
        is_busy |= holder.is_some_and(|holder| machine.leases().contains_key(&holder));
        if requested.contains(&served.key())
            && let Some(waited_ms) = machine.next_suspect_waited_ms(now)
        {
            suspect = Some(served.key());
            // Only renewed records are held for longer than a lease, and those could hold up the queue for hours.
            must_make_way |= waited_ms < u64::from(machine.settings().lease_ms);
        }
    }
    match suspect {
        _ if is_busy && must_make_way => Allowance::Nothing,
        _ if is_busy => Allowance::NoSuspect,
        Some(key) => Allowance::SuspectFirst(key),
        None => Allowance::Anything,
    }
}
