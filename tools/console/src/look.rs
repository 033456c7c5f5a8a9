//! The frame of every page, and the pieces that pages share.

mod chart;
mod listing;
mod numbers;

use std::time::Duration;

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use highwater_client::ClusterId;
use maud::{DOCTYPE, Html, ToHtml, html};

pub(crate) use self::chart::chart;
pub(crate) use self::listing::Listing;
pub(crate) use self::numbers::{bytes, count, micros, number, rate, span, time};
use crate::Allow;
use crate::assets::{self, Asset};
use crate::viewers::Viewer;
use crate::visit::{REFRESH_MIN, Visit};

/// Stands for a value that is not known, or does not exist.
pub(crate) const NONE: &str = "–";

/// The entry of the navigation to which a page belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Section {
    Overview,
    Topics,
    Groups,
    Queues,
    Schemas,
    Brokers,
    Changes,
    Transactions,
    Access,
    Settings,
    None,
}

/// Each with its address, its name, and the key that follows `g`.
const SECTIONS: [(Section, &str, &str, char); 10] = [
    (Section::Overview, "/", "Overview", 'o'),
    (Section::Topics, "/topics", "Topics", 't'),
    (Section::Groups, "/groups", "Groups", 'g'),
    (Section::Queues, "/queues", "Queues", 'q'),
    (Section::Schemas, "/schemas", "Schemas", 'm'),
    (Section::Brokers, "/brokers", "Brokers", 'b'),
    (Section::Changes, "/changes", "Changes", 'c'),
    (Section::Transactions, "/transactions", "Transactions", 'x'),
    (Section::Access, "/access", "Access", 'a'),
    (Section::Settings, "/settings", "Settings", 's'),
];

impl Section {
    /// The section of the page at an address.
    pub(crate) fn of(address: &str) -> Self {
        let mut all = SECTIONS.iter();
        let found = all.rfind(|(_, start, ..)| address.starts_with(start));
        found.map_or(Self::None, |(section, ..)| *section)
    }
}

/// What the top of a page says about the viewer. The default is that for a stranger.
#[derive(Debug, Default)]
pub(crate) struct Header {
    cluster: Option<(ClusterId, Allow)>,
    user: Option<String>,
    has_session: bool,
}

impl Header {
    pub(crate) fn of(viewer: &Viewer, allow: Allow) -> Self {
        Self {
            cluster: Some((viewer.link.client.cluster_id(), allow)),
            user: viewer.session.user.clone(),
            has_session: viewer.session.until.is_some(),
        }
    }
}

/// A whole page. Unless it is [`still`](Self::still), the browser keeps asking for it again.
#[derive(Debug)]
pub(crate) struct Page {
    section: Section,
    title: String,
    assets: Vec<&'static Asset>,
    is_live: bool,
    refresh: Duration,
    /// What to run when the console no longer answers.
    doctor: String,
    status: StatusCode,
}

impl Page {
    pub(crate) fn new(section: Section, title: impl Into<String>) -> Self {
        Self {
            section,
            title: title.into(),
            assets: Vec::new(),
            is_live: true,
            refresh: REFRESH_MIN,
            doctor: "highwater doctor".to_owned(),
            status: StatusCode::OK,
        }
        .asset(&assets::CONSOLE_CSS)
        .asset(&assets::LIVE_JS)
    }

    pub(crate) fn asset(mut self, asset: &'static Asset) -> Self {
        self.assets.push(asset);
        self
    }

    pub(crate) fn still(mut self) -> Self {
        self.is_live = false;
        self
    }

    pub(crate) fn status(mut self, status: StatusCode) -> Self {
        self.status = status;
        self
    }

    pub(crate) fn render(mut self, visit: &Visit, body: impl ToHtml) -> Response {
        (self.refresh, self.doctor) = (visit.refresh(), visit.doctor_command());
        let note = visit.viewer.session.take_note(visit.fields.text("done"));
        let top = Header::of(&visit.viewer, visit.allow);
        self.render_with(&top, note, &body.to_html())
    }

    pub(crate) fn render_with(self, top: &Header, note: Option<String>, body: &Html) -> Response {
        let page = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    meta name="color-scheme" content="light dark";
                    title { (self.title) " · Highwater" }
                    link rel="icon" type="image/svg+xml" href=(assets::ICON.address());
                    @for asset in &self.assets {
                        @if asset.is_script() {
                            script defer src=(asset.address()) {}
                        } @else {
                            link rel="stylesheet" href=(asset.address());
                        }
                    }
                }
                body data-status=(self.status.as_u16()) data-live=[self.is_live.then_some(self.refresh.as_millis())] {
                    a.skip href="#main" { "Skip to the content" }
                    (self.top(top))
                    @if let Some(note) = note { div #done role="status" { (notice(Tone::Good, note)) } }
                    @if self.is_live { div #outage hidden { (outage(&self.doctor)) } }
                    main #main { (body) }
                    (keys())
                }
            }
        };
        let kind = [(header::CONTENT_TYPE, "text/html; charset=utf-8")];
        (self.status, kind, page.into_string()).into_response()
    }

    fn top(&self, top: &Header) -> Html {
        html! {
            header.top {
                a.brand href="/" { img src=(assets::ICON.address()) alt="" width="22" height="22"; "Highwater" }
                @if top.cluster.is_some() {
                    nav aria-label="Sections" {
                        @for (section, address, name, key) in SECTIONS {
                            a href=(address) data-go=(key) aria-current=[(section == self.section).then_some("page")] { (name) }
                        }
                    }
                }
                div.about {
                    @if let Some((cluster, allow)) = top.cluster {
                        @if allow < Allow::Changes {
                            span.tag title={ "console.allow is " (allow) } { "read-only" }
                        }
                        span.cluster title={ "Cluster " (cluster) } {
                            "cluster " (cluster.to_string().chars().take(8).collect::<String>())
                        }
                        button #zone type="button" title="Switch between local time and UTC" { "UTC" }
                    }
                    @if self.is_live { button #live type="button" title="Pause or resume the updates" hidden { "live" } }
                    @if top.has_session {
                        form method="post" action="/logout" {
                            @if let Some(user) = &top.user { b { (user) } }
                            button { "Log out" }
                        }
                    }
                    button #help type="button" aria-label="Keyboard shortcuts" hidden { "?" }
                }
            }
        }
    }
}

/// `live.js` shows this while it cannot update the page.
fn outage(doctor: &str) -> Html {
    let text = html! {
        b { "The console does not answer, so this page is out of date." }
        " The process that serves it may have ended. Open the console of another broker, or run "
        code { (doctor) } ". The page keeps trying."
    };
    notice(Tone::Bad, text)
}

fn keys() -> Html {
    html! {
        dialog #keys aria-labelledby="keys-title" {
            h2 #keys-title { "Keyboard shortcuts" }
            dl.facts {
                dt { kbd { "/" } } dd { "Filter or search" }
                dt { kbd { "j" } " " kbd { "k" } } dd { "Next and previous row" }
                dt { kbd { "Enter" } } dd { "Open the row" }
                dt { kbd { "Esc" } } dd { "Close, or leave a field" }
                @for (_, _, name, key) in SECTIONS { dt { kbd { "g" } " " kbd { (key) } } dd { (name) } }
            }
            form method="dialog" { button { "Close" } }
        }
    }
}

/// A colour. It never stands alone: a sign and a word say the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tone {
    Good,
    Warning,
    Bad,
    Quiet,
}

impl Tone {
    pub(crate) const fn class(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Warning => "warning",
            Self::Bad => "bad",
            Self::Quiet => "quiet",
        }
    }

    /// The style sheet draws it: fonts disagree about such signs.
    pub(crate) fn sign(self) -> Html {
        html! { i class={ "sign " (self.class()) } aria-hidden="true" {} }
    }
}

pub(crate) fn state(tone: Tone, text: impl ToHtml) -> Html {
    html! { span class={ "state " (tone.class()) } { (tone.sign()) (text) } }
}

pub(crate) fn notice(tone: Tone, text: impl ToHtml) -> Html {
    html! {
        div class={ "notice " (tone.class()) } role=[(tone == Tone::Bad).then_some("alert")] { (tone.sign()) div { (text) } }
    }
}

/// Says that a part of a page is missing, and why.
pub(crate) fn missing(what: &str, reason: impl std::fmt::Display) -> Html {
    let text = sentence(&format!("{what} cannot be shown: {reason}"));
    notice(Tone::Quiet, text)
}

/// A command or a piece of code, with a button that copies it.
pub(crate) fn command(text: &str) -> Html {
    html! { div.command { pre { (text) } button type="button" data-copy=(text) { "Copy" } } }
}

/// The title of a page with its buttons, behind a link to its section unless it is that section's own page.
pub(crate) fn heading(section: Section, title: &str, buttons: impl ToHtml) -> Html {
    let mut all = SECTIONS.iter();
    let above = all.find(|(own, _, name, _)| *own == section && *name != title);
    html! {
        div.heading {
            div {
                @if let Some((_, address, name, _)) = above { a.above href=(address) { (name) } }
                h1 { (title) }
            }
            div.buttons { (buttons) }
        }
    }
}

/// Links to the sibling pages, each an address and a name.
pub(crate) fn tabs(tabs: &[(String, &str)], current: &str) -> Html {
    html! {
        nav.tabs aria-label="Tabs" {
            @for (address, name) in tabs {
                a href=(address) aria-current=[(*name == current).then_some("page")] { (name) }
            }
        }
    }
}

/// A button that leads to an action, if the viewer may change things.
pub(crate) fn button(visit: &Visit, address: &str, text: &str) -> Html {
    html! { @if visit.allows(Allow::Changes) { a.button href=(address) { (text) "…" } } }
}

/// The same as a link, for the rows of a table.
pub(crate) fn link(visit: &Visit, address: &str, text: &str) -> Html {
    html! { @if visit.allows(Allow::Changes) { a.act href=(address) { (text) "…" } } }
}

/// A large number with its name.
pub(crate) fn figure(name: &str, value: impl ToHtml) -> Html {
    html! { dl { dt { (name) } dd { (value) } } }
}

/// A table. The name of a column of numbers begins with `#`; the column of actions has no name.
pub(crate) fn table(columns: &[&str], rows: impl ToHtml) -> Html {
    let heads = html! { @for name in columns { (column(name)) } };
    table_with(heads, rows)
}

pub(crate) fn table_with(heads: impl ToHtml, rows: impl ToHtml) -> Html {
    html! { div.scroll { table data-rows { thead { tr { (heads) } } tbody { (rows) } } } }
}

pub(crate) fn column(name: &str) -> Html {
    html! {
        @match name.strip_prefix('#') {
            Some(name) => th.n scope="col" { (name) },
            None if name.is_empty() => th scope="col" { span.sr { "Actions" } },
            None => th scope="col" { (name) },
        }
    }
}

/// A cell with a number, or a dash.
pub(crate) fn cell(value: Option<impl ToHtml>) -> Html {
    html! { @match value { Some(value) => td.n { (value) }, None => td.n.muted { (NONE) } } }
}

/// A bar for a share, which turns to a warning above `high` percent.
pub(crate) fn share(part: u64, whole: u64, high: u8) -> Html {
    let percent = (u128::from(part) * 100 / u128::from(whole.max(1))).min(100);
    html! {
        span.share {
            meter min="0" max="100" high=(high) optimum="0" value=(percent) aria-hidden="true" {}
            span { (percent) "\u{a0}%" }
        }
    }
}

/// Text in which names stand between backticks, as in the documentation of settings.
pub(crate) fn prose(text: &str) -> Html {
    html! {
        @for (at, piece) in text.split('`').enumerate() {
            @if at % 2 == 1 { code { (piece) } } @else { (piece) }
        }
    }
}

/// A message of a broker as a sentence. A name at its start keeps its case.
pub(crate) fn sentence(text: &str) -> String {
    const OPENINGS: [&str; 13] = [
        "a", "an", "the", "no", "topic", "group", "queue", "node", "broker", "there", "this",
        "cannot", "too",
    ];
    let mut text = text.to_owned();
    let halves = text.split_once(' ');
    if halves.is_some_and(|(first, _)| OPENINGS.contains(&first)) {
        text[..1].make_ascii_uppercase();
    }
    if !text.ends_with(['.', '?']) {
        text.push('.');
    }
    text
}

/// The items with a separator between them.
pub(crate) fn joined<T: std::fmt::Display>(
    items: impl IntoIterator<Item = T>,
    separator: &str,
) -> String {
    let items: Vec<_> = items.into_iter().map(|item| item.to_string()).collect();
    items.join(separator)
}
