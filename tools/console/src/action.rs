//! Forms that change something. One handler serves both methods: it makes a [`Plan`] from the fields, which GET shows with the
//! equivalent command, and POST carries out.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use axum::http::StatusCode;
use axum::response::Response;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use highwater_client::{ErrorCode, PartitionOutcome};
use maud::{Html, html};

use crate::look::{self, Page, Section, Tone};
use crate::problem::Problem;
use crate::visit::{PageResult, Visit};

/// What an action would do.
pub(crate) struct Plan<'a> {
    effect: Html,
    command: String,
    /// Does nothing until it is polled.
    work: BoxFuture<'a, PageResult>,
    shown: Option<String>,
    /// What the plan depends on besides its command.
    content: String,
}

impl<'a> Plan<'a> {
    pub(crate) fn new(
        effect: Html,
        command: String,
        work: impl Future<Output = PageResult> + Send + 'a,
    ) -> Self {
        Self {
            effect,
            command,
            work: work.boxed(),
            shown: None,
            content: String::new(),
        }
    }

    /// The plan is carried out only after its preview, and only with the fields of that preview. If it depends on the moment,
    /// as the offsets of an hour ago do, `values` says what was shown, and the work must use [`shown`].
    pub(crate) fn pinned(mut self, values: &str) -> Self {
        self.shown = Some(format!("{}|{values}", self.fingerprint()));
        self
    }

    /// Like [`Self::pinned`], for a plan whose command does not say everything. Another `content` needs another preview.
    pub(crate) fn pinned_with(mut self, content: String) -> Self {
        self.content = content;
        self.pinned("")
    }

    fn fingerprint(&self) -> String {
        let mut hasher = DefaultHasher::new();
        self.command.hash(&mut hasher);
        self.content.hash(&mut hasher);
        hasher.finish().to_string()
    }
}

/// The values of the [pinned](Plan::pinned) plan that the viewer has confirmed.
pub(crate) fn shown(visit: &Visit) -> &str {
    let plan = visit.fields.text("plan").split_once('|');
    plan.map_or("", |(_, values)| values)
}

/// The page of an action.
pub(crate) struct Action {
    section: Section,
    title: String,
    button: &'static str,
    back: String,
    inputs: Html,
    is_dangerous: bool,
    is_long: bool,
    typed: Option<String>,
}

impl Action {
    /// `back` is the address behind "Cancel". The action belongs to its section.
    pub(crate) fn new(
        title: impl Into<String>,
        button: &'static str,
        back: impl Into<String>,
    ) -> Self {
        let back = back.into();
        Self {
            section: Section::of(&back),
            title: title.into(),
            button,
            back,
            inputs: Html::default(),
            is_dangerous: false,
            is_long: false,
            typed: None,
        }
    }

    pub(crate) fn inputs(mut self, inputs: Html) -> Self {
        self.inputs = inputs;
        self
    }

    /// The fields may not fit into an address, so the browser asks for previews by POST.
    pub(crate) fn long(mut self) -> Self {
        self.is_long = true;
        self
    }

    pub(crate) fn dangerous(mut self) -> Self {
        self.is_dangerous = true;
        self
    }

    /// It cannot be undone, so the viewer has to type this name. No link can fill it in.
    pub(crate) fn typed(mut self, name: impl Into<String>) -> Self {
        self.typed = Some(name.into());
        self.dangerous()
    }

    pub(crate) async fn run(self, visit: &Visit, plan: Result<Plan<'_>, Problem>) -> PageResult {
        let acts = visit.is_post && !visit.fields.has("preview");
        let plan = match plan {
            Ok(plan) => plan,
            Err(problem) => {
                let (status, preview) = match acts {
                    true => (problem.status, problem.notice()),
                    false => (StatusCode::OK, problem.preview()),
                };
                return Ok(self.show(visit, status, &preview));
            }
        };
        let mut failure = None;
        let previewed = visit.fields.text("plan").split('|').next();
        let is_unseen = plan.shown.is_some() && previewed != Some(&plan.fingerprint());
        if acts && !is_unseen {
            let typed = visit.fields.text("confirm").trim();
            let outcome = match self.typed.as_ref().filter(|name| name.trim() != typed) {
                Some(name) => Err(Problem::bad(format!(
                    "Nothing was changed: type {name} to confirm."
                ))),
                None => plan.work.await,
            };
            match outcome {
                Ok(response) => return Ok(response),
                Err(problem) => failure = Some(problem),
            }
        }
        let preview = html! {
            @if let Some(problem) = &failure {
                (problem.notice())
                @if problem.status.is_server_error() { p { "The change may have been made nevertheless." } }
            }
            @if acts && is_unseen { (look::notice(Tone::Warning, "Nothing was changed yet. Check this preview, and send the form again.")) }
            (plan.effect)
            @if let Some(shown) = &plan.shown { input type="hidden" name="plan" value=(shown); }
            p.label { "The same on the command line" }
            (look::command(&plan.command))
        };
        let status = failure.map_or(StatusCode::OK, |problem| problem.status);
        Ok(self.show(visit, status, &preview))
    }

    fn show(&self, visit: &Visit, status: StatusCode, preview: &Html) -> Response {
        let has_inputs = self.inputs.clone().into_string().contains("<label");
        let body = html! {
            (look::heading(self.section, &self.title, html! {}))
            form.stack.action method="post" action=(visit.path) autocomplete="off" data-preview data-long[self.is_long] {
                (self.inputs)
                section #preview aria-label="Preview" aria-live="polite" { (preview) }
                @if let Some(name) = &self.typed {
                    label {
                        span { "This cannot be undone. Type " code { (name) } " to confirm" }
                        input name="confirm" required spellcheck="false" autofocus[!has_inputs];
                    }
                }
                div.buttons {
                    button class=(if self.is_dangerous { "danger" } else { "primary" }) { (self.button) }
                    @if has_inputs {
                        noscript { button name="preview" value="1" formnovalidate { "Preview" } }
                    }
                    a.button href=(self.back) { "Cancel" }
                }
            }
        };
        let page = Page::new(self.section, &self.title).still().status(status);
        page.render(visit, body)
    }
}

/// A line of text with its label. Its value is that of the request, or else `initial`.
pub(crate) fn input(visit: &Visit, name: &str, label: &str, initial: &str, help: &str) -> Html {
    let value = visit.fields.all(name).next().unwrap_or(initial);
    html! {
        label {
            span { (label) }
            input name=(name) value=(value) spellcheck="false" autocapitalize="off";
            @if !help.is_empty() { small { (help) } }
        }
    }
}

/// A choice among values, each with its text.
pub(crate) fn select<V: AsRef<str>, T: AsRef<str>>(
    visit: &Visit,
    name: &str,
    label: &str,
    options: impl IntoIterator<Item = (V, T)>,
) -> Html {
    let chosen = visit.fields.text(name);
    html! {
        label {
            span { (label) }
            select name=(name) {
                @for (value, text) in options {
                    option value=(value.as_ref()) selected[value.as_ref() == chosen] { (text.as_ref()) }
                }
            }
        }
    }
}

pub(crate) fn checkbox(visit: &Visit, name: &str, label: &str) -> Html {
    html! {
        label.check { input type="checkbox" name=(name) value="1" checked[visit.fields.has(name)]; " " (label) }
    }
}

/// Carries a field of the address through the form.
pub(crate) fn hidden(visit: &Visit, name: &str) -> Html {
    html! { input type="hidden" name=(name) value=(visit.fields.text(name)); }
}

/// Fails with the first partition that the controller has refused.
pub(crate) fn check(outcomes: &[PartitionOutcome]) -> Result<(), Problem> {
    let mut refused = outcomes.iter().filter(|one| one.error != ErrorCode::None);
    let Some(first) = refused.next() else {
        return Ok(());
    };
    let reason = first.message.as_deref().unwrap_or(first.error.name());
    Err(Problem::conflict(format!("{}: {reason}.", first.name)))
}
