//! The scenarios: the failures that each causes, and the expected behaviour of a client.

use serde::Serialize;

use super::script::Script;
use super::scripts::{connect, consume, groups, produce, transactions};

/// The task of the program that uses the client, which is the same in many scenarios.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs)] // `instructions` describes each.
pub enum Task {
    Produce,
    Consume,
    Connect,
    Group,
    Transact,
}

impl Task {
    /// All tasks.
    pub const ALL: [Self; 5] = [
        Self::Produce,
        Self::Consume,
        Self::Connect,
        Self::Group,
        Self::Transact,
    ];

    /// Name of the task for the client's command.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Produce => "produce",
            Self::Consume => "consume",
            Self::Connect => "connect",
            Self::Group => "group",
            Self::Transact => "transact",
        }
    }

    /// The instructions for the program.
    pub const fn instructions(self) -> &'static str {
        match self {
            Self::Produce => {
                "Write the numbers 0 to 49 as text, in this order, to partition 0 of the topic \
                 `numbers`, with acks All and sequence numbers. Do not wait for the acknowledgement \
                 of a record before you send the next, and use small batches (5 records), so that \
                 there are several. When every record is acknowledged or has failed, write `failed \
                 N` to partition 0 of the topic `report` for each number N that your client \
                 reported as failed, and finally `done`."
            }
            Self::Consume => {
                "Read the committed records in partition 0 of the topic `numbers`, from offset 2 on. \
                 Write every value that your client returns, in this order, to partition 0 of the topic `report`. Stop \
                 after the value `end`, or when your client reports an error; in that case write \
                 `error`. Finally write `done`."
            }
            Self::Connect => {
                "Connect. Your client should report an error. Then end the program, without writing \
                 anything."
            }
            Self::Group => {
                "Read the topic `numbers` as a member of the group `readers`, with a session timeout \
                 and a rebalance timeout of 6 seconds, and from the beginning if the group has no \
                 committed offset. Write every value that your client returns, in this order, to \
                 partition 0 of the topic `report`, and then commit the position after it, or after \
                 its batch. If your client reports that the partition was lost before the commit, \
                 continue with what it returns next. Leave the group after the value `end`. Finally \
                 write `done` to the report."
            }
            Self::Transact => {
                "Write the numbers 0 to 49 as text, in this order, to partition 0 of the topic \
                 `numbers`, in ten transactions of five numbers, with the transactional id `writer`. \
                 Abort the transaction of the numbers 20 to 24, and commit the others. If your client \
                 reports that a transaction has failed, continue with the next one; if it reports that \
                 another producer has taken over the transactional id, stop writing. Then write `failed \
                 N` to partition 0 of the topic `report` for each number N that is not committed, \
                 without a transaction, and finally `done`."
            }
        }
    }
}

/// A failure, and how a client must deal with it.
#[derive(Debug)]
pub struct Scenario {
    /// The name on the command line.
    pub name: &'static str,
    /// What the program does meanwhile.
    pub task: Task,
    /// The failures that the brokers cause.
    pub happens: &'static str,
    /// The expected behaviour of the client.
    pub expected: &'static str,
    /// The rule for clients: a section of `docs/reference/PROTOCOL.md`, if necessary with a paragraph.
    pub rule: &'static str,
    pub(super) script: fn() -> Box<dyn Script>,
}

/// Boxes a script that begins in its default state.
fn new<S: Script + Default + 'static>() -> Box<dyn Script> {
    Box::new(S::default())
}

/// All scenarios.
pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "wrong-cluster",
        task: Task::Connect,
        happens: "Every Hello is rejected with `WrongCluster`.",
        expected: "Reports the error to the application, and stops connecting.",
        rule: "One connection for each broker",
        script: new::<connect::WrongCluster>,
    },
    Scenario {
        name: "slow-start",
        task: Task::Produce,
        happens: "The cluster is starting. For a second every Hello is rejected with `Busy`, for \
                  another second every other request, and then the partition has no leader for a \
                  while.",
        expected: "Waits, longer after each attempt, and delivers all records. (If your client does \
                   not connect again by itself, your program may do so.)",
        rule: "One connection for each broker",
        script: new::<produce::SlowStart>,
    },
    Scenario {
        name: "busy",
        task: Task::Produce,
        happens: "For 1.5 seconds every produce request is rejected as a whole with `Busy`.",
        expected: "Repeats the request after pauses that grow with each attempt.",
        rule: "One partition of an idempotent producer",
        script: new::<produce::Busy>,
    },
    Scenario {
        name: "moved-leader",
        task: Task::Produce,
        happens: "Another broker takes over. At first only the third broker knows that. The old and \
                  the new leader respond with `NotLeader`, and their metadata names the old leader, \
                  with the old leader epoch.",
        expected: "Asks one broker after the other until it finds the new leader. From then on it \
                   ignores metadata with a lower leader epoch, and does not return to the old leader.",
        rule: "Who leads a partition",
        script: new::<produce::MovedLeader>,
    },
    Scenario {
        name: "hung-leader",
        task: Task::Produce,
        happens: "The leader is suspended: its connections stay open, but it does not respond. \
                  After a second another broker takes over.",
        expected: "Has a time limit for responses, asks the other brokers for the new leader, and \
                   sends the unanswered requests there.",
        rule: "Who leads a partition",
        script: new::<produce::HungLeader>,
    },
    Scenario {
        name: "lost-answer",
        task: Task::Produce,
        happens: "A batch is appended, and the connection ends before the response.",
        expected: "Sends the same bytes again, with the same producer id, epoch and sequence \
                   numbers.",
        rule: "One partition of an idempotent producer",
        script: new::<produce::LostResponse>,
    },
    Scenario {
        name: "duplicate-sequence",
        task: Task::Produce,
        happens: "The same, but the response to the second attempt is `DuplicateSequence`: the \
                  broker no longer knows which records had these sequence numbers.",
        expected: "Does not send the records again, with any sequence numbers, because they may be \
                   stored. It may report them, and the batches that were in flight after them, as \
                   failed. It continues with the rest.",
        rule: "One partition of an idempotent producer",
        script: new::<produce::Duplicate>,
    },
    Scenario {
        name: "lost-batch",
        task: Task::Produce,
        happens: "A batch is rejected with `NotEnoughReplicas`. The batches that were in flight \
                  after it leave a gap, and are rejected with `OutOfOrderSequence`.",
        expected: "Waits for the responses to everything in flight, then sends the rejected batches \
                   again, in order and with the same sequence numbers.",
        rule: "One partition of an idempotent producer",
        script: new::<produce::LostBatch>,
    },
    Scenario {
        name: "lost-first-batch",
        task: Task::Produce,
        happens: "The first batch of the producer is rejected with `NotEnoughReplicas`. The broker does \
                  not know the producer yet, and would accept a later batch.",
        expected: "Has only one batch in flight until the first one is acknowledged, and sends the \
                   rejected batch again.",
        rule: "One partition of an idempotent producer",
        script: new::<produce::LostFirstBatch>,
    },
    Scenario {
        name: "refused-for-good",
        task: Task::Produce,
        happens: "A batch is rejected with an error code that no client knows.",
        expected: "Reports its records as failed, and does not send them again. Later batches would \
                   leave a gap, so it continues with the next producer epoch, from sequence number \
                   0.",
        rule: "One partition of an idempotent producer",
        script: new::<produce::RefusedForGood>,
    },
    Scenario {
        name: "recreated-topic",
        task: Task::Produce,
        happens: "A batch is appended, and the connection ends before the response. Then the topic \
                  is deleted and created again, and requests with the old id are rejected with \
                  `UnknownTopicId`.",
        expected: "Reports the batch as failed, because it may have been stored in the old topic. \
                   Writes the other records to the new topic, which does not know its sequence \
                   numbers.",
        rule: "A topic that was deleted and created again",
        script: new::<produce::Recreated>,
    },
    Scenario {
        name: "small-frames",
        task: Task::Produce,
        happens: "The response to Hello limits frames to 150 bytes.",
        expected: "Never sends a larger frame. Larger batches are split, or reported as failed.",
        rule: "One connection for each broker",
        script: new::<produce::SmallFrames>,
    },
    Scenario {
        name: "gaps",
        task: Task::Consume,
        happens: "The first batch starts before the requested offset. Others lack offsets, have no \
                  records, or are control batches.",
        expected: "Returns each record from the requested offset on exactly once, and continues \
                   after each batch.",
        rule: "One partition of a consumer",
        script: new::<consume::Gaps>,
    },
    Scenario {
        name: "damaged-batch",
        task: Task::Consume,
        happens: "The content of a batch does not match its checksum.",
        expected: "Returns none of its records, and reports an error.",
        rule: "One partition of a consumer",
        script: new::<consume::Damaged>,
    },
    Scenario {
        name: "recreated-while-read",
        task: Task::Consume,
        happens: "The topic is deleted and created again while the client waits for more records.",
        expected: "Reports an error, because its position has no meaning in the new topic.",
        rule: "A topic that was deleted and created again",
        script: new::<consume::RecreatedWhileRead>,
    },
    Scenario {
        name: "aborted-records",
        task: Task::Consume,
        happens: "Some transactions were aborted, others committed, by the same producers and at the \
                   same time. One is still open when the client comes to it.",
        expected: "Returns the records of committed transactions only. Waits in front of the open one.",
        rule: "One partition of a consumer",
        script: new::<consume::AbortedRecords>,
    },
    Scenario {
        name: "first-position",
        task: Task::Group,
        happens: "When the client joins, the partition still belongs to another member, and an open \
                   transaction is about to change the committed offset.",
        expected: "Reads nothing before the partition is assigned, and starts at the offset that the \
                   transaction has committed.",
        rule: "A member of a group: The first position",
        script: new::<groups::FirstPosition>,
    },
    Scenario {
        name: "revoked-partition",
        task: Task::Group,
        happens: "The partition is revoked while the client handles its records. Another member gets \
                   it, and after a while it comes back.",
        expected: "Completes or stops what it does, commits, and only then reports that it has given up \
                   the partition. Later it starts again at the committed offset.",
        rule: "A member of a group: Partitions",
        script: new::<groups::Revoked>,
    },
    Scenario {
        name: "moved-coordinator",
        task: Task::Group,
        happens: "Another broker becomes the coordinator before the first commit. At first only the \
                   third broker knows that. The old and the new coordinator respond with \
                   `NotCoordinator`, and name the old one, with the old epoch.",
        expected: "Asks one broker after the other until it finds the new coordinator, and does not \
                   return to the old one. It remains a member, and goes on reading.",
        rule: "A member of a group: The coordinator",
        script: new::<groups::MovedCoordinator>,
    },
    Scenario {
        name: "loading-coordinator",
        task: Task::Group,
        happens: "For 1.5 seconds the coordinator responds to everything with `CoordinatorLoading`.",
        expected: "Repeats heartbeats and commits after pauses, and remains a member.",
        rule: "A member of a group: Heartbeats",
        script: new::<groups::LoadingCoordinator>,
    },
    Scenario {
        name: "fenced-member",
        task: Task::Group,
        happens: "A heartbeat is rejected with `FencedMemberEpoch`. Another member gets the partition.",
        expected: "Stops reading, joins again, and starts at the committed offset.",
        rule: "A member of a group: Heartbeats",
        script: new::<groups::Fenced>,
    },
    Scenario {
        name: "unknown-member",
        task: Task::Group,
        happens: "A commit is rejected with `UnknownMember`, because the session has ended. Another \
                   member gets the partition.",
        expected: "Drops the commit, because the other member handles those records again. Joins again, \
                   and starts at the committed offset.",
        rule: "A member of a group: Commits",
        script: groups::RefusedCommit::unknown_member,
    },
    Scenario {
        name: "stale-commit",
        task: Task::Group,
        happens: "A commit is rejected with `StaleMemberEpoch`, because the partition belongs to \
                   another member by now. After a while it comes back.",
        expected: "Drops the commit. With the epoch of the later ownership it would undo what the other \
                   member has committed.",
        rule: "A member of a group: Commits",
        script: groups::RefusedCommit::stale_epoch,
    },
    Scenario {
        name: "expired-session",
        task: Task::Group,
        happens: "The coordinator is suspended for longer than the session timeout. Then another \
                   broker takes over, and another member has the partition.",
        expected: "Stops reading as soon as the session timeout has passed since it sent the last \
                   heartbeat that was answered. Then it joins again.",
        rule: "A member of a group: Two time limits",
        script: new::<groups::ExpiredSession>,
    },
    Scenario {
        name: "late-markers",
        task: Task::Transact,
        happens: "An earlier producer's transaction is still being ended, so the start of the producer \
                   is rejected with `CoordinatorUnavailable`. Later, the first batch after each \
                   transaction is rejected with `ConcurrentTransactions`.",
        expected: "Repeats the same requests after pauses.",
        rule: "A transactional producer",
        script: new::<transactions::LateMarkers>,
    },
    Scenario {
        name: "timed-out-batch",
        task: Task::Transact,
        happens: "Two batches are answered with `RequestTimedOut`. One of them is lost, the other one \
                   is stored.",
        expected: "Sends both again, with the same bytes, before it commits.",
        rule: "A transactional producer",
        script: new::<transactions::TimedOutBatches>,
    },
    Scenario {
        name: "refused-records",
        task: Task::Transact,
        happens: "A batch is rejected with an error code that no client knows.",
        expected: "Aborts the transaction, reports that, and continues with the next one.",
        rule: "A transactional producer",
        script: new::<transactions::RefusedRecords>,
    },
    Scenario {
        name: "lost-commit",
        task: Task::Transact,
        happens: "A transaction is committed, and the connection ends before the response.",
        expected: "Asks again to commit the same transaction, with the same identity.",
        rule: "A transactional producer",
        script: new::<transactions::LostCommit>,
    },
    Scenario {
        name: "moved-during-commit",
        task: Task::Transact,
        happens: "The coordinator decides to commit, but responds with `NotCoordinator`, because \
                   another broker takes over. At first only the third broker knows that.",
        expected: "Finds the new coordinator, and asks it to commit the same transaction.",
        rule: "A transactional producer",
        script: new::<transactions::MovedDuringCommit>,
    },
    Scenario {
        name: "expired-transaction",
        task: Task::Transact,
        happens: "A transaction is aborted after its timeout. The request to commit it is rejected \
                   with `TransactionAbortable`.",
        expected: "Asks to abort it, which returns the identity for the next one. Reports the failure, \
                   and continues.",
        rule: "A transactional producer",
        script: new::<transactions::Expired>,
    },
    Scenario {
        name: "fenced-producer",
        task: Task::Transact,
        happens: "Another producer starts with the same transactional id. Records and requests are \
                   rejected with `ProducerFenced`.",
        expected: "Reports the error to the application, and does not start again.",
        rule: "A transactional producer",
        script: new::<transactions::Replaced>,
    },
];

/// The scenario of this name.
pub fn find(name: &str) -> Option<&'static Scenario> {
    SCENARIOS.iter().find(|scenario| scenario.name == name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::evaluation::{ABORTED, NUMBERS_COUNT};
    use crate::group::GROUP;
    use crate::scripts::consume::{END, ERROR};
    use crate::stage::{DONE, NUMBERS, REPORT};
    use crate::transactions::TRANSACTIONAL_ID;

    #[test]
    fn scenario_names_are_unique() {
        let names: BTreeSet<_> = SCENARIOS.iter().map(|scenario| scenario.name).collect();
        assert_eq!(names.len(), SCENARIOS.len());
    }

    #[test]
    fn instructions_for_client_authors_name_the_topics_and_values_that_each_scenario_needs() {
        let says = |task: Task, words: &[&str]| {
            for word in words {
                let word = format!("`{word}`");
                assert!(task.instructions().contains(&word), "{task:?}: {word}");
            }
        };
        for task in [Task::Produce, Task::Consume, Task::Group, Task::Transact] {
            says(task, &[DONE, NUMBERS, REPORT]);
        }
        says(Task::Consume, &[END, ERROR]);
        says(Task::Group, &[END, GROUP]);
        says(Task::Transact, &[TRANSACTIONAL_ID]);
        let numbers = format!("0 to {}", NUMBERS_COUNT - 1);
        let aborted = format!("{} to {}", ABORTED.start, ABORTED.end - 1);
        assert!(Task::Produce.instructions().contains(&numbers));
        assert!(Task::Transact.instructions().contains(&numbers));
        assert!(Task::Transact.instructions().contains(&aborted));
    }

    #[test]
    fn every_scenario_cites_an_existing_section_of_the_protocol_reference() {
        let protocol = include_str!("../../../docs/reference/PROTOCOL.md");
        for Scenario { name, rule, .. } in SCENARIOS {
            let (section, paragraph) = rule.split_once(": ").unwrap_or((rule, ""));
            let mut sections = protocol.split("\n### ");
            let section = sections.find_map(|text| text.strip_prefix(&format!("{section}\n")));
            let section = section.unwrap_or_else(|| panic!("{name}: no section for {rule}"));
            let is_there = paragraph.is_empty() || section.contains(&format!("**{paragraph}"));
            assert!(is_there, "{name}: {rule}");
        }
    }
}
