//! `highwater user`: the users of the cluster.

mod password;

use clap::{Args, Subcommand};
use highwater_client::{UserChange, UserDescription};
use serde_json::json;

use self::password::PasswordArgs;
use crate::connect::{Session, confirm};
use crate::exit::Outcome;
use crate::options::{ConnectArgs, OutputArgs};
use crate::output::{self, Table, or_dash, yes_or_no};

/// Arguments of `highwater user`.
#[derive(Debug, Args)]
#[command(after_help = "\
A password is never an argument, which process lists and histories would show. It is asked for on the terminal,
read from stdin or a file, or made up and written to a file. It does not leave this machine.

Examples:
  highwater user create billing --generate billing.password
  highwater user create alice --administrator
  highwater user password billing --from new.password
  highwater user promote bob
  highwater user demote alice
  highwater user list
  highwater user delete billing")]
pub(crate) struct UserArgs {
    #[command(subcommand)]
    subcommand: UserSubcommand,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum UserSubcommand {
    /// Create a user
    Create {
        /// The name, without User:
        name: String,
        /// The user may do everything
        #[arg(long)]
        administrator: bool,
        #[command(flatten)]
        password: PasswordArgs,
    },
    /// Change a password, close the connections that have used the old one, and revoke the user's tokens
    Password {
        /// The name, without User:
        name: String,
        #[command(flatten)]
        password: PasswordArgs,
    },
    /// Make a user an administrator
    Promote {
        /// The name, without User:
        name: String,
    },
    /// Make an administrator an ordinary user
    Demote {
        /// The name, without User:
        name: String,
    },
    /// List the users
    List,
    /// Delete a user with its tokens, its certificates and the rules that allow it something
    Delete {
        /// The name, without User:
        name: String,
        /// Do not ask for confirmation
        #[arg(short = 'y', long)]
        yes: bool,
    },
}

/// Runs the command.
pub(crate) async fn run(args: &UserArgs) -> Outcome {
    let session = Session::open(&args.connect, &args.output).await?;
    let admin = session.admin();
    let (user, done) = match &args.subcommand {
        UserSubcommand::Create {
            name,
            administrator,
            password,
        } => {
            let user = UserChange::new(name).administrator(*administrator);
            let created = admin.create_user(password.apply(user)?).await;
            (password.settle(created)?, "is created")
        }
        UserSubcommand::Password { name, password } => {
            let changed = admin.alter_user(password.apply(UserChange::new(name))?);
            let user = password.settle(changed.await)?;
            match user.passwords.is_empty() {
                true => (user, "has no password"),
                false => (user, "has a new password"),
            }
        }
        UserSubcommand::Promote { name } => {
            let change = UserChange::new(name).administrator(true);
            (admin.alter_user(change).await?, "is an administrator")
        }
        UserSubcommand::Demote { name } => {
            let change = UserChange::new(name).administrator(false);
            (admin.alter_user(change).await?, "is no administrator")
        }
        UserSubcommand::List => {
            let users = admin.list_users().await?;
            return session.reply_list(&users, &to_rows(&users), "no users yet");
        }
        UserSubcommand::Delete { name, yes } => return delete(&session, name, *yes).await,
    };
    session.reply(&user, &format!("user {} {done}\n", user.name))
}

fn to_rows(users: &[UserDescription]) -> Table<'_, UserDescription> {
    Table::of(users)
        .text("USER", |user| user.name.clone())
        .text("ADMINISTRATOR", |user| yes_or_no(user.administrator))
        .text("PASSWORD", |user| {
            let passwords = user.passwords.iter();
            let mechanisms: Vec<_> = passwords.map(|one| one.hash.mechanism()).collect();
            or_dash((!mechanisms.is_empty()).then(|| mechanisms.join(", ")))
        })
}

async fn delete(session: &Session, name: &str, yes: bool) -> Outcome {
    confirm(
        &format!("Delete user {name} with its tokens, certificates and rights?"),
        yes,
    )?;
    let tokens = session.admin().delete_user(name).await?;
    let result = json!({ "name": name, "tokens": tokens });
    let tokens = output::count(tokens.into(), "token");
    let text = format!("user {name} is deleted, with {tokens}\n");
    session.reply(&result, &text)
}
