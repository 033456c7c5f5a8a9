//! Redriving and discarding dead letters.
//!
//! Letters keep arriving while a viewer reads a preview. So the preview pins the times and the number of its letters, and the
//! action takes only letters of those times. The number reveals a letter that has arrived late with an earlier time.

use highwater_client::moment::now;
use highwater_client::{AdminError, DeadLetters, LetterSelection, Redrive, Redriven, Timestamp};
use maud::{Html, html};

use super::selection::{self, FIELDS, Selection};
use super::{letters, scan};
use crate::action::{self, Action, Plan};
use crate::fields::parse;
use crate::visit::{PageResult, Problem, Visit};
use crate::{address, look};

/// The letters that the fields select at present.
struct Preview {
    selected: Selection,
    found: DeadLetters,
}

impl Preview {
    async fn of(visit: &Visit) -> Result<Self, Problem> {
        let mut selected = Selection::of(&visit.fields)?;
        let mut found = selected.find(visit, 0).await?;
        // The end comes from the letters, because the console's clock may be ahead of the brokers'.
        let newest = found.reasons.iter().map(|one| one.last_at.millis()).max();
        let newest = newest.ok_or_else(|| Problem::conflict("No dead letter matches."))?;
        let end = Timestamp::from_millis(newest.saturating_add(1));
        if found.other_reasons == 0 {
            selected.until = Some(end);
        } else {
            // The times of the letters with rare reasons are unknown, so they are counted again up to a fixed end.
            let end = end.max(now());
            selected.until = Some(selected.until.map_or(end, |until| until.min(end)));
            found = selected.find(visit, 0).await?;
        }
        Ok(Self { selected, found })
    }

    fn pin(&self) -> String {
        let times = [self.selected.since, self.selected.until];
        let [since, until] = times.map(|time| look::joined(time, ""));
        format!("{since}:{until}:{}", self.found.total)
    }

    /// The letters of the earlier preview that the viewer has confirmed.
    async fn confirmed(self, visit: &Visit) -> Result<LetterSelection, Problem> {
        let shown = action::shown(visit);
        if shown == self.pin() {
            return Ok(self.selected.letters());
        }
        let (since, rest) = shown.split_once(':').unwrap_or_default();
        let (until, total) = rest.split_once(':').unwrap_or_default();
        let total: u64 = parse("plan", total)?;
        let mut selected = self.selected;
        selected.until = Some(Timestamp::from_millis(parse("plan", until)?));
        if !since.is_empty() {
            selected.since = Some(Timestamp::from_millis(parse("plan", since)?));
        }
        if selected.find(visit, 0).await?.total != total {
            let message = "Nothing was changed: the letters are no longer those of the preview.";
            return Err(Problem::conflict(message).hint("Here is a new one."));
        }
        Ok(selected.letters())
    }
}

pub(crate) async fn redrive(visit: Visit) -> PageResult {
    let name = visit.part("queue");
    let queue = visit.admin().describe_queue(name).await?;
    letters::topic_of(&queue)?;
    let [republish, skip] = ["republish", "skip"].map(|field| visit.fields.has(field));
    let how = Redrive::default().republish(republish).skip_gone(skip);
    let mut options = selection::options(&visit.fields);
    options.extend(republish.then(|| "--republish".to_owned()));
    options.extend(skip.then(|| "--skip-gone".to_owned()));
    let command = scan::command(&visit, "redrive", &options);
    let plan = redriving(&visit, how, command).await;
    let back = selection::address_of(&visit, "dead", &[]);
    let inputs = html! {
        (conditions(&visit))
        (action::checkbox(&visit, "republish", "If an original is gone, publish its copy: every reader of the topic gets it"))
        (action::checkbox(&visit, "skip", "Skip dead letters that cannot be redriven because their original is gone"))
    };
    let action = Action::new(format!("Redrive {name}"), "Redrive", back);
    action.inputs(inputs).run(&visit, plan).await
}

async fn redriving(visit: &Visit, how: Redrive, command: String) -> Result<Plan<'_>, Problem> {
    let preview = Preview::of(visit).await?;
    let fate =
        "will be redriven. The jobs get new attempts in this queue, unless they have expired.";
    let (effect, pin) = (effect(visit, &preview.found, fate), preview.pin());
    let plan = Plan::new(effect, command, async move {
        let (name, admin) = (visit.part("queue"), visit.admin());
        let confirmed = preview.confirmed(visit).await?;
        let done = admin.redrive_selection(name, confirmed, how).await?;
        let note = complete("redrive", summary(&done), &done.stopped)?;
        Ok(visit.done(&(address::queue(name) + "/dead"), note))
    });
    Ok(plan.pinned(&pin))
}

fn summary(done: &Redriven) -> String {
    let mut parts = vec![
        format!("{} redriven", look::count(done.redriven, "record")),
        format!("{} published again", done.republished),
        format!("{} skipped", done.skipped),
    ];
    if done.expired > 0 {
        parts.push(format!("{} expired with nothing to deliver", done.expired));
    }
    if done.duplicates > 0 {
        parts.push(look::count(done.duplicates, "duplicate letter"));
    }
    parts.join(", ") + "."
}

pub(crate) async fn discard(visit: Visit) -> PageResult {
    let name = visit.part("queue");
    let queue = visit.admin().describe_queue(name).await?;
    letters::topic_of(&queue)?;
    let plan = discarding(&visit).await;
    let title = format!("Discard dead letters of {name}?");
    let back = selection::address_of(&visit, "dead", &[]);
    let action = Action::new(title, "Discard", back).inputs(conditions(&visit));
    action.typed(name).run(&visit, plan).await
}

async fn discarding(visit: &Visit) -> Result<Plan<'_>, Problem> {
    let preview = Preview::of(visit).await?;
    let mut options = selection::options(&visit.fields);
    if options.is_empty() {
        options.push("--all".to_owned());
    }
    let command = scan::command(visit, "discard", &options);
    let fate = "will be discarded, and can then no longer be redriven. The dead-letter topic keeps its records.";
    let (effect, pin) = (effect(visit, &preview.found, fate), preview.pin());
    let plan = Plan::new(effect, command, async move {
        let (name, admin) = (visit.part("queue"), visit.admin());
        let confirmed = preview.confirmed(visit).await?;
        let done = admin.discard_dead_letters(name, confirmed).await?;
        let note = format!("{} discarded.", look::count(done.discarded, "dead letter"));
        let note = complete("discard", note, &done.stopped)?;
        Ok(visit.done(&(address::queue(name) + "/dead"), note))
    });
    Ok(plan.pinned(&pin))
}

fn effect(visit: &Visit, found: &DeadLetters, fate: &str) -> Html {
    html! {
        p { b { (look::count(found.total, "dead letter")) } " " (fate) }
        (letters::reasons(visit, found, false))
        p.muted { "Letters that arrive after this preview are left out." }
    }
}

/// Shows the selection, and carries it through the form. It cannot be edited here, where every keystroke would start a scan.
fn conditions(visit: &Visit) -> Html {
    html! {
        @if selection::is_filtered(&visit.fields) {
            dl.facts {
                @for (name, label, _) in FIELDS {
                    @if let Some(value) = visit.fields.get(name) { dt { (label) } dd { (value) (action::hidden(visit, name)) } }
                }
            }
        }
    }
}

/// Returns the note on what was done, or fails with it if the action has stopped early.
fn complete(action: &str, note: String, stopped: &[AdminError]) -> Result<String, Problem> {
    match stopped.first() {
        Some(why) => Err(Problem::conflict(format!("The {action} stopped: {why}.")).hint(note)),
        None => Ok(note),
    }
}
