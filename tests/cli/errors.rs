//! What a user sees when something goes wrong: one line, a hint, and the right exit status.

use highwater_tests::cluster_process::free_addresses;
use highwater_tests::command_line::{command_at, run, run_args, run_command};

use crate::output::{Outcome as _, Text as _};

/// An address on which no process listens, and which no other test takes.
fn closed_port() -> String {
    free_addresses(1).remove(0)
}

#[test]
fn an_unreachable_broker_gives_an_error_with_its_address_and_a_hint() {
    let address = closed_port();
    for line in [
        "topic list",
        "cluster info",
        "consume t",
        "produce t",
        "topic offsets t",
    ] {
        let error = run(&format!("{line} -b {address}")).fails(1);
        let lines: Vec<&str> = error.lines().collect();
        assert_eq!(lines.len(), 2, "{error}");
        assert!(lines[0].starts_with("error: "), "{error}");
        lines[0].assert_has(&address);
        assert!(lines[1].starts_with("hint: "), "{error}");
        lines[1].assert_has("highwater broker");
    }
}

#[test]
fn a_usage_error_does_not_repeat_control_characters() {
    let error = run_args(&["consume", "a\u{9b}2J\r"]).fails(64);
    assert!(error.contains("a\u{fffd}2J\u{fffd}"), "{error:?}");
    assert!(!error.contains(['\u{9b}', '\r']), "{error:?}");
}

#[test]
fn an_unreachable_broker_gives_connect_failed_in_json_output() {
    let error = run_args(&["topic", "list", "-o", "json", "-b", &closed_port()]).fails(1);
    let error: serde_json::Value = serde_json::from_str(&error).unwrap();
    assert_eq!(error["error"]["code"], "ConnectFailed");
    let hint = error["error"]["hint"].as_str().unwrap();
    hint.assert_has("highwater broker");
}

#[test]
fn a_server_that_never_responds_gives_a_timeout_with_a_hint() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    run(&format!("topic list -b {address} --timeout 200ms")).fails_with(3, "hint: ");
}

#[test]
fn usage_errors_exit_with_status_64() {
    for line in [
        "nonsense",
        "topic",
        "consume",
        "consume t -o sideways",
        "consume t -f %q",
        "produce t --acks 2",
        "topic create t -p 0",
        "topic list -b host:port",
    ] {
        let run = run(line);
        assert_eq!(run.status, 64, "{line}: {run:?}");
    }
    run("consume t -o sideways").fails_with(64, "@-1h:end");
}

#[test]
fn running_without_arguments_prints_help_that_ends_with_suggested_commands() {
    let help = run("").fails(64);
    let last: Vec<&str> = help.trim_end().lines().rev().take(3).collect();
    assert!(last[2].ends_with("Try first:"), "{help}");
    assert!(last[1].trim().starts_with("highwater demo "), "{help}");
    assert!(last[0].trim().starts_with("highwater broker "), "{help}");
}

#[test]
fn every_form_of_help_has_examples() {
    for (line, example) in [
        ("--help", "topic create orders"),
        ("topic --help", "topic trim orders"),
        ("user delete --help", "user delete billing"),
        ("backup restore -h", "backup restore /backups/monday"),
        ("help topic config get", "topic config orders get"),
    ] {
        let help = run(line).ok();
        let example = format!("\n  highwater {example}");
        assert!(help.contains(&example), "{line}: {help}");
    }
}

#[test]
fn man_pages_preserve_line_breaks_in_examples() {
    let dir = tempfile::tempdir().unwrap();
    let pages = dir.path().join("man1");
    run_args(&["manual", pages.to_str().unwrap()]).ok();
    let page = |name| std::fs::read_to_string(pages.join(name)).unwrap();
    assert!(page("highwater.1").contains("\n.nf\n  highwater demo "));
    assert!(page("highwater-topic-create.1").contains("partitions"));
    assert!(page("highwater-user-list.1").contains("\n.nf\n  highwater user list"));
    assert!(!pages.join("highwater-help.1").exists());
}

#[test]
fn shell_completion_scripts_include_the_subcommands() {
    for shell in ["bash", "zsh", "fish"] {
        let script = run(&format!("completion {shell}")).ok();
        for subcommand in ["produce", "consume", "add-partitions"] {
            assert!(script.contains(subcommand), "{shell} lacks {subcommand}");
        }
    }
}

#[test]
fn the_cli_tries_each_bootstrap_address_in_turn() {
    let broker = highwater_tests::command_line::Broker::start();
    let closed = closed_port();
    run_args(&["topic", "list", "-b", &closed, "-b", &broker.address]).ok();
    let both = format!("{closed},{}", broker.address);
    run_command(&mut command_at(&both, "topic list"), b"").ok();
}
