//! The certificates in force, and their change without a restart.
//!
//! The files are compared by content: mounted secrets are swapped by a link above the file, which a watch on the file
//! misses. A new set counts for new connections. Open ones go on, as long as their [`Credential`] passes with the new set.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_config as config;
use highwater_config::{BrokerConfig, KafkaConfig, SecurityMode};
use highwater_protocol::ids::{NodeId, Timestamp};
use highwater_protocol::principal::Principal;
use highwater_security::tls::{
    self, BrokerFiles, BrokerTls, ClientCertificates, ClientTls, Facts, KeyFiles, TlsFileError,
    UserName, explain,
};
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use thiserror::Error;
use tracing::{info, warn};

use super::caller::Caller;
use crate::resources::spawn;
use crate::telemetry::metrics::TlsMetrics;

const DAY_SECONDS: i64 = 24 * 3600;

/// The log warns once a day from this many days before the end of a certificate.
pub const EXPIRY_WARNING_DAYS: i64 = 30;

/// The reason why the certificate files of a broker are not used.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum CertificateError {
    /// A file is unusable.
    #[error(transparent)]
    File(#[from] TlsFileError),
    /// The certificate is that of another broker.
    #[error("broker.tls.certificate.file names {found}, but this broker is {own}")]
    OtherNode {
        /// The name in the certificate.
        found: String,
        /// The name of this broker.
        own: String,
    },
    /// There is nothing to load.
    #[error("security.mode is off, so there are no certificates")]
    Off,
}

/// Reads and checks the certificate files of a configuration, as a start does. Blocks.
///
/// # Errors
/// [`CertificateError`]
pub fn load_certificates(config: &BrokerConfig) -> Result<BrokerTls, CertificateError> {
    let loaded = BrokerTls::load(&files(config).ok_or(CertificateError::Off)?)?;
    match config.node_id.filter(|node| *node != loaded.name.node) {
        Some(own) => Err(CertificateError::OtherNode {
            found: loaded.name.to_string(),
            own: format!("node {own} (node.id)"),
        }),
        None => Ok(loaded),
    }
}

fn files(config: &BrokerConfig) -> Option<BrokerFiles> {
    let tls = (config.security_mode() != SecurityMode::Off).then(|| config.tls.clone())?;
    let pair = |(certificate, key)| KeyFiles { certificate, key };
    Some(BrokerFiles {
        node: tls.node_certificate.zip(tls.node_key).map(pair)?,
        node_trust: tls.node_trust?,
        server: tls.certificate.zip(tls.key).map(pair),
        user_trust: tls.user_trust,
        revocations: tls.revocations,
        client_certificates: match tls.client_certificates {
            config::ClientCertificates::Accepted => ClientCertificates::Accepted,
            config::ClientCertificates::Demanded => ClientCertificates::Demanded,
        },
        user_name: match tls.principal {
            config::CertificateName::CommonName => UserName::CommonName,
            config::CertificateName::SanUri => UserName::Uri,
        },
    })
}

/// The advertised hosts at which clients use TLS.
fn hosts_with_tls(config: &BrokerConfig) -> Vec<String> {
    let mut with_tls = config.clone();
    if let Some(listeners) = &mut with_tls.kafka.listeners {
        listeners.retain(|one| !config.takes_plain_text_logins(KafkaConfig::split(one).0));
    }
    with_tls.hosts()
}

/// A missing host does not stop a start, because the broker still serves the other hosts and the other brokers.
fn report_hosts(tls: &BrokerTls, hosts: &[String], metrics: &TlsMetrics) {
    for host in hosts {
        let is_missing = !tls.names_host(host);
        metrics.set_host_missing(host, is_missing);
        if is_missing {
            warn!(%host, "the certificate does not name an advertised host, so clients refuse it there; issue one with all hosts");
        }
    }
}

/// The certificates of a broker whose security is not off.
#[derive(Debug)]
pub(crate) struct Certificates {
    /// `permissive`: plain text is accepted and sent, too.
    pub(crate) is_permissive: bool,
    pub(crate) metrics: Arc<TlsMetrics>,
    files: BrokerFiles,
    /// What the certificate for clients has to name.
    hosts: Vec<String>,
    /// The console reads it for each connection, and silently keeps the last usable content.
    console_trust: Option<PathBuf>,
    in_force: ArcSwap<InForce>,
    /// The problem of the last reload, so that it is logged once. Locked during a reload.
    problem: Mutex<Option<String>>,
}

/// One set of files.
#[derive(Debug)]
pub(crate) struct InForce {
    pub(crate) tls: BrokerTls,
    generation: u64,
}

impl Certificates {
    /// `None` if security is off. Blocks.
    pub(crate) fn load(
        config: &BrokerConfig,
        metrics: Arc<TlsMetrics>,
    ) -> Result<Option<Arc<Self>>, CertificateError> {
        metrics.set_mode(config.security_mode());
        if config.security_mode() == SecurityMode::Off {
            return Ok(None);
        }
        let tls = load_certificates(config)?;
        metrics.set_expiries(&tls.expiries);
        warn_of_unknown_issuers(&tls);
        let hosts = hosts_with_tls(config);
        report_hosts(&tls, &hosts, &metrics);
        let console = &config.console;
        let console_uses_tls =
            console.listen.is_some() && config.security_mode() == SecurityMode::On;
        Ok(Some(Arc::new(Self {
            is_permissive: config.security_mode() == SecurityMode::Permissive,
            metrics,
            files: files(config).ok_or(CertificateError::Off)?,
            hosts,
            console_trust: console.trust.clone().filter(|_| console_uses_tls),
            in_force: ArcSwap::from_pointee(InForce { tls, generation: 0 }),
            problem: Mutex::new(None),
        })))
    }

    pub(crate) fn in_force(&self) -> Arc<InForce> {
        self.in_force.load_full()
    }

    /// The node that the certificate names. It never changes.
    pub(crate) fn node(&self) -> NodeId {
        self.in_force.load().tls.name.node
    }

    /// Reads the files, and puts them in force if they are usable. Returns whether they have changed. Blocks.
    pub(crate) fn reload(&self) -> Result<bool, CertificateError> {
        let mut problem = self.problem.lock();
        let outcome = self.replace().and_then(|has_changed| {
            if let Some(path) = &self.console_trust {
                ClientTls::from_files(path, None)?;
            }
            Ok(has_changed)
        });
        self.metrics.files_refused.set(outcome.is_err().into());
        let now = outcome.as_ref().err().map(ToString::to_string);
        if let Some(error) = now.as_ref().filter(|_| *problem != now) {
            self.metrics.reload_failures.inc();
            warn!(%error, "new certificates are refused; the earlier ones stay in force");
        }
        *problem = now;
        self.metrics
            .set_expiries(&self.in_force.load().tls.expiries);
        outcome
    }

    fn replace(&self) -> Result<bool, CertificateError> {
        let (before, tls) = (self.in_force(), BrokerTls::load(&self.files)?);
        if tls.name != before.tls.name {
            let (found, own) = (tls.name.to_string(), before.tls.name.to_string());
            return Err(CertificateError::OtherNode { found, own });
        }
        if tls.is_same(&before.tls) {
            return Ok(false);
        }
        tls.check_keeps_revocations(&before.tls)?;
        tls.check_keeps_clients(&before.tls, &self.hosts)?;
        report_hosts(&tls, &self.hosts, &self.metrics);
        warn_of_unknown_issuers(&tls);
        let generation = before.generation + 1;
        self.in_force.store(Arc::new(InForce { tls, generation }));
        self.metrics.reloads.inc();
        info!("new certificates are in force");
        Ok(true)
    }

    /// Reloads periodically, and warns of the end of certificates. Never returns.
    pub(crate) async fn watch(self: Arc<Self>, interval: Duration) {
        let mut warned: Option<Instant> = None;
        loop {
            if warned.is_none_or(|at| at.elapsed().as_secs().cast_signed() >= DAY_SECONDS) {
                for expiry in &self.in_force().tls.expiries {
                    let days = (expiry.at - tls::now()) / DAY_SECONDS;
                    if days < EXPIRY_WARNING_DAYS {
                        warn!(file = %expiry.path.display(), days, "a certificate expires soon; renew it");
                        warned = Some(Instant::now());
                    }
                }
                let set = self.in_force();
                for list in set.tls.revocation_lists().filter(|list| list.is_outdated()) {
                    warn!(file = %list.path.display(), issuer = list.issuer, "a revocation list is past its next update, so later revocations may be missing; get a new one");
                    warned = Some(Instant::now());
                }
            }
            tokio::time::sleep(interval).await;
            let this = Arc::clone(&self);
            // A failure is logged and counted.
            let _ = spawn::blocking(move || this.reload()).await;
        }
    }
}

fn warn_of_unknown_issuers(tls: &BrokerTls) {
    for list in tls.revocation_lists() {
        if !list.has_trusted_issuer && list.revoked_count() > 0 {
            warn!(file = %list.path.display(), issuer = list.issuer, "the issuer of a revocation list is in no trust file; unless it is an intermediate authority, the list has no effect");
        }
    }
}

/// The certificate of the other end of a connection.
#[derive(Debug)]
pub(crate) struct Credential {
    pub(crate) principal: Principal,
    issued: Timestamp,
    chain: Vec<CertificateDer<'static>>,
    /// The set with which it has passed, and its end in seconds since 1970.
    generation: u64,
    not_after: i64,
}

impl Credential {
    /// Checks a chain whose key the other end has proved to own, as that of a node or of a user.
    pub(crate) fn of(
        chain: &[CertificateDer<'static>],
        is_node: bool,
        set: &InForce,
    ) -> Result<Self, String> {
        let principal = match is_node {
            true => set.tls.node_of(chain).map(Principal::Node),
            false => set.tls.user_of(chain),
        };
        let facts: Vec<_> = chain.iter().filter_map(|der| Facts::of(der)).collect();
        let issued = facts.first().map_or(0, |facts| facts.issued);
        Ok(Self {
            principal: principal.map_err(|error| explain(&error))?,
            issued: Timestamp::from_millis(issued.saturating_mul(1000)),
            chain: chain.to_vec(),
            generation: set.generation,
            not_after: facts.iter().map(|facts| facts.not_after).min().unwrap_or(0),
        })
    }

    /// Its owner.
    pub(crate) fn caller(&self) -> Caller {
        Caller {
            principal: self.principal.clone(),
            certified: Some(self.issued),
            ..Caller::default()
        }
    }

    /// Fails if its user was deleted after its issue.
    pub(crate) fn check_user(&self, image: &ClusterImage) -> Result<(), String> {
        self.caller().check_not_deleted(image)
    }

    /// Fails once the certificate has expired, is revoked, or its authority is no longer trusted. Cheap until then.
    pub(crate) fn check(&mut self, certificates: &Certificates) -> Result<(), String> {
        let set = certificates.in_force.load();
        let is_current = set.generation == self.generation && tls::now() <= self.not_after;
        if !is_current {
            *self = Self::of(
                &self.chain,
                matches!(self.principal, Principal::Node(_)),
                &set,
            )?;
        }
        Ok(())
    }
}
