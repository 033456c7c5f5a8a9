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
    last: Mutex<LastRead>,
}

#[derive(Debug)]
struct LastRead {
    read_at: Instant,
    has_failed: bool,
    config: Arc<ServerConfig>,
}

impl ServerTls {
    /// Reads and checks the files.
    ///
    /// # Errors
    /// [`TlsFileError`] if the key does not fit, or the certificate is not in force.
    pub fn from_files(files: KeyFiles) -> Result<Self, TlsFileError> {
        let last = Mutex::new(LastRead {
            read_at: Instant::now(),
            has_failed: false,
            config: load(&files)?,
        });
        Ok(Self { files, last })
    }

    /// The configuration for a new connection. May read the files; `unusable` is called once when they become unusable.
    #[must_use]
    pub fn config(&self, unusable: impl FnOnce(&TlsFileError)) -> Arc<ServerConfig> {
        let mut last = self.last.lock();
        if last.read_at.elapsed() >= READ_INTERVAL {
            last.read_at = Instant::now();
            let loaded = load(&self.files);
            let had_failed = std::mem::replace(&mut last.has_failed, loaded.is_err());
            match loaded {
                Ok(config) => last.config = config,
                Err(error) if !had_failed => unusable(&error),
                Err(_) => {}
            }
        }
        Arc::clone(&last.config)
    }
}

fn load(files: &KeyFiles) -> Result<Arc<ServerConfig>, TlsFileError> {
    let key = Reading::new().certified_key(files)?;
    in_force(&files.certificate, &key)?;
    Ok(server(&key, WebPkiClientVerifier::no_client_auth()))
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::NodeId;

    use super::*;
    use crate::pki::{Holder, Pki, YEAR, end_of};

    #[test]
    fn a_failed_certificate_reload_keeps_the_old_config_and_is_reported_once() {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::create(&dir.path().join("pki"), None).unwrap();
        let node = Holder::Node(NodeId::new(1));
        pki.issue(&node, &["localhost".to_owned()], end_of(&node, YEAR))
            .unwrap();
        let tls = ServerTls::from_files(pki.key_files(&node)).unwrap();
        let first = tls.config(|error| panic!("{error}"));
        std::fs::write(&tls.files.certificate, "no certificate").unwrap();
        let mut reports = 0;
        for _ in 0..2 {
            tls.last.lock().read_at -= READ_INTERVAL;
            assert!(Arc::ptr_eq(&first, &tls.config(|_| reports += 1)));
        }
        assert_eq!(reports, 1);
    }
}
