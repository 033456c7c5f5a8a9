//! The options for a backup in a bucket, and the failures of its store.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use highwater_client::system_trust_file;
use highwater_objects::{Credentials, Error, Options, Proxy, Store};
use highwater_protocol::variable::meant;

use super::sink::file_extension;
use crate::exit::{Exit, Failure};
use crate::output::note;
use crate::packing::Packing;

/// The code of a failure that says nothing about the backup.
pub(super) const STORE_FAILED: &str = "StoreFailed";

const HINT: &str = "docs/reference/BUCKETS.md explains the --store options and credentials";

// The variables are read below: clap would take an empty one as a value, and print the values in its help.
#[derive(Debug, Default, PartialEq, Args)]
#[command(next_help_heading = "Options for buckets")]
pub(crate) struct BucketArgs {
    /// The server, if it is not the provider's own [env: HIGHWATER_CLI_STORE_ENDPOINT=, AWS_ENDPOINT_URL=]
    #[arg(long, value_name = "URL", global = true)]
    store_endpoint: Option<String>,
    /// The region of an S3 bucket [default: us-east-1] [env: HIGHWATER_CLI_STORE_REGION=, AWS_REGION=]
    #[arg(long, value_name = "NAME", global = true)]
    store_region: Option<String>,
    /// Trust the authorities in this file [default: the system's] [env: HIGHWATER_CLI_STORE_TRUST=, AWS_CA_BUNDLE=]
    #[arg(long, value_name = "FILE", global = true)]
    store_trust: Option<String>,
    /// `environment`, a file, or `platform` for the identity of the instance or pod [default: environment] [env: HIGHWATER_CLI_STORE_CREDENTIALS=]
    #[arg(long, value_name = "SOURCE", global = true)]
    store_credentials: Option<String>,
    /// Where requests to S3 name the bucket: `path`, or `virtual` for the host name [default: path] [env: HIGHWATER_CLI_STORE_ADDRESSING=]
    #[arg(long, value_name = "STYLE", global = true)]
    store_addressing: Option<String>,
    /// Let S3 encrypt new objects with this KMS key: an id, ARN or alias [env: HIGHWATER_CLI_STORE_KMS_KEY=]
    #[arg(long, value_name = "KEY", global = true)]
    store_kms_key: Option<String>,
    /// The URL of an HTTP proxy, or `environment` for that of HTTPS_PROXY [default: none] [env: HIGHWATER_CLI_STORE_PROXY=]
    #[arg(long, value_name = "URL", global = true)]
    store_proxy: Option<String>,
    /// Allow an http:// endpoint beyond loopback, to which records travel unencrypted
    #[arg(long, global = true)]
    store_allow_http: bool,
}

impl BucketArgs {
    /// The store that a backup names; `None` unless it is a URL.
    pub(crate) fn open(
        &self,
        backup: &Path,
        retry_timeout: Duration,
    ) -> Result<Option<Store>, Failure> {
        let url = backup.to_str().unwrap_or_default();
        let scheme = url.split_once("://").map(|(scheme, _)| scheme);
        let scheme = scheme.filter(|scheme| !scheme.contains('/'));
        if matches!(scheme, None | Some("file")) && *self != Self::default() {
            return Err(Failure::usage("the --store options are for a bucket")
                .hint("name it as s3://BUCKET/PREFIX"));
        }
        let Some(scheme) = scheme else {
            return Ok(None);
        };
        let extension = file_extension(backup).unwrap_or_default();
        if extension == "tar" || Packing::of_extension(&extension).is_some() {
            return Err(
                Failure::usage("a URL names a prefix, not a tar or a compressed file")
                    .hint("leave out the extension, or name the backup `-` and use a pipe"),
            );
        }
        if self
            .store_proxy
            .as_ref()
            .is_some_and(|url| url.contains('@'))
        {
            return Err(
                Failure::usage("other users can see a password in --store-proxy")
                    .hint("put the URL into HIGHWATER_CLI_STORE_PROXY"),
            );
        }
        let store = Store::open_renewing(
            url,
            self.options(scheme == "s3", retry_timeout),
            |problem| {
                note(format!("warning: {problem}"));
            },
        );
        store
            .map(Some)
            .map_err(|error| Failure::usage(error.to_string()).hint(HINT))
    }

    fn options(&self, is_s3: bool, retry_timeout: Duration) -> Options {
        let find = |flag: &Option<String>, ours: &str, of_aws: &[&str]| {
            let of_aws = of_aws.iter().copied().find_map(variable).filter(|_| is_s3);
            let ours = variable(&format!("HIGHWATER_CLI_STORE_{ours}"));
            flag.clone().or(ours).or(of_aws)
        };
        let (endpoints, regions) = (
            ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"],
            ["AWS_REGION", "AWS_DEFAULT_REGION"],
        );
        let trust = find(&self.store_trust, "TRUST", &["AWS_CA_BUNDLE"]);
        Options {
            endpoint: find(&self.store_endpoint, "ENDPOINT", &endpoints),
            region: find(&self.store_region, "REGION", &regions),
            likely_region: None,
            addressing: find(&self.store_addressing, "ADDRESSING", &[]),
            kms_key: find(&self.store_kms_key, "KMS_KEY", &[]),
            proxy: find(&self.store_proxy, "PROXY", &[])
                .as_deref()
                .map(Proxy::named),
            trust_file: trust.map(PathBuf::from).or_else(system_trust_file),
            credentials: match find(&self.store_credentials, "CREDENTIALS", &[]).as_deref() {
                None | Some("environment") => Credentials::Environment,
                Some("platform") => Credentials::Platform,
                Some(file) => Credentials::File(file.into()),
            },
            allow_http: self.store_allow_http,
            time_limit: retry_timeout,
        }
    }
}

fn variable(name: &str) -> Option<String> {
    let value = std::env::var(name).ok()?;
    Some(meant(&value).to_owned()).filter(|value| !value.is_empty())
}

/// `action` is what could not be done.
pub(super) fn failure(action: impl Display, error: &Error) -> Failure {
    let exit = match error {
        Error::Refused {
            status: 401 | 403, ..
        } => Exit::Denied,
        // A gateway's 404 must not tell a script that the backup is gone.
        Error::Refused { status: 404, code }
            if matches!(code.as_str(), "NoSuchBucket" | "ContainerNotFound") =>
        {
            Exit::NotFound
        }
        _ => Exit::Error,
    };
    Failure::new(exit, STORE_FAILED, format!("cannot {action}: {error}")).hint(HINT)
}
