//! A strict reader of PEM (RFC 7468): a section is read, or the file is refused.
//!
//! The reader of rustls skips whatever it does not recognize, and a skipped revocation list lets its certificates in.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";

/// Outside of a section, these show that one has lost a boundary.
const REMNANTS: [&str; 4] = ["--BEGIN", "--END", "BEGIN X509", "BEGIN CERTIFICATE"];

/// The last words of the labels that may share a file with certificates, and say nothing about trust.
const COMPANIONS: [&str; 3] = [" KEY", " PARAMETERS", " REQUEST"];

/// The contents of a file.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Pem {
    pub(super) certificates: Vec<CertificateDer<'static>>,
    pub(super) lists: Vec<CertificateRevocationListDer<'static>>,
}

impl Pem {
    /// Accepts what editors and `cat` produce: byte-order marks, indentation, any line ending, none between two sections, and
    /// text or `#` comments around them. An error quotes nothing but labels, because the file may have a key.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, String> {
        // Both DER and UTF-16 have such bytes.
        if bytes.iter().any(|byte| *byte < b'\t') {
            let problem =
                "it has binary data, such as DER or UTF-16; convert all of it to PEM in UTF-8";
            return Err(problem.to_owned());
        }
        let text = String::from_utf8_lossy(bytes).replace("\r\n", "\n");
        let mut pem = Self::default();
        let mut open: Option<(&str, String)> = None;
        for (line, number) in text.split(['\n', '\r']).zip(1_u32..) {
            let damaged = || format!("its PEM is damaged or cut off in line {number}");
            let mut rest = trim(line);
            while !rest.is_empty() {
                if let Some((label, mut body)) = open.take() {
                    let (data, boundary) = rest.split_at(rest.find(DASHES).unwrap_or(rest.len()));
                    body.extend(data.split_ascii_whitespace());
                    if boundary.is_empty() {
                        open = Some((label, body));
                        break;
                    }
                    let end = format!("{END}{label}{DASHES}");
                    rest = trim(boundary.strip_prefix(&end).ok_or_else(damaged)?);
                    let added = pem.add(label, &body);
                    added.map_err(|problem| {
                        format!("the section that ends in line {number} {problem}")
                    })?;
                } else if let Some(begun) = rest.strip_prefix(BEGIN) {
                    let (label, after) = begun.split_once(DASHES).ok_or_else(damaged)?;
                    open = Some((label, String::new()));
                    rest = after;
                } else if !rest.starts_with('#') && REMNANTS.iter().any(|one| rest.contains(one)) {
                    return Err(damaged());
                } else {
                    break;
                }
            }
        }
        let unterminated = trim(text.rsplit(['\n', '\r']).next().unwrap_or_default());
        if open.is_some() || !unterminated.is_empty() && BEGIN.starts_with(unterminated) {
            return Err("its PEM is damaged or cut off at its end".to_owned());
        }
        Ok(pem)
    }

    fn add(&mut self, label: &str, body: &str) -> Result<(), String> {
        let der = || {
            let decoded = STANDARD_NO_PAD.decode(body.trim_end_matches('='));
            decoded.map_err(|_| "is not base64".to_owned())
        };
        match label {
            "CERTIFICATE" => self.certificates.push(der()?.into()),
            "X509 CRL" => self.lists.push(der()?.into()),
            _ if COMPANIONS.iter().any(|word| label.ends_with(word)) => {}
            _ => {
                let label: String = label.chars().take(32).collect();
                return Err(format!(
                    "has the label {label:?}; only CERTIFICATE and X509 CRL can be read"
                ));
            }
        }
        Ok(())
    }
}

/// Without white space and byte-order marks.
pub(super) fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}')
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "-----BEGIN X509 CRL-----\nAQID\n-----END X509 CRL-----\n";
    const TWO: &str = "-----BEGIN X509 CRL-----\nBAUG\nBw==\n-----END X509 CRL-----\n";

    fn lists(text: impl AsRef<[u8]>) -> Result<Vec<Vec<u8>>, String> {
        let pem = Pem::parse(text.as_ref())?;
        Ok(pem.lists.iter().map(|der| der.to_vec()).collect())
    }

    #[test]
    fn every_section_is_read_however_the_file_was_put_together() {
        let both = format!("{ONE}{TWO}");
        let key =
            "-----BEGIN EC PRIVATE KEY-----\nDEK-Info: AES-128\n-----END EC PRIVATE KEY-----\n";
        for text in [
            format!("\u{feff}{ONE}\u{feff}{TWO}"),
            format!("{}{}", ONE.trim(), TWO.trim()),
            format!("{}\u{feff}{TWO}", ONE.trim()),
            both.replace('\n', "\r\n"),
            both.replace('\n', "\r"),
            both.replace('\n', "\n  "),
            both.replace('\n', " "),
            format!("Issuer: CN=FRONT-END CA\n---\n{ONE}{key}{TWO}the end"),
            format!("{both}# {}", ONE.replace('\n', "\n# ")),
        ] {
            let expected = vec![vec![1, 2, 3], vec![4, 5, 6, 7]];
            assert_eq!(lists(&text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn a_section_that_cannot_be_read_refuses_the_file() {
        let utf16: String = TWO.chars().flat_map(|c| [c, '\0']).collect();
        for (second, words) in [
            (utf16, "UTF-16"),
            ("0\u{3}\u{2}\u{1}\u{1}".to_owned(), "DER"),
            (format!("note{TWO}"), "line 4"),
            (format!("# note{TWO}"), "line 7"),
            (TWO.replacen('-', "", 1), "line 4"),
            (TWO.replace("-----", "\u{2014}"), "line 4"),
            (TWO.replace("-----END X509 CRL-----\n", ONE), "line 7"),
            (TWO.replace("END X509 CRL", "END CERTIFICATE"), "line 7"),
            (TWO.replace("BAUG", "BA?G"), "not base64"),
            (TWO.replace("X509 CRL", "CRL"), "the label \"CRL\""),
            (TWO.replace("X509 CRL", "TRUSTED CERTIFICATE"), "the label"),
        ] {
            let error = lists(format!("{ONE}{second}")).unwrap_err();
            assert!(error.contains(words), "{second}: {error}");
        }
    }

    #[test]
    fn a_file_that_ends_within_a_section_is_refused() {
        for length in 1..TWO.trim().len() {
            let cut = &TWO[..length];
            assert!(lists(format!("{ONE}{cut}")).is_err(), "{cut}");
        }
    }
}
