//! What the lists of jobs and of dead letters share: the limits on reading, the frame of the page, and cells.

use std::time::Duration;

use axum::http::StatusCode;
use axum::response::Response;
use futures_util::future::BoxFuture;
use highwater_client::{AdminError, Offset, PartitionId};
use highwater_registry::{Decoder, Listed, Part};
use maud::{Html, html};
use tokio::runtime::Handle;
use tokio::time::timeout;

use crate::look::{self, Page, Section};
use crate::records::apart::apart;
use crate::visit::{Problem, Visit};
use crate::{address, records};

/// Shorter than the time for which `live.js` waits for a preview.
const TIMEOUT: Duration = Duration::from_secs(15);
/// A cell shows this much of a key or a value.
const CELL_BYTES_MAX: usize = 80;

/// Runs a call that reads records, within the viewer's share of streams and a time limit.
pub(super) async fn limited<T>(
    visit: &Visit,
    call: BoxFuture<'_, Result<T, AdminError>>,
) -> Result<T, Problem> {
    let _slot = visit.stream_slot()?;
    let Ok(result) = timeout(TIMEOUT, call).await else {
        let message = format!("Reading took more than {}.", look::span(TIMEOUT));
        let hint = "If no broker is down, there are too many records: use the command line.";
        return Err(Problem::new(StatusCode::GATEWAY_TIMEOUT, message).hint(hint));
    };
    Ok(result?)
}

/// The list with JSON for the keys and values of its `rows` that have a schema. The page of a record says why one has not.
pub(super) async fn decoded<T: Send + 'static>(
    visit: &Visit,
    mut list: T,
    rows: fn(&mut T) -> Vec<Listed<'_>>,
) -> Result<T, Problem> {
    let slot = visit.stream_slot()?;
    let (client, mut decoder) = (visit.client.clone(), Decoder::new(visit.registry()));
    decoder.has_iso_times = true;
    let threads = visit.share(|pools| &pools.threads);
    let decoding = apart(&threads, move |_| {
        let (_slot, parts) = (slot, [Part::Key, Part::Value]);
        Handle::current().block_on(decoder.decode_listed(&client, rows(&mut list), &parts));
        list
    });
    Ok(decoding.await)
}

/// The command `queue SUBCOMMAND NAME` with these options.
pub(super) fn command(visit: &Visit, verb: &str, options: &[String]) -> String {
    let mut words = vec!["queue", verb, visit.part("queue")];
    words.extend(options.iter().map(String::as_str));
    visit.command_with_name(&words)
}

/// The words of an option. A value that begins with a dash must not be read as another option.
pub(super) fn option(name: &str, value: &str) -> Vec<String> {
    match value.starts_with('-') {
        true => vec![format!("--{name}={value}")],
        false => vec![format!("--{name}"), value.to_owned()],
    }
}

/// A page that never refreshes itself. A problem becomes a part of it, because the page of a problem would repeat the scan.
pub(super) fn page(
    visit: &Visit,
    top: &Html,
    list: Result<Html, Problem>,
    command: &str,
) -> Response {
    let (status, list) = match list {
        Ok(list) => (StatusCode::OK, list),
        Err(problem) => (problem.status, problem.notice()),
    };
    let body = html! {
        (top)
        (list)
        @if status != StatusCode::BAD_REQUEST {
            p.label { "The same on the command line" }
            (look::command(command))
        }
    };
    let page = Page::new(Section::Queues, visit.part("queue"));
    page.still().status(status).render(visit, body)
}

/// A field of a filter.
pub(super) fn input(visit: &Visit, name: &str, label: &str, example: &str) -> Html {
    let is_main = name == "reason";
    html! {
        label {
            span { (label) }
            input name=(name) value=(visit.fields.text(name)) placeholder=(example)
                size=(if is_main { 24_u8 } else { 9 }) data-search[is_main];
        }
    }
}

pub(super) fn record_address(topic: &str, partition: PartitionId, offset: Offset) -> String {
    format!("{}/{partition}/{offset}", address::topic(topic))
}

pub(super) fn bytes_cell(bytes: Option<&[u8]>) -> Html {
    let text = bytes.map(|bytes| records::short(bytes, CELL_BYTES_MAX));
    html! { @if let Some(text) = text { td.text.mono { (text) } } @else { td.muted { (look::NONE) } } }
}

/// Text that a worker has chosen. HTML cannot carry most control characters.
pub(super) fn readable(text: &str) -> String {
    text.replace(char::is_control, " ")
}
