//! The Records tab of a topic. `records.js` fills its list.

use maud::{Html, html};

use super::cursor::PARTITIONS_MAX;
use crate::look::{Page, Section};
use crate::pages::topic::{self, Tab};
use crate::visit::{PageResult, Visit};
use crate::{address, assets};

/// Examples of filters, and their meaning.
const FILTERS: [(&str, &str); 8] = [
    (
        "refund",
        "this text in the key, the value or a header, however JSON escapes it; text with spaces needs double quotes",
    ),
    ("key = \"c7\"", "also != and contains; 0x00ff is binary"),
    ("header.source = \"web\"", "a header of this name"),
    ("value = null", "tombstones"),
    (
        "$.items[0].price > 9.99",
        "a field of a JSON value: = != < <= > >=; numbers are compared exactly",
    ),
    (
        "$.tags contains \"gift\"",
        "an element of an array, or a part of a string",
    ),
    ("$.paid = true and refund", "all conditions hold"),
    (
        "(refund or return) and key = c7",
        "at least one holds; without parentheses, and binds tighter than or",
    ),
];

const POSITIONS: [(&str, &str); 5] = [
    ("1200", "this offset in each partition; Until excludes it"),
    ("-50", "50 before the end of each partition"),
    ("+50", "50 after the start"),
    ("@-1h", "one hour ago"),
    (
        "@2026-01-31T12:00",
        "this time, in the time zone of the page",
    ),
];

/// The frame of a page about the records of a topic.
pub(super) fn frame(title: &str) -> Page {
    Page::new(Section::Topics, title)
        .asset(&assets::RECORDS_CSS)
        .asset(&assets::RECORDS_JS)
        .still()
}

/// `GET /topics/T/browse`.
pub(super) async fn page(visit: Visit) -> PageResult {
    let name = visit.part("topic");
    let partitions = visit.admin().describe_topic(name).await?.partitions.len();
    let body = html! {
        (topic::head(&visit, name, Tab::Records))
        noscript {
            p {
                "The list of records needs JavaScript. This command shows them too: "
                code { (visit.command(&["consume", name, "-o", "-50", "-e"])) }
            }
        }
        (search_form(&visit, partitions))
        details #syntax {
            summary { "How to search" }
            div { (examples(&FILTERS)) (examples(&POSITIONS)) }
        }
        div #state {
            progress #progress max="1" value="0" aria-label="Share of the range that is read" hidden {}
            span #searched {}
            button #stop type="button" hidden { "Stop" }
            button #continue type="button" hidden { "Continue" }
            span #followed {}
        }
        div #notes role="status" {}
        div #announcement .sr role="status" {}
        div #panes {
            div #list role="grid" tabindex="0" aria-label="Records" aria-rowcount="1" data-topic=(address::topic(name)) {
                div .row .head role="row" aria-rowindex="1" {
                    span .n role="columnheader" { "Partition" }
                    span .n role="columnheader" { "Offset" }
                    span #time-heading role="columnheader" { "Time" }
                    span role="columnheader" { "Key" }
                    span role="columnheader" { "Value" }
                }
                div #rows role="rowgroup" {}
            }
            section #detail aria-label="The selected record" hidden {}
        }
    };
    Ok(frame(name).render(&visit, body))
}

fn search_form(visit: &Visit, partitions: usize) -> Html {
    let field = |name| visit.fields.text(name);
    let chosen = match field("partition") {
        "" if partitions > PARTITIONS_MAX => format!("0-{}", PARTITIONS_MAX - 1),
        chosen => chosen.to_owned(),
    };
    let all = match partitions {
        0 | 1 => "0".to_owned(),
        _ => format!("0-{}", partitions - 1),
    };
    html! {
        form #search .toolbar .labelled role="search" autocomplete="off" spellcheck="false" {
            label .wide {
                span { "Where" }
                input .mono name="where" value=(field("where")) data-search
                    placeholder="text, or $.customer = \"c7\" and key contains \"eu\"";
            }
            label {
                span { "Case" }
                select name="case" {
                    option value="" { "Match" }
                    option value="ignore" selected[field("case") == "ignore"] { "Ignore" }
                }
            }
            label { span { "From" } input name="from" size="9" value=(field("from")) placeholder="start"; }
            label { span { "Until" } input name="until" size="9" value=(field("until")) placeholder="end"; }
            label { span { "Partitions" } input name="partition" size="4" value=(chosen) placeholder=(all); }
            label {
                span { "Order" }
                select name="order" {
                    option value="" { "Newest first" }
                    option value="oldest" selected[field("order") == "oldest"] { "Oldest first" }
                }
            }
            label {
                span { "Schemas" }
                select name="decode" { option value="" { "Decode" } option value="0" selected[field("decode") == "0"] { "Ignore" } }
            }
            button .primary type="submit" { "Search" }
            button #follow type="button" aria-pressed=(visit.fields.has("follow")) { "Follow" }
        }
    }
}

fn examples(examples: &[(&str, &str)]) -> Html {
    html! { dl { @for (example, meaning) in examples { dt { code { (example) } } dd { (meaning) } } } }
}
