//! `highwater queue dead`, `redrive` and `discard`

use std::io::{IsTerminal as _, stderr, stdin};
use std::num::NonZero;

use clap::Args;
use highwater_client::{DeadLetter, DeadLetters, LetterSelection, ReasonCount, Redrive};
use highwater_registry::Listed;
use serde_json::{Value, json};

use super::selection::SelectionArgs;
use super::{advice, excerpt, suggest, with_hint};
use crate::connect::{Session, confirm};
use crate::exit::{Exit, Failure, Outcome};
use crate::moment::format_timestamp;
use crate::output::{self, Table, count};

/// The most letters that a dry run lists.
const PREVIEW_LETTERS: usize = 100;

#[derive(Debug, Args)]
#[command(after_help = "\
Letters that were redriven or discarded are left out. PARTITION and OFFSET are those of the original
record. A letter must match all options, which `queue redrive` and `queue discard` take too.

Examples:
  highwater queue dead mail
  highwater queue dead mail --by-reason
  highwater queue dead mail --reason timeout --since -1h")]
pub(super) struct DeadArgs {
    /// Name of the queue
    name: String,
    #[command(flatten)]
    selection: SelectionArgs,
    /// Count the letters of each reason, the most frequent first
    #[arg(long)]
    by_reason: bool,
    /// Show at most this many letters, or reasons
    #[arg(short = 'n', long, value_name = "COUNT", default_value = "100")]
    number: NonZero<usize>,
    /// Show keys and values that have a schema as JSON. A table does that for values anyway
    #[arg(long)]
    decode: bool,
}

pub(super) async fn list(args: &DeadArgs, session: &Session) -> Outcome {
    let (admin, name, rows) = (session.admin(), &args.name, args.number.get());
    let selection = args.selection.resolve(&admin, name).await?;
    advice::note_unwritten_letters(&admin, name).await;
    let limit = if args.by_reason { 0 } else { rows };
    let mut found = admin.dead_letters(name, selection, limit).await?;
    excerpt::decode(rows_of(&mut found), args.decode, session).await;
    let hidden = found.reasons.split_off(rows.min(found.reasons.len()));
    found.other_reasons += hidden.iter().map(|one| one.letters).sum::<u64>();
    if session.json {
        let mut result = to_json(&found);
        result["has_more"] = Value::Bool(if args.by_reason {
            found.other_reasons > 0
        } else {
            (found.letters.len() as u64) < found.total
        });
        output::print_json(&result)?;
    } else if found.total == 0 && args.selection.is_all() {
        output::note("no dead letters");
    } else if found.total == 0 {
        output::note("no dead letter matches the selection");
    } else {
        if args.by_reason {
            print_reasons(&found)?;
        } else {
            print_letters(&found)?;
        }
        output::note("`highwater queue redrive` and `discard` select letters in the same way");
    }
    Ok(warn(&found))
}

fn rows_of(found: &mut DeadLetters) -> Vec<Listed<'_>> {
    let (topic, letters) = (found.topic.as_str(), found.letters.iter_mut());
    letters
        .map(|letter| Listed::letter(topic, letter))
        .collect()
}

/// Notes why letters may be missing, and returns the status of a command that has listed the others.
fn warn(found: &DeadLetters) -> Exit {
    for warning in &found.warnings {
        output::note(format_args!("warning: {warning}"));
    }
    Exit::ok_or_findings(found.warnings.is_empty())
}

#[derive(Debug, Args)]
#[command(after_help = "\
It takes the letters that `queue dead` lists with the same options, and without any, all letters.
The letters of expired jobs have nothing to deliver, and only leave the list.

Examples:
  highwater queue redrive mail
  highwater queue redrive mail --reason timeout --since -1h --dry-run
  highwater queue redrive mail --topic orders -p 0 --offsets 3,7-9")]
pub(super) struct RedriveArgs {
    /// Name of the queue
    name: String,
    #[command(flatten)]
    selection: SelectionArgs,
    /// If an original is gone, append its copy to the topic, where every reader gets it
    #[arg(long)]
    republish: bool,
    /// If an original is gone and is not republished, skip its dead letter permanently
    #[arg(long)]
    skip_gone: bool,
    /// Show the selected letters, without looking for their originals or changing anything
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn redrive(args: &RedriveArgs, session: &Session) -> Outcome {
    if args.dry_run {
        return preview(&args.name, &args.selection, session).await;
    }
    let how = Redrive::default().republish(args.republish);
    let (admin, how) = (session.admin(), how.skip_gone(args.skip_gone));
    let selection = args.selection.resolve(&admin, &args.name).await?;
    advice::note_unwritten_letters(&admin, &args.name).await;
    let done = admin.redrive_selection(&args.name, selection, how).await?;
    let (redriven, republished) = (done.redriven, done.republished);
    let (skipped, expired) = (done.skipped, done.expired);
    if done.stopped.is_empty() {
        let letters = redriven + republished + skipped + expired + done.duplicates;
        check_matched(&args.name, &args.selection, letters)?;
    }
    let mut text = format!("{redriven} redriven, {republished} republished, {skipped} skipped\n");
    if expired > 0 {
        let letters = count(expired, "letter");
        text += &format!("{letters} of expired jobs had nothing to deliver\n");
    }
    let counts = json!({
        "redriven": redriven, "republished": republished, "skipped": skipped, "expired": expired,
    });
    session.reply(&counts, &text)?;
    let mut failures = session.failures();
    for failure in done.stopped.into_iter().map(Failure::from) {
        failures.add(match &*failure.code {
            "OffsetOutOfRange" => failure.hint("continue with --republish or --skip-gone"),
            _ => with_hint(failure),
        });
    }
    Ok(failures.exit().unwrap_or(Exit::Ok))
}

#[derive(Debug, Args)]
#[command(after_help = "\
It takes the letters that `queue dead` lists with the same options. They stay in the dead-letter
topic, but are no longer listed or redriven. On a terminal it asks first; -y skips that.

Examples:
  highwater queue discard mail --reason 'no such user' --dry-run
  highwater queue discard mail --until -3d
  highwater queue discard mail --all -y")]
pub(super) struct DiscardArgs {
    /// Name of the queue
    name: String,
    #[command(flatten)]
    selection: SelectionArgs,
    /// Discard all dead letters of the queue
    #[arg(long, conflicts_with_all = ["topic", "partition", "offsets", "key", "reason", "exact_reason", "since", "until"])]
    all: bool,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
    /// Show the selected letters, without discarding them
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn discard(args: &DiscardArgs, session: &Session) -> Outcome {
    let (admin, name) = (session.admin(), &args.name);
    if args.selection.is_all() && !args.all {
        let hint = "select some with options such as --reason or --key, or all with --all";
        return Err(Failure::usage("no dead letters are selected").hint(hint));
    }
    if args.dry_run {
        return preview(name, &args.selection, session).await;
    }
    let selection = args.selection.resolve(&admin, name).await?;
    advice::note_unwritten_letters(&admin, name).await;
    // Counting reads all letters, so it is done only if somebody is asked.
    if !args.yes && stdin().is_terminal() && stderr().is_terminal() {
        confirm_discard(name, &selection, session).await?;
    }
    let done = admin.discard_dead_letters(name, selection).await?;
    if done.stopped.is_empty() {
        check_matched(name, &args.selection, done.discarded)?;
    }
    let text = format!("{} discarded\n", done.discarded);
    session.reply(&json!({ "discarded": done.discarded }), &text)?;
    let mut failures = session.failures();
    for error in done.stopped {
        failures.add(with_hint(error.into()));
    }
    Ok(failures.exit().unwrap_or(Exit::Ok))
}

/// The answer does not cover jobs that die while the question is open.
async fn confirm_discard(
    name: &str,
    selection: &LetterSelection,
    session: &Session,
) -> Result<(), Failure> {
    let admin = session.admin();
    let announced = admin.dead_letters(name, selection.clone(), 0).await?.total;
    let letters = count(announced, "dead letter");
    let question = format!("Discard {letters} of {name} permanently?");
    confirm(&question, announced == 0)?;
    let present = admin.dead_letters(name, selection.clone(), 0).await?.total;
    if present <= announced {
        return Ok(());
    }
    let message =
        format!("the selection has grown from {announced} to {present}; nothing was changed");
    Err(Failure::new(Exit::Error, "not_confirmed", message)
        .hint("--until -1m leaves out jobs that die meanwhile, and -y includes them"))
}

async fn preview(name: &str, args: &SelectionArgs, session: &Session) -> Outcome {
    let admin = session.admin();
    let selection = args.resolve(&admin, name).await?;
    advice::note_unwritten_letters(&admin, name).await;
    let mut found = admin.dead_letters(name, selection, PREVIEW_LETTERS).await?;
    excerpt::decode(rows_of(&mut found), false, session).await;
    let exit = warn(&found);
    check_matched(name, args, found.total)?;
    if !session.json && found.total > 0 {
        print_letters(&found)?;
    }
    let letters = count(found.total, "dead letter");
    let text = format!("{letters} selected; nothing was changed\n");
    session.reply(&to_json(&found), &text)?;
    Ok(exit)
}

/// A selection without letters is probably mistyped, whereas a queue without any is in order.
fn check_matched(name: &str, selection: &SelectionArgs, letters: u64) -> Result<(), Failure> {
    if letters > 0 || selection.is_all() {
        return Ok(());
    }
    let message = format!("no dead letter of queue {name} matches the selection");
    let command = suggest("dead", name);
    let hint = format!("{command} lists those that were neither redriven nor discarded");
    Err(Failure::new(Exit::NotFound, "no_match", message).hint(hint))
}

fn print_letters(found: &DeadLetters) -> Result<(), Failure> {
    let rows = Table::of(&found.letters)
        .text("PARTITION", |one| {
            format!("{}/{}", one.topic, one.partition)
        })
        .number("OFFSET", |one| one.offset.to_string())
        .text("DIED", |one| format_timestamp(one.died_at))
        .number("ATTEMPTS", |one| one.attempts.to_string())
        .text("KEY", |one| excerpt::key_cell(one.key.as_deref()))
        .text("VALUE", |one| excerpt::cell(one.value_start.as_deref()))
        .text("REASON", |one| one.reason.clone());
    output::print(rows)?;
    let (shown, total) = (found.letters.len() as u64, found.total);
    if shown < total {
        output::note(format_args!(
            "the list has {shown} of {total} letters; `highwater queue dead` shows more with -n"
        ));
    }
    Ok(())
}

fn print_reasons(found: &DeadLetters) -> Result<(), Failure> {
    let rows = Table::of(&found.reasons)
        .number("LETTERS", |one| one.letters.to_string())
        .text("FIRST", |one| format_timestamp(one.first_at))
        .text("LAST", |one| format_timestamp(one.last_at))
        .text("REASON", |one| one.reason.clone());
    output::print(rows)?;
    if found.other_reasons > 0 {
        let rest = count(found.other_reasons, "letter");
        output::note(format_args!("the list omits {rest} with other reasons"));
    }
    Ok(())
}

fn to_json(found: &DeadLetters) -> Value {
    json!({
        "topic": found.topic,
        "total": found.total,
        "letters": Vec::from_iter(found.letters.iter().map(letter_to_json)),
        "reasons": Vec::from_iter(found.reasons.iter().map(reason_to_json)),
        "other_reasons": found.other_reasons,
    })
}

fn letter_to_json(letter: &DeadLetter) -> Value {
    let object = json!({
        "topic": letter.topic,
        "partition": letter.partition.get(),
        "offset": letter.offset.get(),
        "letter_partition": letter.letter_partition.get(),
        "letter_offset": letter.letter_offset.get(),
        "died_at": letter.died_at.millis(),
        "attempts": letter.attempts,
        "reason": letter.reason,
        "is_expired": letter.is_expired,
    });
    excerpt::add_to(object, letter.key.as_deref(), letter.value_start.as_deref())
}

fn reason_to_json(group: &ReasonCount) -> Value {
    json!({
        "reason": group.reason,
        "letters": group.letters,
        "first_at": group.first_at.millis(),
        "last_at": group.last_at.millis(),
    })
}
