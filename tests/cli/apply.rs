//! `highwater apply`.

use std::fs;
use std::path::Path;

use highwater_tests::command_line::{Broker, Run, run_command};
use serde_json::json;

const FILE: &str = r#"
[[topic]]
name = "orders.eu"
partitions = 2
settings.retention.ms = 86400000

[[user]]
name = "shop"
password.file = "shop.password"

[[acl]]
principal = "shop"
allow = ["write", "read"]
topics = ["orders.*"]

[[quota]]
user = "shop"
produce-bytes = "10MiB"
"#;

/// Runs a command line in a directory.
#[track_caller]
fn run_in(dir: &Path, broker: &Broker, line: &str) -> Run {
    run_command(broker.command(line).current_dir(dir), b"")
}

fn write_password(dir: &Path, user: &str, password: &str) {
    let file = dir.join(format!("{user}.password"));
    let _ = fs::remove_file(&file);
    highwater_client::Secret::from(password)
        .write(&file)
        .unwrap();
}

#[test]
fn a_cluster_converges_on_its_file_and_loses_nothing_without_prune() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let run = |line: &str| run_in(dir.path(), &broker, line);
    let write = |text: &str| fs::write(dir.path().join("f"), text).unwrap();
    write_password(dir.path(), "shop", "first");
    write(FILE);
    let plan = run("apply f --dry-run");
    let expected = r#"+ topic orders.eu
    partitions = 2
    retention.ms = 1d
+ acl Allow User:shop Write on Topic prefix "orders."
+ acl Allow User:shop Read on Topic prefix "orders."
+ quota user "shop" produce-bytes
    10MiB
+ user shop
    new password
5 changes planned, none made
"#;
    assert_eq!((plan.status, &*plan.stdout), (2, expected), "{plan:?}");
    assert_eq!(run("topic list -o json").json(), json!([]));
    assert!(run("apply f").ok().ends_with("5 changes made\n"));
    assert!(
        run("apply f --dry-run --prune")
            .ok()
            .starts_with("no changes")
    );

    // Drift of every kind.
    write_password(dir.path(), "shop", "second");
    write(&FILE.replace("partitions = 2", "partitions = 3"));
    run("topic config orders.eu set retention.ms=2d retention.bytes=1GiB segment.ms=1h").ok();
    run("quota set --for-user shop produce-bytes=1MiB requests=9").ok();
    run("topic create stray").ok();
    run("user create stray --no-password").ok();
    run("acl allow stray read --topic stray").ok();
    let applied = run("apply f -o json").json();
    assert_eq!(applied["changes"].as_array().unwrap().len(), 4, "{applied}");
    assert_eq!(applied["undeclared"], 5);
    run("apply f --dry-run").ok();
    run("topic list --user shop --password-file shop.password").ok();

    let exported = run("apply --export").ok();
    assert!(exported.contains("stray") && !exported.contains("second"));
    fs::write(dir.path().join("all"), &exported).unwrap();
    run("apply all --dry-run --prune").ok();
    assert!(run("apply f --prune").fails(1).contains("--delete-topics"));
    assert_eq!(run("apply --export").ok(), exported);
    let pruned = run("apply f --prune --delete-topics").ok();
    assert!(pruned.ends_with("5 changes made\n"), "{pruned}");
    assert!(!run("apply --export").ok().contains("stray"));
    run("apply f --dry-run --prune").ok();

    // A kind that the file does not have is not pruned.
    write("[[topic]]\nname = 'orders.eu'\nsettings.retention.ms = '1d'");
    run("apply f --dry-run --prune").ok();
}

#[test]
fn an_impossible_change_is_reported_before_any_other_is_made() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let run = |line: &str| run_in(dir.path(), &broker, line);
    run("topic create b c -p 3").ok();
    let text = "topic = [
        { name = 'a' },
        { name = 'b', partitions = 2, replicas = 2 },
        { name = 'c', settings = { min.insync.replicas = 2 } },
        { name = 'd', replicas = 3 },
    ]";
    fs::write(dir.path().join("f"), text).unwrap();
    for line in ["apply f --dry-run", "apply f"] {
        let errors = run(line).fails(1);
        assert!(errors.contains("partitions cannot be removed"), "{errors}");
        assert!(errors.contains("4 problems; nothing was"), "{errors}");
    }
    run("topic describe a").fails(5);
    run("apply nowhere").fails(5);
}

#[test]
fn on_a_closed_cluster_the_caller_keeps_its_access() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let broker = Broker::start_in(dir, &["--secure"]);
    let admin = |line: &str| {
        let config = "--client-config security/user-admin/client.toml";
        run_in(dir, &broker, &format!("{line} {config}"))
    };
    let as_user = |user: &str, line: &str| {
        let trust = "--tls-trust security/user-admin/nodes-ca.pem";
        let login = format!("--user {user} --password-file {user}.password");
        run_in(dir, &broker, &format!("{line} {trust} {login}"))
    };
    write_password(dir, "shop", "first");
    fs::write(dir.join("f"), FILE).unwrap();
    assert!(admin("apply f --prune").ok().contains("= user admin stays"));
    admin("apply f --prune --dry-run").ok();
    assert!(as_user("shop", "topic list").ok().contains("orders.eu"));
    as_user("shop", "apply f").fails(4);
    fs::write(dir.join("demotes"), "[[user]]\nname = 'admin'").unwrap();
    assert!(admin("apply demotes").fails(1).contains("demotes admin"));

    admin("user create ops --generate ops.password").ok();
    admin("acl allow ops alter --cluster").ok();
    fs::write(dir.join("none"), "acl = []").unwrap();
    let pruned = as_user("ops", "apply none --prune -o json").json();
    assert_eq!(
        pruned["kept"],
        json!(["acl Allow User:ops Alter on Cluster"])
    );
    let left = as_user("ops", "acl list -o json").json();
    assert_eq!(left.as_array().unwrap().len(), 1);
}
