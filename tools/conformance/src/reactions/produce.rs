//! Appends what producers send.

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, Offset, TopicId};
use highwater_protocol::messages as m;
use highwater_protocol::record_batch::Batches;

use super::{Call, Reaction, led};
use crate::journal::{Fate, Sent, SentBatch};
use crate::log::{Refused, values_of};
use crate::responses::produced;
use crate::script::Act;
use crate::transactions::identity;

impl Call<'_> {
    /// Appends batches, unless the script decides otherwise.
    pub(super) fn produce(&mut self, request: m::ProduceRequest) -> Reaction {
        let acks = request.acks;
        let is_transactional = request.transactional_id.is_some();
        let (mut hang_up, mut ignored) = (false, false);
        let mut topics = Vec::new();
        for topic in request.topics {
            let mut partitions = Vec::new();
            for requested in topic.partitions {
                let mut sent = sent(self.node, acks, &requested);
                let is_numbers = self.stage.report.id != topic.topic_id;
                let act = match is_numbers {
                    true => self.script.on_batches(self.stage, &sent),
                    false => Act::Accept,
                };
                let appended = match &act {
                    Act::Refuse(refused) => Err(refused.clone()),
                    Act::Ignore => {
                        ignored = true;
                        sent.fate = Fate::Unanswered;
                        self.stage.journal.sent.push(sent);
                        continue;
                    }
                    Act::Accept | Act::AcceptAndHangUp | Act::AcceptAndReport(_) => {
                        hang_up |= act == Act::AcceptAndHangUp;
                        self.append(topic.topic_id, &requested, is_transactional)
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
                    self.stage.journal.sent.push(sent);
                }
                let reported = match act {
                    Act::AcceptAndReport(refused) => appended.and(Err(refused)),
                    _ => appended,
                };
                if !matches!(reported, Ok(Some(_))) {
                    self.stage.journal.refused();
                }
                partitions.push(produced(requested.partition, reported, Offset::ZERO));
            }
            topics.push(m::ProduceTopicResult {
                topic_id: topic.topic_id,
                partitions,
            });
        }
        if hang_up {
            Reaction::HangUp
        } else if ignored || acks == m::Acks::None {
            Reaction::Never
        } else {
            self.reply.ok(&m::ProduceResponse {
                throttle_ms: 0,
                topics,
            })
        }
    }

    fn append(
        &mut self,
        topic_id: TopicId,
        requested: &m::ProducePartition,
        is_transactional: bool,
    ) -> Result<Option<Offset>, Refused> {
        let batches = Batches::new(&requested.records).flatten();
        let mut headers = batches.map(|(header, _)| header);
        if headers.any(|header| header.is_transactional != is_transactional) {
            let message = "either the batch or the request is part of a transaction, and not both";
            return Err(Refused::new(ErrorCode::InvalidBatch, message));
        }
        let epoch = requested.leader_epoch;
        let topic = led(self.stage, self.node, topic_id, requested.partition, epoch)?;
        if let Some(producer) = topic.log.begins(&requested.records) {
            let requested = identity(producer.id, producer.epoch);
            self.stage.transactions.begin(&requested)?;
        }
        let topic = match topic_id == self.stage.report.id {
            true => &mut self.stage.report,
            false => &mut self.stage.numbers,
        };
        topic.log.append(&requested.records, topic.lead.epoch)
    }
}

fn sent(to: NodeId, acks: m::Acks, requested: &m::ProducePartition) -> Sent {
    let batches = Batches::new(&requested.records).flatten();
    let batches = batches.map(|(header, bytes)| SentBatch {
        crc: header.crc,
        producer: header.producer,
        values: values_of(&requested.records.slice_ref(bytes)),
    });
    Sent {
        to,
        acks,
        leader_epoch: requested.leader_epoch,
        batches: batches.collect(),
        fate: Fate::Refused,
    }
}
