//! Comparisons of logs before an election from an empty ISR, as in `broker/src/controller/comparisons.rs`. A response may
//! arrive in any later round, so the controller has to recognize those that no longer hold.

use highwater_cluster::controller::active::{LogQuestion, log_questions};
use highwater_protocol::messages::{ReplicaLogsRequest, ReplicaLogsResponse};

use crate::cluster::Cluster;
use crate::message::{Message, Sender};
use crate::node::{ControllerCall, number_of};

/// A question about logs, with its response.
pub(crate) type QuestionAndResponse = (LogQuestion, ReplicaLogsResponse);

impl Cluster {
    /// Has the controller decide on the responses so far, and ask again.
    pub(crate) fn compare_logs(&mut self, node: usize) {
        let Some(term) = &mut self.nodes[node].running_mut().controller else {
            return;
        };
        let index = term.ended_at.unwrap_or(self.quorum.index());
        let questions = log_questions(self.quorum.image_at(index));
        if questions.is_empty() {
            // One more decision ends the last waits.
            if !std::mem::take(&mut term.responses).is_empty() {
                self.enqueue(node, ControllerCall::Compare(Vec::new(), Vec::new()));
            }
            return;
        }
        let is_queued = term
            .turns
            .iter()
            .any(|turn| matches!(turn, ControllerCall::Compare(..)));
        if !is_queued && !term.responses.is_empty() {
            let responses = term.responses.values().cloned().collect();
            // In every other session, the questions without a response count as timed out.
            let is_early = (self.now / self.plan.session_ms) % 2 == 1;
            let mut open = questions.clone();
            open.retain(|question| is_early && !term.responses.contains_key(&question.node));
            self.enqueue(node, ControllerCall::Compare(responses, open));
        }
        for question in questions {
            let (target, call) = (number_of(question.node), self.next_call());
            self.ask_again(node, target, call, Message::AskForLogs(question));
        }
    }

    pub(crate) fn on_asked_for_logs(&mut self, node: usize, from: Sender, question: LogQuestion) {
        let process = self.nodes[node].running();
        let Some(broker_epoch) = process.registration.broker_epoch else {
            return;
        };
        let request = ReplicaLogsRequest {
            topics: question.topics(),
        };
        let logs = process
            .replicas
            .partitions
            .replica_logs(&request, broker_epoch);
        self.respond(node, from, Message::Logs(Box::new((question, logs))));
    }

    pub(crate) fn on_logs(&mut self, node: usize, response: QuestionAndResponse) {
        if let Some(term) = &mut self.nodes[node].running_mut().controller {
            term.responses.insert(response.0.node, response);
        }
    }
}
