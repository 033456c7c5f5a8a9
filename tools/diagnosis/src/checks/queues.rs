//! Queues.

use std::time::Duration;

use highwater_protocol::messages::QueueReport;
use highwater_protocol::queue_settings::UNFINISHED_MAX;
use highwater_protocol::views::{QueueCounts, QueueView};

use crate::check::{Check, Evaluator, Seen, Severity, WARNING, alert, despite};
use crate::finding::Subject;
use crate::job_losses::job_losses;
use crate::snapshot::{ClusterSnapshot, Gap, Part, Queues};
use crate::text::{argument, count, listed, short_duration};

/// A queue without workers whose oldest record has this age is abandoned.
const ABANDONED: Duration = Duration::from_secs(5 * 60);

const QUEUE: Check = Check {
    command: Some("highwater queue list"),
    see: Some("reference/QUEUE-RULES.md#limits"),
    ..WARNING
};

pub(super) const CHECKS: &[Check] = &[
    Check {
        code: "queue-dead-letters-failing",
        title: "A queue cannot write its dead letters",
        meaning: "Its dead records stay unfinished, and count against its limit.",
        remedy: "If the dead-letter topic is missing, create it with `highwater topic create TOPIC`. Otherwise repair it, or name another one in the queue's setting `dead.letters`.",
        see: Some("guides/QUEUES.md#dead-letters"),
        alert: alert(
            "max by (job, queue) (highwater_queue_dead_letters_failing) > 0",
            2,
        ),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            queues(snapshot, |_, queue| {
                let why = queue.counts.dead_letter_error.as_ref()?;
                let letters = count(queue.counts.dead, "dead letter");
                let topic = queue.setting("dead.letters")?;
                Some(format!("cannot write {letters} to {topic}: {why}"))
            })
        }),
        ..QUEUE
    },
    Check {
        code: "queue-full",
        title: "A queue is at its limit",
        meaning: "A partition has as many unfinished records as the queue may keep. Later records are not delivered until some of these are done.",
        remedy: "`highwater queue peek NAME` shows these records, with the reasons of their last failures. If records are blocked, make the workers finish or reject the first record of the key. If they are backing off, fix what fails, or lower `attempts`. If they are dead, repair the dead-letter topic. Delayed ones make room when they are due; spread new ones over more partitions. If the coordinator is short of memory, delete unused queues or give the brokers more.",
        alert: alert(
            "max by (job, queue) (highwater_queue_partitions_full) > 0",
            5,
        ),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            queues(snapshot, |all, queue| {
                let cause = cause(all.full.get(&queue.name)?, queue.setting("delay")?);
                let full = queue.partitions.iter().filter(|one| one.counts.is_full);
                let full: Vec<_> = full
                    .map(|one| format!("{}/{}", one.topic, one.partition))
                    .collect();
                Some(format!("is full in {}: {cause}", listed(full.iter())))
            })
        }),
        ..QUEUE
    },
    Check {
        code: "queue-abandoned",
        title: "A queue has records and no workers",
        meaning: "A queue that is not paused has ready records but no workers, and its oldest record is more than 5 minutes old.",
        remedy: "Start a worker. If the records are meant to wait, run `highwater queue pause NAME`. Delete a queue that is no longer used.",
        see: Some("reference/QUEUE-RULES.md#failures"),
        alert: alert(
            "max by (job, queue) (highwater_queue_records{state=\"ready\"} > 0 and on (job, instance, queue) highwater_queue_workers + highwater_queue_paused == 0)",
            10,
        ),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            queues(snapshot, |_, queue| {
                // Leases outlast a change of the coordinator, which forgets the members.
                let is_served = !queue.members.is_empty() || queue.counts.leased > 0;
                let (ready, age) = (queue.counts.ready, oldest(&queue.counts));
                let (records, time) = (count(ready, "ready record"), short_duration(age));
                (!is_served && !queue.is_paused && ready > 0 && age > ABANDONED)
                    .then(|| format!("has no workers and {records}; the oldest is {time} old"))
            })
        }),
        ..QUEUE
    },
    Check {
        code: "queue-loses-jobs",
        // The loss may be meant, as with a queue that wants only the newest job of each key.
        severity: Severity::Note,
        title: "A queue's settings lose jobs",
        meaning: "Its delay or its retries outlast a topic's own `retention.ms`, one of its topics is compacted or has `retention.bytes`, or its dead-letter topic takes smaller records than the topics that it reads.",
        remedy: "Change the setting that the finding names with `highwater topic config TOPIC set KEY=VALUE`, or lower the queue's `delay`, `backoff` or `attempts`.",
        evaluator: Evaluator::ClusterSnapshot(losing),
        ..QUEUE
    },
    Check {
        code: "queue-expiring",
        title: "A queue's records are about to expire",
        meaning: "A record that is not done has reached 80% of the `retention.ms` that its topic has set, which does not wait for queues.",
        remedy: "Gain time with `highwater topic config TOPIC set retention.ms=TIME`. Then add workers, resume the queue, or fix the record that keeps failing, which `highwater queue peek NAME` shows.",
        alert: alert(
            "max by (job, queue) (highwater_queue_retention_used_ratio) > 0.8",
            1,
        ),
        evaluator: Evaluator::ClusterSnapshot(expiring),
        ..QUEUE
    },
    Check {
        code: "queue-holds-records",
        severity: Severity::Note,
        title: "A queue holds retention back",
        meaning: "An unfinished job or a pending dead letter is older than the default `retention.ms`. Its partition keeps it and all later records, unless the disk is full.",
        remedy: "Let workers finish the jobs that `highwater queue peek NAME` shows. Redrive the letters, or give them up with `highwater queue discard NAME --all`, in each queue that shares their topic. Delete a queue that is no longer used. To delete by age in any case, set `retention.ms` on the topic.",
        evaluator: Evaluator::ClusterSnapshot(holding),
        ..QUEUE
    },
    Check {
        code: "queue-overtaken",
        title: "Records were deleted before a queue finished them",
        meaning: "Retention or a trim has removed records that were not done. They count as expired, and get dead letters without their content if the queue has a dead-letter topic. The alert also fires for records that compaction has removed.",
        remedy: "Raise `retention.ms` or `retention.bytes`, or turn compaction off, and start enough workers. `highwater queue dead NAME` lists the letters. The finding ends when a worker continues with the oldest record, or no record is left.",
        // Not `increase`: a reset of the queue can lower the count, which is no restart from 0.
        alert: alert(
            "max by (job, queue) (delta(highwater_queue_expired_total[15m])) > 0",
            0,
        ),
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            queues(snapshot, |_, queue| {
                let missed = queue.partitions.iter().filter_map(|one| {
                    let (start, first) = (one.start_offset?, one.first_unfinished_offset?);
                    if first < start {
                        return Some(start.records_since(first));
                    }
                    // A queue without workers follows the log start within seconds, but it goes on losing records.
                    let is_dragged =
                        queue.members.is_empty() && first == start && start < one.end_offset?;
                    let expired = one.counts.expired_total.min(start.get());
                    (is_dragged && expired > 0).then_some(expired)
                });
                let records = count(missed.reduce(u64::saturating_add)?, "record");
                Some(format!("has missed up to {records}"))
            })
        }),
        ..QUEUE
    },
    Check {
        code: "queue-jobs-expired",
        // The count has no time, so the loss may be long past.
        severity: Severity::Note,
        title: "A queue has expired jobs",
        meaning: "Retention, a trim or compaction has removed records before they were done, at some time since the queue was created.",
        remedy: "If the queue has a dead-letter topic, `highwater queue dead NAME` lists their offsets, except those that compaction removed before the queue read them. A redrive cannot bring them back, so produce the jobs again that are still needed. The note stays until the queue is deleted.",
        evaluator: Evaluator::ClusterSnapshot(|snapshot| {
            queues(snapshot, |_, queue| {
                let expired = queue.counts.expired_total;
                (expired > 0).then(|| format!("has {}", count(expired, "expired job")))
            })
        }),
        ..QUEUE
    },
];

/// `evaluator` returns the rest of a sentence that begins with the queue.
fn queues(
    snapshot: &ClusterSnapshot,
    evaluator: fn(&Queues, &QueueView) -> Option<String>,
) -> Part<Option<Seen>> {
    let all = snapshot.queues.as_ref()?;
    let cases = all.views.iter().filter_map(|(name, queue)| {
        let evidence = format!("Queue {name} {}.", evaluator(all, queue)?);
        let command = format!("highwater queue describe {}", argument(name));
        Some(Seen::new(Subject::Queue(name.clone()), evidence).command(command))
    });
    despite(Seen::fold(cases), all.gap())
}

fn oldest(counts: &QueueCounts) -> Duration {
    Duration::try_from_secs_f64(counts.oldest_seconds).unwrap_or_default()
}

/// Why a partition is full. Records that wait for a fixed delay use no capacity.
fn cause(report: &QueueReport, delay: &str) -> String {
    let waiting = match delay {
        "header" => "are delayed or backing off",
        _ => "are backing off",
    };
    let states = [
        (report.ready, "wait for a worker"),
        (report.leased, "are leased"),
        (report.waiting, waiting),
        (report.blocked, "are blocked by their key"),
        (report.dead, "are dead"),
    ];
    let all: u64 = states.iter().map(|state| u64::from(state.0)).sum();
    let (most, state) = states.into_iter().max().unwrap_or_default();
    let memory = match all < u64::from(UNFINISHED_MAX) {
        true => ", and its coordinator has no memory for more",
        false => "",
    };
    format!("{most} of {all} unfinished records {state}{memory}")
}

fn expiring(snapshot: &ClusterSnapshot) -> Part<Option<Seen>> {
    let seen = queues(snapshot, |all, queue| {
        queue.partitions.iter().find_map(|one| {
            let (topic, age) = (&one.topic, oldest(&one.counts));
            let retention = all
                .limits
                .retention(topic)
                .filter(|time| age > *time / 5 * 4)?;
            let [age, time] = [age, retention].map(short_duration);
            Some(format!(
                "has a record of age {age} in {topic}, which keeps records for {time}"
            ))
        })
    })?;
    despite_unknown_limits(seen, snapshot)
}

fn holding(snapshot: &ClusterSnapshot) -> Part<Option<Seen>> {
    let seen = queues(snapshot, |all, queue| {
        let partitions = queue.partitions.iter();
        let jobs = partitions.map(|one| ("job", &*one.topic, oldest(&one.counts)));
        let letters = queue
            .setting("dead.letters")
            .zip(all.letter_ages.get(&queue.name));
        let letter = letters.map(|(topic, age)| ("dead letter", topic, *age));
        jobs.chain(letter).find_map(|(what, topic, age)| {
            let retention = all
                .limits
                .default_retention(topic)
                .filter(|time| age > *time)?;
            let [age, time] = [age, retention].map(short_duration);
            Some(format!(
                "keeps a {what} of age {age} in {topic}, beyond the retention of {time}"
            ))
        })
    })?;
    despite_unknown_limits(seen, snapshot)
}

fn losing(snapshot: &ClusterSnapshot) -> Part<Option<Seen>> {
    let seen = queues(snapshot, |all, queue| {
        let settings = all.settings.get(&queue.name)?;
        let losses = job_losses(settings, &queue.topics, &all.limits);
        losses.into_iter().next()
    })?;
    despite_unknown_limits(seen, snapshot)
}

/// A check of limits cannot pass while a queue has a backlog in a topic whose limits are unknown.
fn despite_unknown_limits(seen: Option<Seen>, snapshot: &ClusterSnapshot) -> Part<Option<Seen>> {
    let all = snapshot.queues.as_ref()?;
    let mut partitions = all.views.values().flat_map(|queue| &queue.partitions);
    let unknown = partitions.find(|p| p.counts.backlog() > 0 && !all.limits.knows(&p.topic));
    let reason = unknown.map(|one| format!("the settings of topic {} cannot be read", one.topic));
    despite(seen, reason.map(Gap::Failed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_diagnosis_of_a_full_queue_names_backoff_dead_letters_or_memory_as_the_cause() {
        for (waiting, dead, delay, end) in [
            (99_000, 1000, "1h", "records are backing off"),
            (99_000, 1000, "header", "delayed or backing off"),
            (1000, 99_000, "none", "are dead"),
            (32, 0, "none", "has no memory for more"),
        ] {
            let report = QueueReport {
                ready: 0,
                leased: 0,
                waiting,
                blocked: 0,
                dead,
                is_full: true,
                dead_letter_error: None,
                holders: Vec::new(),
            };
            let cause = cause(&report, delay);
            assert!(cause.ends_with(end), "{cause}");
        }
    }
}
