//! `highwater log replay`

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use highwater_storage::OpenError;
use highwater_storage::io::disk::FsDisk;
use highwater_storage::journal::{self, Replayed};
use serde_json::{Value, json};

use super::segment_files;
use crate::exit::{Exit, Failure, Failures, Outcome};
use crate::output;

#[derive(Debug, Args)]
#[command(after_help = "\
After a loss of power, the newest records of a partition may be only in the broker's journal. Every
start of the broker writes them to the segment files. This command does the same without a start, so
that `highwater log dump` shows them. The journal stays, and the command can be repeated.

Examples:
  highwater log replay highwater-data
  highwater log replay highwater-data -o json | jq .restored_bytes")]
pub(super) struct ReplayArgs {
    /// The whole data directory of a stopped broker, or a copy of it
    #[arg(value_name = "DATA_DIR")]
    data_dir: PathBuf,
}

pub(super) fn run(args: &ReplayArgs, json: bool) -> Outcome {
    let dir = &args.data_dir;
    std::fs::read_dir(dir).map_err(|error| segment_files::failure(dir, &error))?;
    let replayed = journal::replay(&FsDisk, dir).map_err(|error| failure(&error))?;
    let replayed = replayed.as_ref();
    output::print_result(json, &to_json(replayed), &to_text(replayed))?;
    Ok(replayed.map_or(Exit::Ok, |replayed| report_failures(replayed, json)))
}

fn failure(error: &OpenError) -> Failure {
    let failure = |code| Failure::new(Exit::Error, code, error.to_string());
    match error {
        OpenError::Locked { .. } => failure("locked").hint(
            "the segment files of a running broker have all its records; otherwise stop the process",
        ),
        _ => failure("not_replayed"),
    }
}

/// Reports the logs that could not be written, and returns the exit status.
fn report_failures(replayed: &Replayed, json: bool) -> Exit {
    let mut failures = Failures::new(json);
    for error in &replayed.failures {
        failures.add(Failure::new(Exit::Error, "not_replayed", error.to_string()));
    }
    let otherwise = Exit::ok_or_findings(replayed.damage.is_none());
    failures.exit().unwrap_or(otherwise)
}

fn to_json(replayed: Option<&Replayed>) -> Value {
    let nothing = Replayed::default();
    let found = replayed.unwrap_or(&nothing);
    json!({
        "has_journal": replayed.is_some(),
        "partitions": found.logs,
        "bytes": found.bytes,
        "restored_bytes": found.restored_bytes,
        "damage": found.damage,
    })
}

fn to_text(replayed: Option<&Replayed>) -> String {
    let Some(replayed) = replayed else {
        return "there is no journal: the segment files have all records\n".to_owned();
    };
    let mut text = format!(
        "wrote {} to {}, which lacked {} of them\n",
        output::bytes(replayed.bytes),
        output::count(replayed.logs as u64, "partition"),
        output::bytes(replayed.restored_bytes),
    );
    if let Some(damage) = &replayed.damage {
        let damage = output::printable(damage);
        text.push_str(&format!(
            "the journal is damaged, so partitions may lack their newest records: {damage}\n"
        ));
    }
    text
}

/// Names this command on stderr for each data directory of these segment files that has a journal.
pub(super) fn recommend(files: &[PathBuf]) {
    let dirs: BTreeSet<_> = files.iter().filter_map(|file| data_dir(file)).collect();
    for dir in dirs.iter().filter(|dir| journal::exists(&FsDisk, dir)) {
        output::note(format_args!(
            "after a loss of power, the newest records are missing here until `highwater log replay {}` has run",
            dir.display()
        ));
    }
}

/// Links are not resolved: the directory of a partition may be a link to another disk.
fn data_dir(segment_file: &Path) -> Option<PathBuf> {
    let file = std::path::absolute(segment_file).ok()?;
    Some(file.parent()?.parent()?.to_owned())
}

#[cfg(test)]
mod tests {
    use highwater_storage::IoError;

    use super::*;

    #[test]
    fn log_replay_exits_non_zero_after_corruption_or_an_io_error() {
        let mut replayed = Replayed::default();
        assert_eq!(report_failures(&replayed, false), Exit::Ok);
        replayed.damage = Some("a block is missing".to_owned());
        assert_eq!(report_failures(&replayed, false), Exit::Findings);
        assert!(to_text(Some(&replayed)).ends_with(": a block is missing\n"));
        assert_eq!(to_json(Some(&replayed))["damage"], "a block is missing");
        replayed.failures.push(IoError {
            action: "sync",
            path: PathBuf::from("0.log"),
            source: std::io::ErrorKind::StorageFull.into(),
        });
        assert_eq!(report_failures(&replayed, false), Exit::Error);
    }

    #[test]
    fn the_data_directory_is_derived_from_the_path_of_a_segment_file() {
        let here = std::env::current_dir().unwrap();
        assert_eq!(data_dir(Path::new("./0.log")).as_deref(), here.parent());
        assert_eq!(data_dir(Path::new("a/b/0.log")), Some(here.join("a")));
        assert_eq!(data_dir(Path::new("/0.log")), None);
    }
}
