//! `highwater security`, `broker --secure` and `client.toml`.

use highwater_broker::free_loopback_addresses;
use highwater_rig::{Cleanup, Cluster, Launch};
use highwater_tests::broker_process::binary;
use highwater_tests::command_line::{Broker, as_user, highwater, run, run_args, run_command};
use highwater_tests::waiting::until;

use crate::output::{Outcome as _, Text as _};
use crate::shell::Cli as _;

#[test]
fn the_secure_flag_enables_tls_and_generates_a_working_admin_client_config() {
    let dir = tempfile::tempdir().unwrap();
    let mut broker = Broker::start_in(dir.path(), &["--secure", "--set", "tls.reload.interval=1d"]);
    let pki = dir.path().join("security");
    let admin = pki.join("user-admin");
    let error = broker.fails("topic list", 4);
    error.assert_has_all(&["needs TLS", "--client-config"]);
    as_user(&admin, "topic create orders", b"").ok();
    as_user(&admin, "produce orders", b"hello\n").ok();
    as_user(&admin, "security check", b"").ok();

    let by_password = dir.path().join("security/user-admin/by-password.toml");
    let text = "tls.trust.file = 'nodes-ca.pem'\nuser = 'admin'\npassword.file = 'password'";
    std::fs::write(&by_password, text).unwrap();
    let mut list = broker.command("topic list --client-config");
    run_command(list.arg(&by_password), b"").ok();

    let pki = pki.to_str().unwrap();
    run_args(&["security", "issue", "--dir", pki, "--for-user", "eve"]).ok();
    run_args(&["security", "revoke", "--dir", pki, "--for-user", "eve"]).ok();
    broker.hang_up();
    let eve = dir.path().join("security/user-eve");
    until("SIGHUP has an effect", || {
        let listed = as_user(&eve, &format!("topic list -b {}", broker.address), b"");
        listed.stderr.contains("revoked")
    });

    broker.stop();
    let data = dir.path().to_str().unwrap();
    let forgotten = run_args(&["broker", "--data-dir", data, "--listen", "127.0.0.1:0"]);
    forgotten.fails_with(64, "add --secure");
    let _broker = Broker::start_in(dir.path(), &["--secure"]);
    let read = as_user(&admin, "consume orders -o start -e", b"");
    assert_eq!(read.ok(), "hello\n");
}

#[test]
fn a_secured_broker_renews_its_certificates_while_it_runs() {
    let dir = tempfile::tempdir().unwrap();
    let _broker = Broker::start_in(dir.path(), &["--secure", "--set", "tls.reload.interval=1s"]);
    let pki = dir.path().join("security");
    let (text, admin) = (pki.to_str().unwrap(), pki.join("user-admin"));
    run_args(&["security", "renew", "--dir", text, "--lifetime", "10d"]).ok();
    until("no certificate ends soon, on the disk or in force", || {
        run_args(&["security", "check", "--dir", text]).status == 0
            && as_user(&admin, "security check", b"").status == 0
    });
}

#[test]
fn security_init_writes_files_that_start_a_secured_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let pki = dir.path().join("pki");
    let (text, admin) = (pki.to_str().unwrap(), pki.join("user-admin"));
    let hosts = free_loopback_addresses(3).unwrap();
    let hosts = || hosts.iter().map(std::net::SocketAddr::ip).zip(1..);
    let mut init = highwater();
    init.args(["security", "init", "--dir", text]);
    init.args(hosts().map(|(host, id)| format!("--node={id}={host}")));
    run_command(&mut init, b"").ok();
    run_command(&mut init, b"").fails_with(1, "has authorities already");

    let launches = hosts().map(|(host, id)| {
        let config = pki.join(format!("node-{id}/highwater.toml"));
        run_args(&["security", "check", "--config", config.to_str().unwrap()]).ok();
        let data = dir.path().join(format!("data-{id}"));
        Launch::new(binary(), &format!("{host}:7171"), &data)
            .arguments(["--config".into(), config])
            .log_to(&dir.path().join(format!("log-{id}")))
    });
    let _cluster = Cluster::start(launches.collect(), &Cleanup::default()).unwrap();
    as_user(&admin, "cluster health --wait healthy", b"").ok();
    as_user(&admin, "topic create orders -r 3", b"").ok();
    as_user(&admin, "produce orders", b"hello\n").ok();
    let checked = as_user(&admin, "security check", b"").ok();
    assert_eq!(checked.matches("mode on").count(), 3);

    run_args(&["security", "check", "--dir", text]).ok();
    run_args(&["security", "renew", "--dir", text, "--lifetime", "10d"]).ok();
    assert_eq!(run_args(&["security", "check", "--dir", text]).status, 2);
    let reloaded = as_user(&admin, "security reload", b"").ok();
    assert_eq!(reloaded.lines().count(), 3);
    std::fs::write(pki.join("node-2/node.pem"), "").unwrap();
    as_user(&admin, "security reload", b"").exits_with(1, "node-2/node.pem");
    let read = as_user(&admin, "consume orders -o start -e", b"");
    assert_eq!(read.ok(), "hello\n");
}

#[test]
fn security_check_reports_an_unsecured_broker() {
    let checked = Broker::start().run("security check");
    checked.exits_with(2, "it is open");
    run("config check --set listen=0.0.0.0:7171").exits_with(2, "--secure");
}

#[test]
fn a_created_user_has_only_the_granted_acls_and_cannot_log_in_once_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::start_in(dir.path(), &["--secure"]);
    let admin = dir.path().join("security/user-admin");
    let as_admin = |line: &str| as_user(&admin, line, b"").ok();
    let shop = tempfile::tempdir().unwrap();
    let (shop, trust) = (shop.path(), admin.join("nodes-ca.pem"));
    let address = &broker.address;
    let config = format!(
        "bootstrap = ['{address}']\ntls.trust.file = {trust:?}\nuser = 'shop'\npassword.file = 'password'"
    );
    std::fs::write(shop.join("client.toml"), config).unwrap();
    as_admin("topic create orders");
    as_admin(&format!(
        "user create shop --generate {}/password",
        shop.display()
    ));
    assert!(as_admin("user list").contains("shop"));
    let assert_refused = |line: &str, reason: &str| {
        let refused = as_user(shop, line, b"hello\n");
        assert_ne!(refused.status, 0, "{refused:?}");
        refused.stderr.assert_has(reason);
    };

    assert_refused("topic delete orders -y", "User:shop may not");
    as_admin("acl allow shop write --topic orders");
    assert!(as_admin("acl list shop").contains("orders"));
    as_user(shop, "produce orders", b"hello\n").ok();
    as_user(shop, "topic describe orders", b"").ok();
    assert_refused("consume orders -o start -e", "User:shop may not Read");
    assert_refused(
        "user create other --no-password",
        "User:shop may not Alter Cluster",
    );
    as_admin("quota set --for-user shop produce-bytes=10MiB");
    assert!(as_admin("quota list").contains("shop"));
    assert!(as_admin("token create scraper --for shop").starts_with("hwt_"));

    as_admin("user delete shop -y");
    assert!(!as_admin("token list").contains("scraper"));
    assert_refused("produce orders", "authentication failed");
    let waited = as_user(shop, "cluster health --wait healthy --timeout 5s", b"");
    waited.fails_with(4, "security.first.user.password.file");
    waited.stderr.assert_has("trying again");
    assert_eq!(as_admin("consume orders -o start -e"), "hello\n");
}

#[test]
fn the_certificate_of_a_deleted_user_is_refused_until_a_new_one_is_issued() {
    let dir = tempfile::tempdir().unwrap();
    let mut broker = Broker::start_in(dir.path(), &["--secure"]);
    let pki = dir.path().join("security");
    let as_admin = |line: &str| as_user(&pki.join("user-admin"), line, b"").ok();
    let security = |args: &[&str]| {
        run_args(&[&["security"], args, &["--dir", pki.to_str().unwrap()]].concat()).ok();
    };
    let shop = pki.join("user-shop");
    let read = |broker: &Broker| {
        let line = format!(
            "consume orders -o start -e --timeout 2s -b {}",
            broker.address
        );
        as_user(&shop, &line, b"")
    };
    as_admin("topic create orders");
    as_user(&pki.join("user-admin"), "produce orders", b"hello\n").ok();
    as_admin("user create shop --no-password");
    as_admin("acl allow * read --topic orders");
    as_admin("acl allow shop write --topic orders");
    security(&["issue", "--for-user", "shop"]);
    assert_eq!(read(&broker).ok(), "hello\n");

    as_admin("user delete shop -y");
    assert!(!as_admin("acl list").contains("shop"));
    read(&broker).stderr.assert_has("User:shop was deleted");
    as_admin("user create shop --no-password");
    broker.stop();
    let broker = Broker::start_in(dir.path(), &["--secure"]);
    security(&["renew"]);
    read(&broker).stderr.assert_has("User:shop was deleted");
    security(&["issue", "--for-user", "shop"]);
    assert_eq!(read(&broker).ok(), "hello\n");
}

#[test]
fn the_certificate_of_a_deleted_user_is_refused_by_a_new_cluster_that_has_the_export() {
    let dir = tempfile::tempdir().unwrap();
    let (old, new) = (dir.path().join("old"), dir.path().join("new"));
    let mut broker = Broker::start_in(&old, &["--secure"]);
    let issue = |data: &std::path::Path| {
        let pki = data.join("security").display().to_string();
        run_args(&["security", "issue", "--for-user", "shop", "--dir", &pki]).ok();
    };
    let as_admin = |line: &str| as_user(&old.join("security/user-admin"), line, b"").ok();
    as_admin("topic create orders");
    as_admin("acl allow * read --topic orders");
    as_admin("user create shop --no-password");
    issue(&old);
    as_admin("user delete shop -y");
    as_admin("user create shop --no-password");
    let exported = as_admin("apply --export");
    broker.stop();

    std::fs::create_dir(&new).unwrap();
    std::fs::rename(old.join("security"), new.join("security")).unwrap();
    let broker = Broker::start_in(&new, &["--secure"]);
    let run_as = |user: &str, line: &str, input: &str| {
        let line = format!("{line} --timeout 5s -b {}", broker.address);
        let user = new.join(format!("security/user-{user}"));
        as_user(&user, &line, input.as_bytes())
    };
    run_as("admin", "apply -", &exported).ok();
    run_as("admin", "apply - --dry-run", &exported).ok();
    let read = || run_as("shop", "consume orders -o start -e", "");
    read().stderr.assert_has("User:shop was deleted");

    // An earlier time revives nothing, and one in the future would end the next certificate too.
    let deleted = |at: &str| format!("deleted-user = [{{ name = 'shop', at = '{at}' }}]");
    run_as("admin", "apply -", &deleted("2020-01-01T00:00Z")).ok();
    read().stderr.assert_has("User:shop was deleted");
    let refused = run_as("admin", "apply -", &deleted("2200-01-01T00:00Z"));
    refused.stderr.assert_has("in the future");
    issue(&new);
    read().ok();
}

#[test]
fn a_broker_refuses_to_start_with_a_security_setting_that_would_have_no_effect() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let rejection = |args: &[&str]| {
        let start = ["broker", "--listen", "127.0.0.1:0", "--data-dir"];
        let refused = run_args(&[&start[..], &[data.to_str().unwrap()], args].concat());
        assert!(refused.status != 0 && !data.exists(), "{refused:?}");
        refused.stderr
    };
    let listener = "listeners=SASL_SSL://127.0.0.1:0";
    let error = rejection(&["--set", listener]);
    error.assert_has("SASL_SSL would serve plain");
    let error = rejection(&["--secure", "--set", "tls.crl.file=lists.pem"]);
    error.assert_has("would ignore tls.crl.file");
    Broker::start_in(&data, &["--secure", "--set", listener]).stop();
}
