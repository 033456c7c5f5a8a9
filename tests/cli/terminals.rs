//! Output that goes to a terminal, to a pipe that closes, or to a full disk.

use std::fs::{self, File};
use std::io::PipeWriter;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use highwater_client::Client;
use highwater_tests::broker_process::binary;
use highwater_tests::command_line::{
    Broker, Run, clean, command, first_lines, read_all, run_command, signal, wait,
};
use highwater_tests::waiting::until;
use rustix::process::Signal;
use serde_json::Value;

use crate::output::Text as _;
use crate::shell::{At, Cli as _, with_topic};

/// Clears the screen in two ways, reverses the text, and begins a line.
const NAME: &str = "a\x1b[2J\u{9b}2J\u{202e}\r\nforged";
/// The names of users and tokens cannot have control characters.
const USER: &str = "u\u{202e}forged";

/// Commands whose output has `NAME` or `USER`.
const LISTINGS: [&str; 18] = [
    "group list",
    "group describe NAME",
    "group describe NAME --members",
    "group forget NAME --topic t --dry-run",
    "group delete xNAME --if-exists",
    "queue list",
    "queue describe qNAME",
    "queue resume qNAME",
    "txn list",
    "txn describe NAME",
    "user list",
    "token list",
    "acl list",
    "quota list",
    "top --once",
    "log dump DATA",
    "log dump DATA --decode group",
    "log dump DATA --decode transaction",
];

const OTHER_LISTINGS: [&str; 16] = [
    "topic list",
    "topic describe t",
    "topic offsets t",
    "partition list",
    "node list",
    "node describe 1",
    "node log-level",
    "cluster info",
    "cluster health",
    "cluster quorum",
    "cluster settings",
    "balance status",
    "doctor",
    "backup show BACKUP",
    "log verify DATA",
    "config explain",
];

fn closed_pipe() -> PipeWriter {
    std::io::pipe().unwrap().1
}

fn full_disk() -> File {
    File::options().write(true).open("/dev/full").unwrap()
}

#[track_caller]
fn status(command: &mut Command) -> Option<i32> {
    wait(&mut command.spawn().unwrap()).code()
}

#[track_caller]
fn assert_harmless(text: &str) {
    let is_raw = text.contains(['\x1b', '\u{9b}', '\u{202e}', '\r']);
    assert!(!is_raw && !text.contains("\nforged"), "{text:?}");
}

/// A broker whose data directory, like everything in it that can, has a hostile name.
struct Hostile {
    broker: Broker,
    dir: tempfile::TempDir,
}

impl Hostile {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let broker = Broker::start_in(&dir.path().join("data"), &[]);
        let link = dir.path().join(NAME);
        std::os::unix::fs::symlink(broker.data_dir(), link).unwrap();
        let hostile = Self { broker, dir };
        for line in [
            "topic create t -p 1",
            "produce t --transaction NAME",
            "consume t -e -g NAME",
            "queue create qNAME --topic t -c dead.letters=none",
            "user create USER --no-password",
            "token create USER --for USER -o json",
            "acl allow USER read --group NAME",
            "quota set --for-client NAME requests=100000",
            "backup create BACKUP",
        ] {
            let run = hostile.run(line);
            assert_eq!(run.status, 0, "{line}: {run:?}");
        }
        hostile
    }

    fn command(&self, line: &str) -> Command {
        let mut command = self.broker.command("");
        for word in line.split(' ') {
            match word {
                "DATA" => command.arg(self.dir.path().join(NAME)),
                "BACKUP" => command.arg(self.dir.path().join("backup")),
                word => command.arg(word.replace("NAME", NAME).replace("USER", USER)),
            };
        }
        command
    }

    #[track_caller]
    fn run(&self, line: &str) -> Run {
        let run = run_command(&mut self.command(line), b"x\n");
        assert_harmless(&run.stdout);
        assert_harmless(&run.stderr);
        run
    }
}

#[test]
fn commands_that_list_resources_escape_control_characters_in_names() {
    let hostile = Hostile::start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let member = runtime.block_on(async {
        let client = Client::builder().seed(&hostile.broker.address);
        let client = client.client_name(NAME).connect().await.unwrap();
        let member = client.consumer(NAME).topics(["t"]).instance(NAME);
        member.build().await.unwrap()
    });
    let describe = || hostile.run("group describe NAME -o json").json();
    until("the member has joined", || {
        describe()["members"][0].is_object()
    });

    for line in LISTINGS.into_iter().chain(OTHER_LISTINGS) {
        let text = hostile.run(line).stdout;
        let has_name = text.contains("forged") || OTHER_LISTINGS.contains(&line);
        assert!(has_name && !text.is_empty(), "{line}: {text}");
        let json = hostile.run(&format!("{line} -o json")).stdout;
        let mut values = serde_json::Deserializer::from_str(&json).into_iter::<Value>();
        assert!(!json.is_empty(), "{line}");
        assert!(values.all(|value| value.is_ok()), "{line}: {json}");

        let mut closed = hostile.command(line);
        closed.stdout(closed_pipe()).stderr(closed_pipe());
        // Status 2 reports findings, which depend on the machine.
        assert!(matches!(status(&mut closed), Some(0 | 2)), "{line}");
        let mut full = hostile.command(line);
        full.stdout(full_disk()).stderr(closed_pipe());
        assert_eq!(status(&mut full), Some(1), "{line}");
    }
    assert_eq!(hostile.run("group list -o json").json()[0]["name"], NAME);
    assert_eq!(hostile.run("user list -o json").json()[0]["name"], USER);
    let error = hostile.run("group describe xNAME").fails(5);
    error.assert_has("forged");
    let error = hostile.run("group describe xNAME -o json").fails(5);
    let error: Value = error.parse().unwrap();
    error["error"]["message"].as_str().unwrap().assert_has(NAME);
    hostile.run("consume USER").fails(64).assert_has("forged");

    let exported = hostile.dir.path().join("exported.toml");
    fs::write(&exported, hostile.run("apply --export").ok()).unwrap();
    let plan = hostile.run(&format!("apply {} --dry-run", exported.display()));
    plan.ok().assert_has("no changes");

    let mut watch = hostile.command("group describe NAME --watch");
    assert_eq!(status(watch.stdout(closed_pipe())), Some(0));
    runtime.block_on(async { drop(member) });
}

#[test]
fn lists_print_as_csv_in_which_names_stay_text() {
    let hostile = Hostile::start();
    hostile.run("consume t -e -g @SUM(1,2)").ok();
    hostile.run("topic create 007 -p 1").ok();
    for (line, part) in [
        ("group list", "\n\"'@SUM(1,2)\","),
        ("group describe NAME", "\n\"t\",0,"),
        ("group describe NAME --members", "id\n"),
        ("topic list", "\n\"'007\","),
        (
            "topic offsets t",
            "partition,end_offset,records,start_offset\n0,",
        ),
        ("topic config t", "\n\"retention.ms\","),
        ("partition list", "\n\"t\",0,"),
        ("node list", "\n1,"),
        ("cluster quorum", "\n1,"),
        ("cluster settings", "\n\"log.level\","),
        ("queue list", "\n\"qa\\u001b"),
        ("txn list", "\n\"a\\u001b"),
        ("user list", "\n\"u\\u202eforged\","),
        ("token list", "\n\"u\\u202eforged\","),
        ("acl list", "forged\","),
        ("quota list", ",100000"),
        ("backup show BACKUP", "\n\"t\","),
        ("doctor --list", "\n\"group-stuck\","),
    ] {
        hostile.run(&format!("{line} -o csv")).ok().assert_has(part);
    }
    let error = hostile.run("topic offsets missing -o csv").fails(5);
    assert!(error.starts_with("error: "), "{error}");
    for line in [
        "topic delete t -y",
        "consume t -e",
        "balance status --watch",
    ] {
        hostile
            .run(&format!("{line} --output csv"))
            .fails(64)
            .assert_has("CSV is");
    }
    hostile.run("topic describe t").ok();
}

#[test]
fn a_subcommand_of_rpk_or_a_script_of_kafka_gets_our_subcommand_as_a_hint() {
    for (line, hint) in [
        ("group seek billing --to start", "`highwater group reset`"),
        ("kafka-topics.sh --list", "`highwater topic list`"),
    ] {
        run_command(&mut command(line), b"")
            .fails(64)
            .assert_has(hint);
    }
}

#[test]
fn consume_replaces_control_characters_only_on_a_terminal() {
    let broker = with_topic("t -p 1");
    let record = "a\x1b[2J\u{9b}\u{202e}\tä\n";
    broker.feed("produce t", record);
    assert_eq!(broker.ok("consume t -e"), record);
    let on_terminal = |options: &str| {
        let line = format!(r#""$PROGRAM" consume t -e -b {} {options}"#, broker.address);
        let mut script = clean("script");
        script.args(["-qc", &line, "/dev/null"]);
        script.env("PROGRAM", binary()).env("SHELL", "/bin/sh");
        run_command(&mut script, b"").ok()
    };
    let shown = "a\u{fffd}[2J\u{fffd}\u{fffd}\tä";
    on_terminal("").assert_has(&format!("{shown}\r\n"));
    on_terminal(r"-f '\x1b[1m%S %v'").assert_has(&format!("\x1b[1m13 {shown}"));
    on_terminal("--output json").assert_has(r#""a\u001b[2J\u009b\u202e\tä""#);
}

#[test]
fn a_broker_escapes_its_log_output_and_keeps_running_if_stderr_is_unwritable() {
    let dir = tempfile::tempdir().unwrap();
    let serve = |format: &str, log: Stdio| {
        let mut broker = command("broker --listen 127.0.0.1:0 --admin off --console off");
        broker.args(["--set", "kafka.listeners=off", "--set", format]);
        broker.args(["--set", "schemas.listen=off"]);
        broker.arg("-d").arg(dir.path().join(USER));
        let mut broker = broker.stdout(Stdio::piped()).stderr(log).spawn().unwrap();
        let log = broker.stderr.take().map(read_all);
        let ready = first_lines(&mut broker, 1).remove(0);
        let address = ready.split(' ').nth(5).unwrap();
        let listed = At(address.to_owned()).run("topic list");
        signal(&broker, Signal::TERM);
        assert!(wait(&mut broker).success());
        listed.ok();
        assert_harmless(&ready);
        log.map(|log| log.join().unwrap()).unwrap_or_default()
    };
    for format in ["log.format=text", "log.format=json"] {
        let log = serve(format, Stdio::piped());
        assert_harmless(&log);
        log.assert_has(r"u\u202eforged");
    }
    serve("log.format=text", closed_pipe().into());
    serve("log.format=json", full_disk().into());
}

/// `highwater_terminal::output` escapes what it prints, and never panics.
#[test]
fn subcommands_print_only_through_the_output_module() {
    /// They write records, a screen or a log, and escape these themselves. `hangup.rs` only watches stdout.
    const EXCEPTIONS: [&str; 7] = [
        "backup/sink.rs",
        "broker/log_lines.rs",
        "consume",
        "hangup.rs",
        "log/dump.rs",
        "top/terminal.rs",
        "user/password.rs",
    ];
    const WRITES: [&str; 6] = [
        "print!(",
        "println!(",
        "::stdout()",
        "::stderr()",
        " stdout()",
        " stderr()",
    ];
    let tools = Path::new(env!("CARGO_MANIFEST_DIR")).join("tools");
    let mut paths = vec![
        tools.join("cli/src"),
        tools.join("bench/src"),
        tools.join("transfer/src"),
    ];
    while let Some(path) = paths.pop() {
        if EXCEPTIONS.iter().any(|one| path.ends_with(one)) {
            continue;
        }
        if path.is_dir() {
            let entries = fs::read_dir(&path).unwrap();
            paths.extend(entries.map(|entry| entry.unwrap().path()));
            continue;
        }
        for line in fs::read_to_string(&path).unwrap().lines() {
            let writes = WRITES.iter().any(|write| line.contains(write));
            let only_asks = line.contains("().is_terminal()");
            assert!(!writes || only_asks, "{}: {line}", path.display());
        }
    }
}

#[test]
fn other_users_get_no_rights_on_a_file_into_which_private_output_is_redirected() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    let at = At(broker.address.clone());
    at.ok("topic create t");
    at.ok("user create ann --no-password");
    let path = dir.path().join("output");
    for (line, expected) in [
        ("token create script --for ann", 0o640),
        ("backup create -", 0o640),
        ("apply --export", 0o640),
        ("topic list", 0o644),
    ] {
        let file = File::create(&path).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        assert_eq!(status(at.command(line).stdout(file)), Some(0), "{line}");
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, expected, "{line}");
    }
}
