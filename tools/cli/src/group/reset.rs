//! `highwater group reset`

use std::collections::BTreeMap;

use clap::Args;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use highwater_client::range::{RangeError, Reset};
use highwater_diagnosis::text::maybe_skipped;
use highwater_protocol::ids::PartitionId;
use highwater_protocol::messages::OffsetSpec;
use highwater_protocol::views::ResetOffset;
use serde_json::{Value, json};

use super::{SelectedPartitions, TOPICS_AT_ONCE, has_members, is_unknown};
use crate::connect::{Session, confirm};
use crate::consume::Place;
use crate::exit::{Exit, Failure, Outcome};
use crate::moment::now;
use crate::output::{self, Table, or_dash};
use crate::topic::bounds::{offsets, partition_bounds};

#[derive(Debug, Args)]
#[command(after_help = "\
--to is written like -o of `highwater consume`:
  start  the first record        N   offset N                  @TIME  the first record at or after TIME
  end    only later records      -N  N records before the end  @-1h   the records of the last hour

The group must have no members. On a terminal it shows the plan and asks; -y skips the question.

Examples:
  highwater group reset billing --topic orders --to start --dry-run
  highwater group reset billing --topic orders --to @-1h
  highwater group reset billing --topic orders -p 3 --to 1700")]
pub(super) struct ResetArgs {
    /// Name of the group
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    selected: SelectedPartitions,
    /// The next record to handle
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true, value_parser = parse_place)]
    to: Place,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
    /// Show the plan, without changing anything
    #[arg(long)]
    dry_run: bool,
}

pub(crate) fn parse_place(text: &str) -> Result<Place, RangeError> {
    Place::parse(text, now())
}

fn effect(reset: &Reset) -> String {
    match (reset.before, reset.again, reset.skipped) {
        (None, ..) => "first offset".to_owned(),
        (Some(before), 0, 0) if before == reset.to => "unchanged".to_owned(),
        (_, 0, 0) => "same next record".to_owned(),
        (_, again, 0) => format!("{} again", output::count(again, "record")),
        (_, _, skipped) => format!("{} skipped", output::count(skipped, "record")),
    }
}

pub(crate) fn to_json(reset: &Reset, is_set: bool) -> Value {
    json!(ResetOffset::new(reset, is_set))
}

pub(super) async fn run(args: &ResetArgs, session: &Session) -> Outcome {
    let moves = plan(args, session).await?;
    let admin = session.admin();
    if !session.json {
        output::print(to_rows(&moves, "COMMITTED"))?;
        if let Some(warning) = maybe_skipped(moves.iter()) {
            output::print(format_args!("\n{warning}\n"))?;
        }
    }
    if !args.dry_run {
        check_members(args, session).await?;
        let offsets = output::count(moves.len() as u64, "offset");
        let question = format!("Set {offsets} of group {}?", args.name);
        confirm(&question, args.yes)?;
        let offsets = moves.iter().map(|m| (m.partition.clone(), m.to));
        admin
            .set_group_offsets(&args.name, &offsets.collect())
            .await?;
        if !session.json {
            let name = output::printable(&args.name);
            output::print(format_args!("\noffsets of group {name} are set\n"))?;
        }
    }
    if session.json {
        let list = moves.iter().map(|m| to_json(m, !args.dry_run));
        output::print_json(&list.collect::<Vec<_>>())?;
    }
    Ok(Exit::Ok)
}

/// The coordinator refuses this, too. But people should not read and confirm a plan that cannot be carried out.
async fn check_members(args: &ResetArgs, session: &Session) -> Result<(), Failure> {
    let name = &args.name;
    match session.admin().describe_group(name).await {
        Ok(group) if group.members.is_empty() => Ok(()),
        Ok(group) => Err(has_members(name, group.members.len())),
        Err(error) if is_unknown(&error) => {
            if !session.json {
                output::note(format!("there is no group {name} yet: this creates it"));
            }
            Ok(())
        }
        Err(error) => Err(error.into()),
    }
}

async fn plan(args: &ResetArgs, session: &Session) -> Result<Vec<Reset>, Failure> {
    let admin = &session.admin();
    let selected: Vec<_> = args.selected.find(session).await?.into_iter().collect();
    let committed = admin.group_offsets(&args.name).await?;
    let topics = selected.chunk_by(|a, b| a.topic == b.topic);
    let look_ups = Vec::from_iter(topics.map(|of_topic| async move {
        let topic = &of_topic[0].topic;
        let partitions: Vec<PartitionId> = of_topic.iter().map(|at| at.partition).collect();
        let bounds = partition_bounds(admin, topic, &partitions).await?;
        let at_time = match args.to {
            Place::Time(time) => offsets(admin, topic, &partitions, OffsetSpec::At(time)).await?,
            _ => BTreeMap::new(),
        };
        Ok::<_, Failure>((of_topic, bounds, at_time))
    }));
    let mut found = stream::iter(look_ups).buffered(TOPICS_AT_ONCE);
    let mut moves = Vec::with_capacity(selected.len());
    while let Some((of_topic, bounds, at_time)) = found.try_next().await? {
        for partition in of_topic {
            let Some(bounds) = bounds.get(&partition.partition) else {
                continue;
            };
            let at_time = at_time.get(&partition.partition).copied();
            let before = committed.get(partition).map(|committed| committed.offset);
            let to = args.to.resolve(*bounds, at_time);
            let reset = Reset::plan(partition.clone(), *bounds, before, to);
            moves.push(reset.map_err(|error| {
                Failure::new(Exit::Error, "OffsetOutOfRange", error.to_string())
                    .hint("-p selects partitions")
            })?);
        }
    }
    Ok(moves)
}

/// `before` is the heading of the present offsets.
pub(crate) fn to_rows<'a>(moves: &'a [Reset], before: &'static str) -> Table<'a, Reset> {
    Table::of(moves)
        .text("PARTITION", |reset| reset.partition.to_string())
        .number(before, |reset| or_dash(reset.before))
        .number("NEW", |reset| reset.to.to_string())
        .text("EFFECT", effect)
}

#[cfg(test)]
mod tests {
    use highwater_client::Offset;
    use highwater_client::range::Bounds;

    use super::*;

    fn moved(before: Option<u64>, to: u64) -> Reset {
        let bounds = Bounds {
            start: Offset::new(10),
            end: Offset::new(30),
        };
        let (before, to) = (before.map(Offset::new), Offset::new(to));
        Reset::plan("orders/0".parse().unwrap(), bounds, before, to).unwrap()
    }

    #[test]
    fn the_reset_plan_counts_the_records_to_be_reread_or_skipped() {
        for (before, to, expected) in [
            (None, 10, "first offset"),
            (Some(20), 20, "unchanged"),
            (Some(20), 10, "10 records again"),
            (Some(20), 21, "1 record skipped"),
            // The group's offset was before the first record that is left.
            (Some(3), 12, "2 records skipped"),
            (Some(3), 10, "same next record"),
        ] {
            assert_eq!(effect(&moved(before, to)), expected);
        }
        let json = to_json(&moved(Some(20), 10), true);
        assert_eq!(
            (&json["records_again"], &json["records_skipped"]),
            (&json!(10), &json!(0))
        );
    }

    #[test]
    fn a_reset_target_is_parsed_as_one_position_and_ranges_are_refused() {
        assert_eq!(parse_place("start"), Ok(Place::Start));
        assert_eq!(parse_place("-5"), Ok(Place::BeforeEnd(5)));
        assert_eq!(parse_place("17"), Ok(Place::Exact(Offset::new(17))));
        assert!(matches!(parse_place("@-1h"), Ok(Place::Time(_))));
        for bad in ["", "3:5", ":end", "@-2h:-1h", "begin"] {
            assert!(parse_place(bad).is_err(), "{bad}");
        }
    }
}
