//! What `topic delete`, `group delete` and `queue delete` have in common.

use clap::Args;
use futures_util::stream::{self, StreamExt as _};
use highwater_protocol::error_code::ErrorCode;
use serde_json::json;

use crate::connect::Session;
use crate::exit::{Exit, Failure, Outcome};
use crate::output;

/// Names that are deleted at the same time.
const AT_ONCE: usize = 16;

#[derive(Debug, Args)]
pub(crate) struct Deletion {
    /// Names of what is to be deleted
    #[arg(required = true, value_name = "NAME")]
    pub(crate) names: Vec<String>,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    pub(crate) yes: bool,
    /// Do not fail if one of them does not exist
    #[arg(long)]
    if_exists: bool,
    /// Show what would be deleted, without deleting it
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl Deletion {
    /// Calls `delete` for each name, also after a failure, and prints the results. In a dry run, `delete` must only check.
    /// `unknown` is its error for a name that no such `kind` has.
    pub(crate) async fn run<'a, F: Future<Output = Result<(), Failure>>>(
        &'a self,
        session: &Session,
        kind: &str,
        unknown: ErrorCode,
        delete: impl Fn(&'a str) -> F,
    ) -> Outcome {
        let mut results = Vec::new();
        let mut failures = session.failures();
        let deletions = Vec::from_iter(self.names.iter().map(|name| delete(name)));
        let mut outcomes = stream::iter(deletions).buffered(AT_ONCE).enumerate();
        while let Some((number, outcome)) = outcomes.next().await {
            let name = &self.names[number];
            let (what, deleted) = match outcome {
                Ok(()) if self.dry_run => ("would be deleted", false),
                Ok(()) => ("deleted", true),
                Err(failure) if self.if_exists && failure.code == unknown.name() => {
                    ("did not exist", false)
                }
                Err(failure) => {
                    failures.add(failure);
                    continue;
                }
            };
            if session.json {
                results.push(json!({ "name": name, "deleted": deleted }));
            } else {
                output::print_line(format_args!("{kind} {name} {what}"))?;
            }
        }
        if session.json {
            output::print_json(&results)?;
        }
        Ok(failures.exit().unwrap_or(Exit::Ok))
    }
}
