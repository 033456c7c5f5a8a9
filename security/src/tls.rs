//! From certificate files to configurations of rustls.
//!
//! ```text
//! der          what binary data is: a certificate, a key, a store
//! pem          the sections of a file, all or none
//! chain        the order of certificates
//! explain      errors as sentences
//! files        PEM files, read as one set
//! facts        what a certificate says: its node or user, and its end
//! revocations  the revocation lists that count
//! nodes        the check of a node's certificate, the same in both directions
//! served       whether clients would accept a broker's new certificate
//! broker       everything that a broker presents and trusts
//! client       the same for a client; pinned: for the client inside a broker
//! server       what the console presents
//! ```
//!
//! TLS 1.3 and 1.2, with the ciphers that rustls offers. Sessions are never resumed: connections live long, and a resumed
//! session would skip the check against the lists of revoked certificates.

#[cfg(feature = "x509")]
mod broker;
mod chain;
mod client;
mod der;
mod explain;
#[cfg(feature = "x509")]
mod facts;
mod files;
#[cfg(test)]
mod form_tests;
#[cfg(feature = "x509")]
mod nodes;
mod pem;
mod pinned;
#[cfg(test)]
#[cfg(feature = "x509")]
mod revocation_tests;
#[cfg(feature = "x509")]
mod revocations;
#[cfg(feature = "x509")]
mod served;
#[cfg(feature = "x509")]
mod server;
#[cfg(test)]
#[cfg(feature = "x509")]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use thiserror::Error;

#[cfg(feature = "x509")]
pub use self::broker::{BrokerFiles, BrokerTls, ClientCertificates, Expiry, UserName};
pub use self::client::ClientTls;
pub use self::explain::explain;
#[cfg(feature = "x509")]
pub use self::facts::{Facts, NodeName};
pub use self::files::KeyFiles;
#[cfg(feature = "x509")]
pub use self::revocations::RevocationList;
#[cfg(feature = "x509")]
pub use self::server::ServerTls;
use crate::SecretFileError;

/// The first byte of a TLS connection. As the start of a first request in plain text it would announce 369 MB.
pub const FIRST_BYTE: u8 = 0x16;

/// Reason why a set of certificate files cannot be used.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum TlsFileError {
    /// The file of a private key.
    #[error(transparent)]
    Key(#[from] SecretFileError),
    /// Any other problem.
    #[error("{}: {problem}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The defect of the file.
        problem: String,
    },
}

impl TlsFileError {
    pub(crate) fn of(path: &Path, problem: impl std::fmt::Display) -> Self {
        let problem = problem.to_string();
        let path = path.to_owned();
        Self::File { path, problem }
    }
}

/// The time against which certificates are checked, in seconds since 1970.
#[must_use]
pub fn now() -> i64 {
    rustls_pki_types::UnixTime::now().as_secs().cast_signed()
}

// Deprecated for its lack of a post-quantum key exchange, which docs/operating/SECURITY.md names among the limits.
#[allow(deprecated)]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

#[cfg(feature = "x509")]
fn rejection(reason: String) -> rustls::Error {
    let reason: Box<dyn std::error::Error + Send + Sync> = reason.into();
    rustls::CertificateError::Other(rustls::OtherError(reason.into())).into()
}

/// The checks of the handshake's signatures, which both traits of rustls declare alike.
macro_rules! delegate_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.chains
                .verify_tls12_signature(message, certificate, signature)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.chains
                .verify_tls13_signature(message, certificate, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.chains.supported_verify_schemes()
        }
    };
}
use delegate_signatures;
