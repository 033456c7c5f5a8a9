//! Reports of deaths, as in `broker/src/membership/death_report.rs`: by the next process of a broker, or by one that was started on a
//! copy of its data directory.

use std::sync::Arc;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::ids::DirectoryId;
use highwater_protocol::messages::ReportDeathRequest;
use highwater_storage::{Engine, EngineOptions};

use crate::cluster::Cluster;
use crate::message::Message;
use crate::node::{Node, incarnation, node_id, number_of};
use crate::schedule::Timer;

/// Time after which a report without a response is repeated, in ms.
const REPEAT_MS: u64 = 60;

/// What a process with this engine reports.
fn report_of(node: usize, directory: DirectoryId, engine: &Engine) -> Option<Message> {
    Some(Message::Death(ReportDeathRequest {
        node_id: node_id(node),
        directory,
        broker_epoch: engine.ended_incarnation()?,
    }))
}

impl Cluster {
    /// Reports the death of the last incarnation, until the controller has responded.
    pub(crate) fn report_death(&mut self, node: usize) {
        let process = self.nodes[node].process.as_ref();
        let process = process.filter(|process| !process.registration.has_reported_death);
        if let Some(report) =
            process.and_then(|process| report_of(node, self.directory_of(node), &process.engine))
        {
            self.send_report(node, report);
            self.plan_timer(node, REPEAT_MS, Timer::ReportDeath);
        }
    }

    fn send_report(&mut self, node: usize, report: Message) {
        let (controller, call) = (self.believed_controller(node), self.next_call());
        self.ask_again(node, controller, call, report);
    }

    pub(crate) fn on_death_noted(&mut self, node: usize, is_noted: bool) {
        self.nodes[node]
            .running_mut()
            .registration
            .has_reported_death |= is_noted;
    }

    /// A process starts on a copy of a running broker's disk, on the same machine or on another. It is stopped before it
    /// registers.
    pub(crate) fn start_on_copy(&mut self, node: usize) {
        if !self.nodes[node].is_up() {
            return;
        }
        let copy = self.nodes[node].disk.copy();
        if self.dice.one_in(2) {
            copy.mount_elsewhere();
        } else {
            copy.crash(&mut self.dice);
        }
        self.note(format_args!("a copy of {node} starts"));
        let options = EngineOptions {
            disk: Arc::new(copy),
            ..self.nodes[node].engine_options()
        };
        let engine = Engine::open(Node::data(), options).ok();
        if let Some(report) =
            engine.and_then(|engine| report_of(node, self.directory_of(node), &engine))
        {
            self.send_report(node, report);
        }
    }

    /// R27: the controller has accepted a report, so the registered incarnation must not be running.
    pub(crate) fn check_dead(&mut self, image: &ClusterImage, report: &ReportDeathRequest) {
        let node = number_of(report.node_id);
        let broker = image.broker(report.node_id);
        let registration = broker.and_then(|broker| broker.registration.as_ref());
        if let Some((registration, process)) = registration.zip(self.nodes[node].process.as_ref())
            && registration.incarnation == incarnation(node, process.life)
        {
            let what = format!("life {} of broker {node} is taken for dead", process.life);
            self.oracle.broken("R27", what);
        }
    }
}
