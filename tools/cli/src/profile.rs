//! `highwater profile`: names for the clusters that a user works with.

use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use highwater_client::{ClientSettings, Profiles, Secret};
use serde::Serialize;
use serde_json::json;

use crate::connect::print_warnings;
use crate::exit::{Exit, Failure, Failures, Outcome};
use crate::options::OutputArgs;
use crate::output::{self, Table, or_dash, yes_or_no};

/// Arguments of `highwater profile`.
#[derive(Debug, Args)]
#[command(after_help = "\
A command uses the profile of --profile, or else that of HIGHWATER_PROFILE, or else the default one. The last
two are skipped if -b or HIGHWATER_BOOTSTRAP names a broker that the profile does not list.

Examples:
  highwater profile add prod --client-config pki/user-admin/client.toml
  highwater topic list --profile prod
  highwater profile use prod")]
pub(crate) struct ProfileArgs {
    #[command(subcommand)]
    subcommand: ProfileSubcommand,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum ProfileSubcommand {
    /// Save the addresses and credentials of a cluster under a name
    #[command(after_help = "\
The profile has the paths of the files, not their contents. Environment variables are not saved.

Examples:
  highwater profile add local -b localhost
  highwater profile add test -b test-1,test-2 --tls-trust ca.pem --user ann --password-file password
  highwater profile add prod --client-config client.properties -b prod-1:7171")]
    Add(Box<AddArgs>),
    /// List the profiles
    #[command(after_help = "\
Examples:
  highwater profile list -o json")]
    List,
    /// Choose the default profile
    #[command(after_help = "\
Examples:
  highwater profile use test
  highwater profile use --none")]
    Use {
        /// The name of the profile
        #[arg(required_unless_present = "none")]
        name: Option<String>,
        /// Have no default profile
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// Remove a profile; the files that it names stay
    #[command(after_help = "\
Examples:
  highwater profile remove test")]
    Remove {
        /// The name of the profile
        name: String,
    },
}

#[derive(Debug, Args)]
struct AddArgs {
    /// The name of the profile
    name: String,
    /// A client.toml or Kafka's client.properties; the other options override it
    #[arg(long, value_name = "FILE")]
    client_config: Option<PathBuf>,
    /// The brokers of the cluster
    #[arg(
        short = 'b',
        long,
        value_name = "HOST:PORT",
        required_unless_present = "client_config"
    )]
    bootstrap: Vec<String>,
    /// Use TLS, and trust the authorities in this file
    #[arg(long, value_name = "FILE")]
    tls_trust: Option<PathBuf>,
    /// The certificate of the user
    #[arg(long, value_name = "FILE")]
    tls_certificate: Option<PathBuf>,
    /// The key of that certificate
    #[arg(long, value_name = "FILE")]
    tls_key: Option<PathBuf>,
    /// Log in as this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// The file with the password of that user
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Log in with the identity provider's token in this file
    #[arg(long, value_name = "FILE")]
    oidc_token_file: Option<PathBuf>,
    /// Replace the profile if it exists
    #[arg(long)]
    replace: bool,
}

#[derive(Serialize)]
struct Listed {
    name: String,
    default: bool,
    bootstrap: Option<String>,
    user: Option<String>,
    file: String,
}

/// Runs the command.
pub(crate) fn run(args: &ProfileArgs) -> Outcome {
    let (profiles, json) = (Profiles::of_user()?, args.output.json());
    let text = match &args.subcommand {
        ProfileSubcommand::List => return list(&profiles, json),
        ProfileSubcommand::Add(args) => {
            let file = add(&profiles, args)?;
            format!("profile {} saved in {}", args.name, file.display())
        }
        ProfileSubcommand::Use {
            name: Some(name), ..
        } => {
            profiles.read(name)?;
            write(&profiles.default_file(), name)?;
            format!("profile {name} is the default")
        }
        ProfileSubcommand::Use { none, .. } => {
            debug_assert!(*none);
            remove(&profiles.default_file())?;
            "no profile is the default".to_owned()
        }
        ProfileSubcommand::Remove { name } => {
            let file = profiles.existing_file(name)?;
            // In this order, a failure never leaves a default that does not exist.
            if profiles.default_name()?.as_ref() == Some(name) {
                remove(&profiles.default_file())?;
                output::note("no profile is the default now");
            }
            remove(&file)?;
            format!("profile {name} removed")
        }
    };
    let state = json!({ "profiles": profiles.names()?, "default": profiles.default_name()? });
    output::print_result(json, &state, &format!("{text}\n"))?;
    Ok(Exit::Ok)
}

impl AddArgs {
    /// The lines of the profile. Paths are absolute, so that it works in every directory.
    fn values(&self) -> Result<Vec<(&'static str, String)>, Failure> {
        let mut values = Vec::new();
        if !self.bootstrap.is_empty() {
            values.push(("bootstrap", self.bootstrap.join(",")));
        }
        values.extend(self.user.clone().map(|user| ("user", user)));
        for (key, path) in [
            (Profiles::BASE_KEY, &self.client_config),
            ("tls.trust.file", &self.tls_trust),
            ("tls.certificate.file", &self.tls_certificate),
            ("tls.key.file", &self.tls_key),
            ("password.file", &self.password_file),
            ("oidc.token.file", &self.oidc_token_file),
        ] {
            let Some(path) = path else { continue };
            let absolute = std::path::absolute(path).ok();
            let Some(text) = absolute.as_deref().and_then(Path::to_str) else {
                let message = format!("{} has no absolute path in UTF-8", path.display());
                return Err(Failure::usage(message));
            };
            if path.exists() && !path.is_file() {
                let message = format!("{text} is not a regular file, so it cannot be read again");
                return Err(Failure::usage(message));
            }
            values.push((key, text.to_owned()));
        }
        Ok(values)
    }
}

/// Returns the file. It is written only if all the files that it names can be used.
fn add(profiles: &Profiles, args: &AddArgs) -> Result<PathBuf, Failure> {
    let file = profiles.file(&args.name);
    let file = file.map_err(|error| Failure::usage(error.to_string()))?;
    if file.exists() && !args.replace {
        let message = format!("profile {} exists already", args.name);
        return Err(Failure::new(Exit::Error, "profile_exists", message).hint("add --replace"));
    }
    let values = args.values()?;
    let mut settings = match &args.client_config {
        Some(base) => ClientSettings::read(base)?,
        None => ClientSettings::default(),
    };
    print_warnings(&settings);
    let mut text = String::new();
    for (key, value) in values {
        let _ = writeln!(text, "{key} = {}", toml::Value::from(value.as_str()));
        if key != Profiles::BASE_KEY {
            settings.set(key, value);
        }
    }
    if settings.load()?.bootstrap.is_empty() {
        return Err(Failure::usage("the profile has no address").hint("add -b HOST:PORT"));
    }
    write(&file, &text)?;
    Ok(file)
}

fn list(profiles: &Profiles, json: bool) -> Outcome {
    let default = profiles.default_name()?;
    let (mut listed, mut failures) = (Vec::new(), Failures::new(json));
    for name in profiles.names()? {
        let settings = profiles.read(&name).unwrap_or_else(|error| {
            failures.add(error);
            ClientSettings::default()
        });
        listed.push(Listed {
            default: default.as_ref() == Some(&name),
            bootstrap: settings.get("bootstrap").map(str::to_owned),
            user: settings.get("user").map(str::to_owned),
            file: profiles.file(&name)?.display().to_string(),
            name,
        });
    }
    if listed.is_empty() && !json {
        output::note("no profiles; `highwater profile add` saves one");
        return Ok(Exit::Ok);
    }
    let table = Table::of(&listed)
        .text("NAME", |one| one.name.clone())
        .text("DEFAULT", |one| yes_or_no(one.default))
        .text("BROKERS", |one| or_dash(one.bootstrap.as_ref()))
        .text("USER", |one| or_dash(one.user.as_ref()))
        .text("FILE", |one| one.file.clone());
    output::print_result(json, &listed, &table)?;
    Ok(failures.exit().unwrap_or(Exit::Ok))
}

/// Replaces the file in one step: another command may be reading it.
fn write(file: &Path, text: &str) -> Result<(), Failure> {
    let created = file.parent().map_or(Ok(()), std::fs::create_dir_all);
    let written = created.and_then(|()| Secret::from(text).write(file));
    written.map_err(|error| Failure::error(format!("cannot write {}: {error}", file.display())))
}

fn remove(file: &Path) -> Result<(), Failure> {
    match std::fs::remove_file(file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            let message = format!("cannot remove {}: {error}", file.display());
            Err(Failure::error(message))
        }
        _ => Ok(()),
    }
}
