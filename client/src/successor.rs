//! Closes the connection to a leader that no longer responds as soon as another broker is leader.
//!
//! The connections of a suspended process stay open, and a request may take until its time limit.
//! So while a connection is silent, the client asks the other brokers for the leaders and
//! coordinators that it needs. When one has moved, the client closes the connection: the outcome of
//! its requests is unknown, and the callers continue with the new leader.

use std::sync::{Arc, Weak};
use std::time::Duration;

use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::MetadataRequest;
use highwater_transport::OnSilence;

use crate::client::ClientCore;
use crate::coordinators::Coordinated;

/// Pause between two requests.
const ASK_EVERY: Duration = Duration::from_millis(100);

/// Time limit of a request; then another broker is asked.
const RESPONSE_WITHIN: Duration = Duration::from_secs(1);

/// Searches for the successors of brokers that no longer respond.
pub(crate) fn search(core: Weak<ClientCore>) -> OnSilence {
    Arc::new(move |silent| {
        tokio::spawn(leave(Weak::clone(&core), silent));
    })
}

async fn leave(core: Weak<ClientCore>, silent: NodeId) {
    let mut tried = vec![silent];
    while let Some(core) = core.upgrade() {
        if !core.has_to_wait(silent, &mut tried).await {
            return;
        }
        drop(core);
        tokio::time::sleep(ASK_EVERY).await;
    }
}

impl ClientCore {
    /// Asks one more broker; returns `false` when the search is over. Brokers in `tried` are the
    /// last choice.
    async fn has_to_wait(&self, silent: NodeId, tried: &mut Vec<NodeId>) -> bool {
        let connection = self.brokers.live(silent);
        let since = connection.as_ref().and_then(|c| c.silent_since());
        let (Some(connection), Some(since)) = (connection, since) else {
            return false;
        };
        let was_succeeded = || {
            self.metadata.was_succeeded(silent, since)
                || self.coordinators.was_succeeded(silent, since)
        };
        if !was_succeeded() {
            let topics = self.metadata.led_by(silent);
            let coordinated = self.coordinators.one_of(silent);
            if topics.is_empty() && coordinated.is_none() {
                // Only administrative requests wait for this broker, and no other broker can answer
                // them.
                return false;
            }
            self.ask_others(topics, coordinated, tried).await;
        }
        let is_over = was_succeeded();
        if is_over {
            connection.end("it no longer responds, and another broker is leader");
        }
        !is_over
    }

    async fn ask_others(
        &self,
        topics: Vec<String>,
        coordinated: Option<Coordinated>,
        tried: &mut Vec<NodeId>,
    ) {
        let Ok(other) = self.brokers.any(tried).await else {
            return;
        };
        let node = other.node_id();
        if tried.contains(&node) {
            // All brokers were asked. The first entry is the silent broker.
            tried.truncate(1);
            if tried.contains(&node) {
                return;
            }
        }
        tried.push(node);
        if let Some(subject) = coordinated {
            self.ask_for_successor(&subject, &other, RESPONSE_WITHIN)
                .await;
        }
        if topics.is_empty() {
            return;
        }
        let topics = Some(topics);
        if let Ok(response) = other
            .call(&MetadataRequest { topics }, RESPONSE_WITHIN)
            .await
        {
            self.take_over(&response);
        }
    }
}
