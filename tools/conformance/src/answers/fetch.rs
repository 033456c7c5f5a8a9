//! Reads for consumers.

use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::ids::{NodeId, Offset};
use highwater_protocol::messages as m;
use tokio::time::Instant;

use super::{Answer, led, when};
use crate::connection::Theatre;
use crate::journal::Fetched;
use crate::responses::{self, Reply};
use crate::stage::Stage;

/// Longest wait of a fetch.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// Finds offsets.
pub(super) fn list_offsets(
    stage: &Stage,
    node: NodeId,
    request: &m::ListOffsetsRequest,
) -> m::ListOffsetsResponse {
    responses::list_offsets(request, |topic_id, asked| {
        let topic = led(stage, node, topic_id, asked.partition, asked.leader_epoch)?;
        let offset = match asked.spec {
            m::OffsetSpec::Earliest => Some(Offset::ZERO),
            m::OffsetSpec::LastStable => Some(topic.log.stable()),
            m::OffsetSpec::Latest | m::OffsetSpec::LogEnd => Some(topic.log.end()),
            m::OffsetSpec::FromOffset(from) => Some(from).filter(|from| *from < topic.log.end()),
            m::OffsetSpec::MaxTimestamp | m::OffsetSpec::At(_) => None,
        };
        Ok((offset, topic.lead.epoch))
    })
}

fn note_fetch(stage: &mut Stage, request: &m::FetchRequest) {
    for topic in &request.topics {
        if topic.topic_id == stage.report.id {
            continue;
        }
        for asked in &topic.partitions {
            stage.journal.fetched.push(Fetched {
                topic_id: topic.topic_id,
                offset: asked.offset,
            });
        }
    }
}

/// Responds as soon as there are enough bytes, there is an error, or the time limit of the fetch is
/// reached.
pub(super) fn fetch(
    theatre: &Arc<Theatre>,
    stage: &mut Stage,
    node: NodeId,
    request: m::FetchRequest,
    reply: Reply,
) -> Answer {
    note_fetch(stage, &request);
    let wait = Duration::from_millis(request.wait_ms_max.into()).min(WAIT_MAX);
    let deadline = Instant::now() + wait;
    when(theatre, node, move |stage| {
        let shared: &Stage = stage;
        let reading = responses::fetch(&request, |topic_id, asked| {
            Ok(&led(shared, node, topic_id, asked.partition, asked.leader_epoch)?.log)
        });
        if reading.failed {
            stage.journal.refused();
        }
        let is_over = reading.enough || reading.failed || Instant::now() >= deadline;
        is_over.then(|| reply.frame(&reading.response))
    })
}
