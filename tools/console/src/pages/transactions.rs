//! Open transactions, and what they hold up.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use highwater_client::{
    ListedTransaction, OpenTransaction, OpenTransactions, PartitionName, ProducerId,
    TransactionState,
};
use highwater_diagnosis::Scope;
use maud::{Html, html};
use tokio::time::timeout;

use super::groups::{ago, since};
use crate::action::{self, Action, Plan};
use crate::address;
use crate::look::{self, Listing, Page, Section, Tone};
use crate::visit::{PART_TIMEOUT, PageResult, Problem, Visit};

/// Asking every partition is costly, and a transaction that matters here is open for longer.
const HELD_LIFETIME: Duration = Duration::from_secs(5);
const PARTITIONS_SHOWN: usize = 4;
const HANGING_SHOWN: usize = 100;

pub(super) async fn page(visit: Visit) -> PageResult {
    let mut scope = Scope::BASIC;
    scope.transactions = true;
    let (snapshot, held) = tokio::join!(visit.snapshot(scope), held(&visit));
    let in_partitions = held.iter().flat_map(|held| &held.transactions);
    let hanging = in_partitions.clone().filter(|one| one.is_hanging());
    let hanging: Vec<_> = hanging.collect();
    let listed = snapshot.transactions.as_ref();
    let open = listed.map_or(&[][..], |all| &all.open);
    let (shown, pager) = Listing::new(&visit).page(open);
    let rows = html! {
        @for one in shown {
            @let holds: Vec<_> = in_partitions.clone().filter(|held| is_part_of(held, one)).collect();
            tr data-key={ "=" (one.transactional_id) } {
                td.name { (one.transactional_id) }
                td { (state(one.state)) }
                (look::cell(one.begun.map(|at| look::span(since(at, snapshot.at)))))
                td.n { (one.producer_id) }
                td.list {
                    @for held in holds.iter().take(PARTITIONS_SHOWN) { (place(held)) " " }
                    @if holds.len() > PARTITIONS_SHOWN { span.muted { (holds.len() - PARTITIONS_SHOWN) " more" } }
                }
                td.acts { (look::link(&visit, &address::with("/transactions/abort", &[("id", &one.transactional_id)]), "Abort")) }
            }
        }
    };
    let hanging_rows = html! {
        @for one in hanging.iter().take(HANGING_SHOWN) {
            @let (partition, producer) = (one.partition.to_string(), one.producer_id.to_string());
            tr {
                td { (place(one)) }
                td.n { (producer) }
                td.n { (ago(one.last_written, snapshot.at)) }
                td.acts { (look::link(&visit, &address::with("/transactions/abort", &[("partition", &partition), ("producer", &producer)]), "Abort")) }
            }
        }
    };
    let body = html! {
        (look::heading(Section::Transactions, "Transactions", html! {}))
        div {
            @match &snapshot.transactions {
                Err(gap) => (look::missing("the transactions", gap)),
                Ok(all) => @for (node, gap) in &all.missing { (look::missing(&format!("the transactions of broker {node}"), gap)) },
            }
            @match &*held {
                Err(reason) => (look::missing("the partitions of transactions", reason)),
                Ok(held) if held.unavailable.is_empty() => {},
                Ok(held) if held.lacks_right => (look::notice(Tone::Quiet, "The transactions in a topic need the right Read on it, which you do not have for every topic.")),
                Ok(held) => (look::missing(&format!("the transactions in {}", look::count(held.unavailable.len(), "partition")), "their leaders do not respond")),
            }
            @if held.iter().any(|held| held.has_more) {
                (look::missing("the newest transactions of some partitions", "only the oldest 1,000 of each are examined"))
            }
            @if !hanging.is_empty() {
                (look::notice(Tone::Bad, "No coordinator knows these transactions, so they stay open until they are aborted."))
                (look::table(&["Holds up readers of", "#Producer", "#Last written", ""], hanging_rows))
                @if hanging.len() > HANGING_SHOWN { p.muted { "The first " (HANGING_SHOWN) " of " (hanging.len()) " are shown." } }
            }
        }
        @if !shown.is_empty() {
            (look::table(&["Transactional id", "State", "#Open for", "#Producer", "Holds up readers of", ""], rows))
            (pager)
        } @else if snapshot.transactions.is_ok() && held.iter().any(|held| held.unavailable.is_empty()) {
            section.empty {
                h2 { "No transaction is open" }
                p { "Readers of committed records wait for every open transaction in their partition. Open ones appear here, the oldest first." }
            }
        }
    };
    Ok(Page::new(Section::Transactions, "Transactions").render(&visit, body))
}

/// The partitions were asked earlier than the coordinators, so they may tell of the producer's previous transaction.
fn is_part_of(held: &OpenTransaction, listed: &ListedTransaction) -> bool {
    let latest = held.last_written.millis().saturating_add(1_000);
    held.producer_id == listed.producer_id && listed.begun.is_some_and(|at| at.millis() <= latest)
}

async fn held(visit: &Visit) -> Arc<Result<OpenTransactions, String>> {
    let fetch = async {
        let held = match timeout(PART_TIMEOUT, visit.admin().open_transactions(None)).await {
            Ok(held) => held.map_err(|error| error.to_string()),
            Err(_) => Err(format!("no response within {}", look::span(PART_TIMEOUT))),
        };
        (held, HELD_LIFETIME)
    };
    visit.cached("transactions", fetch.boxed()).await
}

fn place(held: &OpenTransaction) -> Html {
    html! {
        span.nowrap {
            a href={ (address::topic(&held.partition.topic)) "/partitions" } { (held.partition) }
            small { " from " (look::number(held.first_offset.get())) }
        }
    }
}

fn state(state: TransactionState) -> Html {
    match state {
        TransactionState::Ongoing => look::state(Tone::Good, "open"),
        TransactionState::PrepareCommit => look::state(Tone::Good, "committing"),
        TransactionState::PrepareAbort => look::state(Tone::Warning, "aborting"),
        _ => look::state(Tone::Quiet, "ended"),
    }
}

pub(super) async fn abort(visit: Visit) -> PageResult {
    let plan = match visit.fields.get("id") {
        Some(id) => by_id(&visit, id).await,
        None => in_partition(&visit).await,
    };
    let inputs =
        html! { @for name in ["id", "partition", "producer"] { (action::hidden(&visit, name)) } };
    let action = Action::new("Abort a transaction?", "Abort transaction", "/transactions");
    action.inputs(inputs).dangerous().run(&visit, plan).await
}

async fn by_id<'a>(visit: &'a Visit, id: &'a str) -> Result<Plan<'a>, Problem> {
    let found = visit.admin().describe_transaction(id).await?;
    let is_open = found.state == TransactionState::Ongoing;
    let begun = found.begun.filter(|_| is_open);
    let begun = begun.ok_or_else(|| Problem::conflict(format!("{id} has no open transaction.")))?;
    let effect = html! {
        p {
            "The transaction of " b { (id) } " began at " (look::time(begun.millis())) " and has written to "
            (look::count(found.partitions.len(), "partition")) ". Readers of committed records will never see its records. "
            "The coordinator would abort it by itself after " (look::span(found.timeout)) "."
        }
    };
    let shown = begun.millis().to_string();
    let is_same = action::shown(visit) == shown;
    let command = visit.command_with_name(&["txn", "abort", id]);
    let plan = Plan::new(effect, command, async move {
        if !is_same {
            let message =
                "Nothing was aborted: that transaction has ended, and this is a later one.";
            return Err(Problem::conflict(message));
        }
        visit.admin().abort_transaction(id).await?;
        let note = format!("The transaction of {id} is aborted.");
        Ok(visit.done("/transactions", note))
    });
    Ok(plan.pinned(&shown))
}

async fn in_partition(visit: &Visit) -> Result<Plan<'_>, Problem> {
    let at = visit.fields.parsed::<PartitionName>("partition")?;
    let named = at.zip(visit.fields.parsed::<ProducerId>("producer")?);
    let (at, producer) =
        named.ok_or_else(|| Problem::incomplete("Choose a transaction from the list."))?;
    let open = visit.admin().open_transactions(Some(&at.topic)).await?;
    let mut open = open.transactions.into_iter();
    let found = open.find(|one| one.partition == at && one.producer_id == producer);
    let message = || format!("Producer {producer} has no open transaction in {at}.");
    let found = found.ok_or_else(|| Problem::conflict(message()))?;
    let effect = html! {
        p { "Readers of committed records continue in " b { (at) } " from offset " (found.first_offset) ", without the records of this transaction." }
    };
    let (name, id) = (at.to_string(), producer.to_string());
    let command = visit.command(&["txn", "abort", "--partition", &name, "--producer", &id]);
    Ok(Plan::new(effect, command, async move {
        visit.admin().abort_open_transaction(&found).await?;
        let note = format!("The transaction in {at} is aborted.");
        Ok(visit.done("/transactions", note))
    }))
}
