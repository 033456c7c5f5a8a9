//! The unfinished jobs of a queue.

use highwater_client::moment::now;
use highwater_client::{JobState, Peek, Peeked, QueuedJob, Timestamp};
use highwater_registry::Listed;
use maud::{Html, html};

use super::{Tab, scan};
use crate::look::{self, Tone};
use crate::visit::{Fields, PageResult, Problem, Visit};
use crate::{action, address};

const JOBS_SHOWN: usize = 100;
const ERRORS_SHOWN: usize = 5;

/// Each state with its name on the command line.
const STATES: [(JobState, &str, Tone); 6] = [
    (JobState::Ready, "ready", Tone::Quiet),
    (JobState::Running, "running", Tone::Good),
    (JobState::BackingOff, "backing-off", Tone::Warning),
    (JobState::Delayed, "delayed", Tone::Quiet),
    (JobState::Blocked, "blocked", Tone::Quiet),
    (JobState::Dead, "dead", Tone::Bad),
];

pub(crate) async fn page(visit: Visit) -> PageResult {
    let queue = visit.admin().describe_queue(visit.part("queue")).await?;
    let list = list(&visit).await;
    let states = std::iter::once(("", "all")).chain(STATES.map(|(_, name, _)| (name, name)));
    let top = html! {
        (super::head(&visit, &queue, Tab::Jobs))
        form.toolbar.labelled action=(visit.path) role="search" autocomplete="off" spellcheck="false" {
            (action::select(&visit, "state", "State", states))
            (scan::input(&visit, "topic", "Topic", "all"))
            (scan::input(&visit, "partition", "Partition", "all"))
            (scan::input(&visit, "from", "From offset", "0"))
            button.primary { "Show" }
        }
    };
    let mut options = Vec::new();
    for name in ["state", "topic", "partition", "from"] {
        if let Some(value) = visit.fields.get(name) {
            options.extend(scan::option(name, value.trim()));
        }
    }
    let command = scan::command(&visit, "peek", &options);
    Ok(scan::page(&visit, &top, list, &command))
}

fn peek_of(fields: &Fields) -> Result<Peek, Problem> {
    let mut peek = Peek::default().limit(JOBS_SHOWN);
    if let Some(wanted) = fields.get("state") {
        let Some((state, ..)) = STATES.into_iter().find(|(_, name, _)| *name == wanted) else {
            let names = look::joined(STATES.map(|(_, name, _)| name), ", ");
            let message = format!("\"{wanted}\" is not a state. The states are {names}.");
            return Err(Problem::bad(message));
        };
        peek = peek.state(state);
    }
    if let Some(topic) = fields.get("topic") {
        peek = peek.topic(topic.trim());
    }
    if let Some(partition) = fields.parsed("partition")? {
        peek = peek.partition(partition);
    }
    if let Some(offset) = fields.parsed("from")? {
        peek = peek.from_offset(offset);
    }
    Ok(peek)
}

async fn list(visit: &Visit) -> Result<Html, Problem> {
    let (admin, peek) = (visit.admin(), peek_of(&visit.fields)?);
    let peeked = scan::limited(visit, admin.peek_queue(visit.part("queue"), peek)).await?;
    let seen_at = now();
    let peeked = scan::decoded(visit, peeked, listed).await?;
    let rows = html! { @for job in &peeked.jobs { (row(job, seen_at)) } };
    let columns = [
        "Job",
        "State",
        "#Attempts",
        "Worker",
        "Due",
        "Last reason",
        "Key",
        "Value",
    ];
    let more_errors = peeked.errors.len().saturating_sub(ERRORS_SHOWN);
    Ok(html! {
        @for error in peeked.errors.iter().take(ERRORS_SHOWN) { (look::missing("Some jobs", error)) }
        @if more_errors > 0 { p.muted { "And " (look::count(more_errors, "more error")) "." } }
        @if !peeked.jobs.is_empty() {
            (look::table(&columns, rows))
            p.muted { "As of " (look::time(seen_at.millis())) ". A job is due when its lease, back-off or delay ends." }
        } @else if peeked.errors.is_empty() && !peeked.has_more {
            p.empty { "No unfinished job matches." }
        }
        @if peeked.has_more {
            p {
                "The list is incomplete. Choose a partition or a later offset to see other jobs. "
                @if let Some(last) = peeked.jobs.last() {
                    a rel="next" href=(address_after(visit, last)) { "Continue in " (last.topic) "/" (last.partition) }
                }
            }
        }
    })
}

fn listed(peeked: &mut Peeked) -> Vec<Listed<'_>> {
    peeked.jobs.iter_mut().map(Listed::job).collect()
}

fn address_after(visit: &Visit, job: &QueuedJob) -> String {
    let (partition, from) = (job.partition.to_string(), job.offset.next().to_string());
    let fields = [
        ("state", visit.fields.text("state")),
        ("topic", job.topic.as_str()),
        ("partition", partition.as_str()),
        ("from", from.as_str()),
    ];
    address::with(&visit.path, &fields)
}

fn row(job: &QueuedJob, seen_at: Timestamp) -> Html {
    let state = STATES.into_iter().find(|(state, ..)| *state == job.state);
    let (name, tone) = state.map_or(("unknown", Tone::Quiet), |(_, name, tone)| (name, tone));
    let due = job.due_in.map(|wait| {
        let wait = i64::try_from(wait.as_millis()).unwrap_or(i64::MAX);
        look::time(seen_at.millis().saturating_add(wait))
    });
    html! {
        tr {
            td.name {
                a href=(scan::record_address(&job.topic, job.partition, job.offset)) { (job.topic) "/" (job.partition) " at " (job.offset) }
            }
            td { (look::state(tone, name)) }
            td.n { (job.attempts) }
            (text_cell(job.worker.as_deref()))
            @if let Some(due) = due { td { (due) } } @else { (text_cell(None)) }
            (text_cell(job.reason.as_deref()))
            (scan::bytes_cell(job.key.as_deref()))
            (scan::bytes_cell(job.value_start.as_deref()))
        }
    }
}

fn text_cell(text: Option<&str>) -> Html {
    html! { @if let Some(text) = text { td.text { (scan::readable(text)) } } @else { td.muted { (look::NONE) } } }
}
