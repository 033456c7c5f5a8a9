//! What a client trusts and presents.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::sign::SingleCertAndKey;

use super::files::{Reading, roots};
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
        let trust = trust.into();
        let last = Mutex::new(load(&trust, own.as_ref())?);
        Ok(Self(Arc::new(Files { trust, own, last })))
    }

    /// The configuration for a new connection. Reads the files.
    #[must_use]
    pub fn config(&self) -> Arc<ClientConfig> {
        let loaded = load(&self.0.trust, self.0.own.as_ref());
        let mut last = self.0.last.lock();
        if let Ok(loaded) = loaded {
            *last = loaded;
        }
        Arc::clone(&last)
    }
}

fn load(trust: &Path, own: Option<&KeyFiles>) -> Result<Arc<ClientConfig>, TlsFileError> {
    let mut reading = Reading::new();
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("ring has ciphers for both versions")
        .with_root_certificates(roots(trust, &reading.certificates(trust)?)?);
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
