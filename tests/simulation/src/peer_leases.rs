//! Pings, grants and early fencings, as in `membership/pings.rs`, `api/witness.rs` and `controller/silence.rs` in
//! `broker/src`.

use highwater_cluster::controller::active::Suspicion;
use highwater_cluster::liveness::lease::{is_watched, lease_ms};
use highwater_cluster::liveness::peer_lease::{
    Incarnation, LOOKS_PER_TIMEOUT, ROUNDS_PER_TIMEOUT, is_objection, to_ping,
};
use highwater_cluster::moment::Moment;
use highwater_protocol::ids::BrokerEpoch;

use crate::cluster::Cluster;
use crate::message::{Message, Sender};
use crate::node::{ControllerCall, Wish, node_id, number_of};
use crate::schedule::Timer;

/// A broker asks for a peer lease.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ping {
    from: Incarnation,
    timeout_ms: u64,
    index: u64,
    /// The response repeats it, so that the sender need not remember its calls.
    sent: Moment,
}

/// The controller asks a grantor to give a broker up.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Question {
    subject: Incarnation,
    timeout_ms: u64,
    index: u64,
    /// The subject's session, if the question introduces it.
    introduction: Option<u64>,
}

/// The response to a ping or a question.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Testimony {
    by: Incarnation,
    pub(crate) agrees: bool,
}

impl Testimony {
    /// The response of a broker that has fallen silent. With its epoch, it would be a sign of life.
    fn of_silent(node: usize) -> Self {
        Self {
            by: (node_id(node), BrokerEpoch::ZERO),
            agrees: false,
        }
    }
}

/// A question whose responses the controller waits for.
#[derive(Debug)]
pub(crate) struct Inquiry {
    suspicion: Suspicion,
    agreed: Vec<Incarnation>,
    /// The grantors that have answered that they have fallen silent.
    silent: Vec<Incarnation>,
    has_objection: bool,
    ends: Moment,
    is_over: bool,
}

impl Cluster {
    // ---- every broker ----

    /// Lets the lease and the peer leases follow the newest metadata, before a heartbeat's response can count with it.
    pub(crate) fn show_to_peer_leases(&mut self, node: usize) {
        if self.plan.failover.is_none() {
            return;
        }
        let timeout_ms = self.plan.failover_ms(node);
        let process = self.nodes[node].running_mut();
        let (index, image) = &process.newest;
        let is_watched = is_watched(image, node_id(node), timeout_ms);
        process.liveness.lease.watch(is_watched);
        process.liveness.peer_leases.on_image(*index as u64, image);
    }

    /// A round of pings.
    pub(crate) fn ping(&mut self, node: usize) {
        let Some(timeout_ms) = self.plan.failover_ms(node) else {
            return;
        };
        if self.nodes[node].running().liveness.is_over {
            return;
        }
        self.plan_timer(node, timeout_ms / ROUNDS_PER_TIMEOUT, Timer::Ping);
        let (from, sent) = (self.grantor_name(node), self.moment(node));
        let sends_pings = self.stance(node).sends_pings;
        let process = self.nodes[node].running_mut();
        process.liveness.peer_leases.on_round();
        let needs_heartbeat = process.liveness.lease.needs_heartbeat(timeout_ms, sent);
        let others = to_ping(&process.newest.1, from, Some(timeout_ms));
        let ping = Ping {
            from,
            timeout_ms,
            index: process.newest.0 as u64,
            sent,
        };
        for other in others.into_iter().filter(|_| sends_pings) {
            let call = self.next_call();
            self.ask_again(node, number_of(other), call, Message::Ping(ping));
        }
        if needs_heartbeat {
            self.send_heartbeat(node);
        }
    }

    pub(crate) fn on_ping(&mut self, node: usize, sender: Sender, ping: Ping) {
        if !self.stance(node).sends_pings {
            let response = Message::Granted(Testimony::of_silent(node), ping.sent);
            return self.respond(node, sender, response);
        }
        let (by, now) = (self.grantor_name(node), self.moment(node));
        let session_ms = self.plan.session_ms;
        let process = self.nodes[node].running_mut();
        let may_grant = process
            .liveness
            .lease
            .may_grant(process.liveness.wish == Wish::Stop, now);
        let peer_leases = &mut process.liveness.peer_leases;
        peer_leases.on_position(ping.from, ping.index);
        let agrees = peer_leases.on_ping(ping.from, ping.timeout_ms, session_ms, may_grant, now);
        let response = Message::Granted(Testimony { by, agrees }, ping.sent);
        self.respond(node, sender, response);
    }

    pub(crate) fn on_granted(&mut self, node: usize, testimony: Testimony, sent: Moment) {
        let took_ms = self.moment(node).millis_since(sent);
        let timeout_ms = self.plan.failover_ms(node);
        let Some(timeout_ms) = timeout_ms.filter(|timeout_ms| took_ms <= lease_ms(*timeout_ms))
        else {
            return;
        };
        let process = self.nodes[node].running_mut();
        process.liveness.peer_leases.on_response(testimony.by);
        if testimony.agrees
            && let Some(since) = process.liveness.peer_leases.on_grant(testimony.by.0, sent)
        {
            process.liveness.lease.on_granted(since, timeout_ms);
        }
    }

    pub(crate) fn on_question(&mut self, node: usize, sender: Sender, question: Question) {
        let testimony = match self.stance(node).sends_pings {
            true => self.testify(node, question),
            false => Testimony::of_silent(node),
        };
        self.respond(node, sender, Message::GivenUp(testimony));
    }

    fn testify(&mut self, node: usize, question: Question) -> Testimony {
        let (by, now) = (self.grantor_name(node), self.moment(node));
        let peer_leases = &mut self.nodes[node].running_mut().liveness.peer_leases;
        // A real broker's `PeerLeases` has no image before the registration.
        if let Some(session_ms) = question.introduction.filter(|_| by.1 != BrokerEpoch::ZERO) {
            peer_leases.on_introduction(question.subject, question.timeout_ms, session_ms, now);
        }
        let agrees =
            peer_leases.give_up(question.subject, question.timeout_ms, question.index, now);
        Testimony { by, agrees }
    }

    /// The broker with its epoch, which is 0 before its registration and after its end.
    fn grantor_name(&self, node: usize) -> Incarnation {
        let process = self.nodes[node].running();
        let epoch = process
            .registration
            .broker_epoch
            .filter(|_| !process.liveness.is_over);
        (node_id(node), epoch.unwrap_or_default())
    }

    /// Whether a broker has no lease, and this is more than a short lapse.
    pub(crate) fn is_cut_off(&self, node: usize) -> bool {
        let (lease, now) = (
            &self.nodes[node].running().liveness.lease,
            self.moment(node),
        );
        let time_limit_ms = self.plan.failover_ms(node).unwrap_or(0);
        now >= lease.session_end() || now >= lease.valid_until().plus_millis(time_limit_ms)
    }

    // ---- the controller ----

    /// Asks the grantors of every silent broker, as long as this one believes that it is the controller.
    pub(crate) fn look_for_suspects(&mut self, node: usize) {
        let (now, process) = (self.moment(node), self.nodes[node].running());
        let timeout_ms = self.plan.failover_ms(node);
        let Some(timeout_ms) = timeout_ms.filter(|_| process.controller.is_some()) else {
            return;
        };
        let overdue = process
            .liveness
            .inquiries
            .iter()
            .filter(|(_, one)| now >= one.ends);
        let overdue: Vec<u64> = overdue.map(|(call, _)| *call).collect();
        self.plan_timer(node, timeout_ms / LOOKS_PER_TIMEOUT, Timer::Suspects);
        for call in overdue {
            self.end_inquiry(node, call);
        }
        if !self.nodes[node].running().liveness.inquiries.is_empty() {
            return;
        }
        let suspects = self.ask_policy(node, |policy, now| Ok(policy.suspects(now, timeout_ms)));
        for suspicion in suspects.unwrap_or_default() {
            self.inquire(node, suspicion);
        }
    }

    /// Asks the controller's own broker as a grantor, and the others only after its yes.
    fn inquire(&mut self, node: usize, suspicion: Suspicion) {
        let question = Question {
            subject: suspicion.subject,
            timeout_ms: suspicion.timeout_ms,
            index: suspicion.index,
            introduction: None,
        };
        let call = self.next_call();
        let mut agreed = Vec::new();
        for (peer_leases, _) in &suspicion.grantors {
            if *peer_leases != node_id(node) {
                let (own, now) = (
                    &self.nodes[node].running().liveness.peer_leases,
                    self.moment(node),
                );
                let introduction =
                    own.introduction(question.subject, *peer_leases, question.timeout_ms, now);
                let body = Message::Question(Question {
                    introduction,
                    ..question
                });
                self.ask_again(node, number_of(*peer_leases), call, body);
                continue;
            }
            let own = self.testify(node, question);
            if !own.agrees {
                return;
            }
            agreed.push(own.by);
        }
        let inquiry = Inquiry {
            ends: self.moment(node).plus_millis(lease_ms(question.timeout_ms)),
            suspicion,
            agreed,
            silent: Vec::new(),
            has_objection: false,
            is_over: false,
        };
        let inquiries = &mut self.nodes[node].running_mut().liveness.inquiries;
        inquiries.insert(call, inquiry);
    }

    pub(crate) fn on_given_up(&mut self, node: usize, call: u64, testimony: Testimony) {
        let Some(inquiry) = self.nodes[node]
            .running_mut()
            .liveness
            .inquiries
            .get_mut(&call)
        else {
            return;
        };
        if is_objection(testimony.agrees, testimony.by.1) {
            inquiry.has_objection = true;
        } else if testimony.agrees {
            inquiry.agreed.push(testimony.by);
        } else {
            inquiry.silent.push(testimony.by);
        }
        let responses = || inquiry.agreed.iter().chain(&inquiry.silent);
        let has_answered = |grantor: &Incarnation| responses().any(|by| by.0 == grantor.0);
        if inquiry.has_objection || inquiry.suspicion.grantors.iter().all(has_answered) {
            self.end_inquiry(node, call);
        }
    }

    /// Lets the policy decide when all questions of a look are over. A broker drops an inquiry after an objection, and so do the
    /// runs that check liveness. The others pass it on, because safety must not depend on the caller's checks.
    fn end_inquiry(&mut self, node: usize, call: u64) {
        let heeds_objections = self.plan.liveness.is_some();
        let inquiries = &mut self.nodes[node].running_mut().liveness.inquiries;
        let Some(inquiry) = inquiries.get_mut(&call) else {
            return;
        };
        inquiry.is_over = true;
        if inquiries.values().all(|one| one.is_over) {
            let ended = std::mem::take(inquiries).into_values();
            let ended = ended.filter(|one| !(one.has_objection && heeds_objections));
            let responses = ended.map(|one| (one.suspicion, one.agreed)).collect();
            self.enqueue(node, ControllerCall::Silence(responses));
        }
    }

    /// The controller has decided to fence a broker early.
    pub(crate) fn on_early_fencing(&mut self, subject: Incarnation) {
        self.note(format_args!("{} is given up", number_of(subject.0)));
        self.oracle.reached.fenced_early += 1;
        self.check_no_false_alarm(subject);
    }
}
