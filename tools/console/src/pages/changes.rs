//! What the controller is doing: moves of replicas, healing, and the metadata quorum.

pub(super) mod actions;

use std::time::Duration;

use highwater_client::{BalanceStatus, MoveReason, PlannedMove, QuorumDescription};
use highwater_diagnosis::{ClusterSnapshot, Scope};
use maud::{Html, html};

use super::brokers;
use crate::address;
use crate::look::{self, Listing, Page, Section, Tone};
use crate::visit::{PageResult, Visit};

pub(super) async fn page(visit: Visit) -> PageResult {
    let mut scope = Scope::BASIC;
    scope.controller = true;
    let snapshot = visit.snapshot(scope).await;
    let balances = |one: &PlannedMove| one.reason == MoveReason::Balance;
    let is_balancing = |status: &BalanceStatus| status.moves.iter().any(balances);
    let buttons = html! {
        @if snapshot.moves.as_ref().is_ok_and(is_balancing) { (look::button(&visit, "/changes/cancel", "Cancel balancing")) }
        (look::button(&visit, "/changes/elect", "Elect preferred leaders"))
        (look::button(&visit, "/changes/balance", "Balance"))
        (look::button(&visit, "/changes/voters", "Change voters"))
    };
    let body = html! {
        (look::heading(Section::Changes, "Changes", buttons))
        section {
            h2 { "Moves of replicas" }
            @match &snapshot.moves { Ok(status) => (moves(&visit, status)), Err(gap) => (look::missing("the moves", gap)) }
        }
        section { @if let Ok(status) = &snapshot.moves { (absent(&visit, &snapshot, status)) } }
        section {
            h2 { "Metadata quorum" }
            @match &snapshot.quorum { Ok(one) => (quorum(one)), Err(gap) => (look::missing("the quorum", gap)) }
        }
    };
    Ok(Page::new(Section::Changes, "Changes").render(&visit, body))
}

/// The partition, and its brokers before and after.
fn route(one: &PlannedMove) -> Html {
    html! {
        td.name { a href={ (address::topic(&one.topic)) "/partitions" } { (one.topic) "/" (one.partition) } }
        td.nowrap { (look::joined(&one.from, ", ")) " → " (look::joined(&one.to, ", ")) }
    }
}

fn moves(visit: &Visit, status: &BalanceStatus) -> Html {
    let (shown, pager) = Listing::new(visit).page(&status.moves);
    // Every new controller begins in safe mode.
    let has_work = !shown.is_empty()
        || status.waiting > 0
        || status.absent.iter().any(|node| node.replicas > 0);
    let rows = html! {
        @for one in shown {
            @let progress = one.progress.as_ref();
            tr data-key={ (one.topic) "/" (one.partition) } {
                (route(one))
                td {
                    @match one.reason {
                        MoveReason::Operator => "requested",
                        MoveReason::Balance => "balancing",
                        MoveReason::Heal => "healing",
                        MoveReason::Drain => "draining",
                    }
                }
                (look::cell(progress.map(|at| look::share(at.done_bytes, at.total_bytes, 100))))
                (look::cell(progress.map(|at| format!("{} of {}", look::bytes(at.done_bytes), look::bytes(at.total_bytes)))))
                (look::cell(progress.map(|at| look::rate(at.bytes_per_second as f64))))
                (look::cell(progress.and_then(|at| at.left_ms).map(Duration::from_millis).map(look::span)))
                td.acts { (look::link(visit, &format!("{}/move?cancel=1&partition={}", address::topic(&one.topic), one.partition), "Cancel")) }
            }
        }
    };
    html! {
        div { @if let Some(reason) = status.paused.as_ref().filter(|_| has_work) { (look::notice(Tone::Warning, look::sentence(&format!("Moves are paused: {reason}")))) } }
        @if shown.is_empty() {
            p.muted { "No replica is being moved." }
        } @else {
            (look::table(&["Partition", "Brokers", "Reason", "#Progress", "#Copied", "#Rate", "#Time left", ""], rows))
            (pager)
        }
        @if status.waiting > 0 { p.muted { "Waiting for their turn: " (look::count(status.waiting, "move")) "." } }
    }
}

fn absent(visit: &Visit, snapshot: &ClusterSnapshot, status: &BalanceStatus) -> Html {
    let rows = html! {
        @for node in &status.absent {
            @let lack = snapshot.lack_of_successors(node.node_id);
            tr data-key=(node.node_id) {
                td.name { a href=(address::broker(node.node_id)) { "Broker " (node.node_id) } }
                td.n { (look::number(node.replicas.into())) }
                td {
                    @match node.heals_in_ms {
                        _ if lack.is_some() => { (lack.as_deref().unwrap_or_default()) ": bring it back, or add one." },
                        None => "They are not rebuilt automatically.",
                        Some(0) => "They are rebuilt as soon as other brokers can take them.",
                        Some(left) => { "They are rebuilt elsewhere in " (look::span(Duration::from_millis(left))) ", unless it comes back." },
                    }
                }
                td.acts { @if lack.is_none() { (look::link(visit, &(address::broker(node.node_id) + "/drain"), "Rebuild now")) } }
            }
        }
    };
    html! { @if !status.absent.is_empty() { h2 { "Absent brokers" } (look::table(&["Broker", "#Replicas", "Healing", ""], rows)) } }
}

fn quorum(quorum: &QuorumDescription) -> Html {
    let rows = html! {
        @for member in &quorum.members {
            tr data-key=(member.node_id) {
                td.name { a href=(address::broker(member.node_id)) { "Broker " (member.node_id) } }
                td { @if member.node_id == quorum.leader_id { "leader" } @else if member.voter { "voter" } @else { "learner" } }
                td.muted { (brokers::endpoint(&member.host, member.port)) }
                td {
                    @match member.matched_index.map(|index| quorum.commit_index.saturating_sub(index)) {
                        Some(0) => (look::state(Tone::Good, "up to date")),
                        Some(behind) => (look::state(Tone::Warning, format!("behind by {}", look::number(behind)))),
                        None => (look::state(Tone::Warning, "not reached in this term")),
                    }
                }
            }
        }
    };
    html! {
        (look::table(&["Broker", "Role", "Address", "Log"], rows))
        p.muted { "Term " (quorum.term) " · committed up to entry " (look::number(quorum.commit_index)) }
    }
}
