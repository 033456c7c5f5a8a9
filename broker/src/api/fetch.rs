//! Fetch in Highwater's own protocol: converts the request, calls [the service](crate::service::fetch), and encodes its result.

use highwater_protocol::codec::ApiVersion;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{
    ConsumerSession, FetchRequest, FetchResponse, FetchTopicResult,
};

use super::{Call, Handle, Reply, Response};
use crate::service::eventual::Eventual;
use crate::service::fetch::{
    FetchError, FetchLimits, FetchParams, FetchResult, SessionParams, fetch, replicate,
};
use crate::service::topics::TopicPartitions;
use crate::shared::Shared;
use crate::shared::topic_ref::TopicRef;

/// The first version whose responses list aborted transactions.
const ABORTED_FROM: ApiVersion = ApiVersion(2);

impl Handle for FetchRequest {
    fn handle(mut self, call: Call<'_, Self>) -> Eventual<Response> {
        self.bytes_max = self.bytes_max.min(call.peer.fetch_bytes_max());
        let (mut reader, reply) = (call.peer.fetch_caller(), call.reply);
        reader.skips_aborted = reply.has_version(ABORTED_FROM);
        let fetched = match self.replica {
            Some(_) => replicate(call.shared, reader, self),
            None => fetch(call.shared, reader, params(self)),
        };
        fetched.map(call.shared, |shared, fetched| {
            respond(shared, reply, fetched)
        })
    }
}

fn params(request: FetchRequest) -> FetchParams {
    let topics = request.topics.into_iter().map(|mut topic| {
        // Only followers have their logs compared.
        for one in &mut topic.partitions {
            one.last_epoch = None;
        }
        TopicPartitions {
            topic: TopicRef::Id(topic.topic_id),
            partitions: topic.partitions,
        }
    });
    FetchParams {
        limits: FetchLimits {
            wait_ms_max: request.wait_ms_max,
            bytes_min: request.bytes_min,
            bytes_max: request.bytes_max,
            isolation: request.isolation,
        },
        rack: request.rack.unwrap_or_default(),
        topics: topics.collect(),
        session: request.session.map(session_params),
        closes_session: None,
    }
}

fn session_params(session: ConsumerSession) -> SessionParams {
    let forgotten = session.forgotten.into_iter().map(|topic| TopicPartitions {
        topic: TopicRef::Id(topic.topic_id),
        partitions: topic.partitions,
    });
    SessionParams {
        id: session.id.cast_signed(),
        epoch: session.round.cast_signed(),
        uses_topic_ids: true,
        // The consumer may have dropped the last result, as after a seek.
        reports_all_named: true,
        forgotten: forgotten.collect(),
    }
}

fn respond(shared: &Shared, reply: Reply<FetchRequest>, fetched: FetchResult) -> Response {
    let fetched = match fetched {
        Ok(fetched) => fetched,
        Err(FetchError::Other(error)) => return reply.refuse(shared, error),
        // The same for every cause, so that it does not reveal the sessions of other principals.
        Err(FetchError::Session(_)) => {
            let message = "this is not the next fetch of a session; name all partitions again";
            return reply.error(shared, ErrorCode::PreconditionFailed, message);
        }
        Err(FetchError::HasAborted) => {
            let message = "the records include aborted ones, which only Fetch version 2 can tell from committed ones";
            return reply.error(shared, ErrorCode::UnsupportedVersion, message);
        }
    };
    let topics = fetched.topics.into_iter().map(|topic| FetchTopicResult {
        topic_id: topic.topic.into_parts().1,
        partitions: topic.partitions,
    });
    let response = FetchResponse {
        throttle_ms: fetched.throttle_ms,
        topics: topics.collect(),
        redirects: fetched.redirects,
        session_id: fetched.session_id.map(i32::cast_unsigned),
    };
    reply.ok(shared, response).with_transfer(fetched.transfer)
}
