//! The state of the cluster in one word, what is wrong, and what to do.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt as _;
use highwater_client::BrokerLoad;
use highwater_diagnosis::{
    ClusterSnapshot, Finding, Gap, Scope, Severity, State, Subject, TOPICS_HIDDEN, findings,
    may_miss_topics, unchecked, verdict,
};
use maud::{Html, html};
use tokio::time::timeout;

use super::{brokers, first_record, load, topics};
use crate::address;
use crate::look::{self, Page, Section, Tone};
use crate::visit::{PageResult, Visit};

/// The brokers audit the question for hidden topics as a denial, so it is not repeated with every update.
const PERMISSIONS_LIFETIME: Duration = Duration::from_secs(30);

pub(super) async fn page(visit: Visit) -> PageResult {
    let mut scope = Scope::OVERVIEW;
    scope.safety = true;
    let snapshot = visit.snapshot(scope).await;
    if matches!(snapshot.cluster, Err(Gap::Refused(_))) {
        return Ok(
            Page::new(Section::Overview, "Overview").render(&visit, without_permissions(&snapshot))
        );
    }
    let findings = findings(&snapshot);
    let mut verdict = verdict(&snapshot, &findings);
    if verdict.state < State::Unknown && has_hidden_topics(&visit).await {
        verdict.state = State::Unknown;
        verdict.sentence = format!("The state of the cluster is not known: {TOPICS_HIDDEN}.");
    }
    let (tone, word) = match verdict.state {
        State::Healthy => (Tone::Good, "Healthy"),
        State::Degraded => (Tone::Warning, "Degraded"),
        State::Impaired => (Tone::Bad, "Impaired"),
        State::Unknown => (Tone::Bad, "Unknown"),
    };
    let is_note = |one: &&Finding| one.severity == Severity::Note;
    let (advice, faults): (Vec<_>, Vec<_>) = findings.iter().partition(is_note);
    let loads: Vec<_> = snapshot.readings().map(|(_, one)| &one.load).collect();
    let is_empty = topics::own(&snapshot).is_some_and(|count| count == 0);
    let body = html! {
        section class={ "verdict " (tone.class()) } data-key="verdict" {
            div {
                h1 { (tone.sign()) (word) }
                p { (verdict.sentence) }
            }
            (totals(&snapshot))
        }
        @if !faults.is_empty() { (list(&visit, "faults", &faults)) }
        @if is_empty { (first_record::help(&visit, &snapshot)) }
        div.charts data-key="charts" { (load::charts(&loads)) (stored(&snapshot, &loads)) }
        section data-key="brokers" { h2 { "Brokers" } (brokers::table(&snapshot)) }
        @if !advice.is_empty() { section data-key="advice" { h2 { "Advice" } (list(&visit, "notes", &advice)) } }
        details #more data-key="more" {
            summary { "Check and measure this cluster" }
            @for (check, reason) in unchecked(&snapshot) { p.muted { "Not checked here: " (check.title) " (" (reason) ")." } }
            p { "All checks, also those from the side of a client:" }
            (look::command(&visit.command(&["doctor"])))
            p { "These two are load, and belong on another machine than a broker:" }
            (look::command("highwater bench --help"))
            (look::command("highwater verify --help"))
        }
    };
    Ok(Page::new(Section::Overview, word).render(&visit, body))
}

/// Rules apply only to viewers who have logged in.
async fn has_hidden_topics(visit: &Visit) -> bool {
    let admin = visit.admin();
    let asking = async {
        match timeout(Scope::OVERVIEW.deadline, may_miss_topics(&admin)).await {
            Ok(Ok(is_so)) => (is_so, PERMISSIONS_LIFETIME),
            _ => (false, Duration::ZERO),
        }
    };
    visit.viewer.session.until.is_some() && *visit.cached("hidden topics", asking.boxed()).await
}

fn without_permissions(snapshot: &ClusterSnapshot) -> Html {
    html! {
        section.empty {
            h1 { "Welcome" }
            p { "The state of the cluster needs the right Describe on Cluster, which you do not have." }
            p {
                "You may see " a href="/topics" { (look::count(topics::own(snapshot).unwrap_or(0), "topic")) }
                " and " a href="/groups" { "your groups" } "."
            }
        }
    }
}

fn totals(snapshot: &ClusterSnapshot) -> Html {
    let total = |name, address, value: Option<String>| {
        let link = html! { a href=(address) { (value.as_deref().unwrap_or(look::NONE)) } };
        look::figure(name, link)
    };
    let number = |count: usize| look::number(count as u64);
    let brokers = snapshot.cluster.as_ref().ok().map(|cluster| {
        let all = cluster.brokers.len();
        let responds = |node| snapshot.loads.get(&node).is_some_and(Result::is_ok);
        let brokers = cluster.brokers.iter();
        match brokers.filter(|b| !b.fenced && responds(b.node_id)).count() {
            serving if serving < all => format!("{serving} of {all}"),
            _ => number(all),
        }
    });
    // Findings and brokers count the internal partitions, too.
    let partitions = snapshot.topics.as_ref().ok().map(|all| {
        let own = all.iter().filter(|topic| !topics::is_internal(&topic.name));
        let own: usize = own.map(|topic| topic.partitions.len()).sum();
        match snapshot.counts().partitions - own {
            0 => number(own),
            internal => format!("{} + {} internal", number(own), number(internal)),
        }
    });
    html! {
        div.figures {
            (total("Brokers", "/brokers", brokers))
            (total("Topics", "/topics", topics::own(snapshot).map(number)))
            (total("Partitions", "/topics?sort=partitions", partitions))
            (total("Groups", "/groups", snapshot.groups.as_ref().ok().map(|all| number(all.groups.len()))))
        }
    }
}

/// The size of all logs, and when the first disk will be full.
fn stored(snapshot: &ClusterSnapshot, loads: &[&BrokerLoad]) -> Html {
    // A step counts only if all brokers have it; otherwise a restart would look like a loss of data.
    let mut steps = BTreeMap::<i64, (usize, u64)>::new();
    for step in loads.iter().flat_map(|load| &load.history) {
        let (brokers, bytes) = steps.entry(step.end.millis()).or_default();
        (*brokers, *bytes) = (*brokers + 1, bytes.saturating_add(step.log_bytes));
    }
    steps.retain(|_, (brokers, _)| *brokers == loads.len());
    let whole = steps.into_iter().map(|(at, (_, bytes))| (at, bytes as f64));
    let mut points: Vec<_> = whole.collect();
    let now = loads.iter().map(|load| load.current.end.millis()).max();
    let total: f64 = loads.iter().map(|load| load.current.log_bytes as f64).sum();
    points.extend(now.map(|now| (now, total)));
    let full_in = snapshot
        .readings()
        .filter_map(|(_, one)| one.disk_full_in());
    let free = loads.iter().map(|load| load.current.disk_free_bytes).min();
    let detail = match (full_in.min(), free) {
        (Some(time), _) => format!("a disk is full in {}", look::span(time)),
        (None, Some(free)) if loads.len() > 1 => {
            format!("{} free on the fullest disk", look::bytes(free))
        }
        (None, free) => format!("{} free", look::bytes(free.unwrap_or(0))),
    };
    let detail = match (loads.len(), snapshot.loads.len()) {
        (some, all) if some < all => format!("on {some} of {}", look::count(all, "broker")),
        _ => detail,
    };
    let format = |bytes: f64| look::bytes(bytes as u64);
    look::chart("Stored", &points, format, &detail)
}

fn list(visit: &Visit, key: &str, findings: &[&Finding]) -> Html {
    html! {
        ul.findings data-key=(key) {
            @for finding in findings {
                @let tone = match finding.severity {
                    Severity::Critical => Tone::Bad,
                    Severity::Warning => Tone::Warning,
                    Severity::Note => Tone::Quiet,
                };
                li {
                    (tone.sign())
                    div {
                        p { span.sr { (finding.severity.name()) ": " } b { (look::prose(&finding.evidence)) } }
                        p.muted { (look::prose(&finding.remedy)) }
                        (commands(finding, |command| visit.with_broker(command)))
                    }
                    div.aside {
                        @if let Some((address, text)) = finding.subjects.first().and_then(|first| place(first, finding.count)) {
                            a href=(address) { (text) }
                        }
                        small {
                            @if let Some(since) = finding.since { "for " (look::span(since)) " · " }
                            (finding.check.code)
                        }
                    }
                }
            }
        }
    }
}

/// The command to begin with, and those that cure the finding, each under its condition.
fn commands(finding: &Finding, with_broker: impl Fn(&str) -> String) -> Html {
    let first = finding.first_command();
    let by_purpose = finding.fixes.chunk_by(|a, b| a.purpose == b.purpose);
    html! {
        @if let Some(command) = first { p { code { (with_broker(command)) } } }
        @for same in by_purpose {
            p.muted { (same[0].purpose) ":" }
            @for fix in same { p { code { (with_broker(&fix.command)) } } }
        }
        @if let Some(left_out) = finding.fixes_left_out() { p.muted { (left_out) } }
    }
}

/// The page with the details of a finding.
fn place(first: &Subject, count: usize) -> Option<(String, String)> {
    let list = |address: &str, text: &str| (address.to_owned(), text.to_owned());
    let partitions = |topic: &str| address::topic(topic) + "/partitions";
    Some(match first {
        Subject::Cluster => return None,
        Subject::Transaction(_) => list("/transactions", "Transactions"),
        Subject::Broker(_) if count > 1 => list("/brokers", "Brokers"),
        Subject::Group(_) if count > 1 => list("/groups", "Groups"),
        Subject::Queue(_) if count > 1 => list("/queues", "Queues"),
        Subject::Partition(_) if count > 1 => {
            list("/topics?troubled=1&internal=1", "Affected topics")
        }
        Subject::Broker(node) => (address::broker(*node), format!("Broker {node}")),
        Subject::Group(name) => (address::group(name), format!("Group {name}")),
        Subject::Queue(name) => (address::queue(name), format!("Queue {name}")),
        Subject::Topic(name) => (partitions(name), format!("Topic {name}")),
        Subject::Partition(name) => (partitions(&name.topic), name.to_string()),
    })
}

#[cfg(test)]
mod tests {
    use highwater_diagnosis::{Fix, checks};

    use super::*;

    #[test]
    fn suggested_fix_commands_are_deduplicated_and_html_escaped() {
        let fix = |command: &str| Fix {
            purpose: "If unused",
            command: command.to_owned(),
        };
        let mut finding = Finding {
            check: checks().next().unwrap(),
            severity: Severity::Warning,
            subjects: Vec::new(),
            count: 0,
            evidence: String::new(),
            remedy: String::new(),
            command: Some("delete a".to_owned()),
            fixes: vec![fix("delete a"), fix("delete <b>")],
            since: None,
        };
        let shown = commands(&finding, |command| format!("{command} -b h"));
        let expected = "<p class=\"muted\">If unused:</p><p><code>delete a -b h</code></p>\
                        <p><code>delete &lt;b&gt; -b h</code></p>";
        assert_eq!(shown.into_string(), expected);
        (finding.subjects, finding.count) = (vec![Subject::Cluster], 21);
        let shown = commands(&finding, str::to_owned).into_string();
        assert!(shown.contains("the first 1 of 21"), "{shown}");
    }
}
