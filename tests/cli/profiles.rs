//! How a command finds its cluster: addresses, variables, `client.properties` and profiles.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use highwater_tests::command_line::{Broker, Run, clean, command, run_command};

use crate::output::Outcome as _;

/// A command line of a user who works in `home`, and has the configuration there.
fn at_home(home: &Path, line: &str) -> Command {
    let mut command = command(line);
    command.env("XDG_CONFIG_HOME", home).current_dir(home);
    command
}

/// Declines the question that a command asks on a terminal, which `script` gives it.
fn declined(home: &Path, line: &str) -> Run {
    let mut script = clean("script");
    let line = format!("{} {line}", env!("CARGO_BIN_EXE_highwater"));
    script.args(["--quiet", "--return", "--command", &line, "/dev/null"]);
    script.env("XDG_CONFIG_HOME", home);
    run_command(&mut script, b"n\n")
}

#[test]
fn the_cli_can_log_in_with_a_kafka_properties_file_and_save_it_as_a_profile() {
    let dir = tempfile::tempdir().unwrap();
    let home = dir.path();
    let run = |line: &str| run_command(&mut at_home(home, line), b"");
    let (closed, open) = (
        Broker::start_in(&home.join("data"), &["--secure"]),
        Broker::start(),
    );
    let password = std::fs::read_to_string(home.join("data/security/user-admin/password"));
    let text = format!(
        "bootstrap.servers=SASL_SSL://{},\r\nsecurity.protocol=SASL_SSL\r\nsasl.mechanism=SCRAM-SHA-512\r\n\
         sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\\r\n\
         username=\"admin\" password=\"{}\";\r\nssl.truststore.type=PEM\r\n\
         ssl.truststore.location=data/security/user-admin/nodes-ca.pem\r\nlinger.ms=5\r\n",
        closed.address,
        password.unwrap().trim()
    );
    let file = home.join("client.properties");
    std::fs::write(&file, &text).unwrap();
    std::fs::set_permissions(&file, Permissions::from_mode(0o644)).unwrap();
    run("topic list --client-config client.properties").fails_with(1, "chmod o-rwx");
    std::fs::set_permissions(&file, Permissions::from_mode(0o600)).unwrap();
    // `apply` needs its settings more than once.
    std::fs::write(home.join("empty.toml"), "topic = []").unwrap();
    let mut piped = at_home(home, "apply empty.toml --client-config /dev/stdin");
    let applied = run_command(&mut piped, text.as_bytes());
    assert_eq!(applied.stderr.matches("ignored: linger.ms").count(), 1);
    applied.ok();

    run("profile add prod --client-config client.properties").ok();
    run(&format!("profile add test -b http://{}/", open.address)).ok();
    run("topic create closed-only --profile prod").ok();
    run("topic create open-only --profile test").ok();
    run("profile use prod").ok();
    run("topic list").ok_with("closed-only");
    // With the TLS of the default profile, this would fail.
    run(&format!("topic list -b {}", open.address)).ok_with("open-only");
    let mut list = at_home(home, "topic list");
    list.env("HIGHWATER_PROFILE", "test\r");
    for name in [
        "BOOTSTRAP",
        "CLIENT_CONFIG",
        "CLIENT_USER",
        "CLIENT_TLS_TRUST_FILE",
    ] {
        list.env(format!("HIGHWATER_{name}"), "");
    }
    run_command(&mut list, b"").ok_with("open-only");
    declined(home, "topic delete closed-only").exits_with(1, "Profile prod: Delete");
    declined(home, "node remove 2 --profile test").exits_with(1, "Profile test: Remove");
}

#[test]
fn the_profile_command_adds_selects_and_removes_connection_profiles() {
    let dir = tempfile::tempdir().unwrap();
    let run = |line: &str| run_command(&mut at_home(dir.path(), line), b"");
    run("profile add a -b h:1").ok();
    run("profile add a -b h:2").fails_with(1, "--replace");
    run("profile add a -b h:2 --replace").ok();
    run("profile add ../b -b h:1").fails_with(64, "the name of a profile");
    run("profile add b -b h:port").fails_with(64, "its port is not a number");
    run("profile add b -b h:1 --tls-trust missing.pem").fails_with(1, "missing.pem");
    for line in [
        "profile use b",
        "profile remove b",
        "topic list --profile b",
    ] {
        run(line).fails_with(5, "the profiles are a\n");
    }
    assert_eq!(run("profile use a -o json").json()["default"], "a");
    let listed = run("profile list -o json").json();
    assert_eq!(listed[0]["bootstrap"], "h:2");
    assert_eq!(listed[0]["default"], true);
    assert!(run("profile use --none -o json").json()["default"].is_null());
    run("profile use a").ok();
    let left = run("profile remove a -o json").json();
    assert_eq!(left, serde_json::json!({ "profiles": [], "default": null }));
}
