//! Everything that a broker presents and trusts. A set is loaded as a whole or not at all.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use highwater_protocol::ids::NodeId;
use highwater_protocol::principal::{Principal, is_user_name};
use rustls::client::Resumption;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{
    ClientCertVerifierBuilder, NoServerSessionStorage, VerifierBuilderError, WebPkiClientVerifier,
};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, Error, ServerConfig};
use rustls_pki_types::{CertificateDer, UnixTime};

use super::facts::public_key;
use super::files::{Reading, parsed, roots};
use super::nodes::NodeVerifier;
use super::pem::Pem;
use super::revocations::{RevocationList, Revocations, Unrevoked};
use super::served::Served;
use super::{Facts, KeyFiles, NodeName, TlsFileError, explain, provider, rejection};

/// The files of a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerFiles {
    /// The certificate with the node id, for other brokers.
    pub node: KeyFiles,
    /// The authorities that sign nodes.
    pub node_trust: PathBuf,
    /// The certificate for clients; `None`: that of the node.
    pub server: Option<KeyFiles>,
    /// The authorities that sign users; `None`: clients are not asked for certificates.
    pub user_trust: Option<PathBuf>,
    /// Lists of revoked certificates, of any of the authorities.
    pub revocations: Option<PathBuf>,
    /// Whether clients need a certificate.
    pub client_certificates: ClientCertificates,
    /// The part of a client's certificate that names the user.
    pub user_name: UserName,
}

/// Whether clients need a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientCertificates {
    /// They may show one.
    Accepted,
    /// They must.
    Demanded,
}

/// The part of a client's certificate that names the user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UserName {
    /// The common name.
    CommonName,
    /// The only URI among the alternative names, such as a SPIFFE id.
    Uri,
}

/// When a file stops being usable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expiry {
    /// `node`, `server`, `node_trust` or `user_trust`.
    pub role: &'static str,
    /// The file.
    pub path: PathBuf,
    /// In seconds since 1970. For a trust file it is the end of its last authority.
    pub at: i64,
}

/// A set of files that was loaded and checked.
#[derive(Debug)]
pub struct BrokerTls {
    /// The name in the node's certificate.
    pub name: NodeName,
    /// For the listeners of clients.
    pub for_clients: Arc<ServerConfig>,
    /// For the admin endpoint, which never demands a certificate: health checks have none.
    pub for_admin: Arc<ServerConfig>,
    /// For the listener of brokers.
    pub for_brokers: Arc<ServerConfig>,
    /// For connections to other brokers.
    pub to_brokers: Arc<ClientConfig>,
    /// The end of each file.
    pub expiries: Vec<Expiry>,
    nodes: Arc<NodeVerifier>,
    users: Arc<dyn ClientCertVerifier>,
    user_name: UserName,
    revocations: Arc<Revocations>,
    /// The names of all authorities in the trust files.
    authority_names: Vec<String>,
    served: Served,
    digest: Vec<u8>,
}

impl BrokerTls {
    /// Reads and checks the files. Blocks.
    ///
    /// # Errors
    /// [`TlsFileError`] if a key does not fit, a certificate is not in force, other brokers with the same trust would refuse
    /// this one, or an authority signs both nodes and users.
    pub fn load(files: &BrokerFiles) -> Result<Self, TlsFileError> {
        let mut reading = Reading::new();
        let node_key = reading.certified_key(&files.node)?;
        let own = in_force(&files.node.certificate, &node_key)?;
        let mut expiries = vec![expiry("node", &files.node.certificate, own.not_after)];
        let server_key = match &files.server {
            Some(server) => {
                let key = reading.certified_key(server)?;
                let end = in_force(&server.certificate, &key)?.not_after;
                expiries.push(expiry("server", &server.certificate, end));
                key
            }
            None => Arc::clone(&node_key),
        };
        let node_authorities = reading.with_certificates(&files.node_trust)?;
        let node_file = (&*files.node_trust, node_authorities);
        let user_file = match files.user_trust.as_deref() {
            Some(path) => Some((path, reading.with_certificates(path)?)),
            None => None,
        };
        let list_file = match files.revocations.as_deref() {
            Some(path) => Some((path, reading.with_lists(path)?)),
            None => None,
        };
        let trust_files: Vec<_> = std::iter::once(&node_file).chain(&user_file).collect();
        let revocations = revocations(&trust_files, list_file.as_ref())?;

        let node_trust = Trust::new(&node_file, &revocations)?;
        expiries.push(expiry("node_trust", &files.node_trust, node_trust.end));
        let name = own.node().ok_or_else(|| {
            let problem =
                "it names no node: it needs one alternative name highwater://DOMAIN/node/ID";
            TlsFileError::of(&files.node.certificate, problem)
        })?;
        let served = Served {
            path: files
                .server
                .as_ref()
                .unwrap_or(&files.node)
                .certificate
                .clone(),
            chain: server_key.cert.clone(),
            authorities: node_trust.names.clone(),
        };
        let (mut user_keys, mut authority_names) = (Vec::new(), node_trust.names);
        let (demanding, accepting) = match &user_file {
            Some(file) => {
                let (path, trust) = (file.0, Trust::new(file, &revocations)?);
                if trust.keys.iter().any(|key| node_trust.keys.contains(key)) {
                    let problem = "an authority of users is also trusted for nodes, so anyone with a certificate from it \
                         could become a broker; use two authorities";
                    return Err(TlsFileError::of(path, problem));
                }
                expiries.push(expiry("user_trust", path, trust.end));
                user_keys = trust.keys;
                authority_names.extend(trust.names);
                (trust.demanding, trust.accepting)
            }
            None => (
                WebPkiClientVerifier::no_client_auth(),
                WebPkiClientVerifier::no_client_auth(),
            ),
        };
        let nodes = Arc::new(NodeVerifier {
            chains: node_trust.demanding,
            domain: name.domain.clone(),
            user_keys,
        });
        let (first, rest) = (&node_key.cert[0], &node_key.cert[1..]);
        if let Err(error) = nodes.verify(first, rest, UnixTime::now()) {
            let problem = format!("other brokers would refuse it: {}", explain(&error));
            return Err(TlsFileError::of(&files.node.certificate, problem));
        }

        let users = match files.client_certificates {
            ClientCertificates::Accepted => Arc::clone(&accepting),
            ClientCertificates::Demanded => demanding,
        };
        Ok(Self {
            name,
            for_clients: server(&server_key, Arc::clone(&users)),
            for_admin: server(&server_key, accepting),
            for_brokers: server(&node_key, Arc::clone(&nodes) as _),
            to_brokers: client(node_key, Arc::clone(&nodes)),
            expiries,
            nodes,
            users,
            user_name: files.user_name,
            revocations,
            authority_names,
            served,
            digest: reading.digest(),
        })
    }

    /// Whether both were loaded from the same contents.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        self.digest == other.digest
    }

    /// The revocation lists in force.
    pub fn revocation_lists(&self) -> impl Iterator<Item = &RevocationList> {
        self.revocations.lists()
    }

    /// Checks that this set may replace `before`. A stale or half-written file must not let a revoked certificate in again.
    ///
    /// # Errors
    /// [`TlsFileError`] if a revocation is gone, without a newer list of its authority and without the end of the trust in it.
    pub fn check_keeps_revocations(&self, before: &Self) -> Result<(), TlsFileError> {
        let is_trusted = |name: &str| self.authority_names.iter().any(|one| one == name);
        let keeps_authorities = before.authority_names.iter().all(|name| is_trusted(name));
        // An issuer outside of the trust files may be an intermediate authority below any of those in them.
        let still_matters = |list: &RevocationList| keeps_authorities || is_trusted(&list.issuer);
        for list in before.revocations.lists() {
            if still_matters(list) && self.revocations.have_lost(list) {
                let problem = format!(
                    "the revocation list of {} is missing, or older than the one in force; only a newer list or a restart \
                     lifts a revocation",
                    list.issuer
                );
                return Err(TlsFileError::of(&list.path, problem));
            }
        }
        Ok(())
    }

    /// Whether the certificate for clients is valid for this host name or address.
    #[must_use]
    pub fn names_host(&self, host: &str) -> bool {
        self.served.names(host)
    }

    /// Checks that the clients which reach `before` under these hosts would accept this set, too.
    ///
    /// # Errors
    /// [`TlsFileError`] if the certificate for clients has a defect that the earlier one has not, such as a missing host.
    pub fn check_keeps_clients(&self, before: &Self, hosts: &[String]) -> Result<(), TlsFileError> {
        self.served
            .check_replaces(&before.served, hosts, super::now())
    }

    /// The node of a chain whose key the other end has proved to own, if this set trusts it now.
    ///
    /// # Errors
    /// The reason why it does not.
    pub fn node_of(&self, chain: &[CertificateDer<'_>]) -> Result<NodeId, Error> {
        let (first, rest) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        self.nodes.verify(first, rest, UnixTime::now())
    }

    /// The same for a user.
    ///
    /// # Errors
    /// The reason why the chain is not trusted, or names no user.
    pub fn user_of(&self, chain: &[CertificateDer<'_>]) -> Result<Principal, Error> {
        let (first, rest) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        if !self.users.offer_client_auth() {
            return Err(rejection("no authority of users is trusted".to_owned()));
        }
        self.users
            .verify_client_cert(first, rest, UnixTime::now())?;
        let name = Facts::of(first).and_then(|mut facts| match self.user_name {
            UserName::CommonName => facts.common_name,
            UserName::Uri => facts.uris.pop().filter(|_| facts.uris.is_empty()),
        });
        match name {
            Some(name) if is_user_name(&name) => Ok(Principal::User(name.into())),
            _ => Err(rejection(
                "the certificate names no user in the place that tls.principal says, or several"
                    .to_owned(),
            )),
        }
    }
}

/// A file and its contents.
type PemFile<'a> = (&'a Path, Pem);

/// The lists of all files count: other servers expect them beside the authorities.
fn revocations(
    trust_files: &[&PemFile<'_>],
    list_file: Option<&PemFile<'_>>,
) -> Result<Arc<Revocations>, TlsFileError> {
    let mut authorities = Vec::new();
    for (path, pem) in trust_files {
        authorities.extend(parsed(path, &pem.certificates)?);
    }
    let mut lists = Vec::new();
    for (path, pem) in list_file.iter().chain(trust_files) {
        for der in &pem.lists {
            lists.push(RevocationList::parse(path, der.clone(), &authorities)?);
        }
    }
    Ok(Arc::new(Revocations::newest(lists)))
}

/// The contents of a trust file.
struct Trust {
    demanding: Arc<dyn ClientCertVerifier>,
    accepting: Arc<dyn ClientCertVerifier>,
    keys: Vec<Vec<u8>>,
    names: Vec<String>,
    end: i64,
}

impl Trust {
    fn new(
        (path, pem): &PemFile<'_>,
        revocations: &Arc<Revocations>,
    ) -> Result<Self, TlsFileError> {
        let authorities = parsed(path, &pem.certificates)?;
        let trusted = revocations.unrevoked(&authorities);
        if trusted.is_empty() {
            return Err(TlsFileError::of(path, "all of its authorities are revoked"));
        }
        let mut end = i64::MIN;
        for authority in &trusted {
            end = end.max(Facts::in_file(path, authority)?.not_after);
        }
        // An authority need not have a list.
        let builder =
            WebPkiClientVerifier::builder_with_provider(roots(path, &trusted)?, provider())
                .with_crls(revocations.ders())
                .allow_unknown_revocation_status();
        let list = revocations.lists().next();
        let blamed = list.map_or(*path, |list| &*list.path);
        let finish = |builder: ClientCertVerifierBuilder| match builder.build() {
            Ok(chains) => Ok(Arc::new(Unrevoked {
                chains,
                revocations: Arc::clone(revocations),
            })),
            Err(VerifierBuilderError::InvalidCrl(error)) => {
                Err(TlsFileError::of(blamed, explain(&error.into())))
            }
            Err(error) => Err(TlsFileError::of(blamed, error)),
        };
        let demanding: Arc<Unrevoked> = finish(builder.clone())?;
        let accepting: Arc<Unrevoked> = finish(builder.allow_unauthenticated())?;
        let keys = pem.certificates.iter().filter_map(|der| public_key(der));
        let names = authorities.iter().map(|one| one.subject().to_string());
        Ok(Self {
            demanding,
            accepting,
            keys: keys.collect(),
            names: names.collect(),
            end,
        })
    }
}

fn expiry(role: &'static str, path: &Path, at: i64) -> Expiry {
    let path = path.to_owned();
    Expiry { role, path, at }
}

pub(super) fn in_force(path: &Path, key: &CertifiedKey) -> Result<Facts, TlsFileError> {
    let facts = Facts::in_file(path, &key.cert[0])?;
    let now = super::now();
    let problem = if now > facts.not_after {
        "the certificate has expired; `highwater security renew` makes a new one"
    } else if now < facts.not_before {
        "the certificate is not valid yet; is the clock right?"
    } else {
        return Ok(facts);
    };
    Err(TlsFileError::of(path, problem))
}

pub(super) fn server(
    key: &Arc<CertifiedKey>,
    verifier: Arc<dyn ClientCertVerifier>,
) -> Arc<ServerConfig> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("ring has ciphers for both versions")
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(key))));
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Arc::new(config)
}

fn client(key: Arc<CertifiedKey>, verifier: Arc<NodeVerifier>) -> Arc<ClientConfig> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("ring has ciphers for TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
    config.resumption = Resumption::disabled();
    Arc::new(config)
}
