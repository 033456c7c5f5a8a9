//! A certificate authority as files: `NAME.pem`, `NAME.key`, and `NAME.issued` with a line for each of its certificates.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    RevokedCertParams, SanType, SerialNumber,
};

use super::{DAY, PkiError, at, read, write};
use crate::tls::{Facts, KeyFiles, NodeName, now};
use crate::{Secret, random};

const LIFETIME: Duration = DAY.saturating_mul(3650);

const ENDINGS: [&str; 3] = ["pem", "key", "issued"];

/// The subject of a certificate.
#[derive(Debug)]
pub(super) enum Subject<'a> {
    Node(NodeName, &'a [String]),
    User(&'a str),
}

/// A line of `NAME.issued`: `SERIAL valid|revoked HOLDER`.
#[derive(Debug)]
struct Issued {
    serial: u128,
    is_revoked: bool,
    holder: String,
}

/// The path of the files without their endings.
#[derive(Debug)]
pub(super) struct Authority(pub(super) PathBuf);

impl Authority {
    fn file(&self, ending: &str) -> PathBuf {
        self.0.with_extension(ending)
    }

    pub(super) fn exists(&self) -> bool {
        self.file("pem").exists()
    }

    pub(super) fn create(&self, title: &str) -> Result<(), PkiError> {
        // Lists of revoked certificates find their authority by its name, so a successor needs another one.
        let name = format!("{title} {:08x}", u32::from_be_bytes(random::bytes()));
        let key = KeyPair::generate()?;
        write_key(&self.file("key"), &key)?;
        write(&self.file("issued"), "")?;
        self.sign_itself(&name, &key)
    }

    fn sign_itself(&self, name: &str, key: &KeyPair) -> Result<(), PkiError> {
        let mut params = params(name, SystemTime::now() + LIFETIME, serial());
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        write(&self.file("pem"), &params.self_signed(key)?.pem())
    }

    /// Signs its certificate again unless it is valid. The name and the key stay, so all that it has signed still counts.
    pub(super) fn correct_dates(&self) -> Result<(), PkiError> {
        let facts = Facts::read(&self.file("pem"))?;
        let is_valid = (facts.not_before..=facts.not_after).contains(&now());
        match facts.common_name {
            Some(name) if !is_valid => self.sign_itself(&name, &self.key()?),
            _ => Ok(()),
        }
    }

    fn key(&self) -> Result<KeyPair, PkiError> {
        let key = Secret::read(&self.file("key"))?;
        Ok(KeyPair::from_pem(key.expose())?)
    }

    pub(super) fn rename(&self, to: &Self) -> Result<(), PkiError> {
        ENDINGS.into_iter().try_for_each(|ending| {
            fs::rename(self.file(ending), to.file(ending)).map_err(at(&self.file(ending)))
        })
    }

    pub(super) fn remove(&self) -> Result<(), PkiError> {
        ENDINGS.into_iter().try_for_each(|ending| {
            fs::remove_file(self.file(ending)).map_err(at(&self.file(ending)))
        })
    }

    /// Its certificate in PEM, with a line end, so that it can be joined with others.
    pub(super) fn certificate(&self) -> Result<String, PkiError> {
        Ok(format!("{}\n", read(&self.file("pem"))?.trim()))
    }

    fn issuer(&self) -> Result<Issuer<'static, KeyPair>, PkiError> {
        let key = self.key()?;
        Ok(Issuer::from_ca_cert_pem(&self.certificate()?, key)?)
    }

    /// Writes a new key and its certificate, which counts as issued at `since`.
    pub(super) fn issue(
        &self,
        holder: &str,
        subject: &Subject<'_>,
        (since, until): (SystemTime, SystemTime),
        files: &KeyFiles,
    ) -> Result<(), PkiError> {
        let serial = serial();
        let mut params = match subject {
            Subject::User(name) => params(name, until, serial),
            Subject::Node(name, hosts) => {
                let mut params = params(holder, until, serial);
                params.subject_alt_names = CertificateParams::new(*hosts)?.subject_alt_names;
                let uri = SanType::URI(name.to_string().try_into()?);
                params.subject_alt_names.push(uri);
                params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
                params
            }
        };
        params.not_before = params.not_before.min((since - Facts::BACKDATED).into());
        params.insert_extended_key_usage(ExtendedKeyUsagePurpose::ClientAuth);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &self.issuer()?)?;
        // First the line: a certificate without one could not be revoked.
        let mut issued = self.issued()?;
        issued.push(Issued {
            serial,
            is_revoked: false,
            holder: holder.to_owned(),
        });
        self.store(&issued)?;
        write_key(&files.key, &key)?;
        write(&files.certificate, &certificate.pem())
    }

    /// Revokes all certificates of a holder, and returns their number.
    pub(super) fn revoke(&self, holder: &str) -> Result<usize, PkiError> {
        let mut issued = self.issued()?;
        let own = issued.iter_mut().filter(|one| one.holder == holder);
        let count = own.map(|one| one.is_revoked = true).count();
        self.store(&issued)?;
        Ok(count)
    }

    /// Whether the holder has a certificate of this authority that is not revoked.
    pub(super) fn has_issued(&self, holder: &str) -> Result<bool, PkiError> {
        let mut issued = self.issued()?.into_iter();
        Ok(issued.any(|one| one.holder == holder && !one.is_revoked))
    }

    /// Its list of revoked certificates in PEM.
    pub(super) fn revocations(&self) -> Result<String, PkiError> {
        let now = SystemTime::now();
        let revoked = self.issued()?.into_iter().filter(|one| one.is_revoked);
        let revoked = revoked.map(|one| RevokedCertParams {
            serial_number: SerialNumber::from_slice(&one.serial.to_be_bytes()),
            revocation_time: now.into(),
            reason_code: None,
            invalidity_date: None,
        });
        let revoked_certs: Vec<_> = revoked.collect();
        let list = CertificateRevocationListParams {
            this_update: (now - Facts::BACKDATED).into(),
            next_update: (now + LIFETIME).into(),
            crl_number: SerialNumber::from(revoked_certs.len() as u64 + 1),
            issuing_distribution_point: None,
            revoked_certs,
            key_identifier_method: KeyIdMethod::Sha256,
        };
        Ok(list.signed_by(&self.issuer()?)?.pem()?)
    }

    fn issued(&self) -> Result<Vec<Issued>, PkiError> {
        let path = self.file("issued");
        let parse = |line: &str| {
            let mut words = line.splitn(3, ' ');
            Some(Issued {
                serial: u128::from_str_radix(words.next()?, 16).ok()?,
                is_revoked: words.next()? != "valid",
                holder: words.next()?.to_owned(),
            })
        };
        let text = read(&path)?;
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let issued: Option<_> = lines.map(parse).collect();
        issued.ok_or_else(|| PkiError::Refused(format!("{} is damaged", path.display())))
    }

    fn store(&self, issued: &[Issued]) -> Result<(), PkiError> {
        let lines = issued.iter().map(|one| {
            let state = if one.is_revoked { "revoked" } else { "valid" };
            format!("{:032x} {state} {}\n", one.serial, one.holder)
        });
        write(&self.file("issued"), &lines.collect::<String>())
    }
}

/// Positive and without a leading zero, so that it has one encoding.
fn serial() -> u128 {
    u128::from_be_bytes(random::bytes()) >> 2 | 1 << 126
}

fn params(common_name: &str, until: SystemTime, serial: u128) -> CertificateParams {
    let mut params = CertificateParams::default();
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    params.distinguished_name = name;
    params.not_before = (SystemTime::now().min(until) - Facts::BACKDATED).into();
    params.not_after = until.into();
    params.serial_number = Some(SerialNumber::from_slice(&serial.to_be_bytes()));
    params
}

fn write_key(path: &Path, key: &KeyPair) -> Result<(), PkiError> {
    let pem = Secret::new(key.serialize_pem());
    pem.write(path).map_err(at(path))
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::NodeId;

    use super::*;
    use crate::pki::{Holder, Pki, YEAR, end_of};
    use crate::tls::BrokerTls;

    #[test]
    fn an_authority_from_a_wrong_clock_gets_new_dates_and_keeps_its_certificates() {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::create(dir.path(), None).unwrap();
        let (node, files) = (
            Holder::Node(NodeId::new(1)),
            pki.broker_files(NodeId::new(1)),
        );
        pki.issue(&node, &[], end_of(&node, YEAR)).unwrap();
        let authority = pki.authority("nodes", "");
        let trusted = || Facts::read(&files.node_trust).unwrap();
        for made in [SystemTime::now() + DAY, SystemTime::now() - LIFETIME - DAY] {
            let before = trusted();
            pki.correct_authorities().unwrap();
            assert_eq!(trusted(), before);

            let mut wrong = params(&before.common_name.unwrap(), made + LIFETIME, serial());
            wrong.not_before = made.into();
            let wrong = wrong.self_signed(&authority.key().unwrap()).unwrap();
            write(&authority.file("pem"), &wrong.pem()).unwrap();
            pki.correct_authorities().unwrap();
            let after = trusted();
            assert_ne!(after.serial, before.serial);
            assert!((after.not_before..after.not_after).contains(&now()));
            BrokerTls::load(&files).unwrap();
        }
    }
}
