//! The trusted authorities and the certificate of a client.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::sign::SingleCertAndKey;

use super::files::{Reading, roots};
use super::pinned::Pinned;
use super::{KeyFiles, TlsFileError, provider};

/// TLS for a client. The certificate of a broker must name the host to which the client connects.
///
/// The files are read again for every new connection, so a program that runs for years needs no restart for a new
/// certificate or authority. While they are unusable, their last usable contents count.
#[derive(Debug, Clone)]
pub struct ClientTls(Arc<Files>);

#[derive(Debug)]
struct Files {
    trust: PathBuf,
    own: Option<KeyFiles>,
    pinned: Option<PathBuf>,
    last: Mutex<Arc<ClientConfig>>,
}

impl ClientTls {
    /// `trust` is a PEM file with the authorities that sign brokers, and `own` the client's certificate, if it has one.
    ///
    /// # Errors
    /// [`TlsFileError`]
    pub fn from_files(
        trust: impl Into<PathBuf>,
        own: Option<KeyFiles>,
    ) -> Result<Self, TlsFileError> {
        Self::new(trust.into(), own, None)
    }

    /// For a client inside a broker. It has no certificate, and also accepts the broker's own `certificate` under any host name.
    ///
    /// # Errors
    /// [`TlsFileError`]
    pub fn inside_broker(trust: PathBuf, certificate: PathBuf) -> Result<Self, TlsFileError> {
        Self::new(trust, None, Some(certificate))
    }

    fn new(
        trust: PathBuf,
        own: Option<KeyFiles>,
        pinned: Option<PathBuf>,
    ) -> Result<Self, TlsFileError> {
        let last = Mutex::new(load(&trust, own.as_ref(), pinned.as_deref())?);
        Ok(Self(Arc::new(Files {
            trust,
            own,
            pinned,
            last,
        })))
    }

    /// Whether the client shows a certificate, and so has the permissions of a user.
    #[must_use]
    pub fn has_certificate(&self) -> bool {
        self.0.own.is_some()
    }

    /// The same trust, without the client's certificate.
    ///
    /// # Errors
    /// [`TlsFileError`]
    pub fn without_certificate(&self) -> Result<Self, TlsFileError> {
        Self::new(self.0.trust.clone(), None, self.0.pinned.clone())
    }

    /// The configuration for a new connection. Reads the files.
    #[must_use]
    pub fn config(&self) -> Arc<ClientConfig> {
        let loaded = load(&self.0.trust, self.0.own.as_ref(), self.0.pinned.as_deref());
        let mut last = self.0.last.lock();
        if let Ok(loaded) = loaded {
            *last = loaded;
        }
        Arc::clone(&last)
    }
}

fn load(
    trust: &Path,
    own: Option<&KeyFiles>,
    pinned: Option<&Path>,
) -> Result<Arc<ClientConfig>, TlsFileError> {
    let mut reading = Reading::new();
    let roots = roots(trust, &reading.certificates(trust)?)?;
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("ring has ciphers for both versions");
    let builder = match pinned {
        None => builder.with_root_certificates(roots),
        Some(path) => {
            let others = WebPkiServerVerifier::builder_with_provider(roots, provider()).build();
            let verifier = Pinned {
                certificate: reading.leaf(path)?,
                chains: others.map_err(|error| TlsFileError::of(trust, error))?,
            };
            builder
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(verifier))
        }
    };
    let mut config = match own {
        Some(own) => {
            let key = SingleCertAndKey::from(reading.certified_key(own)?);
            builder.with_client_cert_resolver(Arc::new(key))
        }
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}
