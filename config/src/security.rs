//! The settings of encryption and identity, typed.

use std::path::PathBuf;
use std::time::Duration;

use crate::address;
use crate::broker::{BrokerConfig, KafkaConfig};
use crate::error::{ConfigErrors, Fault};
use crate::relations::{is_loopback, is_wildcard};

/// The port of the listener for brokers, unless `broker.listen` has another one.
pub const BROKER_PORT: u16 = 7175;

const CHOOSE_MODE: &str = "Either close the broker, with `highwater broker --secure` or, for a cluster, \
    `highwater security init`; or say that it is open, with `--set security.mode=off`";

/// Who gets in, and how.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SecurityConfig {
    /// `security.mode`; `None`: not set. [`BrokerConfig::security_mode`] is the mode in force.
    pub mode: Option<SecurityMode>,
}

/// The certificates of a broker, and its listener for other brokers. Nothing of it is used while security is off.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsConfig {
    /// `broker.listen`; `None`: see [`BrokerConfig::broker_listen`].
    pub broker_listen: Option<String>,
    /// `broker.advertised.listen`; `None`: the host that clients are told.
    pub broker_advertised: Option<String>,
    /// `broker.tls.certificate.file`
    pub node_certificate: Option<PathBuf>,
    /// `broker.tls.key.file`
    pub node_key: Option<PathBuf>,
    /// `broker.tls.trust.file`
    pub node_trust: Option<PathBuf>,
    /// `tls.certificate.file`; `None`: that of the node.
    pub certificate: Option<PathBuf>,
    /// `tls.key.file`
    pub key: Option<PathBuf>,
    /// `tls.trust.file`; `None`: clients are not asked for certificates.
    pub user_trust: Option<PathBuf>,
    /// `tls.crl.file`
    pub revocations: Option<PathBuf>,
    /// `tls.client.certificates`
    pub client_certificates: ClientCertificates,
    /// `tls.principal`
    pub principal: CertificateName,
    /// `tls.reload.interval`
    pub reload_interval: Duration,
}

/// Whether clients need a certificate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClientCertificates {
    /// They may show one.
    #[default]
    Accepted,
    /// They must.
    Demanded,
}

/// The part of a client's certificate that names the user.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CertificateName {
    /// The common name.
    #[default]
    CommonName,
    /// The URI among the alternative names.
    SanUri,
}

/// How closed a broker is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecurityMode {
    /// Plain text, and everybody may do everything.
    Off,
    /// Plain text and TLS on the same ports. Clients that `On` would refuse are served, and counted.
    Permissive,
    /// TLS only, and only for those who prove who they are.
    On,
}

impl BrokerConfig {
    /// The mode in force.
    #[must_use]
    pub fn security_mode(&self) -> SecurityMode {
        self.security.mode.unwrap_or(SecurityMode::Off)
    }

    /// A broker is either closed, or its configuration says that it is open. [`load`](crate::load) does not check this, because
    /// tools read the configuration of a broker that gets its mode from `--secure`.
    ///
    /// # Errors
    /// There is no `security.mode`, and an address that other machines can reach.
    pub fn check_mode_is_chosen(&self) -> Result<(), ConfigErrors> {
        let open = self.beyond_loopback();
        let open = open.first().filter(|_| self.security.mode.is_none());
        ConfigErrors::check(Vec::from_iter(open.map(|(key, address)| Fault::Relation {
            keys: &["security.mode"],
            problem: format!(
                "`{key}` is {address}, so other machines could read, write and delete everything. {CHOOSE_MODE}"
            ),
        })))
    }

    /// Whether the Kafka listener of this name lets the clients of a closed broker log in without TLS: the name has the words
    /// `SASL_PLAINTEXT`. A demand for certificates holds on every listener.
    #[must_use]
    pub fn takes_plain_text_logins(&self, listener: &str) -> bool {
        let words: Vec<_> = listener.split(['_', '-', '.']).collect();
        let says = |pair: &[&str]| pair.join("_").eq_ignore_ascii_case("SASL_PLAINTEXT");
        words.windows(2).any(says) && self.tls.client_certificates != ClientCertificates::Demanded
    }

    /// In Kafka, a listener's name such as `SASL_SSL` closes it. Here only the mode does, so such a name needs
    /// the mode `on`. Like [`Self::check_mode_is_chosen`], this is not part of [`load`](crate::load).
    ///
    /// # Errors
    /// A listener whose name promises TLS or a login would serve plain text without one.
    pub fn check_listener_names(&self) -> Result<(), ConfigErrors> {
        let mode = self.security_mode();
        let listeners = self.kafka.listeners.iter().flatten();
        let names = listeners.map(|listener| KafkaConfig::split(listener).0);
        let misleading = names.filter(|name| mode != SecurityMode::On && promises_security(name));
        ConfigErrors::check(Vec::from_iter(misleading.map(|name| Fault::Relation {
            keys: &["kafka.listeners", "security.mode"],
            problem: format!(
                "the listener {name} would serve plain text without a login, because the mode is {mode} and a name \
                 closes nothing. Either close the broker, with `highwater broker --secure` or, for a cluster, \
                 `highwater security init`; or give the listener another name"
            ),
        })))
    }

    /// The address of the listener for brokers. By default it has the host of `listen`, and any free port if that has.
    #[must_use]
    pub fn broker_listen(&self) -> String {
        let default = || match self.listen.rsplit_once(':').unwrap_or_default() {
            (host, "0") => format!("{host}:0"),
            (host, _) => format!("{host}:{BROKER_PORT}"),
        };
        self.tls.broker_listen.clone().unwrap_or_else(default)
    }

    /// The settings with an address that other machines can reach, and that address.
    #[must_use]
    pub fn beyond_loopback(&self) -> Vec<(&'static str, &str)> {
        let mut all = self.listeners();
        all.retain(|(_, address)| !is_loopback(address));
        all
    }

    /// The settings with an address on which clients are served, and that address.
    pub(crate) fn listeners(&self) -> Vec<(&'static str, &str)> {
        let kafka = self.kafka.listeners.iter().flatten();
        let kafka = kafka.map(|listener| ("kafka.listeners", KafkaConfig::split(listener).1));
        let admin = self.admin.listen.as_deref();
        let console = self.console.listen.as_deref();
        let schemas = self.schemas.listen.as_deref();
        let http = self.http.listen.as_deref();
        let all = [("listen", self.listen.as_str())].into_iter();
        let all = all
            .chain(admin.map(|admin| ("admin.listen", admin)))
            .chain(console.map(|console| ("console.listen", console)))
            .chain(kafka)
            .chain(schemas.map(|schemas| ("schemas.listen", schemas)))
            .chain(http.map(|http| ("http.listen", http)));
        all.collect()
    }

    /// The hosts under which this broker is reached, as far as the settings say: what its certificate has to name.
    #[must_use]
    pub fn hosts(&self) -> Vec<String> {
        let own = self.advertised_listen.as_ref().unwrap_or(&self.listen);
        let all = [own.as_str()].into_iter().chain(self.kafka.told());
        let mut hosts: Vec<_> = all
            .filter(|at| !is_wildcard(at))
            .map(|at| address::host(at).to_owned())
            .collect();
        hosts.sort_unstable();
        hosts.dedup();
        hosts
    }
}

/// Whether a word of the name begins or ends with SSL, TLS or SASL, and is not negated as in `NO_TLS`.
fn promises_security(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let mut is_negated = false;
    name.split(|c: char| !c.is_ascii_alphabetic()).any(|word| {
        let says = ["ssl", "tls", "sasl"].into_iter().any(|term| {
            let before = word.strip_suffix(term);
            word.starts_with(term) || before.is_some_and(|before| !matches!(before, "no" | "non"))
        });
        let follows_negation = std::mem::replace(&mut is_negated, matches!(word, "no" | "non"));
        says && !follows_negation
    })
}

/// A warning of settings that restrict or record access, and have no effect because no mode is set.
pub(crate) fn unused_without_mode(config: &BrokerConfig) -> Option<String> {
    let (tls, login) = (&config.tls, &config.login);
    let is_demanded = tls.client_certificates == ClientCertificates::Demanded;
    let settings = [
        ("`tls.client.certificates`", is_demanded),
        ("`tls.trust.file`", tls.user_trust.is_some()),
        ("`tls.crl.file`", tls.revocations.is_some()),
        ("`oidc.issuer`", login.oidc.issuer.is_some()),
        ("`audit.file`", config.audit.file.is_some()),
    ];
    let set = settings.into_iter().filter(|(_, is_set)| *is_set);
    let keys: Vec<_> = set.map(|(key, _)| key).collect();
    (config.security.mode.is_none() && !keys.is_empty()).then(|| {
        format!(
            "`security.mode` is not set: the broker is open and keeps no audit log, in spite of {}",
            keys.join(", ")
        )
    })
}

/// The mode has the files that it needs.
pub(crate) fn check_mode(config: &BrokerConfig, faults: &mut Vec<Fault>) {
    let mut refuse = |keys, problem: &str| {
        let problem = problem.to_owned();
        faults.push(Fault::Relation { keys, problem });
    };
    let tls = &config.tls;
    let mode = config.security_mode();
    if mode == SecurityMode::Off {
        let has_certificate = tls.node_certificate.is_some() || tls.certificate.is_some();
        if config.security.mode.is_none() && has_certificate {
            let problem =
                "there is a certificate, which would not be used; set on, permissive or off";
            refuse(&["security.mode"], problem);
        }
        return;
    }
    if tls.node_certificate.is_none() || tls.node_key.is_none() || tls.node_trust.is_none() {
        refuse(
            &[
                "security.mode",
                "broker.tls.certificate.file",
                "broker.tls.key.file",
                "broker.tls.trust.file",
            ],
            &format!("the mode {mode} needs all three files; `highwater security init` makes them"),
        );
    }
    if tls.certificate.is_some() != tls.key.is_some() {
        let problem = "a certificate and its key belong together; set both or none";
        refuse(&["tls.certificate.file", "tls.key.file"], problem);
    }
    if tls.client_certificates == ClientCertificates::Demanded && tls.user_trust.is_none() {
        let problem = "certificates are demanded, but no authority is trusted";
        refuse(&["tls.client.certificates", "tls.trust.file"], problem);
    }
    if let Some(address) = tls.broker_advertised.as_ref().filter(|at| is_wildcard(at)) {
        let problem = format!("{address} is a wildcard, no broker can connect to it");
        refuse(&["broker.advertised.listen"], &problem);
    }
}
