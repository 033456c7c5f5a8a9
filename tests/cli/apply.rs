//! `highwater apply`.

use std::fs;
use std::path::Path;

use highwater_client::Secret;
use highwater_tests::command_line::Broker;
use serde_json::json;

use crate::output::{Outcome as _, Text as _, len};
use crate::shell::{Cli as _, Shell};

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

fn write_password(dir: &Path, user: &str, password: &str) {
    let file = dir.join(format!("{user}.password"));
    let _ = fs::remove_file(&file);
    Secret::from(password).write(&file).unwrap();
}

#[test]
fn apply_makes_the_cluster_match_the_file_and_deletes_only_with_prune() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    let write = |text: &str| fs::write(dir.path().join("f"), text).unwrap();
    write_password(dir.path(), "shop", "first");
    write(FILE);
    let plan = sh.run("apply f --dry-run");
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
    assert_eq!(sh.json("topic list -o json"), json!([]));
    assert!(sh.ok("apply f").ends_with("5 changes made\n"));
    assert!(sh.ok("apply f --dry-run --prune").starts_with("no changes"));

    // As Windows saves it, and through a pipe, where the password file is relative to the working directory.
    let windows = format!("\u{feff}{}", FILE.trim().replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (name, bytes) in [("-", windows.as_bytes()), ("/dev/stdin", &utf16[..])] {
        let output = sh.feed(&format!("apply {name} --dry-run --prune"), bytes);
        assert!(output.starts_with("no changes"), "{output}");
    }

    // Drift of every kind.
    write_password(dir.path(), "shop", "second");
    write(&FILE.replace("partitions = 2", "partitions = 3"));
    sh.ok("topic config orders.eu set retention.ms=2d retention.bytes=1GiB segment.ms=1h");
    sh.ok("quota set --for-user shop produce-bytes=1MiB requests=9");
    sh.ok("topic create stray");
    sh.ok("user create stray --no-password");
    sh.ok("acl allow stray read --topic stray");
    let applied = sh.json("apply f -o json");
    assert_eq!(len(&applied["changes"]), 4, "{applied}");
    assert_eq!(applied["undeclared"], 5);
    sh.ok("apply f --dry-run");
    sh.ok("topic list --user shop --password-file shop.password");

    let exported = sh.ok("apply --export");
    assert!(exported.contains("stray") && !exported.contains("second"));
    fs::write(dir.path().join("all"), &exported).unwrap();
    sh.ok("apply all --dry-run --prune");
    sh.refuses("apply f --prune", 1, "--delete-topics");
    assert_eq!(sh.ok("apply --export"), exported);
    let pruned = sh.ok("apply f --prune --delete-topics");
    assert!(pruned.ends_with("5 changes made\n"), "{pruned}");
    let exported = sh.ok("apply --export");
    exported.assert_has("[[deleted-user]]\nname = \"stray\"");
    assert_eq!(exported.matches("stray").count(), 1);
    sh.ok("apply f --dry-run --prune");

    // A kind that the file does not have is not pruned.
    write("[[topic]]\nname = 'orders.eu'\nsettings.retention.ms = '1d'");
    sh.ok("apply f --dry-run --prune");
}

#[test]
fn apply_changes_nothing_if_any_requested_change_is_invalid() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    sh.ok("topic create b c -p 3");
    let text = "topic = [
        { name = 'a' },
        { name = 'b', partitions = 2, replicas = 2 },
        { name = 'c', settings = { min.insync.replicas = 2 } },
        { name = 'd', replicas = 3 },
    ]";
    fs::write(dir.path().join("f"), text).unwrap();
    for line in ["apply f --dry-run", "apply f"] {
        let errors = sh.fails(line, 1);
        errors.assert_has("partitions cannot be removed");
        errors.assert_has("4 problems; nothing was");
    }
    sh.fails("topic describe a", 5);
    sh.fails("apply nowhere", 5);
    sh.refuses("apply /dev/zero", 1, "larger than 32MiB");
    sh.refuses("apply .", 1, "it is a directory");
}

#[test]
fn apply_on_a_secured_cluster_does_not_remove_the_callers_access() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let broker = Broker::start_in(dir, &["--secure"]);
    let sh = Shell::new(&temporary, &broker.address);
    let admin = |line: &str| sh.run_as_admin(line);
    write_password(dir, "shop", "first");
    fs::write(dir.join("f"), FILE).unwrap();
    admin("apply f --prune").ok_with("= user admin stays");
    admin("apply f --prune --dry-run").ok();
    assert!(sh.run_as("shop", "topic list").ok().contains("orders.eu"));
    sh.run_as("shop", "apply f").fails(4);
    fs::write(dir.join("demotes"), "[[user]]\nname = 'admin'").unwrap();
    admin("apply demotes").fails_with(1, "demotes admin");

    admin("user create ops --generate ops.password").ok();
    admin("acl allow ops alter --cluster").ok();
    fs::write(dir.join("none"), "acl = []").unwrap();
    let pruned = sh.run_as("ops", "apply none --prune -o json").json();
    assert_eq!(
        pruned["kept"],
        json!(["acl Allow User:ops Alter on Cluster"])
    );
    let left = sh.run_as("ops", "acl list -o json").json();
    assert_eq!(len(&left), 1);
}

#[test]
fn apply_names_the_users_that_it_creates_without_a_password() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    write_password(dir.path(), "shop", "first");
    let text = format!("{FILE}[[user]]\nname = 'ann'\n[[user]]\nname = 'bob'\n");
    fs::write(dir.path().join("f"), text).unwrap();
    let first = sh.run("apply f");
    first.ok_with("changes made");
    first.stderr.assert_has("without a password: ann, bob;");
    let again = sh.run("apply f");
    assert!(!again.stderr.contains("without a password"), "{again:?}");
}
