//! How to reach a bucket.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use crate::credentials::variable;
use crate::{Credentials, Proxy};

/// How to reach a bucket. A directory needs none of this.
pub struct Options {
    /// The URL of a server other than the provider's own.
    pub endpoint: Option<String>,
    /// The region of an S3 bucket, if it is not `us-east-1`.
    pub region: Option<String>,
    /// Without `region`, the one to try before `us-east-1`.
    pub likely_region: Option<String>,
    /// Where requests to S3 name the bucket: `path`, the default, or `virtual` for the host name.
    pub addressing: Option<String>,
    /// The id, ARN or alias of the KMS key with which S3 is to encrypt new objects.
    pub kms_key: Option<String>,
    /// Without it, connections are direct, whatever the environment says.
    pub proxy: Option<Proxy>,
    /// The certificate authorities for HTTPS, which fails without them.
    pub trust_file: Option<PathBuf>,
    /// Where the credentials come from.
    pub credentials: Credentials,
    /// Whether the endpoint may use `http://` beyond loopback.
    pub allow_http: bool,
    /// A request ends if no byte has moved for this long. Retries stop after four times as long.
    pub time_limit: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            endpoint: None,
            region: None,
            likely_region: None,
            addressing: None,
            kms_key: None,
            proxy: None,
            trust_file: None,
            credentials: Credentials::Environment,
            allow_http: false,
            time_limit: Duration::from_secs(30),
        }
    }
}

impl Options {
    /// The region that Amazon's variables name. Platforms set them to the region of the machine.
    #[must_use]
    pub fn region_of_environment() -> Option<String> {
        variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"))
    }

    /// Beyond these bounds, the arithmetic of pauses and deadlines panics.
    pub(crate) fn bounded_time_limit(&self) -> Duration {
        self.time_limit
            .clamp(Duration::from_millis(1), Duration::from_secs(86_400))
    }

    /// The file in which this machine keeps the public certificate authorities, if it has one.
    #[must_use]
    pub fn system_trust_file() -> Option<PathBuf> {
        let files = [
            "/etc/ssl/certs/ca-certificates.crt",
            "/etc/pki/tls/certs/ca-bundle.crt",
            "/etc/ssl/cert.pem",
        ];
        files
            .into_iter()
            .map(PathBuf::from)
            .find(|file| file.exists())
    }
}

/// Without the fields: until they are checked, any of them may hold a misplaced secret.
impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options").finish_non_exhaustive()
    }
}
