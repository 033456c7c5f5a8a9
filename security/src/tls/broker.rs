//! Everything that a broker presents and trusts. A set is loaded as a whole or not at all.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use highwater_protocol::ids::NodeId;
use highwater_protocol::principal::{Principal, is_user_name};
use rustls::client::Resumption;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, Error, ServerConfig};
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use x509_parser::error::X509Error;

use super::facts::public_key;
use super::files::{Reading, roots};
use super::nodes::NodeVerifier;
use super::{Facts, KeyFiles, NodeName, TlsFileError, explain, provider, refusal};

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
        let revocations = match &files.revocations {
            Some(path) => Some((path.as_path(), reading.revocations(path)?)),
            None => None,
        };

        let node_trust = Trust::read(&mut reading, &files.node_trust, revocations.as_ref())?;
        expiries.push(expiry("node_trust", &files.node_trust, node_trust.end));
        let name = own.node().ok_or_else(|| {
            let problem =
                "it names no node: it needs one alternative name highwater://DOMAIN/node/ID";
            TlsFileError::of(&files.node.certificate, problem)
        })?;
        let mut user_keys = Vec::new();
        let (demanding, accepting) = match &files.user_trust {
            Some(path) => {
                let trust = Trust::read(&mut reading, path, revocations.as_ref())?;
                if trust.keys.iter().any(|key| node_trust.keys.contains(key)) {
                    let problem = "an authority of users is also trusted for nodes, so whoever gets certificates from it \
                         could become a broker; use two authorities";
                    return Err(TlsFileError::of(path, problem));
                }
                expiries.push(expiry("user_trust", path, trust.end));
                user_keys = trust.keys;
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
            digest: reading.digest(),
        })
    }

    /// Whether both were loaded from the same contents.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        self.digest == other.digest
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
            return Err(refusal("no authority of users is trusted".to_owned()));
        }
        self.users
            .verify_client_cert(first, rest, UnixTime::now())?;
        let name = Facts::of(first).and_then(|mut facts| match self.user_name {
            UserName::CommonName => facts.common_name,
            UserName::Uri => facts.uris.pop().filter(|_| facts.uris.is_empty()),
        });
        match name {
            Some(name) if is_user_name(&name) => Ok(Principal::User(name.into())),
            _ => Err(refusal(
                "the certificate names no user in the place that tls.principal says".to_owned(),
            )),
        }
    }
}

type Revocations<'a> = (&'a Path, Vec<CertificateRevocationListDer<'static>>);

/// The contents of a trust file.
struct Trust {
    demanding: Arc<dyn ClientCertVerifier>,
    accepting: Arc<dyn ClientCertVerifier>,
    keys: Vec<Vec<u8>>,
    end: i64,
}

impl Trust {
    fn read(
        reading: &mut Reading,
        path: &Path,
        revocations: Option<&Revocations<'_>>,
    ) -> Result<Self, TlsFileError> {
        let authorities = reading.certificates(path)?;
        let roots = roots(path, &authorities)?;
        let mut end = i64::MIN;
        for authority in &authorities {
            end = end.max(Facts::in_file(path, authority)?.not_after);
        }
        let keys = authorities
            .iter()
            .filter_map(|der| public_key(der))
            .collect();
        let mut builder = WebPkiClientVerifier::builder_with_provider(roots, provider());
        if let Some(revocations) = revocations {
            check_signatures(revocations, &authorities)?;
            // An authority need not have a list.
            builder = builder
                .with_crls(revocations.1.clone())
                .allow_unknown_revocation_status();
        }
        let failed = |error| TlsFileError::of(revocations.map_or(path, |(path, _)| path), error);
        Ok(Self {
            demanding: builder.clone().build().map_err(failed)?,
            accepting: builder.allow_unauthenticated().build().map_err(failed)?,
            keys,
            end,
        })
    }
}

/// rustls checks the signature of a list only when it needs the list, and then refuses every certificate of its authority.
fn check_signatures(
    (path, lists): &Revocations<'_>,
    authorities: &[CertificateDer<'static>],
) -> Result<(), TlsFileError> {
    for list in lists {
        let (_, list) =
            x509_parser::parse_x509_crl(list).map_err(|error| TlsFileError::of(path, error))?;
        let parsed = authorities.iter();
        let parsed = parsed.filter_map(|der| x509_parser::parse_x509_certificate(der).ok());
        for (_, authority) in parsed.filter(|(_, authority)| authority.subject() == list.issuer()) {
            let verified = list.verify_signature(authority.public_key());
            if verified == Err(X509Error::SignatureVerificationError) {
                let problem = format!("the list of {} has a wrong signature", list.issuer());
                return Err(TlsFileError::of(path, problem));
            }
        }
    }
    Ok(())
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
