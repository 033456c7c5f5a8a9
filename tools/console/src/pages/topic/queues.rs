//! The queues that read a topic, for its tab and for the previews that delete its records.

use futures_util::future::join_all;
use highwater_diagnosis::trim_losses::{
    FirstKept, pending_letters, unfinished_jobs, unread_records,
};
use highwater_diagnosis::{ClusterSnapshot, GroupScope};
use highwater_protocol::views::{QueuePartitionView, QueueView};
use maud::{Html, html};

use crate::address;
use crate::look::{self, Tone};
use crate::pages::groups;
use crate::pages::queues::{all, dead_letters, gaps, state};
use crate::visit::Visit;

fn readers<'a>(snapshot: &'a ClusterSnapshot, topic: &str) -> Vec<&'a QueueView> {
    all(snapshot)
        .filter(|queue| queue.topics.iter().any(|name| name.as_str() == topic))
        .collect()
}

fn partitions<'a>(queue: &'a QueueView, topic: &str) -> Vec<&'a QueuePartitionView> {
    let partitions = queue.partitions.iter();
    partitions.filter(|one| one.topic == topic).collect()
}

/// The number of unfinished records in a topic, after the sign that it needs if a leader did not respond.
fn backlog(queue: &QueueView, topic: &str) -> (&'static str, u64) {
    let own = partitions(queue, topic);
    let is_measured = own.iter().all(|one| one.counts.is_measured);
    let at_least = if is_measured { "" } else { "≥ " };
    let counts = own.iter().map(|one| one.counts.backlog());
    (at_least, counts.fold(0, u64::saturating_add))
}

fn link(queue: &QueueView) -> Html {
    html! { a href=(address::queue(&queue.name)) { (queue.name) } }
}

/// `None` if no queue reads the topic.
pub(super) fn table(snapshot: &ClusterSnapshot, topic: &str) -> Option<Html> {
    let readers = readers(snapshot, topic);
    let rows = html! {
        @for queue in &readers {
            @let (at_least, records) = backlog(queue, topic);
            tr data-key={ "=" (queue.name) } {
                td.name { (link(queue)) }
                td { (state(queue)) }
                td.n { (queue.members.len()) }
                td.n { (at_least) (look::number(records)) }
            }
        }
    };
    let columns = ["Queue", "State", "#Workers", "#Unfinished here"];
    (!readers.is_empty()).then(|| look::table(&columns, rows))
}

/// What the deletion of a topic means for queues.
pub(super) async fn on_deletion(visit: &Visit, snapshot: &ClusterSnapshot, topic: &str) -> Html {
    let letters = dead_letter_notices(visit, snapshot, topic, None).await;
    html! {
        @for queue in readers(snapshot, topic) {
            @let (at_least, records) = backlog(queue, topic);
            (look::notice(Tone::Warning, html! {
                "Queue " (link(queue)) " reads it, and has " (at_least) (look::count(records, "unfinished record")) " in it."
            }))
        }
        (letters)
        (gaps(snapshot))
    }
}

/// What groups and queues lose with the first records of a topic.
pub(super) async fn on_trim(visit: &Visit, topic: &str, kept: &FirstKept) -> Html {
    let snapshot = visit
        .snapshot_readers(GroupScope::All, GroupScope::All)
        .await;
    let letters = dead_letter_notices(visit, &snapshot, topic, Some(kept)).await;
    let of_queue = |queue: &QueueView| {
        let own = partitions(queue, topic).into_iter();
        let cut = own.filter_map(|at| Some((at, *kept.get(&at.partition)?)));
        let (tone, effect) = match unfinished_jobs(cut) {
            Some(loss) => (Tone::Warning, loss),
            None => (Tone::Quiet, "has finished these records".to_owned()),
        };
        let text = html! { "Queue " (link(queue)) " reads this topic, and " (effect) "." };
        look::notice(tone, text)
    };
    html! {
        @for group in snapshot.all_groups() {
            @if let Some(loss) = unread_records(group, topic, kept) {
                (look::notice(Tone::Warning, html! { "Group " a href=(address::group(&group.name)) { (group.name) } " " (loss) "." }))
            }
        }
        (groups::gaps(&snapshot))
        @for queue in readers(&snapshot, topic) { (of_queue(queue)) }
        (letters)
        (gaps(&snapshot))
    }
}

/// Without `kept`, the topic loses all records.
async fn dead_letter_notices(
    visit: &Visit,
    snapshot: &ClusterSnapshot,
    topic: &str,
    kept: Option<&FirstKept>,
) -> Html {
    let writers: Vec<_> = all(snapshot)
        .filter(|queue| dead_letters(queue) == Some(topic))
        .collect();
    let (admin, mut counts) = (visit.admin(), Vec::new());
    for queue in &writers {
        counts.push(pending_letters(&admin, &queue.name, kept));
    }
    let losses = join_all(counts).await;
    html! {
        @for (queue, loss) in writers.iter().zip(&losses) {
            @let loss = loss.as_deref().unwrap_or("loses no pending one");
            (look::notice(Tone::Warning, html! { "Queue " (link(queue)) " keeps its dead letters in it, and " (loss) "." }))
        }
    }
}
