//! The names and dates in a certificate. This module does not verify signatures.

use std::fmt;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use highwater_protocol::ids::NodeId;
use x509_parser::extensions::GeneralName;

use super::TlsFileError;
use super::files::Reading;

/// The containers of Active Directory in which only administrators create accounts. `Computers` is not one of them: by default,
/// every user may add a computer with any name.
const CONTAINERS: [&str; 2] = ["Users", "Managed Service Accounts"];

/// The end of the domains whose nodes a host name can name. No public authority signs such a name.
const HOST_DOMAINS: &str = ".highwater.invalid";

/// The name of a broker in its certificate: the URI `highwater://DOMAIN/node/ID`.
///
/// The domain stands for the cluster, whose id does not exist yet when the certificates are made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeName {
    /// Brokers accept each other only if it is the same.
    pub domain: String,
    /// The node id.
    pub node: NodeId,
}

impl NodeName {
    fn parse(uri: &str) -> Option<Self> {
        let (domain, node) = uri.strip_prefix("highwater://")?.split_once("/node/")?;
        let node = u32::try_from(node.parse::<i32>().ok()?).ok()?;
        let (domain, node) = (domain.to_owned(), NodeId::new(node));
        let name = Self { domain, node };
        // One spelling for each name.
        (name.to_string() == uri).then_some(name)
    }

    /// The host name `node-ID.DOMAIN`, for issuers that cannot write a URI, such as Helm. It counts only in domains that are
    /// meant for it, because the authority of another cluster may check URIs more strictly than host names.
    fn of_host(host: &str) -> Option<Self> {
        let (node, domain) = host.strip_prefix("node-")?.split_once('.')?;
        let name = Self::parse(&format!("highwater://{domain}/node/{node}"))?;
        domain.ends_with(HOST_DOMAINS).then_some(name)
    }
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "highwater://{}/node/{}", self.domain, self.node)
    }
}

/// The contents of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    /// The common name, if there is exactly one besides a container of accounts in Active Directory, such as `CN=Users`.
    pub common_name: Option<String>,
    /// The URIs among its alternative names.
    pub uris: Vec<String>,
    /// The host names and addresses among them.
    pub hosts: Vec<String>,
    /// The serial number.
    pub serial: Vec<u8>,
    /// Start of its validity, in seconds since 1970.
    pub not_before: i64,
    /// When its holder was given it, in seconds since 1970. That is the start of its validity, unless one of Highwater's own
    /// authorities has signed it, which are known to backdate.
    pub issued: i64,
    /// End of its validity, in seconds since 1970.
    pub not_after: i64,
}

impl Facts {
    /// The beginning of the names of Highwater's own authorities.
    pub const OWN_AUTHORITY: &str = "Highwater ";

    /// Their certificates are valid since this long before their issue, for machines whose clocks are behind.
    pub const BACKDATED: Duration = Duration::from_secs(3600);

    /// Reads a certificate in DER; `None` if it is none.
    #[must_use]
    pub fn of(certificate: &[u8]) -> Option<Self> {
        let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
        let common_names = certificate.subject().iter_common_name();
        let common_names: Vec<_> = common_names.map(|name| name.as_str().ok()).collect();
        let common_name = match common_names[..] {
            [name] => name,
            // A subject is encoded from the root of its directory to its holder.
            [Some(container), name] if CONTAINERS.contains(&container) => name,
            // Issuers differ in which of the names they verify.
            _ => None,
        };
        let not_before = certificate.validity().not_before.timestamp();
        let issuer = certificate.issuer().iter_common_name().next();
        let kind = issuer.and_then(|name| name.as_str().ok()?.strip_prefix(Self::OWN_AUTHORITY));
        // The kind and eight hexadecimal digits: an operator's authority may be called Highwater, too.
        let is_own = kind
            .and_then(|kind| kind.split_once(' '))
            .is_some_and(|(kind, id)| {
                matches!(kind, "users" | "nodes")
                    && id.len() == 8
                    && u32::from_str_radix(id, 16).is_ok()
            });
        let backdated = if is_own { Self::BACKDATED.as_secs() } else { 0 };
        let mut facts = Self {
            common_name: common_name.map(str::to_owned),
            uris: Vec::new(),
            hosts: Vec::new(),
            serial: certificate.raw_serial().to_vec(),
            not_before,
            issued: not_before.saturating_add_unsigned(backdated),
            not_after: certificate.validity().not_after.timestamp(),
        };
        let names = certificate.subject_alternative_name().ok()?;
        for name in names.iter().flat_map(|names| &names.value.general_names) {
            match name {
                GeneralName::URI(uri) => facts.uris.push((*uri).to_owned()),
                GeneralName::DNSName(host) => facts.hosts.push((*host).to_owned()),
                GeneralName::IPAddress(bytes) => {
                    let short = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
                    let address = short.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
                    let host = address.map(|address| address.to_string());
                    facts.hosts.extend(host);
                }
                _ => {}
            }
        }
        Some(facts)
    }

    /// Reads the certificate of a file. Of a chain in any order, it is that of the holder.
    ///
    /// # Errors
    /// [`TlsFileError`]
    pub fn read(path: &Path) -> Result<Self, TlsFileError> {
        Self::in_file(path, &Reading::new().leaf(path)?)
    }

    pub(super) fn in_file(path: &Path, certificate: &[u8]) -> Result<Self, TlsFileError> {
        Self::of(certificate).ok_or_else(|| TlsFileError::of(path, "a certificate is damaged"))
    }

    /// The node, if the certificate names exactly one.
    #[must_use]
    pub fn node(&self) -> Option<NodeName> {
        let uris = self.uris.iter().filter_map(|uri| NodeName::parse(uri));
        let hosts = self.hosts.iter().filter_map(|one| NodeName::of_host(one));
        let mut names = uris.chain(hosts);
        names.next().filter(|_| names.next().is_none())
    }
}

/// The public key of a certificate in DER.
pub(super) fn public_key(certificate: &[u8]) -> Option<Vec<u8>> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    Some(certificate.public_key().subject_public_key.data.to_vec())
}
