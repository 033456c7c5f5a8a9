//! The image by itself: one broker, started by `docker run`.

use std::process::Command;

use highwater_kafka::messages::metadata::MetadataRequest;
use highwater_tests::kafka_connection::KafkaConnection;

use super::command::{Run, administrator, docker, image, run, unique, wait_until};

/// A container and its volume. Both are removed when it is dropped.
struct Container {
    name: String,
}

impl Container {
    /// Without a published port, because all requests come from inside the container.
    fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a container with further options of `docker run`, and waits until it is healthy.
    fn start_with(options: &[&str]) -> Self {
        let (name, _) = unique();
        let container = Self { name };
        let volume = format!("{}:/var/lib/highwater", container.name);
        let mut args = vec!["run", "--detach", "--name", &container.name];
        args.extend(["--read-only", "--cap-drop", "ALL", "--volume", &volume]);
        args.extend(options);
        args.push(image());
        docker(&args).ok();
        container.wait_until_healthy();
        container
    }

    fn inspect(&self, format: &str) -> String {
        let shown = docker(&["inspect", "--format", format, &self.name]).ok();
        shown.trim().to_owned()
    }

    fn wait_until_healthy(&self) {
        wait_until(
            &format!("{} is healthy", self.name),
            || self.inspect("{{.State.Status}} {{.State.Health.Status}}"),
            |state| state == "running healthy",
        );
    }

    fn exec(&self, line: &str, input: &str) -> Run {
        let mut command = Command::new("docker");
        command.args(["exec", "--interactive", &self.name, "highwater"]);
        run(command.args(line.split(' ')), input)
    }

    fn records(&self) -> String {
        self.exec("consume t -e", "").ok()
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let logs = docker(&["logs", &self.name]);
            eprintln!("{}{}", logs.stdout, logs.stderr);
        }
        let _ = docker(&["rm", "--force", &self.name]);
        let _ = docker(&["volume", "rm", "--force", &self.name]);
    }
}

#[test]
fn a_broker_container_keeps_its_records_across_a_stop_and_a_kill() {
    let container = Container::start();
    // For buckets.
    let authorities = "/etc/ssl/certs/ca-certificates.crt";
    docker(&[
        "exec",
        &container.name,
        "grep",
        "-q",
        "BEGIN CERTIFICATE",
        authorities,
    ])
    .ok();
    container.exec("topic create t -p 1 -r 1", "").ok();
    container.exec("produce t", "one\ntwo\n").ok();

    // The shutdown is clean only if SIGTERM reaches the broker, not a shell.
    docker(&["stop", "--time", "60", &container.name]).ok();
    assert_eq!(container.inspect("{{.State.ExitCode}}"), "0");
    docker(&["start", &container.name]).ok();
    container.wait_until_healthy();
    container.exec("produce t", "three\n").ok();
    assert_eq!(container.records(), "one\ntwo\nthree\n");

    docker(&["kill", &container.name]).ok();
    docker(&["start", &container.name]).ok();
    container.wait_until_healthy();
    assert_eq!(container.records(), "one\ntwo\nthree\n");
}

/// The image exposes the port for Kafka's clients, so its listener must be open beyond the container.
#[test]
fn a_kafka_client_on_the_host_reaches_the_broker_through_the_published_port() {
    let (_, host) = unique();
    let container = Container::start_with(&["--publish", &format!("{host}:9092:9092")]);
    let address = format!("{host}:9092").parse().unwrap();
    let (tls, _files) = administrator(|name| {
        let path = format!("/var/lib/highwater/security/user-admin/{name}");
        docker(&["exec", &container.name, "cat", &path]).ok()
    });
    let mut connection = KafkaConnection::open(address).with_tls_to("localhost", &tls);
    let metadata = connection.ask(&MetadataRequest::default(), 12);
    let [broker] = &metadata.brokers[..] else {
        panic!("{metadata:?}");
    };
    // Clients reconnect to the advertised address. A container with another published port must advertise that port.
    assert_eq!((&*broker.host, broker.port), ("localhost", 9092));
}

#[test]
fn the_container_health_check_fails_while_the_broker_does_not_respond() {
    let container = Container::start();
    // The broker process is suspended; the container keeps running.
    docker(&["kill", "--signal", "STOP", &container.name]).ok();
    let health = container.exec("health --timeout 500ms", "");
    docker(&["kill", "--signal", "CONT", &container.name]).ok();
    health.fails_with("no response");
    let health = || container.exec("health", "");
    wait_until("it answers again", health, |health| health.ok);
}

#[test]
fn the_broker_runs_unprivileged_on_a_read_only_file_system() {
    let container = Container::start();
    assert_eq!(container.inspect("{{.Config.User}}"), "7171:7171");
    let status = docker(&["exec", &container.name, "cat", "/proc/1/status"]).ok();
    let line = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name));
        let line = line.unwrap_or_else(|| panic!("no {name} in {status}"));
        line.split_whitespace().collect::<Vec<_>>()
    };
    assert_eq!(line("Name:"), ["highwater"]);
    assert_eq!(line("Uid:"), ["7171"; 4]);
    assert_eq!(line("CapEff:"), ["0000000000000000"]);
    // 2 means that a filter is active: the engine's default seccomp profile.
    assert_eq!(line("Seccomp:"), ["2"]);
    docker(&["exec", &container.name, "touch", "/usr/local/bin/x"]).fails_with("Read-only");
}
