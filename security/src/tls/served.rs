//! The chain that a broker presents, as its clients validate it.
//!
//! A broker does not know which authorities its clients trust, or how strict they are. So a defect counts only if the chain
//! in force does not have it.

use std::path::PathBuf;

use rustls::client::verify_server_name;
use rustls::server::ParsedCertificate;
use rustls_pki_types::{CertificateDer, ServerName};
use x509_parser::certificate::X509Certificate;

use super::TlsFileError;
use super::files::parsed;

#[derive(Debug)]
pub(super) struct Served {
    pub(super) path: PathBuf,
    /// Sorted, and never empty.
    pub(super) chain: Vec<CertificateDer<'static>>,
    /// The names of the authorities of nodes.
    pub(super) authorities: Vec<String>,
}

impl Served {
    pub(super) fn names(&self, host: &str) -> bool {
        let leaf = ParsedCertificate::try_from(&self.chain[0]).ok();
        let both = leaf.zip(ServerName::try_from(host).ok());
        both.is_some_and(|(leaf, host)| verify_server_name(&leaf, &host).is_ok())
    }

    pub(super) fn check_replaces(
        &self,
        before: &Self,
        hosts: &[String],
        now: i64,
    ) -> Result<(), TlsFileError> {
        // An expired certificate has no clients to lose.
        let earlier = parsed(&before.path, &before.chain);
        if !earlier.is_ok_and(|chain| is_valid(&chain[0], now)) {
            return Ok(());
        }
        let known = before.defects(hosts, now)?;
        let mut defects = self.defects(hosts, now)?.into_iter();
        let Some(defect) = defects.find(|defect| !known.contains(defect)) else {
            return Ok(());
        };
        let problem = format!(
            "clients that accept the certificate in force could refuse this one, because {defect}; if that is intended, \
             restart the broker"
        );
        Err(TlsFileError::of(&self.path, problem))
    }

    fn defects(&self, hosts: &[String], now: i64) -> Result<Vec<String>, TlsFileError> {
        let chain = parsed(&self.path, &self.chain)?;
        let leaf = &chain[0];
        let intermediate = chain.get(1).filter(|one| !is_self_signed(one));
        let usage = leaf.extended_key_usage().ok().flatten();
        let mut issuers = chain.iter().map(|one| one.issuer().to_string());
        let is_foreign = !issuers.any(|name| self.authorities.contains(&name));
        let rules = [
            (
                usage.is_some_and(|usage| !usage.value.server_auth),
                "its extended key usage lacks serverAuth",
            ),
            (leaf.is_ca(), "it is that of an authority"),
            (is_self_signed(leaf), "it is self-signed"),
            (
                is_foreign,
                "no authority of broker.tls.trust.file has signed it",
            ),
            (
                is_foreign && intermediate.is_none(),
                "the file has no intermediate authority",
            ),
            (
                intermediate.is_some_and(|one| one.subject().as_raw() != leaf.issuer().as_raw()),
                "the intermediate authority in the file is not its issuer",
            ),
            (
                intermediate.is_some_and(|one| !is_valid(one, now)),
                "its intermediate authority has expired, or is not valid yet",
            ),
        ];
        let lacking = hosts.iter().filter(|host| !self.names(host));
        let lacking = lacking.map(|host| format!("it does not name the advertised host {host}"));
        let broken = rules.into_iter().filter(|(is_broken, _)| *is_broken);
        Ok(lacking
            .chain(broken.map(|(_, defect)| defect.to_owned()))
            .collect())
    }
}

fn is_self_signed(certificate: &X509Certificate<'_>) -> bool {
    certificate.subject().as_raw() == certificate.issuer().as_raw()
}

fn is_valid(certificate: &X509Certificate<'_>, now: i64) -> bool {
    let validity = certificate.validity();
    (validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&now)
}

#[cfg(test)]
mod tests {
    use rcgen::{
        BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
        KeyPair, date_time_ymd,
    };

    use super::*;

    fn signed(
        name: &str,
        issuer: &str,
        change: fn(&mut CertificateParams),
    ) -> CertificateDer<'static> {
        let named = |name: &str| {
            let hosts = ["*.example.com", "::1"].map(str::to_owned);
            let mut params = CertificateParams::new(hosts).unwrap();
            params.distinguished_name.push(DnType::CommonName, name);
            params
        };
        let issuer = Issuer::new(named(issuer), KeyPair::generate().unwrap());
        let (mut params, key) = (named(name), KeyPair::generate().unwrap());
        change(&mut params);
        params.signed_by(&key, &issuer).unwrap().der().clone()
    }

    fn served(chain: &[&CertificateDer<'static>]) -> Served {
        Served {
            path: PathBuf::from("server.pem"),
            chain: chain.iter().copied().cloned().collect(),
            authorities: vec!["CN=nodes".to_owned()],
        }
    }

    #[test]
    fn a_chain_with_a_new_defect_does_not_replace_one_that_works() {
        let hosts = ["DB.example.com", "0::1", "never.named"].map(str::to_owned);
        let check =
            |new: &Served, before: &Served| new.check_replaces(before, &hosts, crate::tls::now());
        let plain = |name: &str, issuer: &str| signed(name, issuer, |_| {});
        let (leaf, middle) = (plain("db", "middle"), plain("middle", "root"));
        let (public, own) = (served(&[&leaf, &middle]), served(&[&plain("db", "nodes")]));
        assert!(own.names(&hosts[0]) && own.names(&hosts[1]) && !own.names(&hosts[2]));
        let nameless = signed("db", "nodes", |p| p.subject_alt_names.clear());
        let of_client = signed("db", "nodes", |p| {
            p.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        });
        let authority = signed("db", "nodes", |p| {
            p.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        });
        let expired = signed("middle", "root", |p| {
            p.not_after = date_time_ymd(2000, 1, 1);
        });
        let next = plain("next", "root");
        for (before, new, words) in [
            (&own, served(&[&nameless]), "host DB.example.com"),
            (&own, served(&[&of_client]), "serverAuth"),
            (&own, served(&[&authority]), "that of an authority"),
            (&own, served(&[&leaf, &middle]), "no authority of"),
            (&public, served(&[&plain("db", "db")]), "self-signed"),
            (&public, served(&[&leaf]), "no intermediate"),
            (&public, served(&[&leaf, &next]), "not its issuer"),
            (&public, served(&[&leaf, &expired]), "has expired"),
        ] {
            let error = check(&new, before).unwrap_err().to_string();
            assert!(error.contains(words), "{error}");
            check(&new, &new).unwrap();
            check(before, &new).unwrap();
            check(&new, &served(&[&expired])).unwrap();
        }
        check(&served(&[&plain("db", "next"), &next]), &public).unwrap();
    }
}
