//! Times without acknowledgements.

use serde::Serialize;

use crate::event::{Moment, Phase};
use crate::history::History;
use crate::verdict::ms;

/// The longest time without an acknowledgement in each partition.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct Pauses {
    /// By partition, in ms.
    pub by_partition_ms: Vec<f64>,
    /// Median over the partitions.
    pub p50_ms: f64,
    /// Maximum over the partitions.
    pub max_ms: f64,
}

/// A time in which a partition acknowledged nothing although records were in flight.
#[derive(Debug, Clone, Copy)]
struct Pause {
    from: Moment,
    to: Moment,
}

impl Pause {
    fn ms(self) -> f64 {
        ms(self.to.since(self.from))
    }
}

/// The pauses of each partition. Time without records in flight does not count.
fn pauses(history: &History) -> Vec<Vec<Pause>> {
    let of = |partition: &crate::history::PartitionHistory| {
        let acked = partition.writes.iter().filter(|write| write.is_acked());
        let mut acked: Vec<_> = acked.map(|write| (write.complete, write.invoke)).collect();
        acked.sort_unstable();
        let mut before: Option<Moment> = None;
        let mut found = Vec::with_capacity(acked.len());
        for (complete, invoke) in acked {
            // A record that was sent before the last acknowledgement has waited since then.
            let from = before.map_or(invoke, |before| before.max(invoke));
            found.push(Pause { from, to: complete });
            before = Some(complete);
        }
        found
    };
    history.partitions.iter().map(of).collect()
}

impl Pauses {
    pub(crate) fn of(history: &History) -> Self {
        Self::among(&pauses(history), &|_| true)
    }

    /// Takes only the pauses that count.
    fn among(pauses: &[Vec<Pause>], counts: &dyn Fn(&Pause) -> bool) -> Self {
        let longest = |pauses: &Vec<Pause>| {
            let counted = pauses.iter().filter(|pause| counts(pause));
            counted.map(|pause| pause.ms()).fold(0.0, f64::max)
        };
        let by_partition_ms: Vec<f64> = pauses.iter().map(longest).collect();
        let mut sorted = by_partition_ms.clone();
        sorted.sort_by(f64::total_cmp);
        Self {
            p50_ms: sorted.get(sorted.len() / 2).copied().unwrap_or_default(),
            max_ms: sorted.last().copied().unwrap_or_default(),
            by_partition_ms,
        }
    }
}

/// Effect of a fault on producers.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct FaultWindow {
    /// Kind of fault.
    pub fault: String,
    /// Target of the fault.
    pub target: String,
    /// When the fault took effect.
    pub from: Moment,
    /// When the fault was lifted, if it was.
    pub to: Option<Moment>,
    /// By partition, the longest time without an acknowledgement that overlaps the fault, in ms.
    pub by_partition_ms: Vec<f64>,
    /// Median over the partitions.
    pub p50_ms: f64,
    /// Maximum over the partitions.
    pub max_ms: f64,
}

impl FaultWindow {
    pub(crate) fn all_of(history: &History) -> Vec<Self> {
        let pauses = pauses(history);
        let mut windows = Vec::new();
        for (at, fault) in history.faults.iter().enumerate() {
            if !fault.took_effect() {
                continue;
            }
            let healed = history.faults[at..].iter().find(|later| {
                later.phase == Phase::Healed
                    && later.fault == fault.fault
                    && later.target == fault.target
            });
            let to = healed.map(|healed| healed.complete);
            let overlaps =
                |pause: &Pause| pause.to >= fault.invoke && to.is_none_or(|to| pause.from <= to);
            let longest = Pauses::among(&pauses, &overlaps);
            windows.push(Self {
                fault: fault.fault.clone(),
                target: fault.target.clone(),
                from: fault.invoke,
                to,
                p50_ms: longest.p50_ms,
                max_ms: longest.max_ms,
                by_partition_ms: longest.by_partition_ms,
            });
        }
        windows
    }
}
