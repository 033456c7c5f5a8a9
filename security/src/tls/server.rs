//! What a server presents that has no users with certificates: the console.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::server::WebPkiClientVerifier;

use super::broker::{in_force, server};
use super::files::Reading;
use super::{KeyFiles, TlsFileError};

/// Strangers can open connections, so not every connection reads the files.
const READ_INTERVAL: Duration = Duration::from_secs(1);

/// TLS for a server that asks for no client certificate.
///
/// A new connection reads the files again, at most once a second. While they are unusable, their last usable contents count.
#[derive(Debug)]
pub struct ServerTls {
    files: KeyFiles,
    last: Mutex<(Instant, Arc<ServerConfig>)>,
}

impl ServerTls {
    /// Reads and checks the files.
    ///
    /// # Errors
    /// [`TlsFileError`] if the key does not fit, or the certificate is not in force.
    pub fn from_files(files: KeyFiles) -> Result<Self, TlsFileError> {
        let last = Mutex::new((Instant::now(), load(&files)?));
        Ok(Self { files, last })
    }

    /// The configuration for a new connection. May read the files.
    #[must_use]
    pub fn config(&self) -> Arc<ServerConfig> {
        let (read_at, config) = &mut *self.last.lock();
        if read_at.elapsed() >= READ_INTERVAL {
            *read_at = Instant::now();
            if let Ok(loaded) = load(&self.files) {
                *config = loaded;
            }
        }
        Arc::clone(config)
    }
}

fn load(files: &KeyFiles) -> Result<Arc<ServerConfig>, TlsFileError> {
    let key = Reading::new().certified_key(files)?;
    in_force(&files.certificate, &key)?;
    Ok(server(&key, WebPkiClientVerifier::no_client_auth()))
}
