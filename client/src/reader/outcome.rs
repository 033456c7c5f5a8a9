//! The response to a fetch, arranged by partition.

use std::collections::HashMap;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{FetchPartitionResult, FetchResponse};

use super::state::Key;
use crate::error::RequestError;

/// What a fetch has returned.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    pub(super) results: HashMap<Key, FetchPartitionResult>,
    pub(super) redirects: HashMap<Key, NodeId>,
    /// The number of results that have records.
    pub(super) with_records: usize,
    pub(super) session_id: Option<u32>,
    /// The error of the whole request.
    pub(super) failed: Option<RequestError>,
    /// That error only says that the session is gone, which is no failure of its partitions.
    pub(super) is_session_lost: bool,
}

impl Outcome {
    pub(super) fn new(response: Result<FetchResponse, RequestError>, has_session: bool) -> Self {
        let mut outcome = Self::default();
        match response {
            Ok(response) => outcome.add(response),
            Err(error) => {
                outcome.is_session_lost =
                    has_session && error.broker_code() == Some(ErrorCode::PreconditionFailed);
                outcome.failed = Some(error);
            }
        }
        outcome
    }

    fn add(&mut self, response: FetchResponse) {
        self.session_id = response.session_id;
        for to in response.redirects {
            self.redirects
                .insert((to.topic_id, to.partition), to.node_id);
        }
        for topic in response.topics {
            self.results.reserve(topic.partitions.len());
            for result in topic.partitions {
                self.with_records += usize::from(!result.records.is_empty());
                self.results
                    .insert((topic.topic_id, result.partition), result);
            }
        }
    }

    /// Whether the broker serves the partition, and has sent no records of it.
    pub(super) fn is_idle(&self, key: Key) -> bool {
        let result = self.results.get(&key);
        result.is_some_and(|one| one.error == ErrorCode::None && one.records.is_empty())
            && !self.redirects.contains_key(&key)
    }
}
