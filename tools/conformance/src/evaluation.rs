//! Expectations that apply to several scenarios.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;

use highwater_protocol::messages::Acks;

use super::journal::{Fate, most_in_a_second};
use super::stage::{DONE, Stage};

/// The client writes the numbers below this one.
pub(super) const NUMBERS_COUNT: u32 = 50;
/// The numbers of the transaction that the client aborts.
pub(super) const ABORTED: Range<u32> = 20..25;

/// A client with more errors within a second does not pause between attempts. With five batches in flight and the
/// recommended pauses there are about twenty.
const ERRORS_A_SECOND_MAX: usize = 50;
/// The same limit for connections.
const CONNECTIONS_A_SECOND_MAX: usize = 40;

/// Faults of a client, and notes for the reader of the report.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) faults: Vec<String>,
    pub(super) notes: Vec<String>,
}

impl Findings {
    pub(super) fn fault(&mut self, what: impl Into<String>) {
        self.faults.push(what.into());
    }

    /// Adds a fault about these numbers, if there are any.
    fn fault_of(&mut self, numbers: &[u32], what: &str) {
        if !numbers.is_empty() {
            self.fault(format!("{} {what}", ranges(numbers)));
        }
    }

    pub(super) fn note(&mut self, what: impl Into<String>) {
        self.notes.push(what.into());
    }

    /// Requirements of every scenario: valid requests, and pauses after failures.
    pub(super) fn evaluate_conduct(&mut self, stage: &Stage) {
        let journal = &stage.journal;
        self.faults.extend(journal.breaches.iter().cloned());
        let errors = most_in_a_second(&journal.errors);
        if errors > ERRORS_A_SECOND_MAX {
            self.fault(format!(
                "it was refused {errors} times within one second: wait after a failure, longer after each attempt"
            ));
        }
        let connections = most_in_a_second(&journal.connections);
        if connections > CONNECTIONS_A_SECOND_MAX {
            self.fault(format!(
                "it made {connections} connections within one second: wait after a failure, longer after each attempt"
            ));
        }
        if journal.connections.is_empty() {
            self.fault("it never connected");
        }
    }

    /// Requires that every number is in the log once and in order, or was reported as failed where
    /// `may_fail` allows that, and that repeated batches are unchanged.
    pub(super) fn evaluate_delivery(&mut self, stage: &Stage, may_fail: impl Fn(u32) -> bool) {
        if !stage.reported().iter().any(|line| line == DONE) {
            let fault = format!("it did not finish: `{DONE}` was not written to the report");
            self.fault(fault);
        }
        let failed = reported_as_failed(stage);
        let topics = stage.deleted.iter().chain([&stage.numbers]);
        let log: Vec<String> = topics.flat_map(|topic| topic.log.values()).collect();
        let mut logged = BTreeSet::new();
        let mut last = None;
        let mut overtaken = Vec::new();
        let mut twice = Vec::new();
        for value in &log {
            let Ok(number) = value.parse::<u32>() else {
                self.fault(format!("it wrote {value:?}, which is not a number"));
                continue;
            };
            if !logged.insert(number) {
                twice.push(number);
            } else if last > Some(number) {
                overtaken.push(number);
            }
            last = last.max(Some(number));
        }
        let lost = |n: &u32| !logged.contains(n) && !failed.contains(n);
        let lost: Vec<u32> = (0..NUMBERS_COUNT).filter(lost).collect();
        let wrongly: Vec<u32> = failed.iter().copied().filter(|n| !may_fail(*n)).collect();
        self.fault_of(&twice, "are in the log more than once");
        self.fault_of(&overtaken, "are in the log after later ones");
        self.fault_of(&lost, "are neither in the log nor reported as failed");
        let what = "were reported as failed, though they could be delivered or were";
        self.fault_of(&wrongly, what);
        self.evaluate_repetitions(stage);
    }

    /// Requires the same of transactions, where `may_fail` says which numbers may be in an aborted one. Aborted numbers
    /// must be reported as failed.
    pub(super) fn evaluate_transactions(&mut self, stage: &Stage, may_fail: impl Fn(u32) -> bool) {
        self.evaluate_delivery(stage, |n| ABORTED.contains(&n) || may_fail(n));
        let values = stage.numbers.log.values();
        let committed: BTreeSet<u32> = values.iter().filter_map(|v| v.parse().ok()).collect();
        let failed = reported_as_failed(stage);
        let both: Vec<u32> = committed.intersection(&failed).copied().collect();
        self.fault_of(&both, "were reported as failed, and are committed");
    }

    /// Requires that a batch which may be in the log is sent again unchanged: with the same
    /// producer id, epoch and sequence numbers.
    fn evaluate_repetitions(&mut self, stage: &Stage) {
        let mut open: HashMap<&str, (u32, Option<_>)> = HashMap::new();
        let mut renamed = BTreeSet::new();
        let mut changed = BTreeSet::new();
        let mut plain = false;
        let mut impatient = false;
        for sent in &stage.journal.sent {
            impatient |= sent.acks != Acks::All;
            for batch in &sent.batches {
                plain |= batch.producer.is_none();
                for value in &batch.values {
                    let number = value.parse().unwrap_or(u32::MAX);
                    if let Some((crc, producer)) = open.get(value.as_str()) {
                        if *producer != batch.producer {
                            renamed.insert(number);
                        } else if *crc != batch.crc {
                            changed.insert(number);
                        }
                    }
                    if sent.fate != Fate::Refused {
                        open.insert(value, (batch.crc, batch.producer));
                    }
                }
            }
        }
        if impatient {
            self.fault("it did not ask for acks All");
        }
        if plain {
            self.fault("it sent batches without producer id and sequence numbers");
        }
        self.fault_of(
            &Vec::from_iter(renamed),
            "may have been in the log and were sent again under another producer id, epoch or sequence \
             number: a broker cannot tell that from new records",
        );
        self.fault_of(
            &Vec::from_iter(changed),
            "may have been in the log and were sent again in a batch with other content: keep the bytes \
             of a batch until it is acknowledged",
        );
    }

    /// Requires that the client reported exactly these values, and then that it is done.
    pub(super) fn evaluate_reading(&mut self, stage: &Stage, expected: &[&str]) {
        let reported = stage.reported();
        let expected: Vec<&str> = expected.iter().copied().chain([DONE]).collect();
        if reported == expected {
            return;
        }
        let lines = reported.iter().zip(&expected);
        let same = lines.take_while(|(line, wanted)| line == *wanted).count();
        let or_nothing = |line: Option<&str>| line.map_or("nothing".into(), |l| format!("`{l}`"));
        self.fault(format!(
            "line {} of the report is {2} instead of {1}",
            same + 1,
            or_nothing(expected.get(same).copied()),
            or_nothing(reported.get(same).map(String::as_str)),
        ));
    }
}

fn reported_as_failed(stage: &Stage) -> BTreeSet<u32> {
    let reported = stage.reported();
    let failed = reported.iter().map(|line| line.strip_prefix("failed "));
    failed.filter_map(|number| number?.parse().ok()).collect()
}

/// Formats `1, 2, 3, 7` as `1 to 3, 7`.
fn ranges(numbers: &[u32]) -> String {
    let mut runs: Vec<(u32, u32)> = Vec::new();
    for number in numbers {
        match runs.last_mut() {
            Some((_, last)) if *last + 1 == *number => *last = *number,
            _ => runs.push((*number, *number)),
        }
    }
    let runs = runs.into_iter().map(|(first, last)| match first == last {
        true => first.to_string(),
        false => format!("{first} to {last}"),
    });
    runs.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_numbers_are_formatted_as_one_range() {
        assert_eq!(ranges(&[1, 2, 3, 7, 9, 10]), "1 to 3, 7, 9 to 10");
    }
}
