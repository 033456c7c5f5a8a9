//! One record: its page, which is also the detail of the list, and its value as a download.

use axum::http::StatusCode;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::IntoResponse as _;
use highwater_client::{Compression, OffsetSpec, PartitionId, ReadBatch, ReadError, Record};
use highwater_protocol::record_batch::BatchHeader;
use highwater_registry::SchemaId;
use maud::{Html, html};

use super::apart::apart;
use super::decoding::{Decoding, Outcome, json};
use super::page::frame;
use super::reading::{Failure, batch_at};
use super::views::{self, Shown, TEXT_BYTES_MAX, View};
use crate::look::{self, Tone};
use crate::pages::topic::{self, Tab};
use crate::shares::Permit;
use crate::visit::{PageResult, Problem, Visit};
use crate::{Allow, address, body};

const HEADERS_SHOWN_MAX: usize = 200;
/// The page shows this many bytes of the key and of each header.
const FIELD_BYTES_MAX: usize = 2048;
/// A stream slot pays for a batch of this size. Larger ones cannot keep viewers from the usual records.
const SMALL_BATCH_BYTES: usize = 1 << 20;

/// A record and its batch.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) record: Record,
    batch: ReadBatch,
    /// They pay for the batch, which the record keeps in memory.
    pub(super) permits: [Permit; 2],
}

/// Reads the committed record at an offset.
pub(super) async fn find(
    visit: &Visit,
    partition: PartitionId,
    offset: u64,
) -> Result<Found, Problem> {
    let slot = visit.stream_slot()?;
    let topic = visit.part("topic");
    let missing = |reason: &str| {
        let message = format!("{topic}/{partition} has no committed record at offset {offset}.");
        Problem::new(StatusCode::NOT_FOUND, message).hint(reason)
    };
    let wanted = [(partition, OffsetSpec::LastStable)];
    let ends = visit.admin().list_partition_offsets(topic, &wanted).await?;
    let end = ends.first().and_then(|end| end.offset).unwrap_or_default();
    if offset >= end.get() {
        let reason = format!("Its committed records end before offset {end}.");
        return Err(missing(&reason));
    }
    let batch = batch_at(&visit.client, topic, partition, offset).await;
    let reason = "Retention or compaction has removed it, or the offset belongs to an aborted transaction or to a marker.";
    let removed = || missing(reason);
    let batch = batch.map_err(problem)?.ok_or_else(removed)?;
    let excess = batch.unpacked_bytes().saturating_sub(SMALL_BATCH_BYTES);
    let memory = visit.take(|pools| &pools.batch_bytes, excess, "reading large records")?;
    let threads = visit.share(|pools| &pools.threads);
    let found = apart(&threads, move |_| only_record(batch, [slot, memory])).await;
    let found = found.map_err(|error| problem(error.into()))?;
    found.ok_or_else(removed)
}

fn only_record(batch: ReadBatch, permits: [Permit; 2]) -> Result<Option<Found>, ReadError> {
    Ok(batch.to_records()?.pop().map(|record| Found {
        record,
        batch,
        permits,
    }))
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn problem(failure: Failure) -> Problem {
    let code = match &failure {
        Failure::Read(error) => error.broker_code(),
        _ => None,
    };
    let status = match code {
        Some(highwater_client::ErrorCode::NotAuthorized) => StatusCode::FORBIDDEN,
        _ => StatusCode::BAD_GATEWAY,
    };
    Problem::new(status, failure.to_string())
}

fn place(visit: &Visit) -> Result<(PartitionId, u64), Problem> {
    let partition = visit.parsed_part("partition")?;
    Ok((partition, visit.parsed_part("offset")?))
}

/// `GET /topics/T/P/O/value`. The type never depends on the content, so no browser renders or runs it.
pub(super) async fn value(visit: Visit) -> PageResult {
    let (partition, offset) = place(&visit)?;
    let found = find(&visit, partition, offset).await?;
    let Some(value) = found.record.value else {
        let message = "The record is a tombstone: it has no value.";
        return Err(Problem::new(StatusCode::NOT_FOUND, message));
    };
    // The topic exists, so its name has no character that needs quoting.
    let name = format!("{}-{partition}-{offset}.bin", visit.part("topic"));
    let disposition = format!("attachment; filename=\"{name}\"");
    let headers = [
        (CONTENT_TYPE, "application/octet-stream".to_owned()),
        (CONTENT_DISPOSITION, disposition),
    ];
    let download = body::paid(&visit.viewer.session, found.permits, value);
    Ok((headers, download).into_response())
}

/// `GET /topics/T/P/O`.
pub(super) async fn page(visit: Visit) -> PageResult {
    let (partition, offset) = place(&visit)?;
    let found = find(&visit, partition, offset).await?;
    let record = found.record;
    let (value, view) = (record.value.clone(), visit.fields.text("view").to_owned());
    let threads = visit.share(|pools| &pools.threads);
    let (header, mut decoding) = (*found.batch.header(), Decoding::default());
    decoding.decoder = Some(visit.decoder());
    let showing = apart(&threads, move |_| {
        let stored = found.batch.records().flatten().last();
        let parts = stored.map(|one| decoding.decode(&one)).unwrap_or_default();
        let shown = value.map(|value| views::show(&value, json(&parts[1]), &view));
        (shown, parts)
    });
    let (shown, parts) = showing.await;
    let name = visit.part("topic");
    let title = format!("{name}/{partition} at offset {offset}");
    let here = format!("{}/{partition}/{offset}", address::topic(name));
    let size = record.value.as_ref().map_or(0, bytes::Bytes::len);
    let (partition, offset) = (partition.to_string(), offset.to_string());
    let body = html! {
        (topic::head(&visit, name, Tab::Records))
        article #record {
            header {
                h2 { a href=(here) { (title) } }
                button #close type="button" hidden { "Close" }
            }
            (facts(&record, &header, &parts))
            div .buttons {
                @if let Some(shown) = &shown {
                    nav .views aria-label="Views of the value" {
                        @for view in shown.views {
                            @let (parameter, label) = view.names();
                            a href={ (here) "?view=" (parameter) } data-view=(parameter)
                                aria-current=[(*view == shown.view).then_some("true")] { (label) }
                        }
                    }
                    @if shown.bytes == shown.size { button #copy type="button" { (copy_label(shown, &record)) } }
                    a .button href={ (here) "/value" } download { "Download" }
                }
                @if visit.allows(Allow::Changes) && size <= TEXT_BYTES_MAX {
                    a .button href={ (address::topic(name)) "/send?like=" (partition) "/" (offset) } { "Send again…" }
                }
            }
            @if let Some(shown) = &shown { (value_view(shown)) }
            (look::command(&visit.command(&["consume", name, "-p", &partition, "-o", &offset, "-n", "1"])))
        }
    };
    let page = frame(&title).render(&visit, body);
    Ok(body::paid_page(&visit.viewer.session, found.permits, page).await)
}

/// The button copies the text on the screen, which is not always the value.
fn copy_label(shown: &Shown, record: &Record) -> &'static str {
    match shown.view {
        _ if record.value.as_deref() == Some(shown.text.as_bytes()) => "Copy value",
        View::Json => "Copy JSON",
        View::Text | View::Hex => "Copy as shown",
    }
}

fn value_view(shown: &Shown) -> Html {
    html! {
        @if shown.bytes < shown.size {
            (look::notice(Tone::Quiet, format!(
                "This is the first {} of {}. The download has the whole value.",
                look::bytes(shown.bytes as u64),
                look::bytes(shown.size as u64),
            )))
        }
        @if shown.size > 0 {
            // The parser of HTML drops one line feed at the start of a `pre`.
            pre #value .dump[shown.view == View::Hex] tabindex="0" role="region" aria-label="Value" { "\n" (shown.text) }
        }
    }
}

/// The link to the schema of a key or value, and why it is not decoded.
fn schema(outcome: &Outcome) -> Html {
    html! { @if let Some((json, id)) = outcome {
        @let id = id.map(|id| match id { SchemaId::Id(id) => id.to_string(), SchemaId::Guid(guid) => guid.to_string() });
        @if let Some(id) = id { " · " a href={ "/schemas/ids/" (id) } { "schema " (id) } }
        @if let Err(reason) = json { div.warning { "Not decoded: " (reason) } }
    } }
}

fn facts(record: &Record, batch: &BatchHeader, parts: &[Outcome; 2]) -> Html {
    let field = |bytes: Option<&[u8]>| {
        html! {
            @match bytes {
                None => span .muted { "none" },
                Some([]) => span .muted { "empty" },
                Some(bytes) => bdi .mono { (views::short(bytes, FIELD_BYTES_MAX)) },
            }
        }
    };
    let more = record.headers.len().saturating_sub(HEADERS_SHOWN_MAX);
    html! {
        dl {
            dt { "Time" }
            dd { (look::time(record.timestamp.millis())) }
            dt { "Key" }
            dd { (field(json(&parts[0]).or(record.key.as_deref()))) (schema(&parts[0])) }
            @if !record.headers.is_empty() {
                dt { "Headers" }
                dd {
                    @for (name, value) in record.headers.iter().take(HEADERS_SHOWN_MAX) {
                        div { (field(Some(name.as_bytes()))) span .muted { " = " } (field(value)) }
                    }
                    @if more > 0 { div .muted { "and " (look::number(more as u64)) " more" } }
                }
            }
            dt { "Batch" }
            dd { (batch_facts(record, batch)) }
            dt { "Value" }
            dd {
                @match record.value.as_deref() {
                    None => "none: the record is a tombstone",
                    Some(value) => {
                        (look::number(value.len() as u64)) @if value.len() == 1 { " byte" } @else { " bytes" }
                        (schema(&parts[1]))
                    }
                }
            }
        }
    }
}

fn batch_facts(record: &Record, batch: &BatchHeader) -> String {
    let mut facts = vec![match batch.compression {
        Compression::None => "not compressed".to_owned(),
        codec => codec.to_string(),
    }];
    if let Some(producer) = batch.producer {
        let mut text = format!("producer {}, epoch {}", producer.id, producer.epoch);
        if let Some(base) = producer.base_sequence {
            // Sequence numbers wrap at 2^31.
            let sequence = (u64::from(base.get()) + record.offset.records_since(batch.base_offset))
                % (1 << 31);
            text += &format!(", sequence {sequence}");
        }
        facts.push(text);
    }
    if batch.is_transactional {
        facts.push("in a transaction".to_owned());
    }
    let epoch = batch.leader_epoch;
    facts.extend(epoch.map(|epoch| format!("leader epoch {epoch}")));
    facts.join(" · ")
}
