//! Certificates and keys in the forms that tools give them. `vectors/openssl.txt` was made with OpenSSL 3.0; its keys protect
//! nothing. `root` has signed `middle` and `sha-1`, and `middle` the other certificates.

use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use tempfile::NamedTempFile;

use super::files::{Reading, roots};
use super::pem::Pem;
use super::{KeyFiles, explain, provider};

fn der(name: &str) -> Vec<u8> {
    let lines = include_str!("../../vectors/openssl.txt").lines();
    let mut vectors = lines.filter_map(|line| line.split_once(' '));
    let (_, encoded) = vectors.find(|(own, _)| *own == name).unwrap();
    STANDARD.decode(encoded).unwrap()
}

fn ders(names: &[&str]) -> Vec<Vec<u8>> {
    names.iter().copied().map(der).collect()
}

fn pem(label: &str, name: &str) -> String {
    let encoded = STANDARD.encode(der(name));
    let lines: Vec<_> = encoded.as_bytes().chunks(64).collect();
    let body = String::from_utf8(lines.join(&b'\n')).unwrap();
    format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n")
}

fn certificates(names: &[&str]) -> String {
    names.iter().map(|name| pem("CERTIFICATE", name)).collect()
}

fn utf16(text: &str) -> Vec<u8> {
    let marked = format!("\u{feff}{text}");
    marked.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn file(bytes: impl AsRef<[u8]>) -> NamedTempFile {
    let mut file = NamedTempFile::new().unwrap();
    file.write_all(bytes.as_ref()).unwrap();
    file
}

/// The chain that is presented with these files.
fn load(certificate: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Result<Vec<Vec<u8>>, String> {
    let (certificate, key) = (file(certificate), file(key));
    let files = KeyFiles {
        certificate: certificate.path().to_owned(),
        key: key.path().to_owned(),
    };
    let loaded = Reading::new().certified_key(&files);
    let loaded = loaded.map_err(|error| error.to_string())?;
    Ok(loaded.cert.iter().map(|one| one.to_vec()).collect())
}

/// The ways to save these sections in one file.
fn forms(sections: &[&str]) -> Vec<Vec<u8>> {
    let all = sections.concat();
    let each = |change: &dyn Fn(&str) -> Vec<u8>| -> Vec<u8> {
        sections.iter().flat_map(|one| change(one)).collect()
    };
    let attributes = "Bag Attributes\n    localKeyID: 01 00\nsubject=CN = leaf\n";
    vec![
        all.clone().into_bytes(),
        format!("\n\n{all}\n \n\u{1a}").into_bytes(),
        all.replace('\n', "\r\n").into_bytes(),
        all.replace('\n', "\n\t  ").into_bytes(),
        all.replace('\n', " ").into_bytes(),
        all.replace('\n', "").into_bytes(),
        all.replace('\n', "\\n").into_bytes(),
        format!("{:?}\n", all.replace('\n', "\r\n")).into_bytes(),
        each(&|one| format!("\u{feff}{}", one.trim()).into_bytes()),
        each(&|one| format!("{attributes}{one}").into_bytes()),
        each(&|one| format!("Müller\r\n{one}").into_bytes()),
        each(&|one| utf16(&one.replace('\n', "\r\n"))),
    ]
}

#[test]
fn a_certificate_chain_and_key_load_from_one_pem_file_in_any_text_encoding() {
    let [leaf, middle] = ["leaf", "middle"].map(|name| pem("CERTIFICATE", name));
    let key = pem("EC PRIVATE KEY", "leaf-sec1");
    let curve = "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n";
    let expected = Ok(ders(&["leaf", "middle"]));
    for both in forms(&[&middle, curve, &key, &leaf]) {
        let text = String::from_utf8_lossy(&both);
        assert_eq!(load(&both, &both), expected, "{text}");
    }
    let binary = ders(&["middle", "leaf"]).concat();
    assert_eq!(load(binary, key), expected);
}

#[test]
fn a_key_may_be_pkcs1_sec1_or_pkcs8_in_pem_or_der() {
    for (certificate, label, key) in [
        ("rsa", "RSA PRIVATE KEY", "rsa-pkcs1"),
        ("leaf", "EC PRIVATE KEY", "leaf-sec1"),
        ("leaf", "PRIVATE KEY", "leaf-pkcs8"),
        ("leaf", "EC PRIVATE KEY", "leaf-pkcs8"),
        ("ed25519", "PRIVATE KEY", "ed25519-pkcs8"),
    ] {
        let expected = Ok(ders(&[certificate]));
        assert_eq!(load(der(certificate), der(key)), expected, "{key}");
        assert_eq!(load(der(certificate), pem(label, key)), expected, "{key}");
    }
}

#[test]
fn a_certificate_chain_is_sorted_from_leaf_to_root_when_loaded() {
    let expected = ders(&["leaf", "middle", "root"]);
    for order in [
        "leaf root middle",
        "middle leaf root",
        "middle root leaf",
        "root leaf middle",
        "root middle leaf",
        "leaf leaf middle root middle",
    ] {
        let names: Vec<_> = order.split(' ').collect();
        let text = certificates(&names);
        assert_eq!(load(&text, der("leaf-sec1")).unwrap(), expected, "{order}");
        let leaf = Reading::new().leaf(file(&text).path()).unwrap();
        assert_eq!(leaf.to_vec(), expected[0], "{order}");
    }
    let with_gap = load(certificates(&["root", "leaf"]), der("leaf-sec1"));
    assert_eq!(with_gap, Ok(ders(&["leaf", "root"])));
    let of_authority = load(certificates(&["leaf", "middle"]), der("middle-key"));
    assert!(of_authority.unwrap_err().contains("made for another key"));
}

#[test]
fn trusted_certificate_pem_sections_and_der_crls_are_parsed() {
    let parse = |bytes: &[u8]| Pem::parse(Path::new("file"), bytes).unwrap();
    for name in ["trusted", "root"] {
        let parsed = parse(pem("TRUSTED CERTIFICATE", name).as_bytes());
        assert_eq!(parsed.certificates, [CertificateDer::from(der("root"))]);
    }
    let parsed = parse(&ders(&["list", "list-version-1"]).concat());
    assert_eq!((parsed.lists.len(), parsed.certificates.len()), (2, 0));
}

#[test]
fn an_unusable_certificate_file_gets_an_error_that_names_the_cause_or_fix() {
    let text = |label: &str, name: &str| pem(label, name).into_bytes();
    let (leaf, middle) = (certificates(&["leaf"]), certificates(&["middle"]));
    let mut lines: Vec<_> = middle.lines().collect();
    lines.remove(2);
    let after_leaf = |second: Vec<u8>| [leaf.clone().into_bytes(), second].concat();
    for (bytes, words) in [
        (der("pkcs12"), "`openssl pkcs12 -in /"),
        (der("pkcs7"), "`openssl pkcs7 -inform DER -in /"),
        (after_leaf(text("PKCS7", "pkcs7")), "`openssl pkcs7 -in /"),
        (text("CERTIFICATE", "pkcs7"), "`openssl pkcs7 -in /"),
        (vec![0xfe, 0xed, 0xfe, 0xed, 0, 0, 0, 2], "`keytool"),
        (der("request"), "signing request"),
        (text("CERTIFICATE REQUEST", "request"), "signing request"),
        (text("PRIVATE KEY", "leaf-pkcs8"), "but a private key"),
        (der("list"), "but a revocation list"),
        (der("version-1"), "X.509 version 1"),
        (text("TRUSTED CERTIFICATE", "rejected"), "exclude TLS"),
        (text("TRUSTED CERTIFICATE", "for-email"), "exclude TLS"),
        (after_leaf(lines.join("\n").into_bytes()), "is a damaged"),
        (after_leaf(utf16(&middle)), "different encodings"),
        (after_leaf(b"M\xfcller\n".to_vec()), "it is not UTF-8"),
        (after_leaf(der("middle")), "different encodings"),
        (
            [der("middle"), leaf.clone().into_bytes()].concat(),
            "by text",
        ),
        (der("leaf")[..200].to_vec(), "damaged DER"),
        (Vec::new(), "no certificate in PEM or DER"),
    ] {
        let error = load(bytes, der("leaf-sec1")).unwrap_err();
        assert!(error.contains(words), "{words}: {error}");
    }
    // An even number of bytes is valid UTF-16.
    for second in [
        middle.clone().into_bytes(),
        format!("{middle}\n").into_bytes(),
        der("middle"),
    ] {
        let error = load([utf16(&leaf), second].concat(), der("leaf-sec1")).unwrap_err();
        assert!(error.contains("different encodings"), "{error}");
    }
}

#[test]
fn an_unusable_private_key_file_gets_an_error_that_names_the_cause_or_fix() {
    let text = |label: &str, name: &str| pem(label, name).into_bytes();
    let headers = "-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n";
    let traditional = pem("EC PRIVATE KEY", "leaf-encrypted").replacen("-----\n", headers, 1);
    for (bytes, words) in [
        (
            text("ENCRYPTED PRIVATE KEY", "leaf-encrypted"),
            "`openssl pkey -in /",
        ),
        (traditional.into_bytes(), "`openssl pkey -in /"),
        (der("leaf-encrypted"), "`openssl pkey -inform DER -in /"),
        (text("OPENSSH PRIVATE KEY", "leaf-sec1"), "ssh-keygen -p"),
        (b"PuTTY-User-Key-File-3: ssh-rsa\n".to_vec(), "`puttygen"),
        (der("pkcs12"), "`openssl pkcs12 -in /"),
        (der("leaf-public"), "but a public key"),
        (text("CERTIFICATE", "leaf"), "but a certificate"),
        (text("PRIVATE KEY", "request"), "a key that is damaged"),
        (der("p521"), "P-256 or P-384"),
        (der("rsa-pkcs1"), "made for another key"),
    ] {
        let error = load(der("leaf"), bytes).unwrap_err();
        assert!(error.contains(words), "{words}: {error}");
    }
}

#[test]
fn an_oversized_certificate_file_gets_an_error_that_states_the_size_limit() {
    let huge = file("");
    huge.as_file().set_len(1 << 30).unwrap();
    let error = Reading::new().certificates(huge.path()).unwrap_err();
    assert!(error.to_string().contains("larger than 16"), "{error}");
}

#[test]
fn rustls_errors_are_explained_in_plain_words() {
    let trusted = roots(Path::new("file"), &[der("root").into()]).unwrap();
    let lists = [CertificateRevocationListDer::from(der("list-version-1"))];
    let builder = WebPkiClientVerifier::builder_with_provider(Arc::clone(&trusted), provider());
    let Err(VerifierBuilderError::InvalidCrl(error)) = builder.with_crls(lists).build() else {
        panic!("a list of version 1 is accepted");
    };
    assert!(explain(&error.into()).contains("crlnumber"));

    let verifier = WebPkiServerVerifier::builder_with_provider(trusted, provider());
    let verifier = verifier.build().unwrap();
    let host = ServerName::try_from("localhost").unwrap();
    let now = UnixTime::since_unix_epoch(Duration::from_secs(2_000_000_000));
    for (name, words) in [
        ("version-1", "X.509 version 1"),
        ("root", "that of an authority"),
        ("sha-1", "such as SHA-1"),
    ] {
        let certificate = CertificateDer::from(der(name));
        let error = verifier.verify_server_cert(&certificate, &[], &host, &[], now);
        let error = explain(&error.unwrap_err());
        assert!(error.contains(words), "{name}: {error}");
    }
}
