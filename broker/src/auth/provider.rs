//! The identity provider, and its current keys.
//!
//! The keys are read in the background, and for a token with an unknown key. Strangers can send such tokens, so the provider
//! is asked at most once a minute. While it cannot be asked, the last good keys stay in force.

use std::fs::File;
use std::io::{self, Error};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use highwater_config::OidcConfig;
use highwater_protocol::ids::Timestamp;
use highwater_protocol::reserved_json::has_reserved_key;
use highwater_protocol::text;
use highwater_security::jwt::{self, Claims, Expected, KeySet, TokenError};
use tracing::{info, warn};

use super::https;
use crate::resources::spawn;
use crate::telemetry::metrics::Metrics;

/// The shortest and the regular time between two readings of `oidc.keys.url`.
const URL_INTERVALS: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(300));

/// The same for `oidc.keys.file`, and for a broker that has no keys yet.
const FILE_INTERVALS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));

/// Checks tokens.
#[derive(Debug)]
pub(crate) struct Provider {
    config: OidcConfig,
    /// The clients that `oidc.audience` lists in place of an audience.
    clients: Option<Vec<String>>,
    keys: ArcSwap<KeySet>,
    /// When a token last caused a reading. Locked during every reading.
    read: tokio::sync::Mutex<Option<Instant>>,
}

impl Provider {
    /// `None` if there is no provider.
    pub(crate) fn new(config: &OidcConfig) -> Option<Self> {
        let audience = config.audience.as_deref().unwrap_or_default();
        config.issuer.is_some().then(|| Self {
            config: config.clone(),
            clients: audience.strip_prefix("client_id=").map(|list| {
                let names = list.split(',').map(str::trim);
                let names = names.filter(|name| !name.is_empty());
                names.map(str::to_owned).collect()
            }),
            keys: ArcSwap::default(),
            read: tokio::sync::Mutex::default(),
        })
    }

    fn has_no_keys(&self) -> bool {
        self.keys.load().is_empty()
    }

    /// `None` if the token may have a new key, and the provider cannot be asked now.
    pub(crate) async fn verify(
        &self,
        token: &str,
        now: Timestamp,
    ) -> Option<Result<Claims, TokenError>> {
        let expected = Expected {
            issuer: self.config.issuer.as_deref().unwrap_or_default(),
            audience: self.config.audience.as_deref().unwrap_or_default(),
            principal_claim: &self.config.principal_claim,
            groups_claim: self.config.groups_claim.as_deref(),
        };
        let verify = || match &self.clients {
            Some(clients) => {
                jwt::verify_for_clients(token, &self.keys.load(), &expected, clients, now)
            }
            None => jwt::verify(token, &self.keys.load(), &expected, now),
        };
        match verify() {
            Err(TokenError::UnknownKey) => {
                let is_fresh = self.refresh().await;
                Some(verify())
                    .filter(|verified| is_fresh || *verified != Err(TokenError::UnknownKey))
            }
            verified => Some(verified),
        }
    }

    fn intervals(&self) -> (Duration, Duration) {
        if self.config.keys_url.is_none() || self.has_no_keys() {
            FILE_INTERVALS
        } else {
            URL_INTERVALS
        }
    }

    /// Reads the keys unless that was done a moment ago. Returns whether it has read them.
    async fn refresh(&self) -> bool {
        let mut read = self.read.lock().await;
        if read.is_none_or(|at| at.elapsed() >= self.intervals().0) {
            *read = Some(Instant::now());
            return self.read_keys().await;
        }
        false
    }

    /// Returns false if it failed.
    pub(crate) async fn read_keys(&self) -> bool {
        let (source, document) = match (&self.config.keys_url, &self.config.keys_file) {
            (Some(url), _) => {
                let document = https::get(url, &self.config.trust_file).await;
                (format!("oidc.keys.url {url}"), document)
            }
            (None, Some(path)) => {
                let source = format!("oidc.keys.file {}", path.display());
                (source, read_file(path.clone()).await)
            }
            (None, None) => return false,
        };
        match document.and_then(|json| parse(&json)) {
            // The previous keys may have been withdrawn because they were stolen.
            Ok(keys) if keys.is_empty() => {
                warn!(
                    "{source} has no RSA, P-256, P-384 or Ed25519 key for signatures; no token is accepted"
                );
                self.keys.store(Arc::new(keys));
                false
            }
            Ok(keys) => {
                if **self.keys.load() != keys {
                    info!("the identity provider has new keys: {source}");
                    self.keys.store(Arc::new(keys));
                }
                true
            }
            Err(error) => {
                let effect = match self.keys.load().is_empty() {
                    true => "no token is accepted",
                    false => "the last good keys stay in force",
                };
                warn!(%error, "cannot read {source}; {effect}");
                false
            }
        }
    }

    /// Keeps the keys current, so that one that the provider withdraws is no longer accepted. Runs until it is aborted.
    pub(crate) async fn keep_keys(&self, metrics: &Metrics) {
        if self.config.audience.as_deref() == Some("account") {
            warn!(
                "Keycloak gives the audience \"account\" to the tokens of all clients of a realm, so all are accepted; set oidc.audience to client_id=CLIENT"
            );
        }
        loop {
            // Not through `refresh`: clients that hang up in the middle of their readings could keep this one from getting the lock.
            let read = self.read.lock().await;
            if !self.read_keys().await {
                metrics.logins().key_failures.inc();
            }
            drop(read);
            tokio::time::sleep(self.intervals().1).await;
        }
    }
}

async fn read_file(path: PathBuf) -> io::Result<Vec<u8>> {
    let read = move || -> io::Result<Vec<u8>> {
        let file = File::open(path)?;
        Ok(text::read_bytes(file, https::BYTES_MAX as u64)?)
    };
    spawn::blocking(read).await?
}

/// The keys in a document, or the reason why it is not a set of keys.
fn parse(json: &[u8]) -> io::Result<KeySet> {
    let decoded = text::decode(json)?;
    if has_reserved_key(decoded.as_bytes()) {
        return Err(Error::other("its JSON has a reserved key"));
    }
    let document: serde_json::Value = serde_json::from_str(&decoded)?;
    if let Some(address) = document["jwks_uri"].as_str() {
        return Err(Error::other(format!(
            "it is the provider's discovery document; the keys are at {address:?}"
        )));
    }
    KeySet::parse_allowing_empty(json).map_err(Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_utf_16_jwks_file_is_accepted_and_invalid_files_get_specific_errors() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let keys = r#"{"keys": [{"kty": "OKP", "crv": "Ed25519", "x": "AA"}]}"#;
        let saved = format!("\u{feff}{keys}\r\n");
        let saved: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(&file, saved).unwrap();
        let read = read_file(file.path().to_owned()).await.unwrap();
        assert_eq!(
            parse(&read).unwrap(),
            KeySet::parse(keys.as_bytes()).unwrap()
        );

        file.as_file().set_len(1 << 30).unwrap();
        let error = read_file(file.path().to_owned()).await.unwrap_err();
        assert!(error.to_string().contains("larger than"), "{error}");
        for (document, words) in [
            ("{\n\"keys\": [,]}", "line 2"),
            (r#"{"jwks_uri": "https://idp/certs"}"#, "https://idp/certs"),
            ("[]", "not a JSON Web Key Set"),
            (r#"{"$serde_json::private::RawValue": "1"}"#, "reserved key"),
        ] {
            let error = parse(document.as_bytes()).unwrap_err();
            assert!(error.to_string().contains(words), "{error}");
        }
    }
}
