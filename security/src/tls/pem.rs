//! A strict reader of PEM (RFC 7468) and DER: a section is read, or the file is refused.
//!
//! The reader of rustls skips whatever it does not recognize, and a skipped revocation list lets its certificates in.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use highwater_protocol::text;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};
use zeroize::Zeroizing;

use super::TlsFileError;
use super::der::{self, Form};
use super::explain::of_form;
use crate::exposed::quoted;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";

/// Outside of a section, these show that one has lost a boundary.
const REMNANTS: [&str; 4] = ["--BEGIN", "--END", "BEGIN X509", "BEGIN CERTIFICATE"];

/// [`BEGIN`] in base64, as in the manifest of a Kubernetes secret.
const ENCODED_BEGIN: &str = "LS0tLS1CRUdJTi";

/// The start of every attribute of a name in DER.
const NAME_ATTRIBUTE: [u8; 4] = [6, 3, 0x55, 4];

/// The contents of a file.
#[derive(Default)]
pub(super) struct Pem {
    pub(super) certificates: Vec<CertificateDer<'static>>,
    pub(super) lists: Vec<CertificateRevocationListDer<'static>>,
    /// In PKCS#1, SEC1 or PKCS#8.
    pub(super) keys: Vec<Zeroizing<Vec<u8>>>,
    /// The first thing that cannot be used, but says nothing about trust and so may share a file with what can.
    other: Option<Form>,
    is_binary: bool,
}

impl Pem {
    /// Accepts DER, and what editors, `cat` and JSON make of PEM: byte order marks, UTF-16, indentation, any line ending, none
    /// or a literal `\n`, and text or `#` comments around the sections. An error quotes nothing but labels, because the file
    /// may have a key.
    pub(super) fn parse(path: &Path, bytes: &[u8]) -> Result<Self, TlsFileError> {
        let mut pem = Self {
            is_binary: der::form(bytes).is_some(),
            ..Self::default()
        };
        let added = if pem.is_binary {
            pem.add_binary(path, bytes)
        } else {
            decode(bytes).and_then(|text| pem.add_text(path, &text))
        };
        added.map_err(|problem| TlsFileError::of(path, problem))?;
        Ok(pem)
    }

    /// The error for a file without what is `wanted`. It says what the file has instead.
    pub(super) fn lacks(&self, path: &Path, wanted: &str) -> TlsFileError {
        let usable = [
            (Form::Certificate, self.certificates.len()),
            (Form::Key, self.keys.len()),
            (Form::List, self.lists.len()),
        ];
        let usable = usable.into_iter().find(|(_, count)| *count > 0);
        let problem = match self.other.or(usable.map(|(form, _)| form)) {
            Some(form) => {
                let found = of_form(form, path, self.is_binary);
                format!("it has no {wanted}, but {found}")
            }
            None => format!("it has no {wanted} in PEM or DER"),
        };
        TlsFileError::of(path, problem)
    }

    fn add_binary(&mut self, path: &Path, mut bytes: &[u8]) -> Result<(), String> {
        while !bytes.is_empty() {
            let form = der::form(bytes).ok_or("its DER is followed by damaged data or by text")?;
            let split = der::split(bytes).map(|(first, rest)| (first.whole, rest));
            let (first, rest) = split.unwrap_or((bytes, &[][..]));
            let added = self.add(path, form, first);
            added.map_err(|problem| format!("it {problem}"))?;
            bytes = rest.trim_ascii_start();
        }
        Ok(())
    }

    fn add_text(&mut self, path: &Path, text: &str) -> Result<(), String> {
        let mut open: Option<(&str, Zeroizing<String>)> = None;
        for (line, number) in lines(text) {
            let damaged = || format!("its PEM is damaged or cut off in line {number}");
            let mut rest = trim(line);
            while !rest.is_empty() {
                if let Some((label, mut body)) = open.take() {
                    let (data, boundary) = rest.split_at(rest.find(DASHES).unwrap_or(rest.len()));
                    body.extend(data.split(is_filler));
                    if boundary.is_empty() {
                        open = Some((label, body));
                        break;
                    }
                    let end = format!("{END}{label}{DASHES}");
                    rest = trim(boundary.strip_prefix(&end).ok_or_else(damaged)?);
                    let added = self.add_section(path, label, &body);
                    added.map_err(|problem| {
                        format!("the section that ends in line {number} {problem}")
                    })?;
                } else if let Some(begun) = rest.strip_prefix(BEGIN) {
                    let (label, after) = begun.split_once(DASHES).ok_or_else(damaged)?;
                    open = Some((label, Zeroizing::default()));
                    rest = after;
                } else if rest.starts_with('#') {
                    break;
                } else if REMNANTS.iter().any(|one| rest.contains(one)) {
                    return Err(damaged());
                } else {
                    self.check_remark(path, rest, number)?;
                    break;
                }
            }
        }
        let unterminated = trim(text.rsplit('\n').next().unwrap_or_default());
        if open.is_some() || !unterminated.is_empty() && BEGIN.starts_with(unterminated) {
            return Err("its PEM is damaged or cut off at its end".to_owned());
        }
        Ok(())
    }

    /// Text outside of the sections must not be a section in another form.
    fn check_remark(&mut self, path: &Path, line: &str, number: u32) -> Result<(), String> {
        if line.starts_with(ENCODED_BEGIN) {
            return Err(format!(
                "line {number} is PEM that was encoded once more; `base64 -d < {}` decodes it",
                quoted(path)
            ));
        }
        if line.starts_with("MII") && line.len() >= 64 && !line.contains(' ') {
            return Err(format!(
                "line {number} is base64 without the lines {BEGIN}...{DASHES} and {END}...{DASHES} around it"
            ));
        }
        if line.starts_with("PuTTY-User-Key-File-") {
            self.other.get_or_insert(Form::PuttyKey);
        }
        Ok(())
    }

    fn add_section(&mut self, path: &Path, label: &str, body: &str) -> Result<(), String> {
        let decoded = STANDARD_NO_PAD.decode(body.trim_end_matches('='));
        let decoded = decoded.map(Zeroizing::new);
        let bytes = decoded.as_ref().map_or(&[][..], |bytes| bytes.as_slice());
        let form = match label {
            "CERTIFICATE" | "X509 CERTIFICATE" | "TRUSTED CERTIFICATE" | "X509 CRL"
                if decoded.is_err() =>
            {
                return Err("is not base64".to_owned());
            }
            // Some authorities put PKCS#7 under this label.
            "CERTIFICATE" | "X509 CERTIFICATE" => match der::form(bytes) {
                Some(form @ (Form::Certificate | Form::Pkcs7)) => form,
                _ => return Err("is a damaged certificate".to_owned()),
            },
            "TRUSTED CERTIFICATE" => return self.add_trusted(bytes),
            "X509 CRL" => Form::List,
            "PKCS7" | "CMS" | "PKCS #7 SIGNED DATA" => Form::Pkcs7,
            "OPENSSH PRIVATE KEY" => Form::OpenSshKey,
            "ENCRYPTED PRIVATE KEY" => Form::EncryptedKey,
            _ if label.ends_with(" PARAMETERS") => return Ok(()),
            _ if label.ends_with(" REQUEST") => Form::Request,
            _ if label.ends_with("PUBLIC KEY") => Form::PublicKey,
            _ if label.ends_with(" KEY") => match der::form(bytes) {
                Some(Form::Key) => Form::Key,
                _ if body.contains("DEK-Info:") => Form::EncryptedKey,
                _ => Form::UnreadableKey,
            },
            _ => {
                let label: String = label.chars().take(32).collect();
                return Err(format!(
                    "has the label {label:?}; only certificates, keys and X509 CRL can be read"
                ));
            }
        };
        self.add(path, form, bytes)
    }

    /// A certificate followed by OpenSSL's trust settings, which may say that it is not to be trusted.
    fn add_trusted(&mut self, bytes: &[u8]) -> Result<(), String> {
        let split = der::split(bytes).filter(|_| der::form(bytes) == Some(Form::Certificate));
        let (certificate, settings) = split.ok_or("is a damaged certificate")?;
        if !der::trusts_for_tls(settings) {
            let problem = "is a certificate whose trust settings exclude TLS; remove it, or drop them with `openssl x509`";
            return Err(problem.to_owned());
        }
        self.certificates.push(certificate.whole.to_vec().into());
        Ok(())
    }

    fn add(&mut self, path: &Path, form: Form, bytes: &[u8]) -> Result<(), String> {
        match form {
            Form::Certificate => self.certificates.push(bytes.to_vec().into()),
            Form::List => self.lists.push(bytes.to_vec().into()),
            Form::Key => self.keys.push(Zeroizing::new(bytes.to_vec())),
            // They may have certificates and lists.
            Form::Pkcs7 | Form::Pkcs12 | Form::JavaKeyStore => {
                return Err(format!("is {}", of_form(form, path, self.is_binary)));
            }
            _ => self.other = self.other.or(Some(form)),
        }
        Ok(())
    }
}

/// The text of a file, unless a part of it would be lost.
fn decode(bytes: &[u8]) -> Result<Zeroizing<String>, String> {
    let mixed = || {
        "it has damaged DER, or parts in different encodings such as UTF-16; convert all of it to PEM in UTF-8".to_owned()
    };
    let text = Zeroizing::new(match text::decode(bytes) {
        Ok(text) => text,
        Err(_) if bytes.iter().any(|byte| *byte < b'\t') => return Err(mixed()),
        Err(error) => return Err(error.to_string()),
    });
    // After UTF-16, a part in another encoding is decoded as foreign letters, which would pass for a comment.
    if bytes.contains(&0) {
        let mut narrow = Zeroizing::new(bytes.to_vec());
        narrow.retain(|byte| *byte != 0);
        let boundaries = |bytes: &[u8]| {
            let windows = bytes.windows(DASHES.len());
            windows.filter(|one| *one == DASHES.as_bytes()).count()
        };
        let has_der = bytes.windows(4).any(|one| one == NAME_ATTRIBUTE);
        if has_der || boundaries(&narrow) != boundaries(text.as_bytes()) {
            return Err(mixed());
        }
    }
    Ok(text)
}

/// The lines with their numbers. A literal `\n` or `\r`, as in JSON and in variables, separates lines of the same number.
fn lines(text: &str) -> impl Iterator<Item = (&str, u32)> {
    text.split('\n').zip(1_u32..).flat_map(|(line, number)| {
        let parts = line.split("\\n").flat_map(|part| part.split("\\r"));
        parts.map(move |part| (part, number))
    })
}

/// White space, a byte order mark, a zero-width space, or the Ctrl-Z that `copy` of Windows appends.
fn is_filler(c: char) -> bool {
    c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}' | '\u{1a}')
}

/// Without fillers, and without the quotes of JSON or of a shell.
fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| is_filler(c) || matches!(c, '"' | '\''))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "-----BEGIN X509 CRL-----\nAQID\n-----END X509 CRL-----\n";
    const TWO: &str = "-----BEGIN X509 CRL-----\nBAUG\nBw==\n-----END X509 CRL-----\n";

    fn lists(text: impl AsRef<[u8]>) -> Result<Vec<Vec<u8>>, String> {
        let pem = Pem::parse(Path::new("file"), text.as_ref());
        let pem = pem.map_err(|error| error.to_string())?;
        Ok(pem.lists.iter().map(|der| der.to_vec()).collect())
    }

    #[test]
    fn pem_parsing_tolerates_boms_any_line_ending_and_text_between_sections() {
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
    fn a_pem_file_with_one_malformed_section_is_refused() {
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
            (
                TWO.replace("X509 CRL", "TRUSTED CERTIFICATE"),
                "damaged certificate",
            ),
            (
                TWO.replace("X509 CRL", "CERTIFICATE"),
                "damaged certificate",
            ),
            (STANDARD_NO_PAD.encode(TWO), "base64 -d"),
            ("MIIB".repeat(16), "line 4 is base64"),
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
