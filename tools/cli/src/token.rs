//! `highwater token`: bearer tokens for the admin endpoint.

use std::time::Duration;

use clap::{Args, Subcommand};
use highwater_client::{Timestamp, TokenDescription};
use serde_json::json;

use crate::connect::Session;
use crate::exit::{Exit, Outcome};
use crate::moment::now;
use crate::options::{ConnectArgs, OutputArgs, parse_duration};
use crate::output::{self, Column, Rows, short_duration};

/// Arguments of `highwater token`.
#[derive(Debug, Args)]
#[command(after_help = "\
The bearer of a token uses the admin endpoint of any broker with the rights of the token's user. The token is
printed once; the cluster keeps only its digest.

Examples:
  highwater token create prometheus --for monitor > prometheus.token
  highwater token create deploy --for admin --lifetime 1h
  highwater token list
  highwater token revoke deploy")]
pub(crate) struct TokenArgs {
    #[command(subcommand)]
    subcommand: TokenSubcommand,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum TokenSubcommand {
    /// Create a token, and print it
    Create {
        /// The name under which it is listed and revoked
        name: String,
        /// The user as whom its bearer acts
        #[arg(long = "for", value_name = "USER")]
        owner: String,
        /// The time after which it expires
        #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "90d")]
        lifetime: Duration,
        /// It is valid until it is revoked
        #[arg(long, conflicts_with = "lifetime")]
        forever: bool,
    },
    /// List the tokens
    List,
    /// Revoke a token
    Revoke {
        /// The name of the token
        name: String,
    },
}

/// Runs the command.
pub(crate) async fn run(args: &TokenArgs) -> Outcome {
    let session = Session::open(&args.connect, &args.output).await?;
    let admin = session.admin();
    match &args.subcommand {
        TokenSubcommand::Create {
            name,
            owner,
            lifetime,
            forever,
        } => {
            let lifetime = i64::try_from(lifetime.as_millis()).unwrap_or(i64::MAX);
            let end = Timestamp::from_millis(now().millis().saturating_add(lifetime));
            let expires = (!forever).then_some(end);
            let token = admin.create_token(name, owner, expires).await?;
            let token = token.expose();
            let text = if session.json {
                let created =
                    json!({ "name": name, "user": owner, "expires": expires, "token": token });
                output::escaped_lines(&format!("{created:#}\n"))
            } else {
                format!("{token}\n")
            };
            output::close_to_others();
            output::print_only_copy(text).map_err(|failure| {
                failure.hint(format!(
                    "the token is lost: `highwater token revoke {name}`, and create it again"
                ))
            })?;
            Ok(Exit::Ok)
        }
        TokenSubcommand::List => {
            let tokens = admin.list_tokens().await?;
            session.reply_list(&tokens, &to_rows(&tokens), "no tokens yet")
        }
        TokenSubcommand::Revoke { name } => {
            let token = admin.revoke_token(name).await?;
            session.reply(&token, &format!("token {name} is revoked\n"))
        }
    }
}

fn to_rows(tokens: &[TokenDescription]) -> Rows {
    let mut rows = Rows::new(&["TOKEN", "USER", "EXPIRES"].map(Column::Text));
    for token in tokens {
        let left = |end: Timestamp| u64::try_from(end.millis().saturating_sub(now().millis()));
        let expires = match token.expires.map(left) {
            None => "never".to_owned(),
            Some(Ok(left)) => format!("in {}", short_duration(Duration::from_millis(left))),
            Some(Err(_)) => "expired".to_owned(),
        };
        rows.push([token.name.clone(), token.user.clone(), expires]);
    }
    rows
}
