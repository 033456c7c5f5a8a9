//! The final report of the demo: the failure, its effect on clients, and the result of the checks.

use std::fmt;
use std::time::{Duration, Instant};

use highwater_client::NodeId;
use highwater_verify::Outcome;

use crate::demo::UNOPTIMIZED;
use crate::demo::board::names;
use crate::demo::consumers::KilledConsumer;
use crate::demo::story::PARTITIONS;
use crate::demo::tier::Moved;
use crate::output::count;

/// The kill and the restart of a broker.
#[derive(Debug)]
pub(crate) struct Kill {
    pub(crate) killed: Instant,
    /// Time from the start of the stream to the kill.
    pub(crate) at: Duration,
    pub(crate) victim: NodeId,
    /// Partitions that the broker led.
    pub(crate) led: Vec<u32>,
    /// The active controller before and after the kill.
    pub(crate) controllers: (Option<NodeId>, Option<NodeId>),
    /// From the kill until every partition had a new leader; `None` without other brokers.
    pub(crate) elected: Option<Duration>,
    pub(crate) down: Duration,
    /// From the restart until the broker was ready.
    pub(crate) serving: Duration,
    /// From the restart until all its replicas were in sync.
    pub(crate) in_sync: Duration,
}

/// The results of the demo.
#[derive(Debug)]
pub(crate) struct DemoReport {
    pub(crate) elapsed: Duration,
    pub(crate) nodes: u16,
    pub(crate) kill: Kill,
    pub(crate) consumer: KilledConsumer,
    pub(crate) moved: Moved,
    pub(crate) evaluated: highwater_verify::Verdict,
}

impl DemoReport {
    /// Whether every acknowledged record was read once, in order and unchanged, and no other
    /// guarantee was violated.
    pub(crate) fn passed(&self) -> bool {
        self.evaluated.outcome == Outcome::Valid
    }

    /// The longest times without an acknowledgement around the kill: on partitions that the killed
    /// broker led, and on the others.
    fn silences(&self) -> (f64, f64) {
        let (mut led, mut others) = (0.0, 0.0);
        let windows = self.evaluated.fault_windows.iter();
        let silences = windows.flat_map(|window| (0..PARTITIONS).zip(&window.by_partition_ms));
        for (partition, ms) in silences {
            let is_led = self.kill.led.contains(&partition);
            let longest: &mut f64 = if is_led { &mut led } else { &mut others };
            *longest = longest.max(*ms);
        }
        (led, others)
    }

    /// Number of findings of the checks with these ids.
    fn found(&self, ids: &[&str]) -> u64 {
        let checks = self.evaluated.checks.iter();
        let of = checks.filter(|check| ids.contains(&check.id));
        of.map(|check| check.found).sum()
    }

    fn write_recovery(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kill = &self.kill;
        writeln!(
            f,
            "Killed after {:.1} s and restarted immediately; ready {} later.\n\
             Unavailable: {:.0} ms (the longest time without an acknowledgement).",
            kill.at.as_secs_f64(),
            millis(kill.serving),
            self.silences().0,
        )
    }

    fn write_consumers(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let consumer = &self.consumer;
        let partitions = names(consumer.partitions.iter().copied());
        writeln!(f, "Killed consumer {} of 3. It read", consumer.number)?;
        match consumer.replaced.map(|after| after.as_secs_f64()) {
            Some(after) => writeln!(f, "{partitions}; the others took over after {after:.1} s."),
            None => writeln!(f, "{partitions}."),
        }
    }

    fn write_failover(&self, f: &mut fmt::Formatter<'_>, elected: Duration) -> fmt::Result {
        let kill = &self.kill;
        let victim = kill.victim;
        writeln!(
            f,
            "Killed broker {victim} after {:.1} s. It led\n{}.",
            kill.at.as_secs_f64(),
            names(kill.led.iter().copied())
        )?;
        let name = |node: Option<NodeId>| {
            node.map_or_else(|| "unknown".to_owned(), |node| format!("broker {node}"))
        };
        let (before, after) = kill.controllers;
        if before == after {
            writeln!(f, "Controller: {} throughout.", name(before))?;
        } else {
            writeln!(f, "Controller: {}, then {}.", name(before), name(after))?;
        }
        let (led, others) = self.silences();
        writeln!(
            f,
            "Failover: new leaders after {:.0} ms.\n\
             Unavailable: {led:.0} ms on partitions that it led, {others:.0} ms on the others\n\
             (the longest time without an acknowledgement).",
            elected.as_secs_f64() * 1e3,
        )?;
        writeln!(
            f,
            "Broker {victim} was down for {:.1} s. After its restart it was ready in {}, and\n\
             in sync with all partitions in {}.",
            kill.down.as_secs_f64(),
            millis(kill.serving),
            millis(kill.in_sync)
        )
    }
}

impl fmt::Display for DemoReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f)?;
        if cfg!(debug_assertions) {
            writeln!(f, "{UNOPTIMIZED}\n")?;
        }
        match self.kill.elected {
            Some(elected) => self.write_failover(f, elected)?,
            None => self.write_recovery(f)?,
        }
        self.write_consumers(f)?;
        write!(f, "{}", self.moved)?;
        let word = match self.evaluated.outcome {
            Outcome::Valid => "PASSED",
            Outcome::Invalid => "FAILED",
            Outcome::Insufficient => "INCONCLUSIVE",
        };
        writeln!(
            f,
            "{word}: {} acknowledged and verified in {:.1} s on {}:\n\
             {} lost, {} duplicated, {} reordered, {} altered.\n\
             The consumers skipped {}; {} had two of them at once.\n\
             {} written in transactions, one for each order:\n\
             {} missing, repeated or misplaced.",
            count(self.evaluated.acked, "record"),
            self.elapsed.as_secs_f64(),
            count(self.nodes.into(), "broker"),
            self.found(&["H3"]),
            self.found(&["H2"]),
            self.found(&["H8", "H10"]),
            self.found(&["H1", "H4"]),
            count(self.found(&["H16"]), "record"),
            count(self.found(&["H12"]), "partition"),
            count(self.evaluated.copied, "invoice"),
            self.found(&["H13"]),
        )?;
        if self.passed() {
            return Ok(());
        }
        writeln!(f, "{}", self.evaluated)
    }
}

/// Formats milliseconds.
pub(crate) fn millis(duration: Duration) -> String {
    let millis = duration.as_secs_f64() * 1e3;
    let decimals = usize::from(millis < 100.0);
    format!("{millis:.decimals$} ms")
}
