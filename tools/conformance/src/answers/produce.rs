//! Appends what producers send.

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, Offset, TopicId};
use highwater_protocol::messages as m;
use highwater_protocol::record_batch::Batches;

use super::{Answer, led};
use crate::journal::{Fate, Sent, SentBatch};
use crate::log::{Refused, values_of};
use crate::responses::{Reply, produced};
use crate::script::{Act, Script};
use crate::stage::Stage;

/// Appends batches, unless the script decides otherwise.
pub(super) fn produce(
    stage: &mut Stage,
    script: &mut dyn Script,
    node: NodeId,
    request: m::ProduceRequest,
    reply: Reply,
) -> Answer {
    let acks = request.acks;
    let is_transactional = request.transactional_id.is_some();
    let mut hang_up = false;
    let mut ignored = false;
    let mut topics = Vec::new();
    for topic in request.topics {
        let mut partitions = Vec::new();
        for asked in topic.partitions {
            let mut sent = sent(node, acks, &asked);
            let is_numbers = stage.report.id != topic.topic_id;
            let act = if is_numbers {
                script.on_batches(stage, &sent)
            } else {
                Act::Accept
            };
            let appended = match &act {
                Act::Refuse(refused) => Err(refused.clone()),
                Act::Ignore => {
                    ignored = true;
                    sent.fate = Fate::Unanswered;
                    stage.journal.sent.push(sent);
                    continue;
                }
                Act::Accept | Act::AcceptAndHangUp | Act::AcceptAndReport(_) => {
                    hang_up |= act == Act::AcceptAndHangUp;
                    append(stage, node, topic.topic_id, &asked, is_transactional)
                }
            };
            sent.fate = match &appended {
                Ok(_) => Fate::Appended,
                // The batch is in the log, and the response reports that.
                Err(refused) if refused.code == ErrorCode::DuplicateSequence => Fate::Appended,
                Err(refused) if refused.code == ErrorCode::RequestTimedOut => Fate::Unanswered,
                Err(_) => Fate::Refused,
            };
            if is_numbers {
                stage.journal.sent.push(sent);
            }
            let reported = match act {
                Act::AcceptAndReport(refused) => appended.and(Err(refused)),
                _ => appended,
            };
            if !matches!(reported, Ok(Some(_))) {
                stage.journal.refused();
            }
            partitions.push(produced(asked.partition, reported, Offset::ZERO));
        }
        topics.push(m::ProduceTopicResult {
            topic_id: topic.topic_id,
            partitions,
        });
    }
    if hang_up {
        Answer::HangUp
    } else if ignored || acks == m::Acks::None {
        Answer::Never
    } else {
        let throttle_ms = 0;
        reply.ok(&m::ProduceResponse {
            throttle_ms,
            topics,
        })
    }
}

fn append(
    stage: &mut Stage,
    node: NodeId,
    topic_id: TopicId,
    asked: &m::ProducePartition,
    is_transactional: bool,
) -> Result<Option<Offset>, Refused> {
    let batches = Batches::new(&asked.records).flatten();
    let mut headers = batches.map(|(header, _)| header);
    if headers.any(|header| header.is_transactional != is_transactional) {
        let message = "either the batch or the request is part of a transaction, and not both";
        return Err(Refused::new(ErrorCode::InvalidBatch, message));
    }
    let epoch = asked.leader_epoch;
    let topic = led(stage, node, topic_id, asked.partition, epoch)?;
    if let Some(producer) = topic.log.begins(&asked.records) {
        stage.transactions.begin(&m::ProducerIdentity {
            producer_id: producer.id,
            producer_epoch: producer.epoch,
        })?;
    }
    let topic = match topic_id == stage.report.id {
        true => &mut stage.report,
        false => &mut stage.numbers,
    };
    topic.log.append(&asked.records, topic.lead.epoch)
}

fn sent(to: NodeId, acks: m::Acks, asked: &m::ProducePartition) -> Sent {
    let batches = Batches::new(&asked.records).flatten();
    let batches = batches.map(|(header, bytes)| SentBatch {
        crc: header.crc,
        producer: header.producer,
        values: values_of(&asked.records.slice_ref(bytes)),
    });
    Sent {
        to,
        acks,
        leader_epoch: asked.leader_epoch,
        batches: batches.collect(),
        fate: Fate::Refused,
    }
}
