//! `highwater support bundle`: one file with everything that is needed to understand a problem.

mod contents;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use flate2::Compression;
use flate2::write::GzEncoder;
use highwater_client::{Timestamp, moment};
use serde_json::json;

use self::contents::Contents;
use crate::connect::{Session, part_of};
use crate::exit::{Exit, Failure, Outcome};
use crate::options::{ConnectArgs, OutputArgs};
use crate::output;
use crate::progress::Progress;

/// A broker that hangs delays the bundle for at most this time.
const PART_TIMEOUT: Duration = Duration::from_secs(10);

/// Arguments of `highwater support`.
#[derive(Debug, Args)]
pub(crate) struct SupportArgs {
    #[command(subcommand)]
    subcommand: SupportSubcommand,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum SupportSubcommand {
    /// Write the findings, metadata, settings, metrics and last log lines of all brokers to one file
    #[command(after_help = "\
The bundle has no records, passwords, tokens or keys. It names topics, groups, users and hosts.
Parts that are unavailable, such as those of a broker that is down, are listed in its manifest.json,
and make the exit status 2.

Examples:
  highwater support bundle
  highwater support bundle /tmp/incident.tar.gz -b broker1:7171")]
    Bundle {
        /// The file to create [default: highwater-support-DATE-TIME.tar.gz]
        #[arg(value_name = "FILE")]
        file: Option<PathBuf>,
    },
}

/// Runs the command.
pub(crate) async fn run(args: &SupportArgs) -> Outcome {
    let SupportSubcommand::Bundle { file } = &args.subcommand;
    let now = moment::now();
    let name = name(now);
    let path = file
        .clone()
        .unwrap_or_else(|| format!("{name}.tar.gz").into());
    let unwritable = |error: io::Error| {
        let message = format!("cannot create {}: {error}", path.display());
        Failure::new(Exit::Error, "cannot_write", message)
    };
    if path.exists() {
        let exists = unwritable(io::ErrorKind::AlreadyExists.into());
        return Err(exists.hint("name another file; a bundle never replaces one"));
    }
    let session = Session::open(&args.connect, &args.output).await?;
    let progress = Progress::message();
    progress.say("asking the brokers");
    let timeout = part_of(args.connect.timeout, PART_TIMEOUT);
    let contents = Contents::collect(&session.admin(), now, timeout).await?;
    progress.say(format!("writing {}", path.display()));
    let size_bytes = write(&path, &name, now, &contents).map_err(unwritable)?;
    progress.finish();
    let exit = Exit::ok_or_findings(contents.missing.is_empty());
    if session.json {
        let files = contents.files.len();
        let result = json!({"file": path.to_string_lossy(), "size_bytes": size_bytes, "files": files, "missing": contents.missing});
        return output::print_json(&result).map(|()| exit);
    }
    for (part, reason) in &contents.missing {
        output::note(output::printable(&format!("missing: {part}: {reason}")));
    }
    output::print(format_args!(
        "wrote {} ({}, {})\nIt has no records or stored secrets, but it names topics, groups, users and hosts.\n",
        path.display(),
        output::count(contents.files.len() as u64, "file"),
        output::bytes(size_bytes),
    ))?;
    Ok(exit)
}

/// `highwater-support-20261217-080411`, in UTC.
fn name(now: Timestamp) -> String {
    let time = moment::format_timestamp(now);
    let digits: String = time.chars().filter(char::is_ascii_digit).take(14).collect();
    let (date, time) = digits.split_at(digits.len().min(8));
    format!("highwater-support-{date}-{time}")
}

/// Writes the archive, and returns its size. It appears whole or not at all, and only its owner can read it.
fn write(path: &Path, folder: &str, now: Timestamp, contents: &Contents) -> io::Result<u64> {
    let parent = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    let file = tempfile::NamedTempFile::new_in(parent.unwrap_or(Path::new(".")))?;
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    for (name, bytes) in &contents.files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(u64::try_from(now.millis() / 1000).unwrap_or(0));
        archive.append_data(&mut header, format!("{folder}/{name}"), &bytes[..])?;
    }
    let file = archive.into_inner()?.finish()?;
    file.as_file().sync_all()?;
    Ok(file.persist_noclobber(path)?.metadata()?.len())
}
