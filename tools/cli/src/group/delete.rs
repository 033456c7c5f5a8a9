//! `highwater group delete`

use clap::Args;
use highwater_protocol::error_code::ErrorCode;

use super::has_members;
use crate::connect::{Session, confirm};
use crate::deletion::Deletion;
use crate::exit::{Failure, Outcome};

#[derive(Debug, Args)]
#[command(after_help = "\
A group must have no members. On a terminal it asks first; -y skips that.

Examples:
  highwater group delete billing
  highwater group delete a b c -y --if-exists")]
pub(super) struct DeleteArgs {
    #[command(flatten)]
    deletion: Deletion,
}

pub(super) async fn run(args: &DeleteArgs, session: &Session) -> Outcome {
    let args = &args.deletion;
    let names = args.names.join(", ");
    let question = format!("Delete {names} and all committed offsets permanently?");
    confirm(&question, args.yes || args.dry_run)?;
    let one = |name| delete(name, args.dry_run, session);
    args.run(session, "group", ErrorCode::GroupNotFound, one)
        .await
}

async fn delete(name: &str, dry_run: bool, session: &Session) -> Result<(), Failure> {
    let admin = session.admin();
    if !dry_run {
        return Ok(admin.delete_group(name).await?);
    }
    match admin.describe_group(name).await?.members.len() {
        0 => Ok(()),
        members => Err(has_members(name, members)),
    }
}
