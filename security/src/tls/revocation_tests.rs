//! Tests of revocation, with authorities like those of an operator.

use std::fs;
use std::time::{Duration, SystemTime};

use highwater_protocol::ids::NodeId;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer,
    CrlDistributionPoint, CrlIssuingDistributionPoint, DnType, IsCa, KeyIdMethod, KeyPair,
    RevokedCertParams, SerialNumber,
};
use rustls_pki_types::CertificateDer;
use tempfile::TempDir;

use super::files::Reading;
use super::{BrokerFiles, BrokerTls, TlsFileError, explain};
use crate::pki::{Holder, Pki, Rotation, YEAR, end_of};

type Authority = CertifiedIssuer<'static, KeyPair>;

const ONE: NodeId = NodeId::new(1);
const DAY: Duration = Duration::from_secs(24 * 3600);

fn params(name: &str, serial: u64) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(SerialNumber::from(serial));
    params
}

fn authority(name: &str, serial: u64, parent: Option<&Authority>) -> Authority {
    let (mut params, key) = (params(name, serial), KeyPair::generate().unwrap());
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    match parent {
        Some(parent) => CertifiedIssuer::signed_by(params, key, parent).unwrap(),
        None => CertifiedIssuer::self_signed(params, key).unwrap(),
    }
}

fn user(serial: u64, issuer: &Authority) -> rcgen::Certificate {
    let key = KeyPair::generate().unwrap();
    params("alice", serial).signed_by(&key, issuer).unwrap()
}

/// The successor of a list is due a week after it.
fn list_params(number: u64, age_days: u32, serials: &[u64]) -> CertificateRevocationListParams {
    let issued = SystemTime::now() - DAY * age_days;
    let revoked = serials.iter().map(|serial| RevokedCertParams {
        serial_number: SerialNumber::from(*serial),
        revocation_time: issued.into(),
        reason_code: None,
        invalidity_date: None,
    });
    CertificateRevocationListParams {
        this_update: issued.into(),
        next_update: (issued + DAY * 7).into(),
        crl_number: SerialNumber::from(number),
        issuing_distribution_point: None,
        revoked_certs: revoked.collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    }
}

fn list(issuer: &Authority, number: u64, age_days: u32, serials: &[u64]) -> String {
    let signed = list_params(number, age_days, serials).signed_by(issuer);
    signed.unwrap().pem().unwrap()
}

struct Node {
    _dir: TempDir,
    pki: Pki,
    files: BrokerFiles,
}

impl Node {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (pki, holder) = (Pki::create(dir.path(), None).unwrap(), Holder::Node(ONE));
        pki.issue(&holder, &[], end_of(&holder, YEAR)).unwrap();
        Self {
            _dir: dir,
            files: pki.broker_files(ONE),
            pki,
        }
    }

    /// Loads its files with these authorities of users, and these lists.
    fn load(&self, trust: &str, lists: &[&str]) -> Result<BrokerTls, TlsFileError> {
        fs::write(self.files.user_trust.as_ref().unwrap(), trust).unwrap();
        fs::write(self.files.revocations.as_ref().unwrap(), lists.concat()).unwrap();
        BrokerTls::load(&self.files)
    }
}

fn is_revoked(tls: &BrokerTls, chain: &[&CertificateDer<'static>]) -> bool {
    let chain: Vec<_> = chain.iter().copied().cloned().collect();
    let rejection = tls.user_of(&chain).err().map(|error| explain(&error));
    let has_other_reason = rejection
        .as_ref()
        .is_some_and(|why| !why.contains("revoked"));
    assert!(!has_other_reason, "{rejection:?}");
    rejection.is_some()
}

#[test]
fn a_crl_file_with_a_byte_order_mark_is_enforced() {
    let (node, two) = (Node::new(), Holder::Node(NodeId::new(2)));
    node.pki.issue(&two, &[], end_of(&two, YEAR)).unwrap();
    node.pki.revoke(&two).unwrap();
    let path = node.files.revocations.as_ref().unwrap();
    let lists = fs::read_to_string(path).unwrap();
    fs::write(path, format!("\u{feff}{lists}")).unwrap();
    let chain = Reading::new().certificates(&node.pki.key_files(&two).certificate);
    let tls = BrokerTls::load(&node.files).unwrap();
    let error = tls.node_of(&chain.unwrap()).unwrap_err();
    assert_eq!(explain(&error), "the certificate is revoked");
}

#[test]
fn the_newest_crl_of_an_issuer_applies_regardless_of_file_order() {
    let (node, ca) = (Node::new(), authority("users", 1, None));
    let users = [5, 6].map(|serial| user(serial, &ca));
    let first = list(&ca, 2, 2, &[5]);
    for (second, expected) in [
        (list(&ca, 3, 1, &[6]), [false, true]),
        (list(&ca, 256, 2, &[6]), [false, true]),
        (list(&ca, 1, 3, &[6]), [true, false]),
        // The authority has restarted its numbers.
        (list(&ca, 1, 1, &[6]), [true, true]),
    ] {
        for lists in [[&*first, &*second], [&*second, &*first]] {
            let tls = node.load(&ca.pem(), &lists).unwrap();
            let found = users.each_ref().map(|one| is_revoked(&tls, &[one.der()]));
            assert_eq!(found, expected);
        }
    }
}

#[test]
fn all_parts_of_a_partitioned_crl_are_enforced() {
    let (node, ca) = (Node::new(), authority("users", 1, None));
    let parts = [5, 6].map(|serial| {
        let mut params = list_params(serial, 1, &[serial]);
        let uris = vec![format!("http://ca.example/{serial}.crl")];
        params.issuing_distribution_point = Some(CrlIssuingDistributionPoint {
            distribution_point: CrlDistributionPoint { uris },
            scope: None,
        });
        params.signed_by(&ca).unwrap().pem().unwrap()
    });
    let tls = node.load(&ca.pem(), &[&parts[0], &parts[1]]).unwrap();
    let found = [5, 6, 7].map(|serial| is_revoked(&tls, &[user(serial, &ca).der()]));
    assert_eq!(found, [true, true, false]);
}

#[test]
fn a_revoked_intermediate_ca_is_not_trusted_even_if_it_is_in_the_trust_file() {
    let (node, root) = (Node::new(), authority("root", 1, None));
    let middle = authority("middle", 2, Some(&root));
    let lowest = authority("lowest", 3, Some(&middle));
    let trust = [lowest.pem(), middle.pem(), root.pem()].concat();
    for (serials, is_trusted) in [(&[9], true), (&[2], false)] {
        let tls = node.load(&trust, &[&list(&root, 1, 1, serials)]).unwrap();
        for issuer in [&middle, &lowest] {
            let chain = [user(5, issuer).der().clone()];
            assert_eq!(tls.user_of(&chain).is_ok(), is_trusted);
        }
        assert!(!is_revoked(&tls, &[user(5, &root).der()]));
    }
    let error = node.load(&middle.pem(), &[&list(&root, 1, 1, &[2])]);
    assert!(error.unwrap_err().to_string().contains("are revoked"));
}

#[test]
fn a_certificate_stays_revoked_even_if_its_crl_is_outdated() {
    let (node, root) = (Node::new(), authority("root", 1, None));
    let middle = authority("middle", 2, Some(&root));
    let trust = [root.pem(), list(&root, 1, 1, &[6])].concat();
    let tls = node.load(&trust, &[&list(&middle, 1, 8, &[5])]).unwrap();
    assert!(is_revoked(&tls, &[user(5, &middle).der(), middle.der()]));
    assert!(!is_revoked(&tls, &[user(6, &middle).der(), middle.der()]));
    assert!(is_revoked(&tls, &[user(6, &root).der()]));
    let lists = tls.revocation_lists();
    let facts = lists.map(|one| (&*one.issuer, one.has_trusted_issuer, one.is_outdated()));
    let expected = [("CN=middle", false, true), ("CN=root", true, false)];
    assert_eq!(facts.collect::<Vec<_>>(), expected);
}

#[test]
fn a_non_ca_certificate_in_the_crl_file_is_refused() {
    let (node, ca) = (Node::new(), authority("users", 1, None));
    let (trust, empty) = (ca.pem(), list(&ca, 1, 1, &[]));
    node.load(&trust, &[&trust, &empty]).unwrap();
    let error = node.load(&trust, &[&empty, &user(5, &ca).pem()]);
    assert!(error.unwrap_err().to_string().contains("revokes nothing"));
}

#[test]
fn a_reload_lifts_a_revocation_only_with_a_newer_crl() {
    let node = Node::new();
    let [ca, other] = ["users", "other"].map(|name| authority(name, 1, None));
    let (trust, others) = ([ca.pem(), other.pem()].concat(), list(&other, 1, 1, &[]));
    let before = node.load(&trust, &[&others, &list(&ca, 2, 2, &[5])]);
    let before = before.unwrap();
    let follows = |trust: &str, own: &str| {
        let after = node.load(trust, &[&others, own]).unwrap();
        after.check_keeps_revocations(&before).is_ok()
    };
    assert!(!follows(&trust, ""));
    assert!(!follows(&trust, &list(&ca, 1, 3, &[])));
    assert!(follows(&trust, &list(&ca, 1, 3, &[5])));
    assert!(follows(&trust, &list(&ca, 3, 1, &[])));
    assert!(follows(&other.pem(), ""));
}

#[test]
fn ca_rotation_may_drop_the_crls_of_the_replaced_cas() {
    let (node, alice) = (Node::new(), Holder::User("alice".to_owned()));
    node.pki.issue(&alice, &[], end_of(&alice, YEAR)).unwrap();
    node.pki.revoke(&alice).unwrap();
    for step in [Rotation::Add, Rotation::Use, Rotation::Drop] {
        let before = BrokerTls::load(&node.files).unwrap();
        node.pki.rotate(step, YEAR).unwrap();
        let after = BrokerTls::load(&node.files).unwrap();
        after.check_keeps_revocations(&before).unwrap();
    }
}
