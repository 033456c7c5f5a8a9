//! Sending one record: the form, and the same fields for programs.

mod schemas;

use std::time::Duration;

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use highwater_client::{AckRange, ErrorCode, PartitionId, Record, RecordSlices, SendError};
use highwater_registry::Part;
use maud::html;

use self::schemas::{Choice, Offers};
use super::page::frame;
use super::record::find;
use super::views::{TEXT_BYTES_MAX, as_text};
use crate::look::{self, Tone};
use crate::pages::topic::{self, Tab};
use crate::visit::{Fields, PageResult, Problem, Visit};
use crate::{address, body};

/// Long enough for an election.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(15);

/// The fields of the form.
#[derive(Debug, Default)]
struct Draft {
    key: String,
    value: String,
    /// One `name=value` on each line.
    headers: String,
    partition: String,
    is_tombstone: bool,
    /// Applies to the values of the headers, and to a key or a value without a schema.
    is_base64: bool,
    key_schema: Choice,
    value_schema: Choice,
}

/// The bytes of a record.
#[derive(Debug, PartialEq, Eq)]
struct Content {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(String, Option<Vec<u8>>)>,
}

impl Content {
    fn of(record: &Record) -> Self {
        let headers = record.headers.iter();
        let headers = headers.map(|(name, value)| (name.to_owned(), value.map(<[u8]>::to_vec)));
        Self {
            key: record.key.as_deref().map(<[u8]>::to_vec),
            value: record.value.as_deref().map(<[u8]>::to_vec),
            headers: headers.collect(),
        }
    }
}

impl Draft {
    fn from_fields(fields: &Fields) -> Result<Self, Problem> {
        Ok(Self {
            key: fields.text("key").to_owned(),
            value: fields.text("value").to_owned(),
            headers: fields.text("headers").to_owned(),
            partition: fields.text("partition").trim().to_owned(),
            is_tombstone: fields.has("tombstone"),
            key_schema: Choice::from_fields(fields, Part::Key),
            value_schema: Choice::from_fields(fields, Part::Value),
            is_base64: match fields.text("encoding") {
                "" | "text" => false,
                "base64" => true,
                _ => return Err(Problem::bad("encoding must be text or base64.")),
            },
        })
    }

    /// The fields for an existing record: as text if a browser sends that back unchanged, and in base64 otherwise. They
    /// choose no schema, because the bytes are encoded already.
    fn like(content: &Content) -> Self {
        let survives = |bytes: &Option<Vec<u8>>, changed: &[char]| {
            let text = bytes.as_deref().map_or(Some(""), as_text);
            text.is_some_and(|text| !text.contains(changed))
        };
        let mut of_headers = content.headers.iter().map(|(_, value)| value);
        let is_text = survives(&content.value, &['\r'])
            && survives(&content.key, &['\r', '\n'])
            && of_headers.all(|value| survives(value, &['\r', '\n']));
        let encode = |bytes: &Vec<u8>| match is_text {
            true => String::from_utf8_lossy(bytes).into_owned(),
            false => BASE64_STANDARD.encode(bytes),
        };
        let headers = content.headers.iter().map(|(name, value)| match value {
            Some(value) => format!("{name}={}\n", encode(value)),
            None => format!("{name}\n"),
        });
        Self {
            key: content.key.as_ref().map(encode).unwrap_or_default(),
            value: content.value.as_ref().map(encode).unwrap_or_default(),
            headers: headers.collect(),
            partition: String::new(),
            is_tombstone: content.value.is_none(),
            is_base64: !is_text,
            ..Self::default()
        }
    }

    /// The record, in which a part with a schema is still JSON.
    fn content(&self) -> Result<Content, Problem> {
        let decode = |label: &str, text: &str| {
            if !self.is_base64 {
                return Ok(text.as_bytes().to_vec());
            }
            let text: String = text.split_whitespace().collect();
            let decoded = BASE64_STANDARD.decode(text);
            decoded.map_err(|error| Problem::bad(format!("{label} is not valid base64: {error}")))
        };
        let part = |label: &str, text: &str, choice: &Choice| match choice.has_schema() {
            true => Ok(text.as_bytes().to_vec()),
            false => decode(label, text),
        };
        if self.is_tombstone && !self.value.is_empty() {
            let message = "A tombstone has no value. Clear the value or the check box.";
            return Err(Problem::bad(message));
        }
        let lines = self.headers.lines().filter(|line| !line.is_empty());
        let headers = lines.map(|line| match line.split_once('=') {
            Some((name, value)) => Ok((name.to_owned(), Some(decode("A header", value)?))),
            None => Ok((line.to_owned(), None)),
        });
        Ok(Content {
            key: Some(part("The key", &self.key, &self.key_schema)?).filter(|key| !key.is_empty()),
            value: (!self.is_tombstone).then_some(part(
                "The value",
                &self.value,
                &self.value_schema,
            )?),
            headers: headers.collect::<Result<_, Problem>>()?,
        })
    }

    /// The record as it is written. A missing key and a tombstone stay missing, whatever their schemas are.
    async fn encoded(&self, visit: &Visit) -> Result<Content, Problem> {
        let mut content = self.content()?;
        for (part, choice, json, bytes) in [
            (Part::Key, &self.key_schema, &self.key, &mut content.key),
            (
                Part::Value,
                &self.value_schema,
                &self.value,
                &mut content.value,
            ),
        ] {
            let Some(bytes) = bytes else { continue };
            // Readers prefer this header, and would take the id in front of the part for data.
            let header = part.header();
            if choice.has_schema() && content.headers.iter().any(|(name, _)| *name == header) {
                let message = format!(
                    "The header {header} names a schema too. Remove it, or choose no schema."
                );
                return Err(Problem::bad(message));
            }
            if let Some(encoded) = choice.encode(visit, part, json).await? {
                *bytes = encoded;
            }
        }
        Ok(content)
    }

    /// Writes the record and waits for all in-sync replicas.
    async fn send(&self, visit: &Visit) -> Result<AckRange, Problem> {
        let _slot = visit.stream_slot()?;
        let content = self.encoded(visit).await?;
        let partition = Some(&self.partition).filter(|text| !text.is_empty());
        let partition = partition.map(|p| p.parse::<PartitionId>()).transpose();
        let partition = partition.map_err(|_| Problem::bad("The partition must be a number."))?;
        let headers = content.headers.iter();
        let headers = headers.map(|(name, value)| (name.as_str(), value.as_deref()));
        let headers: Vec<_> = headers.collect();
        let record = RecordSlices {
            key: content.key.as_deref(),
            value: content.value.as_deref(),
            headers: &headers,
            timestamp: None,
        };
        let producer = visit.client.producer().delivery_timeout(DELIVERY_TIMEOUT);
        let producer = producer.build();
        let topic = visit.part("topic");
        let pending = producer.enqueue_many(topic, partition, [record]).await;
        let ack = pending.map_err(|failed| problem(&failed.error))?.await;
        let ack = ack.map_err(|error| problem(&error))?;
        let range = ack.ranges.first().copied();
        let message = "The broker did not acknowledge the record.";
        range.ok_or_else(|| Problem::new(StatusCode::BAD_GATEWAY, message))
    }

    fn page(
        &self,
        visit: &Visit,
        offers: &Offers,
        status: StatusCode,
        notice: Option<(Tone, &str)>,
    ) -> Response {
        let name = visit.part("topic");
        let mut command = vec!["produce", name, "-k", "KEY"];
        command.extend(self.value_schema.options());
        let body = html! {
            (topic::head(visit, name, Tab::Records))
            h2 { "Send a record" }
            @if let Some((tone, text)) = notice { (look::notice(tone, text)) }
            form #send .stack method="post" action={ (address::topic(name)) "/send" } autocomplete="off" spellcheck="false" {
                label {
                    span { "Key" }
                    input .mono name="key" autofocus value=(self.key);
                    small { "Optional. Records with the same key go to the same partition." }
                }
                (offers.key.inputs(&self.key_schema))
                // The parser of HTML drops one line feed at the start of a `textarea`.
                label { span { "Value" } textarea .mono name="value" rows="8" { "\n" (self.value) } }
                (offers.value.inputs(&self.value_schema))
                label {
                    span { "Headers" }
                    textarea .mono name="headers" rows="2" { "\n" (self.headers) }
                    small { "Optional. One name=value on each line." }
                }
                div .pair {
                    label {
                        span { "Partition" }
                        input name="partition" inputmode="numeric" size="8" value=(self.partition) placeholder="by key";
                    }
                    label {
                        span { "Encoding" }
                        select name="encoding" {
                            option value="text" { "Text" }
                            option value="base64" selected[self.is_base64] { "Base64" }
                        }
                        small { "Of the values of headers, and of a key or a value that is sent as it is." }
                    }
                }
                label .check {
                    input type="checkbox" name="tombstone" checked[self.is_tombstone];
                    " Tombstone: no value. In a compacted topic, it deletes the key."
                }
                div .buttons {
                    button .primary type="submit" { "Send record" }
                    a href={ (address::topic(name)) "/browse" } { "Cancel" }
                }
            }
            (look::command(&format!("echo VALUE | {}", visit.command(&command))))
        };
        let page = frame(&format!("Send a record to {name}")).status(status);
        page.render(visit, body)
    }
}

fn problem(error: &SendError) -> Problem {
    if error.may_have_committed() {
        let message =
            format!("{error}. The record may be in the topic: look before you send it again.");
        return Problem::new(StatusCode::GATEWAY_TIMEOUT, message);
    }
    let status = match error.broker_code() {
        Some(ErrorCode::NotAuthorized) => StatusCode::FORBIDDEN,
        _ if error.is_retriable() => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::BAD_REQUEST,
    };
    Problem::new(status, format!("The record was not written: {error}"))
}

/// `GET /topics/T/send`, with `like=P/O` for a copy of that record.
pub(super) async fn form(visit: Visit) -> PageResult {
    let offers = Offers::of_topic(&visit).await;
    let Some(place) = visit.fields.get("like") else {
        visit.admin().describe_topic(visit.part("topic")).await?;
        let draft = Draft {
            key_schema: offers.key.latest(),
            value_schema: offers.value.latest(),
            ..Draft::default()
        };
        return Ok(draft.page(&visit, &offers, StatusCode::OK, None));
    };
    let halves = place.split_once('/');
    let place = halves.and_then(|(p, o)| Some((p.parse().ok()?, o.parse().ok()?)));
    let (partition, offset) =
        place.ok_or_else(|| Problem::bad("like must be PARTITION/OFFSET."))?;
    let found = find(&visit, partition, offset).await?;
    let record = &found.record;
    let headers = record.headers.iter();
    let headers = headers.map(|(name, value)| 2 + name.len() + value.map_or(0, <[u8]>::len));
    let parts = record.key.iter().chain(&record.value);
    let parts = parts.map(bytes::Bytes::len);
    if parts.chain(headers).sum::<usize>() > 2 * TEXT_BYTES_MAX {
        return Err(Problem::bad("The record is too large for the form.")
            .hint("`highwater consume --output json` and `highwater produce --from-json` copy records of any size."));
    }
    let content = Content::of(record);
    let mut draft = Draft::like(&content);
    draft.partition = partition.to_string();
    let warning = "The form cannot express this record exactly: its key is empty, or the name of a header is unusual.";
    let is_exact = draft.content().is_ok_and(|copy| copy == content);
    let notice = (!is_exact).then_some((Tone::Warning, warning));
    let page = draft.page(&visit, &offers, StatusCode::OK, notice);
    Ok(body::paid_page(&visit.viewer.session, found.permits, page).await)
}

/// `POST /topics/T/send`.
pub(super) async fn submit(visit: Visit) -> PageResult {
    let mut draft = Draft::from_fields(&visit.fields)?;
    // A browser sends each line feed as CR LF.
    draft.value = draft.value.replace("\r\n", "\n");
    Ok(match draft.send(&visit).await {
        Ok(ack) => {
            let offset = ack.first_offset.map(|at| format!(" at offset {at}"));
            let offset = offset.unwrap_or_default();
            let note = format!("The record is in partition {}{offset}.", ack.partition);
            let next = address::topic(visit.part("topic")) + "/browse?follow=1";
            visit.done(&next, note)
        }
        Err(problem) => {
            let offers = Offers::of_topic(&visit).await;
            draft.page(
                &visit,
                &offers,
                problem.status,
                Some((Tone::Bad, &problem.message)),
            )
        }
    })
}

/// `POST /topics/T/records`.
pub(super) async fn post(visit: Visit) -> PageResult {
    let ack = Draft::from_fields(&visit.fields)?.send(&visit).await?;
    let place = serde_json::json!({
        "partition": ack.partition.get(),
        "offset": ack.first_offset.map(highwater_client::Offset::get),
    });
    Ok(Json(place).into_response())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_bytes() -> impl Strategy<Value = Option<Vec<u8>>> {
        let text = "[a =ä\t\r\n]{1,4}".prop_map(String::into_bytes);
        prop::option::of(prop_oneof![4 => text, 1 => prop::collection::vec(any::<u8>(), 1..4)])
    }

    proptest! {
        #[test]
        fn a_record_round_trips_through_the_send_form_byte_for_byte(
            key in any_bytes(),
            value in any_bytes(),
            headers in prop::collection::vec(("[a-b ]{1,2}", any_bytes()), 0..3),
        ) {
            let content = Content { key, value, headers };
            let draft = Draft::like(&content);
            prop_assert!(!draft.value.contains('\r') && !draft.key.contains(['\r', '\n']));
            prop_assert_eq!(draft.content().ok(), Some(content));
        }
    }
}
