//! Open brokers, certificates, logins and the audit log.

use std::collections::BTreeMap;
use std::path::Path;

use highwater_broker::EmbeddedBroker;
use highwater_client::{Client, NewTopic, NodeId, Offset, PartitionId, Secret};
use highwater_config::SecurityMode;
use highwater_diagnosis::ClusterSnapshot;
use highwater_diagnosis::text::{quote, with_options};
use highwater_rig::{BrokerProcess, Cleanup, Launch};
use highwater_security::pki::Pki;
use highwater_tests::broker_process::binary;
use highwater_tests::secured::{Secured, admin};
use highwater_tests::waiting::DEADLINE;

use super::{Operator, Patient, has, partition, paste, shell};

fn text(path: &Path) -> String {
    path.to_str().unwrap().to_owned()
}

/// The operator of a closed broker, with the certificate of `admin`, or else its password from this file.
pub(super) fn administrator(address: &str, pki: &Pki, password: Option<&Path>) -> Operator {
    let trust = pki.dir_of(&admin()).join("nodes-ca.pem");
    let files = pki.key_files(&admin());
    let mut operator = Operator::at(address);
    let mut add = |flag: &str, value| operator.options.extend([flag.to_owned(), value]);
    add("--tls-trust", text(&trust));
    if let Some(password) = password {
        add("--user", "admin".to_owned());
        add("--password-file", text(password));
    } else {
        add("--tls-certificate", text(&files.certificate));
        add("--tls-key", text(&files.key));
    }
    operator
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_a_low_open_file_limit_and_disabled_security() {
    let dir = tempfile::tempdir().unwrap();
    let launch = |mode: &str| {
        let mode = format!("security.mode={mode}");
        let settings = [mode.as_str(), "log.level=error", "kafka.listeners=off"];
        Launch::new(binary(), "0.0.0.0:0", &dir.path().join("data")).settings(settings)
    };
    let start = |launch: Launch| {
        let broker = BrokerProcess::start(&launch, &Cleanup::default()).unwrap();
        let address = format!("127.0.0.1:{}", broker.address().port());
        (broker, address)
    };
    let limited = ["sh", "-c", "ulimit -n 512 && exec \"$0\" \"$@\""].map(str::to_owned);
    let (broker, address) = start(launch("off").behind(&limited));
    let operator = Operator::at(address);
    let files = operator.finds("file-limit", "may open 512 files").await;
    let open = operator.finds("cluster-open", "security.mode off").await;

    let pki = dir.path().join("pki");
    let node = format!("1=127.0.0.1 --dir {}", quote(&text(&pki)));
    let init = "highwater security init --node ID=HOST";
    operator
        .follows(&open, init, &[("ID=HOST", node.as_str())])
        .await;
    let pki = Pki::open(&pki).unwrap();
    let closed = |mode: &str| {
        let settings = pki.settings(NodeId::new(1)).into_iter();
        let settings = settings.map(|(key, path)| format!("{key}={}", path.display()));
        let password = text(&pki.dir_of(&admin()).join("password"));
        let password = format!("security.first.user.password.file={password}");
        let others = [password.as_str(), "broker.listen=127.0.0.1:0"];
        launch(mode).settings(settings).settings(others)
    };
    files.advises("Raise the hard limit");
    open.advises("first with security.mode = permissive and then with on");
    broker.stop().unwrap();
    let (broker, address) = start(closed("permissive"));
    let operator = Operator::at(address);
    operator.sees_cured("file-limit").await;
    operator.finds("cluster-open", "mode permissive").await;
    broker.stop().unwrap();
    let (_broker, address) = start(closed("on"));
    let operator = administrator(&address, &pki, None);
    operator.sees_cured("cluster-open").await;
}

async fn closed_broker(secured: &Secured, audit: Option<&Path>) -> (EmbeddedBroker, Patient) {
    let broker = EmbeddedBroker::start_with(|config| {
        secured.configure(config, SecurityMode::On);
        config.coordinators.group_partitions = 1;
        config.audit.file = audit.map(Path::to_owned);
        // A regular reading of a file that is being corrected would be another event.
        config.tls.reload_interval = 10 * DEADLINE;
    });
    let broker = broker.await.unwrap();
    let address = broker.address().to_string();
    let client = Client::builder().config(secured.client(&admin()));
    let client = client.seeds([&address]).connect().await.unwrap();
    let operator = administrator(&address, &secured.pki, None);
    (broker, Patient::new(client, operator))
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_expiring_certificates_and_a_failed_certificate_reload() {
    let secured = Secured::default();
    let (broker, patient) = closed_broker(&secured, None).await;
    let (operator, dir) = (&patient.operator, quote(&text(secured.dir())));
    let reload = "highwater security reload";
    let briefly = format!("highwater security renew --lifetime 10d --dir {dir}");
    operator.run(&briefly).await;
    operator.run(reload).await;
    let finding = operator.finds("certificate-expiring", "expires in").await;
    let renew = "highwater security renew --dir DIR";
    operator
        .follows(&finding, renew, &[("DIR", dir.as_str())])
        .await;
    operator.follows(&finding, reload, &[]).await;
    operator.sees_cured("certificate-expiring").await;

    let file = secured.pki.broker_files(NodeId::new(1)).node.certificate;
    let certificate = std::fs::read(&file).unwrap();
    std::fs::write(&file, "").unwrap();
    paste(&with_options(reload, &operator.options), &[1]).await;
    let finding = operator.finds("certificate-refused", "failed reload").await;
    finding.advises("Correct the file");
    std::fs::write(&file, certificate).unwrap();
    operator.follows(&finding, reload, &[]).await;
    operator.sees_end("certificate-refused", &[&broker]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_an_unwritable_audit_log_and_failing_logins() {
    let secured = Secured::default();
    let audit = secured.dir().join("audit.log");
    std::os::unix::fs::symlink("/dev/full", &audit).unwrap();
    let (broker, patient) = closed_broker(&secured, Some(&audit)).await;
    let (admin, operator) = (patient.client.admin(), &patient.operator);
    patient.create(NewTopic::new("orders")).await;
    let finding = operator.finds("audit-incomplete", "cannot write").await;
    finding.advises("Make audit.file writable");
    std::fs::remove_file(&audit).unwrap();
    operator.sees_cured("audit-incomplete").await;

    // Printed commands work in a closed cluster, because they have the credentials of `doctor`.
    patient.write("orders", 2).await;
    let offsets = BTreeMap::from([(partition("orders", 0), Offset::new(0))]);
    admin.set_group_offsets("g", &offsets).await.unwrap();
    let before = [(PartitionId::new(0), Some(Offset::new(2)))];
    admin.delete_records("orders", &before).await.unwrap();
    operator.finds("group-overtaken", "").await.fix().await;
    operator.sees_cured("group-overtaken").await;

    let guess = secured.dir().join("guess");
    Secret::from("wrong password").write(&guess).unwrap();
    let address = broker.address().to_string();
    let guesser = administrator(&address, &secured.pki, Some(&guess));
    let line = with_options("highwater topic list --timeout 2s", &guesser.options);
    for guesses in 0.. {
        assert!(guesses < 100, "the failures are not noticed");
        assert_ne!(shell(&line).await.status, 0);
        if has(
            &patient.until("a snapshot", |_| true).await,
            "logins-failing",
        ) {
            break;
        }
    }
    let finding = operator.finds("logins-failing", "failed login").await;
    finding.advises("Correct the client's credentials");
    let password = secured.dir().join("password");
    let corrected = administrator(&address, &secured.pki, Some(&password));
    corrected.run("highwater topic list").await;
    operator.sees_end("logins-failing", &[&broker]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_missing_oidc_keys_until_they_are_readable() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("keys.json");
    let (mut broker, patient) = Patient::start(|config| {
        let oidc = &mut config.login.oidc;
        oidc.issuer = Some("https://id.example".to_owned());
        oidc.audience = Some("highwater".to_owned());
        oidc.keys_file = Some(file.clone());
    })
    .await;
    let operator = &patient.operator;
    let finding = operator.finds("oidc-keys-failing", "failed attempt").await;

    finding.advises("Make the keys readable");
    let x = "A".repeat(43);
    let key = serde_json::json!({ "kty": "OKP", "crv": "Ed25519", "kid": "1", "x": x });
    std::fs::write(&file, serde_json::json!({ "keys": [key] }).to_string()).unwrap();
    operator.sees_end("oidc-keys-failing", &[&broker]).await;
    // A start reads the keys at once, so the test need not wait for the next regular reading.
    broker.restart().await.unwrap();
    let is_up = |snapshot: &ClusterSnapshot| snapshot.readings().count() == 1;
    patient.until("up", is_up).await;
    operator.sees_cured("oidc-keys-failing").await;
}
