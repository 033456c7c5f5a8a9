//! The certificates of a cluster, in one directory: what `highwater security` works on.
//!
//! ```text
//! ca/           two authorities with their keys: one signs nodes, the other users. Needed on no broker
//! node-ID/      all that one broker needs: node.pem, node.key, nodes-ca.pem, users-ca.pem, revoked.pem
//! user-NAME/    all that one client needs: user.pem, user.key, nodes-ca.pem
//! ```
//!
//! Every file is replaced in one step, so brokers and clients may use the directories in place.

mod authority;

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use highwater_protocol::ids::NodeId;
use highwater_protocol::principal::ANONYMOUS;
use highwater_protocol::text;
use thiserror::Error;

use self::authority::{Authority, Subject};
use crate::tls::{
    BrokerFiles, ClientCertificates, ClientTls, Facts, KeyFiles, NodeName, TlsFileError, UserName,
};
use crate::{Secret, SecretFileError, platform, random};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// The usual lifetime of a certificate.
pub const YEAR: Duration = DAY.saturating_mul(365);

/// Size of the largest file, in bytes: the lines of 500,000 issued certificates.
const FILE_BYTES_MAX: u64 = 32 << 20;

/// The kinds of authorities.
const KINDS: [&str; 2] = ["nodes", "users"];

/// The authorities of a kind: the one that signs, its successor, and its predecessor.
const AGES: [&str; 3] = ["", "-next", "-old"];

/// Reason why a directory of certificates was not changed as requested.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum PkiError {
    /// The operating system reported an error.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The reason.
        source: io::Error,
    },
    /// The key of an authority cannot be read.
    #[error(transparent)]
    Key(#[from] SecretFileError),
    /// A certificate cannot be read.
    #[error(transparent)]
    File(#[from] TlsFileError),
    /// A certificate cannot be made.
    #[error("cannot make a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    /// The request makes no sense for this directory.
    #[error("{0}")]
    Refused(String),
}

/// The owner of a certificate. It prints as the name of its directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    /// A broker.
    Node(NodeId),
    /// A client.
    User(String),
}

impl Holder {
    const fn kind(&self) -> &'static str {
        match self {
            Self::Node(_) => KINDS[0],
            Self::User(_) => KINDS[1],
        }
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => write!(f, "node-{node}"),
            Self::User(name) => write!(f, "user-{name}"),
        }
    }
}

/// The steps that replace both authorities. The files of a step must have reached all brokers and clients before the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rotation {
    /// Makes new authorities, which are trusted besides the present ones.
    Add,
    /// Makes new certificates with the new authorities.
    Use,
    /// Ends the trust in the old authorities, and deletes them.
    Drop,
}

/// A directory of certificates.
#[derive(Debug, Clone)]
pub struct Pki {
    dir: PathBuf,
    domain: String,
}

impl Pki {
    /// Makes the authorities. Without a `domain` it gets a random one.
    ///
    /// # Errors
    /// [`PkiError`], also if the directory has authorities already.
    pub fn create(dir: &Path, domain: Option<&str>) -> Result<Self, PkiError> {
        let domain = match domain {
            Some(domain) => check_name(domain)?.to_owned(),
            None => format!("cluster-{:016x}", u64::from_be_bytes(random::bytes())),
        };
        let dir = dir.to_owned();
        let marker = dir.join("ca/domain");
        if marker.exists() {
            let dir = dir.display();
            return Err(PkiError::Refused(format!(
                "{dir} has authorities already; `highwater security issue` adds a node or a user"
            )));
        }
        let pki = Self { dir, domain };
        create_private(&pki.dir.join("ca"))?;
        pki.create_authorities("")?;
        write(&marker, &pki.domain)?;
        Ok(pki)
    }

    /// Opens a directory that [`Self::create`] has made.
    ///
    /// # Errors
    /// [`PkiError::Io`]
    pub fn open(dir: &Path) -> Result<Self, PkiError> {
        let marker = dir.join("ca/domain");
        let domain = read(&marker)?;
        let (dir, domain) = (dir.to_owned(), domain.trim().to_owned());
        Ok(Self { dir, domain })
    }

    /// The security domain of its nodes.
    #[must_use]
    pub fn domain(&self) -> &str {
        &self.domain
    }

    /// The directory of a holder.
    #[must_use]
    pub fn dir_of(&self, holder: &Holder) -> PathBuf {
        self.dir.join(holder.to_string())
    }

    /// The certificate and key of a holder.
    #[must_use]
    pub fn key_files(&self, holder: &Holder) -> KeyFiles {
        let stem = self.dir_of(holder).join(match holder {
            Holder::Node(_) => "node",
            Holder::User(_) => "user",
        });
        KeyFiles {
            certificate: stem.with_extension("pem"),
            key: stem.with_extension("key"),
        }
    }

    /// The files of a broker.
    #[must_use]
    pub fn broker_files(&self, node: NodeId) -> BrokerFiles {
        let dir = self.dir_of(&Holder::Node(node));
        BrokerFiles {
            node: self.key_files(&Holder::Node(node)),
            node_trust: dir.join("nodes-ca.pem"),
            server: None,
            user_trust: Some(dir.join("users-ca.pem")),
            revocations: Some(dir.join("revoked.pem")),
            client_certificates: ClientCertificates::Accepted,
            user_name: UserName::CommonName,
        }
    }

    /// The settings with which a broker uses its files.
    #[must_use]
    pub fn settings(&self, node: NodeId) -> Vec<(&'static str, PathBuf)> {
        let files = self.broker_files(node);
        let settings = [
            ("broker.tls.certificate.file", Some(files.node.certificate)),
            ("broker.tls.key.file", Some(files.node.key)),
            ("broker.tls.trust.file", Some(files.node_trust)),
            ("tls.trust.file", files.user_trust),
            ("tls.crl.file", files.revocations),
        ];
        let with_path = |(key, path): (_, Option<_>)| Some((key, path?));
        settings.into_iter().filter_map(with_path).collect()
    }

    /// TLS with the certificate of a holder.
    ///
    /// # Errors
    /// [`TlsFileError`]
    pub fn client_tls(&self, holder: &Holder) -> Result<ClientTls, TlsFileError> {
        let trust = self.dir_of(holder).join("nodes-ca.pem");
        ClientTls::from_files(trust, Some(self.key_files(holder)))
    }

    /// Makes a key and a certificate that ends at `until`. `hosts` are the names and addresses under which clients reach a
    /// node. Earlier certificates of the holder stay valid.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn issue(
        &self,
        holder: &Holder,
        hosts: &[String],
        until: SystemTime,
    ) -> Result<(), PkiError> {
        self.issue_for(holder, hosts, (SystemTime::now(), until))
    }

    fn issue_for(
        &self,
        holder: &Holder,
        hosts: &[String],
        period: (SystemTime, SystemTime),
    ) -> Result<(), PkiError> {
        let subject = match holder {
            Holder::Node(node) => {
                let (domain, node) = (self.domain.clone(), *node);
                Subject::Node(NodeName { domain, node }, hosts)
            }
            Holder::User(name) => Subject::User(check_name(name)?),
        };
        create_private(&self.dir_of(holder))?;
        self.hand_out_trust(std::slice::from_ref(holder))?;
        let authority = self.authority(holder.kind(), "");
        let files = self.key_files(holder);
        authority.issue(&holder.to_string(), &subject, period, &files)
    }

    /// Makes new keys and certificates, with the same names, for all holders that are not revoked, and returns them. A user's
    /// keeps its time of issue, so that a renewal does not let a deleted user in again. A node's keeps it for up to a year, so
    /// that clients accept a renewal for which a wrong clock was the reason.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn renew(&self, lifetime: Duration) -> Result<Vec<Holder>, PkiError> {
        let mut renewed = Vec::new();
        for holder in self.holders()? {
            if !self.is_revoked(&holder)? {
                let facts = Facts::read(&self.key_files(&holder).certificate)?;
                let issued = Duration::from_secs(facts.issued.try_into().unwrap_or(0));
                let issued = SystemTime::UNIX_EPOCH + issued;
                let since = match holder {
                    Holder::User(_) => issued,
                    // Apple's clients refuse the certificate of a server that is valid for more than 825 days.
                    Holder::Node(_) => issued.max(SystemTime::now() - YEAR),
                };
                self.issue_for(&holder, &facts.hosts, (since, end_of(&holder, lifetime)))?;
                renewed.push(holder);
            }
        }
        Ok(renewed)
    }

    /// Gives new dates to the authorities that are not valid, as after a wrong clock. Their names and keys stay.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn correct_authorities(&self) -> Result<(), PkiError> {
        for authority in KINDS.into_iter().flat_map(|kind| self.authorities(kind)) {
            authority.correct_dates()?;
        }
        self.hand_out_trust(&self.holders()?)
    }

    /// Revokes every certificate that a holder has ever had, and returns their number.
    ///
    /// # Errors
    /// [`PkiError`], also if there is none.
    pub fn revoke(&self, holder: &Holder) -> Result<usize, PkiError> {
        let mut count = 0;
        for authority in self.authorities(holder.kind()) {
            count += authority.revoke(&holder.to_string())?;
        }
        if count == 0 {
            return Err(PkiError::Refused(format!("{holder} has no certificate")));
        }
        self.hand_out_trust(&self.holders()?)?;
        Ok(count)
    }

    /// Whether the holder has no certificate that counts.
    ///
    /// # Errors
    /// [`PkiError`]
    pub fn is_revoked(&self, holder: &Holder) -> Result<bool, PkiError> {
        for authority in self.authorities(holder.kind()) {
            if authority.has_issued(&holder.to_string())? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Takes a step in replacing the authorities.
    ///
    /// # Errors
    /// [`PkiError`], also if it is not the next step.
    pub fn rotate(&self, step: Rotation, lifetime: Duration) -> Result<(), PkiError> {
        let has = |age| self.authority(KINDS[1], age).exists();
        let (next, word) = match (has("-next"), has("-old")) {
            (false, false) => (Rotation::Add, "add"),
            (true, _) => (Rotation::Use, "use"),
            (false, true) => (Rotation::Drop, "drop"),
        };
        if step != next {
            return Err(PkiError::Refused(format!("the next step is `{word}`")));
        }
        match step {
            Rotation::Add => self.create_authorities("-next")?,
            Rotation::Use => {
                for kind in KINDS {
                    // An interrupted step may have done this.
                    let [present, next, old] = AGES.map(|age| self.authority(kind, age));
                    if !old.exists() {
                        present.rename(&old)?;
                    }
                    if next.exists() {
                        next.rename(&present)?;
                    }
                }
                self.renew(lifetime)?;
            }
            Rotation::Drop => {
                for holder in self.holders()? {
                    let authority = self.authority(holder.kind(), "");
                    let is_renewed = authority.has_issued(&holder.to_string())?;
                    if !is_renewed && !self.is_revoked(&holder)? {
                        return Err(PkiError::Refused(format!(
                            "{holder} has no certificate of the new authority; run `highwater security renew` first"
                        )));
                    }
                }
                let old = KINDS.map(|kind| self.authority(kind, "-old"));
                let mut existing = old.iter().filter(|old| old.exists());
                existing.try_for_each(Authority::remove)?;
            }
        }
        self.hand_out_trust(&self.holders()?)
    }

    /// All holders, nodes first.
    ///
    /// # Errors
    /// [`PkiError::Io`]
    pub fn holders(&self) -> Result<Vec<Holder>, PkiError> {
        let mut holders = Vec::new();
        for entry in fs::read_dir(&self.dir).map_err(at(&self.dir))? {
            let name = entry.map_err(at(&self.dir))?.file_name();
            let holder = match name.to_str().and_then(|name| name.split_once('-')) {
                Some(("node", id)) => id.parse().ok().map(|id| Holder::Node(NodeId::new(id))),
                Some(("user", name)) => Some(Holder::User(name.to_owned())),
                _ => None,
            };
            holders.extend(holder.filter(|holder| self.key_files(holder).certificate.exists()));
        }
        holders.sort();
        Ok(holders)
    }

    fn authority(&self, kind: &str, age: &str) -> Authority {
        Authority(self.dir.join(format!("ca/{kind}{age}")))
    }

    fn authorities(&self, kind: &str) -> impl Iterator<Item = Authority> {
        let all = AGES.into_iter().map(move |age| self.authority(kind, age));
        all.filter(Authority::exists)
    }

    fn create_authorities(&self, age: &str) -> Result<(), PkiError> {
        let create = |kind| {
            self.authority(kind, age)
                .create(&format!("{}{kind}", Facts::OWN_AUTHORITY))
        };
        KINDS.into_iter().try_for_each(create)
    }

    fn hand_out_trust(&self, holders: &[Holder]) -> Result<(), PkiError> {
        let bundle = |kind| -> Result<String, _> {
            let all = self.authorities(kind);
            all.map(|one| one.certificate()).collect()
        };
        let (nodes, users) = (bundle(KINDS[0])?, bundle(KINDS[1])?);
        let all = KINDS.into_iter().flat_map(|kind| self.authorities(kind));
        let revoked: String = all.map(|one| one.revocations()).collect::<Result<_, _>>()?;
        for holder in holders {
            let dir = self.dir_of(holder);
            write(&dir.join("nodes-ca.pem"), &nodes)?;
            if matches!(holder, Holder::Node(_)) {
                write(&dir.join("users-ca.pem"), &users)?;
                write(&dir.join("revoked.pem"), &revoked)?;
            }
        }
        Ok(())
    }
}

/// The end of a certificate that is made now. Those of nodes end up to an eighth later, a week apart with the usual
/// lifetime: without a renewal, one broker fails first, not all at once.
#[must_use]
pub fn end_of(holder: &Holder, lifetime: Duration) -> SystemTime {
    let weeks = match holder {
        Holder::Node(node) => node.get() % 7,
        Holder::User(_) => 0,
    };
    SystemTime::now() + lifetime + lifetime / 52 * weeks
}

/// A password of 192 random bits.
#[must_use]
pub fn random_password() -> Secret {
    Secret::new(random::text::<24>())
}

/// Names become parts of paths and URIs.
fn check_name(name: &str) -> Result<&str, PkiError> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | '@');
    if (1..=64).contains(&name.len()) && name.chars().all(allowed) && name != ANONYMOUS {
        return Ok(name);
    }
    Err(PkiError::Refused(format!(
        "{name:?} cannot be a name: use 1 to 64 letters, digits, `.`, `-`, `_` and `@`, but not {ANONYMOUS}"
    )))
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> PkiError + use<> {
    let path = path.to_owned();
    |source| PkiError::Io { path, source }
}

fn create_private(dir: &Path) -> Result<(), PkiError> {
    platform::create_private_dir(dir).map_err(at(dir))
}

/// The text of a file that is no secret.
fn read(path: &Path) -> Result<String, PkiError> {
    let content = File::open(path).and_then(|file| Ok(text::read(file, FILE_BYTES_MAX)?));
    content.map_err(at(path))
}

/// Replaces a file that is no secret in one step.
fn write(path: &Path, text: &str) -> Result<(), PkiError> {
    let draft = path.with_added_extension("new");
    let written = File::create(&draft).and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        file.sync_all()
    });
    let renamed = written.and_then(|()| fs::rename(&draft, path));
    renamed.map_err(at(path))
}
