//! **H9, stale reads.** The end of a partition in a response to a request of time `t` is behind
//! every record that was acknowledged, at the latest, `stale_ms_max` before `t`:
//! `end > max { off(v) : v in acked, complete(v) < t - stale_ms_max }`.
//!
//! Only the responses of ListOffsets count. A fetch response has a high watermark too, but a new
//! leader may not know the true one yet and then reports a lower one; these are measured
//! ([`longest_stale_fetch`]) and not checked.
//!
//! Sorted by time with the running maximum, then one search per response: O(n log n).

use std::time::Duration;

use super::{Check, needs_acks_all};
use crate::event::{Bound, Moment, Purpose};
use crate::finding::{Findings, Scope};
use crate::history::{History, PartitionHistory, Write};

pub(super) const CHECK: Check =
    Check::new("H9", "no reported end is outdated", run).unless(needs_acks_all);

/// The highest acknowledged offset at any moment.
struct Acked<'a>(Vec<(Moment, u64, &'a Write)>);

impl<'a> Acked<'a> {
    fn of(partition: &'a PartitionHistory) -> Self {
        let acked = partition.acked_offsets();
        let acked = acked.map(|(offset, write)| (write.complete, offset, write));
        let mut acked: Vec<_> = acked.collect();
        acked.sort_by_key(|(complete, ..)| *complete);
        let mut highest: Option<(u64, &Write)> = None;
        for (_, offset, write) in &mut acked {
            match highest {
                Some((top, of)) if top > *offset => (*offset, *write) = (top, of),
                _ => highest = Some((*offset, *write)),
            }
        }
        Self(acked)
    }

    /// The highest offset acknowledged before `moment`, and its record.
    fn before(&self, moment: Moment) -> Option<(u64, &'a Write)> {
        let count = self.0.partition_point(|(complete, ..)| *complete < moment);
        let (_, offset, write) = self.0.get(count.checked_sub(1)?)?;
        Some((*offset, *write))
    }

    /// For how long an end that was requested at `requested` had been outdated.
    fn staleness(&self, end: u64, requested: Moment) -> Option<Duration> {
        let first = self.0.partition_point(|(_, highest, _)| *highest < end);
        let (known, ..) = self.0.get(first)?;
        (*known < requested).then(|| requested.since(*known))
    }
}

fn run(history: &History, findings: &mut Findings) {
    let allowed = Duration::from_millis(history.header.rules.stale_ms_max);
    for scope in Scope::all(history) {
        let partition = scope.partition;
        let acked = Acked::of(partition);
        for listed in &partition.listed {
            if listed.bound == Bound::Latest
                && let Some(stale) = acked.staleness(listed.offset, listed.invoke)
                && stale > allowed
                && let Some((offset, write)) = acked.before(listed.invoke)
            {
                let (end, ms) = (listed.offset, stale.as_secs_f64() * 1e3);
                let what = format!("the reported end, {end}, had been outdated for {ms:.3} ms");
                findings.add(|| scope.sent(what, offset, write).listed(history, listed));
            }
        }
    }
}

/// For how long the most outdated high watermark in a fetch response had been outdated.
pub(crate) fn longest_stale_fetch(history: &History) -> Option<Duration> {
    let of = |partition: &PartitionHistory| {
        let acked = Acked::of(partition);
        let polls = partition.polls.iter();
        let tails = polls.filter(|poll| poll.purpose == Purpose::Tail);
        let stale = tails.filter_map(|poll| acked.staleness(poll.high_watermark?, poll.invoke));
        stale.max()
    };
    history.partitions.iter().filter_map(of).max()
}
