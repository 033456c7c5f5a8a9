//! `highwater broker` as a process: start, shutdown and persistence.

use std::process::{Command, Stdio};

use highwater_tests::command_line::{Broker, command, run_command};

use crate::output::{Outcome as _, Text as _, len};
use crate::shell::Cli as _;

#[test]
fn the_broker_prints_all_listener_addresses_when_it_is_ready() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("server.properties");
    let text = "process.roles=broker,controller\r\ncontroller.listener.names=CONTROLLER\r\n\
        listeners=A://127.0.0.1:0,B://127.0.0.2:0,CONTROLLER://:9093\r\n\
        socket.request.max.bytes=104857600\r\n";
    std::fs::write(&file, text).unwrap();
    let flags = ["--config", file.to_str().unwrap()];
    let mut broker = Broker::start_in(&dir.path().join("data"), &flags);
    let data = broker.data_dir().display().to_string();
    let (_, kafka) = broker.ready_line.split_once(" kafka ").unwrap();
    let (kafka, _) = kafka.split_once(' ').unwrap();
    assert_eq!(kafka.split(',').count(), 2, "{kafka}");
    for address in kafka.split(',') {
        std::net::TcpStream::connect(address).unwrap();
    }
    let (_, schemas) = broker.ready_line.split_once(" schemas http://").unwrap();
    let (schemas, _) = schemas.split_once(' ').unwrap();
    std::net::TcpStream::connect(schemas).unwrap();
    let expected = format!(
        "highwater broker 1 ready: client {} admin {} console off kafka {kafka} schemas http://{schemas} data {data}",
        broker.address, broker.admin
    );
    assert_eq!(broker.ready_line, expected);
    broker.stop();
}

#[test]
fn acknowledged_records_survive_a_clean_restart_and_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    {
        let mut broker = Broker::start_in(dir.path(), &[]);
        broker.ok("topic create t -p 1");
        broker.feed("produce t", "one\ntwo\n");
        broker.stop();
    }
    {
        // Dropping the broker kills it.
        let broker = Broker::start_in(dir.path(), &[]);
        broker.feed("produce t", "three\n");
    }
    let broker = Broker::start_in(dir.path(), &[]);
    assert_eq!(broker.ok("consume t -e"), "one\ntwo\nthree\n");
}

#[test]
fn a_second_broker_on_the_same_data_directory_does_not_start() {
    let broker = Broker::start();
    let mut second = command("broker --listen 127.0.0.1:0 --admin off --data-dir");
    second.arg(broker.data_dir());
    run_command(&mut second, b"").fails_with(1, "error: the broker did not start: data directory");
}

#[test]
fn all_configuration_errors_are_reported_together() {
    let mut command = command("broker --set retention.msx=1d --set segment.bytes=lots --listen x");
    command.env("HIGHWATER_NUM_PARTITIONS", "none");
    let error = run_command(&mut command, b"").fails(1);
    let faults = error.lines().filter(|line| line.starts_with("fault: "));
    assert_eq!(faults.count(), 4, "{error}");
    error.assert_has("did you mean `retention.ms`");
    error.assert_has("error: the configuration has 4 faults");
}

#[test]
fn the_environment_variable_for_the_config_file_is_ignored_if_blank() {
    let check = |value: &str| {
        let mut command = command("config check");
        run_command(
            command
                .env("HIGHWATER_CONFIG", value)
                .env("HIGHWATER_RACK", ""),
            b"",
        )
    };
    check("").ok_with("is valid");
    check(" \r").ok_with("is valid");
    let missing = check("\"/no/such\"\r");
    missing.exits_with(2, "cannot read /no/such: ");
    missing.exits_with(2, "HIGHWATER_CONFIG");
}

/// Starts a broker in a terminal, with its configuration from a pipe, and stops it once it is ready. Returns the screen.
fn screen_of(flags: &str, redirection: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    let line = format!(
        "mkfifo out; printf '%s\\n' broker.id=7 listeners=off num.io.threads=8 | \"$PROGRAM\" broker --config - \
         --listen 127.0.0.1:0 --admin off --console off --set schemas.listen=off {flags} >out {redirection} & \
         read -r ready <out; kill $!; wait; echo \"$ready\"; if [ -f log ]; then cat log; fi"
    );
    // `script` provides the terminal.
    let mut script = Command::new("script");
    script
        .args(["-qc", &line, "/dev/null"])
        .current_dir(dir.path());
    script.env_clear().envs([
        ("PROGRAM", env!("CARGO_BIN_EXE_highwater")),
        ("PATH", "/usr/bin:/bin"),
        ("SHELL", "/bin/sh"),
        ("NO_COLOR", "1"),
    ]);
    let screen = run_command(&mut script, b"").ok();
    screen.assert_has_all(&["broker 7 ready", " kafka off ", "ignored: num.io.threads"]);
    screen
}

#[test]
fn a_terminal_gets_no_routine_log_lines_unless_a_level_is_set() {
    let routine = "highwater broker is starting";
    // `--secure` loads the configuration twice, and a pipe can be read only once.
    let quiet = screen_of("--secure", "");
    assert!(!quiet.contains(routine), "{quiet}");
    quiet.assert_has("export HIGHWATER_CLIENT_CONFIG=");
    screen_of("--set log.level=info", "").assert_has(routine);
    screen_of("", "2>log").assert_has(routine);
}

#[test]
fn the_startup_error_names_a_listen_address_that_is_already_in_use() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let dir = tempfile::tempdir().unwrap();
    let mut command = command(&format!("broker --listen {address} --admin off --data-dir"));
    command.arg(dir.path()).stdout(Stdio::null());
    run_command(&mut command, b"").fails_with(1, &address);
}

#[test]
fn flags_win_over_the_file_and_the_environment() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("highwater.toml");
    std::fs::write(&file, "num.partitions = 2\nretention.ms = \"1d\"\n").unwrap();
    let mut flags = vec!["--config", file.to_str().unwrap()];
    flags.extend(["--set", "num.partitions=5", "--node-id", "7"]);
    let broker = Broker::start_in(&dir.path().join("data"), &flags);
    let ready = &broker.ready_line;
    assert!(ready.starts_with("highwater broker 7 ready"), "{ready}");
    broker.ok("topic create t");
    let offsets = broker.json("topic offsets t -o json");
    assert_eq!(len(&offsets), 5);
    let configs = broker.json("topic config t get retention.ms -o json");
    assert_eq!(configs[0]["source"], "broker");
}
