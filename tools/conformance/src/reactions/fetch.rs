//! Reads for consumers.

use std::time::Duration;

use highwater_protocol::ids::Offset;
use highwater_protocol::messages as m;
use tokio::time::Instant;

use super::{Call, Reaction, led};
use crate::journal::Fetched;
use crate::responses;
use crate::stage::Stage;

/// Longest wait of a fetch.
const WAIT_MAX: Duration = Duration::from_secs(30);

impl Call<'_> {
    /// Finds offsets.
    pub(super) fn list_offsets(&self, request: &m::ListOffsetsRequest) -> m::ListOffsetsResponse {
        let (stage, node) = (&*self.stage, self.node);
        responses::list_offsets(request, |topic_id, requested| {
            let topic = led(
                stage,
                node,
                topic_id,
                requested.partition,
                requested.leader_epoch,
            )?;
            let offset = match requested.spec {
                m::OffsetSpec::Earliest => Some(Offset::ZERO),
                m::OffsetSpec::LastStable => Some(topic.log.stable()),
                m::OffsetSpec::Latest | m::OffsetSpec::LogEnd => Some(topic.log.end()),
                m::OffsetSpec::FromOffset(from) => (from < topic.log.end()).then_some(from),
                m::OffsetSpec::MaxTimestamp | m::OffsetSpec::At(_) => None,
            };
            Ok((offset, topic.lead.epoch))
        })
    }

    /// Responds as soon as there are enough bytes, there is an error, or the time limit of the fetch is
    /// reached.
    pub(super) fn fetch(&mut self, request: m::FetchRequest) -> Reaction {
        let (node, reply, report) = (self.node, self.reply, self.stage.report.id);
        let fetched = &mut self.stage.journal.fetched;
        for topic in request.topics.iter().filter(|t| t.topic_id != report) {
            for requested in &topic.partitions {
                let (topic_id, offset) = (topic.topic_id, requested.offset);
                fetched.push(Fetched { topic_id, offset });
            }
        }
        let wait = Duration::from_millis(request.wait_ms_max.into()).min(WAIT_MAX);
        let deadline = Instant::now() + wait;
        self.when(move |stage| {
            let shared: &Stage = stage;
            let reading = responses::fetch(&request, |topic_id, requested| {
                Ok(&led(
                    shared,
                    node,
                    topic_id,
                    requested.partition,
                    requested.leader_epoch,
                )?
                .log)
            });
            if reading.failed {
                stage.journal.refused();
            }
            let is_over = reading.enough || reading.failed || Instant::now() >= deadline;
            is_over.then(|| reply.frame(&reading.response))
        })
    }
}
