//! PEM files. Each is read once for a set, so that the digest of the set is that of what was parsed.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ring::digest::{Context, SHA256};
use rustls::RootCertStore;
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
#[cfg(feature = "x509")]
use x509_parser::certificate::X509Certificate;

use super::pem::{Pem, trim};
use super::{TlsFileError, provider};
use crate::Secret;

/// Size of the largest file, in bytes: a list of 300,000 revoked certificates.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// A certificate and its private key, as PEM files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyFiles {
    /// The certificate, followed by those of intermediate authorities.
    pub certificate: PathBuf,
    /// The key: ECDSA, Ed25519, or RSA with at least 2048 bits. It must not be encrypted.
    pub key: PathBuf,
}

/// Reads the files of one set.
pub(super) struct Reading(Context);

impl Reading {
    pub(super) fn new() -> Self {
        Self(Context::new(&SHA256))
    }

    /// Differs for sets whose certificates or lists differ. A key can change only with its certificate.
    #[cfg(feature = "x509")]
    pub(super) fn digest(self) -> Vec<u8> {
        self.0.finish().as_ref().to_vec()
    }

    fn read(&mut self, path: &Path) -> Result<Pem, TlsFileError> {
        let mut bytes = Vec::new();
        File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
            .map_err(|error| TlsFileError::of(path, error))?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(TlsFileError::of(path, "it is larger than 16 MiB"));
        }
        self.0.update(&(bytes.len() as u64).to_be_bytes());
        self.0.update(&bytes);
        Pem::parse(&bytes).map_err(|problem| TlsFileError::of(path, problem))
    }

    /// A file with at least one certificate.
    pub(super) fn with_certificates(&mut self, path: &Path) -> Result<Pem, TlsFileError> {
        let pem = self.read(path)?;
        if pem.certificates.is_empty() {
            return Err(TlsFileError::of(path, "it has no certificate in PEM"));
        }
        Ok(pem)
    }

    /// At least one certificate.
    pub(super) fn certificates(
        &mut self,
        path: &Path,
    ) -> Result<Vec<CertificateDer<'static>>, TlsFileError> {
        Ok(self.with_certificates(path)?.certificates)
    }

    /// A file with at least one revocation list, and no certificates but those of authorities.
    #[cfg(feature = "x509")]
    pub(super) fn with_lists(&mut self, path: &Path) -> Result<Pem, TlsFileError> {
        let pem = self.read(path)?;
        if pem.lists.is_empty() {
            let problem = "it has no certificate revocation list in PEM";
            return Err(TlsFileError::of(path, problem));
        }
        for one in parsed(path, &pem.certificates)? {
            if !one.is_ca() && one.subject() != one.issuer() {
                let problem = format!(
                    "it has the certificate of {}, which revokes nothing; only a list of its authority does",
                    one.subject()
                );
                return Err(TlsFileError::of(path, problem));
            }
        }
        Ok(pem)
    }

    /// A chain of certificates, and the key that fits the first.
    pub(super) fn certified_key(
        &mut self,
        files: &KeyFiles,
    ) -> Result<Arc<CertifiedKey>, TlsFileError> {
        let chain = self.certificates(&files.certificate)?;
        let text = Secret::read(&files.key)?;
        // The error of the parser could quote the key.
        let key = PrivateKeyDer::from_pem_slice(trim(text.expose()).as_bytes())
            .map_err(|_| TlsFileError::of(&files.key, "it has no unencrypted key in PEM"))?;
        let certified = CertifiedKey::from_der(chain, key, &provider());
        certified.map(Arc::new).map_err(|error| {
            let certificate = files.certificate.display();
            let problem = format!("it is not a usable key of {certificate}: {error}");
            TlsFileError::of(&files.key, problem)
        })
    }
}

/// The certificates of the file at `path`, parsed.
#[cfg(feature = "x509")]
pub(super) fn parsed<'a>(
    path: &Path,
    certificates: &'a [CertificateDer<'static>],
) -> Result<Vec<X509Certificate<'a>>, TlsFileError> {
    let mut all = Vec::new();
    for der in certificates {
        match x509_parser::parse_x509_certificate(der) {
            Ok((_, certificate)) => all.push(certificate),
            Err(_) => return Err(TlsFileError::of(path, "a certificate is damaged")),
        }
    }
    Ok(all)
}

/// The authorities of the trust file at `path`.
pub(super) fn roots(
    path: &Path,
    authorities: &[CertificateDer<'static>],
) -> Result<Arc<RootCertStore>, TlsFileError> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        let added = roots.add(authority.clone());
        added.map_err(|error| TlsFileError::of(path, error))?;
    }
    Ok(Arc::new(roots))
}
