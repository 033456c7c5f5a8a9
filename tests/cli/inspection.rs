//! `highwater top`, `cluster settings` and `support bundle`.

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use highwater_tests::command_line::{Broker, launches, run, run_command, start_cluster, wait};
use rustix::process::{Pid, Signal, kill_process};

use crate::output::{Outcome as _, Text as _};
use crate::shell::{Cli as _, SESSION_FOR_SLOW_DISK};

/// The files of a bundle, without its folder.
fn unpacked(path: &Path) -> BTreeMap<String, String> {
    let file = std::fs::File::open(path).unwrap();
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(file));
    let files = archive.entries().unwrap().map(|entry| {
        let (mut entry, mut text) = (entry.unwrap(), String::new());
        entry.read_to_string(&mut text).unwrap();
        let path = entry.path().unwrap().display().to_string();
        (path.split_once('/').unwrap().1.to_owned(), text)
    });
    files.collect()
}

#[test]
fn the_top_command_prints_once_and_exits_if_stdout_is_not_a_terminal() {
    let dir = tempfile::tempdir().unwrap();
    let broker = Broker::start_in(dir.path(), &["--set", SESSION_FOR_SLOW_DISK]);
    broker.ok("topic create idle orders -p 1");
    broker.feed("produce orders", "a\nb\nc\n");
    broker.ok("consume orders -g billing -o start -n 1");
    let frame = broker.json("top -o json");
    assert_eq!(frame["brokers"][0]["state"], "online", "{frame}");
    let by_size = broker.json("top --sort size -o json");
    assert_eq!(by_size["topics"][0]["name"], "orders", "{by_size}");
    assert_eq!(by_size["topics"][0]["records"], 3);
    assert_eq!(by_size["groups"][0]["lag_records"], 2, "{by_size}");
    let text = broker.ok("top --sort name -n 1");
    for part in ["healthy: ", "\nidle ", "(1 of 2)", "\nbilling "] {
        assert!(text.contains(part), "no {part:?} in\n{text}");
    }
    assert!(!text.contains('\x1b'), "{text:?}");
}

#[test]
fn the_top_command_restores_the_terminal_on_quit_and_on_sigterm() {
    let broker = Broker::start();
    for signal in [None, Some(Signal::TERM)] {
        // `script` provides the terminal; `stty -g` prints its modes.
        let line =
            r#"stty -g; sh -c 'echo "pid $$."; exec "$HIGHWATER" top -b "$BROKER"'; stty -g"#;
        let mut script = Command::new("script");
        script.args(["-qc", line, "/dev/null"]).envs([
            ("HIGHWATER", env!("CARGO_BIN_EXE_highwater")),
            ("BROKER", &broker.address),
            ("SHELL", "/bin/sh"),
            ("TERM", "xterm"),
            ("XDG_CONFIG_HOME", "/nonexistent"),
        ]);
        let script = script.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = script.spawn().unwrap();
        let (mut keys, mut screen) = (child.stdin.take().unwrap(), child.stdout.take().unwrap());
        let (sender, chunks) = mpsc::channel();
        std::thread::spawn(move || {
            let mut chunk = [0; 4096];
            while let Ok(length @ 1..) = screen.read(&mut chunk) {
                let _ = sender.send(String::from_utf8_lossy(&chunk[..length]).into_owned());
            }
        });
        let mut text = String::new();
        let mut await_text = |wanted: &str| {
            while !text.contains(wanted) {
                let chunk = chunks.recv_timeout(Duration::from_secs(60));
                text += &chunk.unwrap_or_else(|_| panic!("no {wanted:?} in {text:?}"));
            }
            text.clone()
        };
        await_text("sort: rate");
        keys.write_all(b"s").unwrap();
        let shown = await_text("sort: size");
        let (_, rest) = shown.split_once("pid ").unwrap();
        let (pid, _) = rest.split_once('.').unwrap();
        match signal {
            None => keys.write_all(b"q").unwrap(),
            Some(signal) => {
                kill_process(Pid::from_raw(pid.parse().unwrap()).unwrap(), signal).unwrap();
            }
        }
        let modes = shown.lines().next().unwrap();
        await_text(&format!("\x1b[?25h\x1b[?1049l{modes}"));
        wait(&mut child);
    }
}

#[test]
fn a_support_bundle_omits_the_credentials_of_a_failing_object_store() {
    let dir = tempfile::tempdir().unwrap();
    let (keys, path) = (dir.path().join("keys"), dir.path().join("bundle.tar.gz"));
    let text = "AWS_ACCESS_KEY_ID=planted-id\nAWS_SECRET_ACCESS_KEY=planted-key\n";
    highwater_security::Secret::new(text.to_owned())
        .write(&keys)
        .unwrap();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let settings = [
        "log.level=debug",
        "tier.store=s3://silent",
        "tier.timeout=1s",
        &format!("tier.endpoint=http://{}", silent.local_addr().unwrap()),
        &format!("tier.credentials={}", keys.display()),
    ];
    let flags = settings.map(|setting| ["--set", setting]);
    let broker = Broker::start_in(&dir.path().join("data"), flags.as_flattened());
    broker.ok("topic create t -p 1 -c tiered=on");
    highwater_tests::waiting::until("the store fails", || {
        broker.run("doctor").stdout.contains("cannot use the store")
    });
    broker.ok(&format!("support bundle {}", path.display()));
    let all: String = unpacked(&path).into_values().collect();
    assert!(all.contains("s3://silent") && !all.contains("planted"));
}

#[test]
fn a_support_bundle_contains_no_secrets_and_no_record_data() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    // The most talkative log is the most likely to leak.
    let talkative = "log.level=warn,highwater=trace";
    let flags = [
        "--secure",
        "--set",
        talkative,
        "--set",
        SESSION_FOR_SLOW_DISK,
    ];
    let broker = Broker::start_in(&data, &flags);
    let config = data.join("security/user-admin/client.toml");
    let as_admin = |line: &str, input: &str| {
        let mut command = broker.command(line);
        command.arg("--client-config").arg(&config);
        run_command(&mut command, input.as_bytes()).ok()
    };
    as_admin("topic create orders -p 1 -c retention.ms=3d", "");
    as_admin(
        "produce orders -K : -H name=planted-header",
        "planted-key:planted-value\n",
    );
    as_admin("consume orders -g billing -o start -n 1", "");
    as_admin("user create alice", "planted-password\n");
    let token = as_admin("token create scraper --for alice", "");
    as_admin("acl allow User:alice describe --cluster", "");
    let password = dir.path().join("password");
    let alice = data.join("security/user-admin/alice.toml");
    let text =
        format!("tls.trust.file = 'nodes-ca.pem'\nuser = 'alice'\npassword.file = {password:?}");
    std::fs::write(&alice, text).unwrap();
    let bundle_of_alice = |secret: &str, file: &Path| {
        std::fs::write(&password, secret).unwrap();
        std::fs::set_permissions(&password, Permissions::from_mode(0o600)).unwrap();
        let (file, alice) = (file.to_str().unwrap(), alice.to_str().unwrap());
        broker.run_args(&["support", "bundle", file, "--client-config", alice])
    };
    let partial = dir.path().join("partial.tar.gz");
    bundle_of_alice("planted-guess", &partial).fails(4);
    let swapped = [
        "topic",
        "list",
        "--user",
        "planted-as-name",
        "--client-config",
    ];
    let swapped = broker.run_args(&[&swapped[..], &[alice.to_str().unwrap()]].concat());
    swapped.stderr.assert_has("authentication failed");
    bundle_of_alice("planted-password", &partial).fails(2);
    let files = unpacked(&partial);
    files["manifest.json"].assert_has("alice may not Alter Cluster");
    assert!(
        files.values().all(|text| !text.contains("orders")),
        "{files:?}"
    );

    let path = dir.path().join("bundle.tar.gz");
    as_admin(&format!("support bundle {}", path.display()), "");
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let files = unpacked(&path);
    for (file, part) in [
        ("manifest.json", r#""missing": {}"#),
        ("findings.json", "healthy"),
        ("settings.json", r#""source": "--set""#),
        ("topic-settings.json", "retention.ms"),
        ("groups.json", "orders/0"),
        ("acls.json", "User:alice"),
        ("brokers/1/load.json", r#""name": "orders""#),
        ("brokers/1/metrics.txt", "highwater_partition_log_end"),
        ("brokers/1/log.txt", "login failed"),
        ("brokers/1/log.txt", "no user has this name"),
    ] {
        let text = &files[file];
        assert!(text.contains(part), "no {part} in {file}: {text}");
    }
    let read = |file: &str| std::fs::read_to_string(data.join(file)).unwrap();
    let secrets = [
        token,
        read("admin.token"),
        read("security/user-admin/password"),
    ];
    let secrets = secrets.iter().map(|secret| secret.trim());
    for secret in secrets.chain(["planted", "PRIVATE KEY"]) {
        assert!(secret.len() > 6 && !secret.contains('\n'), "{secret}");
        for (file, text) in &files {
            assert!(!text.contains(secret), "{file} has {secret}");
        }
    }
}

#[test]
fn the_cluster_settings_command_first_lists_the_settings_that_differ_between_brokers() {
    let dir = tempfile::tempdir().unwrap();
    let mut launches = launches(dir.path(), 3, &[]);
    launches[1] = launches[1]
        .clone()
        .settings(["retention.ms=3d", "heal.moves.max=20"]);
    let mut cluster = start_cluster(launches);
    let seeds = cluster.seeds().to_vec();
    let ask = |line: &str| run(&format!("{line} -b {}", seeds[0]));
    ask("cluster health --wait healthy").ok();

    let text = ask("cluster settings").ok();
    let words = |line: &str| Vec::from_iter(line.split_whitespace()).join(" ");
    let lines: Vec<_> = text.lines().map(words).collect();
    assert_eq!(lines[0], "The brokers differ in:", "{text}");
    assert!(lines[2].starts_with("retention.ms 1,3 "), "{text}");
    assert_eq!(lines[3..6], ["2 3d --set", "", "Other settings:"], "{text}");
    assert!(!text.contains("heal.moves.max"), "the default: {text}");
    ask("cluster settings --check").fails(2);
    ask("cluster settings heal. --check").ok_with("heal.after (default: ");
    ask("cluster settings nothing").fails(5);

    cluster.kill(2).unwrap();
    let path = dir.path().join("bundle.tar.gz");
    let line = format!("support bundle {} --timeout 5s -o json", path.display());
    let result = ask(&line).json_with_status(2);
    let missing = &result["missing"];
    assert!(missing["brokers/3/log.txt"].is_string(), "{result}");
    let files = unpacked(&path);
    assert!(files["manifest.json"].contains("brokers/3/load.json"));
    assert!(files["brokers/2/log.txt"].contains("broker serves clients"));
    ask(&line).fails_with(1, "never replaces");
}
