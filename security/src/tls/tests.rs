use std::fs;
use std::time::{Duration, SystemTime};

use highwater_protocol::ids::NodeId;
use highwater_protocol::principal::Principal;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType};
use rustls_pki_types::CertificateDer;
use tempfile::TempDir;

use super::files::Reading;
use super::*;
use crate::pki::{Holder, Pki, Rotation, YEAR, end_of};

const ONE: NodeId = NodeId::new(1);
const TWO: Holder = Holder::Node(NodeId::new(2));

fn alice() -> Holder {
    Holder::User("alice".to_owned())
}

fn pki() -> (TempDir, Pki) {
    let dir = tempfile::tempdir().unwrap();
    let pki = Pki::create(dir.path(), Some("shop")).unwrap();
    let hosts = ["db.example", "10.0.0.1"].map(str::to_owned);
    for holder in [Holder::Node(ONE), TWO, alice()] {
        pki.issue(&holder, &hosts, end_of(&holder, YEAR)).unwrap();
    }
    (dir, pki)
}

fn chain(pki: &Pki, holder: &Holder) -> Vec<CertificateDer<'static>> {
    let path = pki.key_files(holder).certificate;
    Reading::new().certificates(&path).unwrap()
}

fn load(pki: &Pki) -> BrokerTls {
    BrokerTls::load(&pki.broker_files(ONE)).unwrap()
}

fn why<T: std::fmt::Debug>(result: Result<T, rustls::Error>) -> String {
    explain(&result.unwrap_err())
}

#[test]
fn user_and_node_certificates_are_not_interchangeable() {
    let (_dir, pki) = pki();
    let tls = load(&pki);
    assert_eq!(tls.name.to_string(), "highwater://shop/node/1");
    assert_eq!(tls.node_of(&chain(&pki, &TWO)), Ok(NodeId::new(2)));
    let user = tls.user_of(&chain(&pki, &alice()));
    assert_eq!(user, Ok(Principal::User("alice".into())));
    assert!(why(tls.node_of(&chain(&pki, &alice()))).contains("not signed by"));
    assert!(why(tls.user_of(&chain(&pki, &TWO))).contains("not signed by"));
}

#[test]
fn a_node_certificate_for_another_domain_is_refused_even_from_a_trusted_ca() {
    let (dir, pki) = pki();
    fs::write(dir.path().join("ca/domain"), "bank").unwrap();
    let other = Pki::open(dir.path()).unwrap();
    other.issue(&TWO, &[], end_of(&TWO, YEAR)).unwrap();
    let refused = why(load(&pki).node_of(&chain(&other, &TWO)));
    assert!(refused.contains("domain \"bank\""), "{refused}");
}

#[test]
fn revoking_a_node_revokes_all_its_certificates_and_excludes_it_from_renewal() {
    let (_dir, pki) = pki();
    let first = chain(&pki, &TWO);
    pki.renew(YEAR).unwrap();
    assert!(load(&pki).node_of(&first).is_ok());
    assert_eq!(pki.revoke(&TWO).unwrap(), 2);
    assert_eq!(pki.renew(YEAR).unwrap(), [Holder::Node(ONE), alice()]);
    for chain in [first, chain(&pki, &TWO)] {
        assert!(why(load(&pki).node_of(&chain)).contains("revoked"));
    }
    let facts = Facts::read(&pki.key_files(&Holder::Node(ONE)).certificate).unwrap();
    assert_eq!(facts.hosts, ["db.example", "10.0.0.1"]);
}

#[test]
fn each_ca_rotation_step_is_compatible_with_the_previous_step() {
    let (_dir, pki) = pki();
    assert!(pki.rotate(Rotation::Use, YEAR).is_err());
    let (first, first_user) = (chain(&pki, &TWO), chain(&pki, &alice()));
    for step in [Rotation::Add, Rotation::Use, Rotation::Drop] {
        let (before, node, user) = (load(&pki), chain(&pki, &TWO), chain(&pki, &alice()));
        pki.rotate(step, YEAR).unwrap();
        let after = load(&pki);
        assert!(!before.is_same(&after) && after.is_same(&load(&pki)));
        assert!(after.node_of(&node).is_ok() && after.user_of(&user).is_ok());
        assert!(before.node_of(&chain(&pki, &TWO)).is_ok());
        assert!(before.user_of(&chain(&pki, &alice())).is_ok());
    }
    assert!(load(&pki).node_of(&first).is_err() && load(&pki).user_of(&first_user).is_err());
}

#[test]
fn certificates_generated_for_two_nodes_expire_at_least_a_week_apart() {
    let (_dir, pki) = pki();
    let end = |holder| Facts::of(&chain(&pki, holder)[0]).unwrap().not_after;
    assert!(end(&TWO) - end(&Holder::Node(ONE)) >= 7 * 24 * 3600);
}

#[test]
fn invalid_tls_files_are_refused_with_the_reason() {
    let (dir, pki) = pki();
    let (_other_dir, other) = self::pki();
    let good = pki.broker_files(ONE);
    let refused = |words: &str, change: &dyn Fn(&mut BrokerFiles)| {
        let mut files = good.clone();
        change(&mut files);
        let error = BrokerTls::load(&files).unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    };
    refused("node-2/node.key: it is not a usable key", &|files| {
        files.node.key = pki.key_files(&TWO).key;
    });
    refused("names no node", &|files| {
        files.node = pki.key_files(&alice());
    });
    refused("would refuse it", &|files| {
        files.node = other.key_files(&TWO);
    });
    refused("two authorities", &|files| {
        files.user_trust = Some(files.node_trust.clone());
    });
    refused("no certificate revocation list", &|files| {
        files.revocations = Some(files.node_trust.clone());
    });
    let cut = dir.path().join("cut.pem");
    fs::write(&cut, &fs::read(&good.node.certificate).unwrap()[..200]).unwrap();
    refused("cut.pem: its PEM is damaged", &|files| {
        files.node.certificate = cut.clone();
    });
    pki.issue(&TWO, &[], SystemTime::now() - Duration::from_secs(5))
        .unwrap();
    refused("has expired", &|files| {
        files.server = Some(pki.key_files(&TWO));
    });
    assert!(why(load(&pki).node_of(&chain(&pki, &TWO))).contains("expired"));
}

#[test]
fn a_ca_for_client_certificates_cannot_issue_broker_certificates_even_under_a_trusted_root() {
    let authority = |name: &str| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
    };
    let key = || KeyPair::generate().unwrap();
    let root = CertifiedIssuer::self_signed(authority("company"), key()).unwrap();
    let users = CertifiedIssuer::signed_by(authority("users"), key(), &root).unwrap();
    let mut node = CertificateParams::default();
    node.subject_alt_names = vec![SanType::URI("highwater://shop/node/2".try_into().unwrap())];
    let node = node.signed_by(&key(), &users).unwrap();
    let chain = [node.der().clone(), users.der().clone()];

    let (_dir, pki) = pki();
    let files = pki.broker_files(ONE);
    let trusted = fs::read_to_string(&files.node_trust).unwrap();
    fs::write(&files.node_trust, trusted + &root.pem()).unwrap();
    assert!(load(&pki).node_of(&chain).is_ok());
    fs::write(files.user_trust.unwrap(), users.pem()).unwrap();
    assert!(why(load(&pki).node_of(&chain)).contains("authority of users"));
}

#[test]
fn a_host_name_names_a_node_only_in_a_domain_that_is_meant_for_it() {
    let node_of = |hosts: &[&str]| {
        let hosts: Vec<String> = hosts.iter().map(|&host| host.to_owned()).collect();
        let params = CertificateParams::new(hosts).unwrap();
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let name = Facts::of(certificate.der()).unwrap().node();
        name.as_ref().map(NodeName::to_string)
    };
    let (first, second) = ("node-1.a.highwater.invalid", "node-2.a.highwater.invalid");
    let found = node_of(&["localhost", first]).unwrap();
    assert_eq!(found, "highwater://a.highwater.invalid/node/1");
    assert_eq!(node_of(&["node-1.shop"]), None);
    assert_eq!(node_of(&["node-01.a.highwater.invalid"]), None);
    assert_eq!(node_of(&[first, second]), None);
}

#[test]
fn of_two_common_names_the_second_is_the_user_only_below_a_container_of_accounts() {
    let key = || KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let directory = CertifiedIssuer::self_signed(params, key()).unwrap();
    let (_dir, pki) = pki();
    fs::write(pki.broker_files(ONE).user_trust.unwrap(), directory.pem()).unwrap();
    let tls = load(&pki);
    for (first, second, user) in [
        ("Users", "alice", Some("alice")),
        ("Managed Service Accounts", "billing", Some("billing")),
        ("Computers", "admin", None),
        ("mallory", "admin", None),
        ("alice", "Users", None),
    ] {
        let mut params = CertificateParams::default();
        let name = &mut params.distinguished_name;
        name.push(DnType::CommonName, first);
        // A second entry of the same type would replace the first.
        name.push(DnType::CustomDnType(vec![2, 5, 4, 3]), second);
        let certificate = params.signed_by(&key(), &directory).unwrap();
        let found = tls.user_of(std::slice::from_ref(certificate.der()));
        match user {
            Some(user) => assert_eq!(found, Ok(Principal::User(user.into()))),
            None => assert!(why(found).contains("or several"), "{first}, {second}"),
        }
    }
}
