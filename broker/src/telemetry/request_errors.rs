//! Logs why batches are refused, and why coordinators are busy. Many clients drop the reason, or never get it.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::TopicName;
use highwater_replica::api_error::ApiError;
use parking_lot::Mutex;
use tracing::{field, info, warn};

/// Interval of the lines about one topic and error.
const QUIET: Duration = Duration::from_secs(60);

/// Topics with a line for one error in this time. So invented names cannot hide other errors.
const TOPICS_MAX: usize = 20;

const REASON_CHARS_MAX: usize = 1000;

/// The recent lines for each error.
#[derive(Debug, Default)]
pub(super) struct RecentErrors(Mutex<HashMap<ErrorCode, Recent>>);

#[derive(Debug, Default)]
struct Recent {
    topics: Vec<(String, Instant)>,
    suppressed: u64,
}

impl Recent {
    /// Whether to log an error: then the number of those with the same error since the last line.
    fn note(&mut self, topic: &str, now: Instant) -> Option<u64> {
        self.topics
            .retain(|(_, at)| now.duration_since(*at) < QUIET);
        if self.topics.len() >= TOPICS_MAX || self.topics.iter().any(|(name, _)| name == topic) {
            self.suppressed += 1;
            return None;
        }
        self.topics.push((topic.to_owned(), now));
        Some(std::mem::take(&mut self.suppressed))
    }
}

impl RecentErrors {
    pub(super) fn note(&self, topic: &str, client: Option<SocketAddr>, error: &ApiError) {
        let is_name = topic.len() <= TopicName::LENGTH_MAX;
        let topic = if is_name { topic } else { "(too long)" };
        let mut recent = self.0.lock();
        let of_code = recent.entry(error.code).or_default();
        let Some(suppressed) = of_code.note(topic, Instant::now()) else {
            return;
        };
        drop(recent);
        // A reason can quote the client, who must not forge lines.
        let reason = error.message.chars().take(REASON_CHARS_MAX);
        let reason: String = reason.filter(|char| !char.is_control()).collect();
        let (code, client) = (error.code.name(), client.map(field::display));
        // Both are routine when a leader moves.
        if error.code.is_retriable() || error.code == ErrorCode::OutOfOrderSequence {
            info!(
                ?topic,
                code, client, suppressed, "refused a batch: {reason}"
            );
        } else {
            warn!(
                ?topic,
                code, client, suppressed, "refused a batch: {reason}"
            );
        }
    }
}

/// The recent lines about coordinators that have no capacity. Kafka's clients get only a code that means "try again".
#[derive(Debug, Default)]
pub(super) struct BusyLog(Mutex<Recent>);

impl BusyLog {
    pub(super) fn note(&self, about: &'static str, error: &ApiError) {
        let noted = self.0.lock().note(about, Instant::now());
        if let Some(suppressed) = noted {
            let reason: String = error.message.chars().take(REASON_CHARS_MAX).collect();
            warn!(
                about,
                suppressed,
                ?reason,
                "a coordinator refused a request for now"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_logged_once_a_minute_for_each_of_a_few_topics() {
        let (mut recent, now) = (Recent::default(), Instant::now());
        let noted = ["a", "a", "b"].map(|topic| recent.note(topic, now));
        assert_eq!(noted, [Some(0), None, Some(1)]);
        let logged = (0..100).filter_map(|number| recent.note(&number.to_string(), now));
        assert_eq!(logged.count(), TOPICS_MAX - 2);
        assert_eq!(recent.note("a", now + QUIET), Some(82));
    }
}
