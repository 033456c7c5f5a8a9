//! How to reach a bucket.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use crate::Credentials;

/// How to reach a bucket. A directory needs none of this.
pub struct Options {
    /// The URL of a server other than the provider's own.
    pub endpoint: Option<String>,
    /// The region of an S3 bucket, if it is not `us-east-1`.
    pub region: Option<String>,
    /// The certificate authorities for HTTPS, which fails without them.
    pub trust_file: Option<PathBuf>,
    /// Where the credentials come from.
    pub credentials: Credentials,
    /// Whether the endpoint may use `http://` beyond loopback.
    pub allow_http: bool,
    /// A request ends if no byte has moved for this long. Retries stop after four times as long.
    pub patience: Duration,
}

impl Options {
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
