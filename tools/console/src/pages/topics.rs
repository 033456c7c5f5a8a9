//! The list of topics.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt as _;
use highwater_client::{LoadQuery, TopicDescription, sum_topics};
use highwater_diagnosis::{ClusterSnapshot, Condition, GroupScope, Scope};
pub(super) use highwater_protocol::internal_topics::is_internal;
use maud::{Html, html};

use super::{first_record, groups, load, queues, topic};
use crate::action::checkbox;
use crate::address;
use crate::look::{self, Listing, Page, Section};
use crate::visit::{PageResult, Visit};

/// It takes a request for each group and queue to find the readers of topics, and they rarely change.
const READERS_LIFETIME: Duration = Duration::from_secs(10);
const READERS_SHOWN: usize = 3;

/// The number of topics without the internal ones.
pub(super) fn own(snapshot: &ClusterSnapshot) -> Option<usize> {
    let topics = snapshot.topics.as_ref().ok()?.iter();
    Some(topics.filter(|topic| !is_internal(&topic.name)).count())
}

pub(super) async fn page(visit: Visit) -> PageResult {
    let snapshot = visit.snapshot(Scope::BASIC).await;
    let listing = Listing::new(&visit);
    let filters = html! {
        (checkbox(&visit, "internal", "Internal topics"))
        (checkbox(&visit, "troubled", "Only with problems"))
    };
    let is_empty = own(&snapshot) == Some(0) && !visit.fields.has("internal");
    let content = match &snapshot.topics {
        Err(gap) => look::missing("the topics", gap),
        Ok(_) if is_empty && snapshot.cluster.is_ok() => first_record::help(&visit, &snapshot),
        Ok(topics) => list(&visit, &listing, &snapshot, topics).await,
    };
    let body = html! {
        (look::heading(Section::Topics, "Topics", look::button(&visit, "/create-topic", "Create a topic")))
        (listing.toolbar("Filter by name", filters))
        div { (content) }
    };
    Ok(Page::new(Section::Topics, "Topics").render(&visit, body))
}

/// The worst condition of a topic's partitions, and how many are in it.
fn worst(snapshot: &ClusterSnapshot, topic: &TopicDescription) -> (Condition, usize) {
    let partitions = topic.partitions.iter();
    let conditions = partitions.map(|one| snapshot.condition(&topic.name, one));
    let worst = conditions.clone().min().unwrap_or(Condition::Healthy);
    let count = conditions.filter(|condition| *condition == worst).count();
    (worst, count)
}

async fn list(
    visit: &Visit,
    listing: &Listing<'_>,
    snapshot: &ClusterSnapshot,
    topics: &[TopicDescription],
) -> Html {
    let (internal, troubled) = (visit.fields.has("internal"), visit.fields.has("troubled"));
    let is_wanted = |topic: &&TopicDescription| {
        listing.matches(&topic.name)
            && (internal || !is_internal(&topic.name))
            && (!troubled || worst(snapshot, topic).0 != Condition::Healthy)
    };
    let mut rows: Vec<_> = topics.iter().filter(is_wanted).collect();
    if rows.is_empty() {
        return html! { p.empty { "No topic matches." } };
    }
    let (mut query, mut name) = (LoadQuery::new().topics(), "topics".to_owned());
    match listing.sorted_by() {
        "records" | "size" | "written" => {}
        key => {
            match key {
                "partitions" => rows.sort_by_key(|topic| Reverse(topic.partitions.len())),
                "state" => rows.sort_by_cached_key(|topic| worst(snapshot, topic).0),
                _ => {}
            }
            let (shown, _) = listing.page(&rows);
            let shown = shown.iter().map(|topic| topic.name.as_str());
            name = format!("topics {}", look::joined(shown.clone(), " "));
            query = query.only(shown);
        }
    }
    let (loads, readers) = tokio::join!(load::ask(visit, snapshot, name, query), readers(visit));
    let totals = sum_topics(loads.iter());
    let total = |topic: &TopicDescription| {
        let total = totals.get(topic.name.as_str());
        total.filter(|total| total.leaders > 0)
    };
    rows.sort_by_cached_key(|topic| {
        Reverse(total(topic).and_then(|total| match listing.sorted_by() {
            "records" => Some(total.records),
            "size" => Some(total.led_bytes),
            "written" => Some(total.produced_bytes_per_second),
            _ => None,
        }))
    });
    let (shown, pager) = listing.page(&rows);
    let heads = html! {
        (listing.column("Name", "name")) (listing.column("#Partitions", "partitions")) (look::column("#Replicas"))
        (listing.column("#Offsets", "records")) (listing.column("#Size", "size")) (listing.column("#Written", "written"))
        (look::column("Read by")) (listing.column("State", "state"))
    };
    let rows = html! {
        @for topic in shown {
            @let (total, (condition, count)) = (total(topic), worst(snapshot, topic));
            // Partitions whose leader did not respond are missing in the sums.
            @let at_least = if total.is_some_and(|total| (total.leaders as usize) < topic.partitions.len()) { "≥ " } else { "" };
            @let links = readers.links.get(&topic.name).map_or(&[][..], Vec::as_slice);
            tr data-key=(topic.name) {
                td.name { a href=(address::topic(&topic.name)) { (topic.name) } }
                td.n { (look::number(topic.partitions.len() as u64)) }
                td.n { (topic.replication_factor()) }
                (look::cell(total.map(|total| format!("{at_least}{}", look::number(total.records)))))
                (look::cell(total.map(|total| format!("{at_least}{}", look::bytes(total.led_bytes)))))
                (load::rate_cell(total.map(|total| total.produced_bytes_per_second as f64)))
                td.list {
                    @for link in links.iter().take(READERS_SHOWN) { (link) " " }
                    @if links.len() > READERS_SHOWN {
                        a href={ (address::topic(&topic.name)) "/groups" } { (links.len() - READERS_SHOWN) " more" }
                    }
                }
                td {
                    (topic::condition(condition))
                    @if condition != Condition::Healthy { small { " in " (look::count(count, "partition")) } }
                }
            }
        }
    };
    html! {
        div.topics { (look::table_with(heads, rows)) }
        (pager)
        (readers.gap)
        p { small { "Each record has an offset, and so have transaction markers, aborted records and compacted records." } }
    }
}

struct Readers {
    /// By topic, the links to the queues that read it and to the groups that have committed offsets in it.
    links: BTreeMap<String, Vec<Html>>,
    /// Says which groups and queues are missing.
    gap: Html,
}

async fn readers(visit: &Visit) -> std::sync::Arc<Readers> {
    let fetch = async {
        let snapshot = visit
            .snapshot_readers(GroupScope::Lag, GroupScope::Lag)
            .await;
        let mut links = BTreeMap::<String, Vec<Html>>::new();
        for queue in queues::all(&snapshot) {
            for topic in &queue.topics {
                let link = html! { a href=(address::queue(&queue.name)) { (queue.name) " " small { "queue" } } };
                links.entry(topic.to_string()).or_default().push(link);
            }
        }
        for group in snapshot.all_groups() {
            for topic in group.topics() {
                let link = html! { a href=(address::group(&group.name)) { (group.name) } };
                links.entry(topic.to_owned()).or_default().push(link);
            }
        }
        let gap = html! { (groups::unexamined(&snapshot)) (queues::unexamined(&snapshot)) };
        (Readers { links, gap }, READERS_LIFETIME)
    };
    visit.cached("readers", fetch.boxed()).await
}
