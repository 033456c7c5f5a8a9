//! `highwater topic trim`

use clap::Args;
use highwater_protocol::ids::{Offset, PartitionId};
use highwater_protocol::messages::OffsetSpec;
use serde_json::{Value, json};

use super::bounds::{offsets, partition_bounds};
use super::select_partitions;
use crate::connect::{Session, confirm};
use crate::consume::Place;
use crate::exit::{Exit, Failure, Outcome};
use crate::lost_jobs::warn_of_trim;
use crate::moment::now;
use crate::output::{self, Table};

#[derive(Debug, Args)]
#[command(after_help = "\
On a terminal it asks first; -y skips that. The records are gone at once. Whole segments leave
the disk at once too, and the batches in the rest of a segment some minutes later.

Examples:
  highwater topic trim orders --before 1000 -p 0
  highwater topic trim orders --before @-7d
  highwater topic trim orders --before end                # everything there is
  highwater topic trim orders --before @2026-01-01 --dry-run")]
pub(super) struct TrimArgs {
    /// Name of the topic
    #[arg(value_name = "NAME")]
    name: String,
    /// The first record to keep: an offset, @TIME, or end
    #[arg(long, value_name = "WHERE", value_parser = |text: &str| Place::parse_first_kept(text, now()))]
    before: Place,
    /// Only these partitions; can be repeated, or separated by commas
    #[arg(
        short = 'p',
        long = "partition",
        value_name = "N",
        value_delimiter = ','
    )]
    partitions: Vec<PartitionId>,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
    /// Show what would be deleted, without deleting it
    #[arg(long)]
    dry_run: bool,
}

/// What is trimmed of a partition.
struct Cut {
    partition: PartitionId,
    start: Offset,
    to: Offset,
}

impl Cut {
    fn records(&self) -> u64 {
        self.to.records_since(self.start)
    }
}

pub(super) async fn run(args: &TrimArgs, session: &Session) -> Outcome {
    let cuts = plan(args, session).await?;
    session.admin().validate_record_deletion(&args.name).await?;
    let records: u64 = cuts.iter().map(Cut::records).sum();
    let deleting = cuts.iter().filter(|cut| cut.records() > 0);
    let starts = deleting.map(|cut| (cut.partition, cut.to)).collect();
    warn_of_trim(&session.admin(), &args.name, &starts).await;
    if args.dry_run {
        return show(&cuts, false, session);
    }
    if records > 0 {
        let counted = output::count(records, "record");
        let question = format!("Delete up to {counted} of {} permanently?", args.name);
        confirm(&question, args.yes)?;
    }
    // Also where the leader has nothing left to delete: an earlier attempt may not have reached its followers.
    let wanted = cuts.iter().filter(|cut| cut.to > Offset::ZERO);
    let wanted: Vec<_> = wanted.map(|cut| (cut.partition, Some(cut.to))).collect();
    session.admin().delete_records(&args.name, &wanted).await?;
    show(&cuts, records > 0, session)
}

async fn plan(args: &TrimArgs, session: &Session) -> Result<Vec<Cut>, Failure> {
    let admin = session.admin();
    let partitions = select_partitions(session, &args.name, &args.partitions).await?;
    let bounds = partition_bounds(&admin, &args.name, &partitions).await?;
    let at_time = match args.before {
        Place::Time(time) => offsets(&admin, &args.name, &partitions, OffsetSpec::At(time)).await?,
        _ => Default::default(),
    };
    let mut cuts = Vec::new();
    for (partition, bounds) in &bounds {
        let to = args
            .before
            .resolve(*bounds, at_time.get(partition).copied());
        if to > bounds.end {
            let message = format!(
                "{}/{partition} ends at offset {}: cannot trim before {to}",
                args.name, bounds.end
            );
            return Err(Failure::new(Exit::Error, "OffsetOutOfRange", message)
                .hint("-p selects partitions; --before end deletes all records"));
        }
        cuts.push(Cut {
            partition: *partition,
            start: bounds.start,
            to: to.max(bounds.start),
        });
    }
    Ok(cuts)
}

fn show(cuts: &[Cut], done: bool, session: &Session) -> Outcome {
    let objects = cuts.iter().map(|cut| {
        json!({
            "partition": cut.partition.get(),
            "start_offset_before": cut.start.get(),
            "start_offset": cut.to.get(),
            "records": cut.records(),
            "trimmed": done,
        })
    });
    let records = match done {
        true => "OFFSETS DELETED",
        false => "OFFSETS TO DELETE",
    };
    let rows = Table::of(cuts)
        .number("PARTITION", |cut| cut.partition.to_string())
        .number("START BEFORE", |cut| cut.start.to_string())
        .number("START", |cut| cut.to.to_string())
        .number(records, |cut| cut.records().to_string());
    session.reply(&objects.collect::<Value>(), &rows)
}
