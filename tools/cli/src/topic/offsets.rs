//! `highwater topic offsets`

use clap::Args;
use highwater_protocol::ids::{Offset, PartitionId, Timestamp};
use highwater_protocol::messages::OffsetSpec;
use serde_json::{Value, json};

use super::bounds::{list, partition_bounds};
use super::select_partitions;
use crate::connect::Session;
use crate::consume::Place;
use crate::exit::Outcome;
use crate::moment::{format_timestamp, now};
use crate::output::{Table, or_dash, text_or};

#[derive(Debug, Args)]
#[command(after_help = "\
Without --at: the start and the end of every partition, and the number of offsets between them.

Examples:
  highwater topic offsets orders
  highwater topic offsets orders --at @2026-01-01T00:00Z
  highwater topic offsets orders --at @-1h -p 0,1
  highwater topic offsets orders --at max-ts")]
pub(super) struct OffsetsArgs {
    /// Name of the topic
    #[arg(value_name = "NAME")]
    name: String,
    /// earliest, latest, max-ts (the newest timestamp), or @TIME (the first record at or after)
    #[arg(long, value_name = "WHERE", value_parser = parse_spec)]
    at: Option<OffsetSpec>,
    /// Only these partitions; can be repeated, or separated by commas
    #[arg(
        short = 'p',
        long = "partition",
        value_name = "N",
        value_delimiter = ','
    )]
    partitions: Vec<PartitionId>,
}

fn parse_spec(text: &str) -> Result<OffsetSpec, String> {
    match Place::parse(text, now()) {
        Ok(Place::Start) => Ok(OffsetSpec::Earliest),
        Ok(Place::End) => Ok(OffsetSpec::Latest),
        Ok(Place::Time(time)) => Ok(OffsetSpec::At(time)),
        Err(error) if text.starts_with('@') => Err(error.to_string()),
        _ if text == "max-ts" => Ok(OffsetSpec::MaxTimestamp),
        _ => Err("write earliest, latest, max-ts or @TIME".to_owned()),
    }
}

pub(super) async fn run(args: &OffsetsArgs, session: &Session) -> Outcome {
    let partitions = select_partitions(session, &args.name, &args.partitions).await?;
    match args.at {
        None => run_bounds(args, &partitions, session).await,
        Some(spec) => run_at(args, spec, &partitions, session).await,
    }
}

async fn run_bounds(args: &OffsetsArgs, partitions: &[PartitionId], session: &Session) -> Outcome {
    let bounds = partition_bounds(&session.admin(), &args.name, partitions).await?;
    let objects = bounds.iter().map(|(partition, bounds)| {
        json!({
            "partition": partition.get(),
            "start_offset": bounds.start.get(),
            "end_offset": bounds.end.get(),
            "records": bounds.end.records_since(bounds.start),
        })
    });
    let bounds: Vec<_> = bounds.iter().collect();
    let rows = Table::of(&bounds)
        .number("PARTITION", |(partition, _)| partition.to_string())
        .number("START", |(_, bounds)| bounds.start.to_string())
        .number("END", |(_, bounds)| bounds.end.to_string())
        .number("OFFSETS", |(_, bounds)| {
            bounds.end.records_since(bounds.start).to_string()
        });
    session.reply(&objects.collect::<Value>(), &rows)
}

async fn run_at(
    args: &OffsetsArgs,
    spec: OffsetSpec,
    partitions: &[PartitionId],
    session: &Session,
) -> Outcome {
    let found = list(&session.admin(), &args.name, partitions, spec).await?;
    let objects = found.iter().map(|found| {
        json!({
            "partition": found.partition.get(),
            "offset": found.offset.map(Offset::get),
            "timestamp": found.timestamp.map(Timestamp::millis),
        })
    });
    let rows = Table::of(&found)
        .number("PARTITION", |found| found.partition.to_string())
        .number("OFFSET", |found| text_or(found.offset, "none"))
        .text("TIME", |one| or_dash(one.timestamp.map(format_timestamp)));
    session.reply(&objects.collect::<Value>(), &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_specs_are_parsed_from_names_and_timestamps() {
        assert_eq!(parse_spec("earliest"), Ok(OffsetSpec::Earliest));
        assert_eq!(parse_spec("beginning"), Ok(OffsetSpec::Earliest));
        assert_eq!(parse_spec("latest"), Ok(OffsetSpec::Latest));
        assert_eq!(parse_spec("max-ts"), Ok(OffsetSpec::MaxTimestamp));
        let midnight = Timestamp::from_millis(1_767_225_600_000);
        let parsed = parse_spec("@2026-01-01T00:00Z");
        assert_eq!(parsed, Ok(OffsetSpec::At(midnight)));
        assert!(parse_spec("middle").is_err() && parse_spec("@middle").is_err());
    }
}
