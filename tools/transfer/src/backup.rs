//! `highwater backup`: copies topics to files, and restores them at the same offsets. `docs/internals/BACKUP-FORMAT.md` has the format,
//! `docs/operating/BACKUP.md` the guarantees.
//!
//! [`create`] chooses the [`ends`] of partitions, and reads them through [`capture`] into a [`sink`]. [`restore`] opens an
//! [`archive`], checks it with [`scan`], and sends each partition with [`refill`]. [`manifest`] is the table of contents, and
//! [`cut`] has the rules for the end of a partition that both directions share. [`bucket`] opens the store of a URL, and [`upload`]
//! writes to it.

mod archive;
pub(crate) mod bucket;
mod capture;
mod create;
mod cut;
mod ends;
pub(crate) mod groups;
mod handled;
mod late_offsets;
mod live_letters;
mod manifest;
pub(crate) mod queues;
mod refill;
mod restore;
pub(crate) mod retention;
mod scan;
mod show;
mod sink;
mod spool;
mod tar_index;
mod upload;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use highwater_client::{AdminError, Timestamp};

use self::bucket::BucketArgs;
use self::create::CreateArgs;
use self::restore::RestoreArgs;
use crate::exit::{Failure, Outcome};
use crate::moment::{self, Moment};
use crate::options::{ConnectArgs, OutputArgs};

/// Partitions that are copied at the same time. Each needs memory for one file of the backup.
const AT_ONCE: usize = 8;

/// Arguments of `highwater backup`.
#[derive(Debug, Args)]
#[command(after_help = "\
A backup has the committed records of topics, their settings and queues, and the offsets of groups. A restore
creates new topics in which every record has its old offset. `highwater apply --export` saves users, ACLs and quotas.

Examples:
  highwater backup create /backups/monday                      # all topics, to a directory
  highwater backup create orders.tar.gz --topic orders
  highwater backup create - | zstd > all.tar.zst
  highwater backup create s3://acme-backups/monday
  highwater backup show /backups/monday
  highwater backup verify /backups/monday
  highwater backup restore /backups/monday
  highwater backup restore orders.tar.gz --as orders-before --until 2026-01-31T12:00Z")]
pub struct BackupArgs {
    #[command(subcommand)]
    subcommand: BackupSubcommand,
    #[command(flatten)]
    connect: ConnectArgs,
    /// The format of the results.
    #[command(flatten)]
    pub output: OutputArgs,
    #[command(flatten)]
    bucket: BucketArgs,
}

#[derive(Debug, Subcommand)]
enum BackupSubcommand {
    /// Copy topics to a directory, a tar file or a bucket, while they are in use
    Create(CreateArgs),
    /// Create topics from a backup, or continue an interrupted restore
    Restore(RestoreArgs),
    /// Check every byte of a backup, without a cluster; exit status 2 if it is damaged or incomplete
    Verify {
        /// A directory, a tar file that may be gzipped, s3://BUCKET/PREFIX, or - for stdin
        backup: PathBuf,
    },
    /// List the contents of a backup, without a cluster
    Show {
        /// A directory, a tar file that may be gzipped, s3://BUCKET/PREFIX, or - for stdin
        backup: PathBuf,
    },
}

/// Runs the command.
pub(crate) async fn run(args: &BackupArgs) -> Outcome {
    let json = args.output.json();
    let store = |backup: &Path| args.bucket.open(backup, args.connect.timeout);
    match &args.subcommand {
        BackupSubcommand::Create(create) => {
            create::run(create, store(&create.backup)?, &args.connect, json).await
        }
        BackupSubcommand::Restore(restore) => {
            restore::run(restore, store(&restore.backup)?, &args.connect, json).await
        }
        BackupSubcommand::Verify { backup } => show::verify(backup, store(backup)?, json).await,
        BackupSubcommand::Show { backup } => show::show(backup, store(backup)?, json).await,
    }
}

/// The time that `--until` names.
fn point_in_time(until: Option<Moment>) -> Result<Option<Timestamp>, Failure> {
    let now = moment::now();
    match until.map(|until| until.at(now)) {
        Some(until) if until > now => {
            let time = moment::format_timestamp(until);
            Err(Failure::usage(format!("--until {time} is in the future"))
                .hint("times are UTC; -1h is an hour ago"))
        }
        until => Ok(until),
    }
}

/// Repeats a request while brokers fail over, or have not applied the newest metadata yet.
pub(crate) async fn patiently<T>(
    retry_timeout: Duration,
    request: impl AsyncFn() -> Result<T, AdminError>,
) -> Result<T, AdminError> {
    let began = Instant::now();
    loop {
        match request().await {
            Err(error) if error.is_retriable() && began.elapsed() < retry_timeout => {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            result => return result,
        }
    }
}
