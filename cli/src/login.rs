//! What a command logs in with. Secrets are named by their files: process lists and histories show arguments.

use std::path::PathBuf;

use clap::Args;
use highwater_client::{ClientBuilder, Credentials, Secret};

use crate::exit::Failure;

/// Arguments for the login.
#[derive(Debug, Clone, Args)]
pub(crate) struct LoginArgs {
    /// Log in as this user
    #[arg(
        long,
        value_name = "NAME",
        env = "HIGHWATER_CLIENT_USER",
        global = true
    )]
    user: Option<String>,
    /// The file with the password of that user
    #[arg(
        long,
        value_name = "FILE",
        env = "HIGHWATER_CLIENT_PASSWORD_FILE",
        global = true
    )]
    password_file: Option<PathBuf>,
    /// Log in with the identity provider's token in this file, which is read again before the token expires
    #[arg(
        long,
        value_name = "FILE",
        env = "HIGHWATER_CLIENT_OIDC_TOKEN_FILE",
        global = true
    )]
    oidc_token_file: Option<PathBuf>,
}

impl LoginArgs {
    /// Gives a client the credentials, if there are any.
    pub(crate) fn apply(&self, client: ClientBuilder) -> Result<ClientBuilder, Failure> {
        let read = |file| Secret::read(file).map_err(|error| Failure::error(error.to_string()));
        let credentials = match (&self.user, &self.password_file, &self.oidc_token_file) {
            (None, None, None) => return Ok(client),
            (Some(user), Some(file), None) => Credentials::password(user, read(file)?),
            (None, None, Some(file)) => {
                read(file)?;
                let file = file.clone();
                Credentials::token(move || Secret::read(&file).map_err(std::io::Error::other))
            }
            _ => {
                let message =
                    "a login needs either --user and --password-file, or --oidc-token-file";
                return Err(Failure::usage(message));
            }
        };
        Ok(client.credentials(credentials))
    }
}
