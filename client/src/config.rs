//! `client.toml`: how to reach a cluster and prove who one is.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use highwater_security::tls::{ClientTls, KeyFiles, TlsFileError};
use highwater_security::{Secret, SecretFileError};
use highwater_transport::Credentials;
use parking_lot::RwLock;
use thiserror::Error;
use toml::{Table, Value};

static INSTALLED: RwLock<Option<ClientConfig>> = RwLock::new(None);

/// How to reach a cluster, for [`ClientBuilder::config`](crate::ClientBuilder::config). The default is plain text.
///
/// As a file, in which paths are relative to the file:
///
/// ```toml
/// bootstrap = ["db1.example:7171", "db2.example:7171"]
/// tls.trust.file = "nodes-ca.pem"       # turns TLS on
/// tls.certificate.file = "user.pem"     # if the client has a certificate
/// tls.key.file = "user.key"
/// user = "alice"                        # if it logs in with a password
/// password.file = "password"
/// # oidc.token.file = "token"           # or with a token, which is read again before it expires
/// ```
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ClientConfig {
    /// The seeds of a builder that gets none of its own.
    pub bootstrap: Vec<String>,
    /// `None`: plain text.
    pub tls: Option<ClientTls>,
    /// What every connection logs in with.
    pub credentials: Option<Credentials>,
}

/// Reason why a configuration of a client cannot be used.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ClientConfigError {
    /// The file cannot be read, or a setting is wrong.
    #[error("{0}")]
    Invalid(String),
    /// A certificate or key that it names.
    #[error(transparent)]
    Tls(#[from] TlsFileError),
    /// A password or token that it names.
    #[error(transparent)]
    Secret(#[from] SecretFileError),
}

/// Settings of a client by name, whose files are not read yet. Later values replace earlier ones.
#[derive(Debug, Clone, Default)]
pub struct ClientSettings(BTreeMap<String, String>);

impl ClientSettings {
    /// Reads a `client.toml`.
    ///
    /// # Errors
    /// [`ClientConfigError::Invalid`]
    pub fn read(path: &Path) -> Result<Self, ClientConfigError> {
        let invalid =
            |problem: &str| ClientConfigError::Invalid(format!("{}: {problem}", path.display()));
        let text = std::fs::read_to_string(path).map_err(|error| invalid(&error.to_string()))?;
        // Without the quotation of the line: the path may lead to a secret by mistake.
        let table = text
            .parse::<Table>()
            .map_err(|error| invalid(error.message()))?;
        let mut settings = Self::default();
        let mut left: Vec<_> = table.into_iter().collect();
        while let Some((key, value)) = left.pop() {
            let text = match value {
                Value::Table(inner) => {
                    left.extend(
                        inner
                            .into_iter()
                            .map(|(name, value)| (format!("{key}.{name}"), value)),
                    );
                    continue;
                }
                Value::String(file) if key.ends_with(".file") => {
                    let dir = path.parent().unwrap_or(Path::new(""));
                    Some(dir.join(file).to_string_lossy().into_owned())
                }
                Value::String(text) => Some(text),
                Value::Array(items) => {
                    let items: Option<Vec<_>> = items.iter().map(Value::as_str).collect();
                    items.map(|items| items.join(","))
                }
                _ => None,
            };
            settings.set(
                &key,
                text.ok_or_else(|| invalid(&format!("{key} must be text")))?,
            );
        }
        Ok(settings)
    }

    /// Sets one value; a list is separated by commas.
    pub fn set(&mut self, key: &str, value: impl Into<String>) {
        self.0.insert(key.to_owned(), value.into());
    }

    /// Reads the files that the settings name.
    ///
    /// # Errors
    /// [`ClientConfigError`], also for an unknown name: a slip must not turn TLS off.
    pub fn load(mut self) -> Result<ClientConfig, ClientConfigError> {
        let invalid = |problem: &str| Err(ClientConfigError::Invalid(problem.to_owned()));
        let bootstrap = self.0.remove("bootstrap").unwrap_or_default();
        let bootstrap = bootstrap
            .split(',')
            .map(str::trim)
            .filter(|seed| !seed.is_empty());
        let user = self.0.remove("user");
        let mut file = |key| self.0.remove(key).map(PathBuf::from);
        let trust = file("tls.trust.file");
        let own = (file("tls.certificate.file"), file("tls.key.file"));
        let login = (user, file("password.file"), file("oidc.token.file"));
        if let Some(key) = self.0.keys().next() {
            return invalid(&format!("`{key}` is not a setting of a client"));
        }
        let tls = match (trust, own) {
            (None, (None, None)) => None,
            (Some(trust), (None, None)) => Some(ClientTls::from_files(trust, None)?),
            (Some(trust), (Some(certificate), Some(key))) => Some(ClientTls::from_files(
                trust,
                Some(KeyFiles { certificate, key }),
            )?),
            _ => {
                return invalid(
                    "a client certificate needs all of tls.certificate.file, tls.key.file and tls.trust.file",
                );
            }
        };
        let credentials = match login {
            (None, None, None) => None,
            (Some(user), Some(file), None) => {
                Some(Credentials::password(&user, Secret::read(&file)?))
            }
            (None, None, Some(file)) => {
                Secret::read(&file)?;
                Some(Credentials::token(move || {
                    Secret::read(&file).map_err(std::io::Error::other)
                }))
            }
            _ => {
                return invalid("a login needs either a user and a password file, or a token file");
            }
        };
        Ok(ClientConfig {
            bootstrap: bootstrap.map(str::to_owned).collect(),
            tls,
            credentials,
        })
    }
}

impl ClientConfig {
    /// Reads a `client.toml`, and the files that it names.
    ///
    /// # Errors
    /// [`ClientConfigError`]
    pub fn read(path: impl AsRef<Path>) -> Result<Self, ClientConfigError> {
        ClientSettings::read(path.as_ref())?.load()
    }

    /// Makes this the start of every builder that this process creates from now on, also in libraries and in
    /// [`Client::connect`](crate::Client::connect).
    pub fn install(self) {
        *INSTALLED.write() = Some(self);
    }

    pub(crate) fn installed() -> Self {
        INSTALLED.read().clone().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slip_does_not_turn_tls_off() {
        for (key, words) in [
            ("tls.trust", "not a setting"),
            ("tls.key.file", "needs all of"),
        ] {
            let mut settings = ClientSettings::default();
            settings.set(key, "file");
            let error = settings.load().unwrap_err().to_string();
            assert!(error.contains(words), "{error}");
        }
    }
}
