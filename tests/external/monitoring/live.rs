//! Prometheus scrapes a closed cluster of three, with the configuration of `docs/operating/MONITORING.md`.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Write as _};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use highwater_broker::free_loopback_addresses;
use highwater_diagnosis::checks;
use highwater_rig::{Cleanup, Cluster, Launch};
use highwater_tests::broker_process::binary;
use highwater_tests::command_line::{as_user, command, highwater, run, run_args, run_command};
use highwater_tests::http;
use serde_json::Value;

const WITHIN: Duration = Duration::from_secs(120);

/// Ends its process when the test ends.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

struct Prometheus {
    address: SocketAddr,
    _process: Running,
}

impl Prometheus {
    /// `dir` has the files that the documented configuration names.
    fn start(dir: &Path, cluster: &Cluster) -> Self {
        let document = include_str!("../../../docs/operating/MONITORING.md");
        let (_, config) = document.split_once("```yaml\n").unwrap();
        let mut config = config.split_once("```").unwrap().0.replace("15s", "1s");
        for (broker, id) in cluster.processes().zip(1..) {
            let admin = broker.admin_address().to_string();
            config = config.replace(&format!("db{id}.example:7180"), &admin);
        }
        std::fs::write(dir.join("prometheus.yml"), config).unwrap();
        let address = free_loopback_addresses(1).unwrap()[0];
        let process = Command::new("prometheus")
            .current_dir(dir)
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=series"])
            .arg("--log.level=warn")
            .arg(format!("--web.listen-address={address}"))
            .spawn();
        Self {
            address,
            _process: Running(process.unwrap()),
        }
    }

    /// `Null` while Prometheus is starting.
    fn get(&self, path: &str) -> Value {
        let line = format!("GET /api/v1/{path}");
        match http::request(&self.address.to_string(), &line, &[], "") {
            Ok(response) => serde_json::from_str(&response.body).unwrap_or_default(),
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => Value::Null,
            Err(error) => panic!("{line}: {error}"),
        }
    }

    /// The series of an expression whose value is a number.
    fn query(&self, expression: &str) -> Vec<Value> {
        let encoded: String = expression
            .bytes()
            .map(|byte| format!("%{byte:02X}"))
            .collect();
        let response = self.get(&format!("query?query={encoded}"));
        assert_ne!(response["status"], "error", "{expression}: {response}");
        let series = response["data"]["result"].as_array().into_iter().flatten();
        let numbers = series.filter(|one| one["value"][1] != "NaN");
        numbers.cloned().collect()
    }

    fn firing(&self) -> BTreeSet<String> {
        let alerts = self.query("ALERTS{alertstate='firing'}");
        let code = |alert: &Value| alert["metric"]["code"].as_str().unwrap().to_owned();
        alerts.iter().map(code).collect()
    }

    #[track_caller]
    fn fires(&self, codes: &[&str]) {
        until(|| {
            let firing = self.firing();
            let quiet = codes.iter().filter(|code| !firing.contains(**code));
            quiet.map(|code| format!("{code} does not fire")).collect()
        });
    }
}

/// Waits until nothing is missing.
#[track_caller]
fn until(mut missing: impl FnMut() -> Vec<String>) {
    let began = Instant::now();
    loop {
        let missing = missing();
        if missing.is_empty() {
            return;
        }
        assert!(began.elapsed() < WITHIN, "{missing:#?}");
        std::thread::sleep(Duration::from_millis(500));
    }
}

/// The selectors of an expression. One that names no real metric or label would keep a rule quiet for ever.
fn selectors(expression: &str) -> Vec<String> {
    let starts = ["highwater_", "process_"].into_iter();
    let starts = starts.flat_map(|prefix| expression.match_indices(prefix));
    let selectors = starts.map(|(start, _)| {
        let rest = &expression[start..];
        let name = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let name = name.unwrap_or(rest.len());
        match rest[name..].starts_with('{') {
            true => rest[..=rest.find('}').unwrap()].to_owned(),
            false => rest[..name].to_owned(),
        }
    });
    selectors.collect()
}

/// The expressions of both dashboards, and the selectors of all rules.
fn expressions() -> BTreeSet<String> {
    let rules = checks().filter_map(|check| check.alert);
    let mut all: BTreeSet<String> = rules
        .flat_map(|alert| selectors(alert.expression))
        .collect();
    for kind in ["cluster", "topic"] {
        let dashboard = run_args(&["monitoring", "dashboard", kind]).json();
        for panel in dashboard["panels"].as_array().unwrap() {
            for target in panel["targets"].as_array().into_iter().flatten() {
                let expression = target["expr"].as_str().unwrap();
                let expression = expression
                    .replace("$job", "highwater")
                    .replace("$topic", "orders");
                all.insert(expression.replace("$__rate_interval", "1m"));
            }
        }
    }
    assert!(all.len() > 100);
    all
}

fn closed_cluster(dir: &Path) -> (Cluster, String) {
    let pki = dir.join("pki");
    let hosts = free_loopback_addresses(3).unwrap();
    let hosts = || hosts.iter().map(SocketAddr::ip).zip(1..);
    let mut init = highwater();
    init.args(["security", "init", "--dir"]).arg(&pki);
    init.args(hosts().map(|(host, id)| format!("--node={id}={host},127.0.0.1")));
    run_command(&mut init, b"").ok();
    let launches = hosts().map(|(host, id)| {
        let config = pki.join(format!("node-{id}/highwater.toml"));
        let data = dir.join(format!("data-{id}"));
        Launch::new(binary(), &format!("{host}:7171"), &data)
            .arguments(["--config".into(), config])
            .settings(["groups.partitions=3", "transactions.partitions=3"])
            .settings([format!("kafka.listeners=kafka://{host}:9092")])
            .log_to(&dir.join(format!("log-{id}")))
    });
    let cluster = Cluster::start(launches.collect(), &Cleanup::default()).unwrap();
    (cluster, format!("{}:9092", hosts().next().unwrap().0))
}

#[test]
fn every_prometheus_query_returns_data_and_injected_faults_fire_their_alerts() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, pki) = (dir.path(), dir.path().join("pki"));
    let (mut cluster, kafka) = closed_cluster(dir);
    let user = pki.join("user-admin");
    let admin = |line: &str| as_user(&user, line, b"").ok();
    admin("cluster health --wait healthy");
    admin("user create monitor --no-password");
    admin("acl allow monitor describe --cluster");
    let token = admin("token create prometheus --for monitor");
    std::fs::write(dir.join("prometheus.token"), token).unwrap();
    std::fs::copy(user.join("nodes-ca.pem"), dir.join("nodes-ca.pem")).unwrap();
    // A few seconds of a shared disk are no trend.
    let rules = run("monitoring alerts --for 1s --skip disk-filling,isr-unstable").ok();
    std::fs::write(dir.join("highwater.yml"), rules).unwrap();
    let prometheus = Prometheus::start(dir, &cluster);

    admin("topic create orders -p 3 -r 3 -c cleanup.policy=compact");
    admin("topic create strict -r 3 -c min.insync.replicas=3");
    admin("topic create single -p 3 -r 1");
    admin("queue create mail --topic orders");
    admin("queue pause mail");
    as_user(&user, "produce orders -K :", b"a:1\nb:2\nc:3\n").ok();
    // The group leaves this topic, because its later member reads only `orders`.
    as_user(&user, "produce strict", b"hello\n").ok();
    admin("consume strict --group billing -o start -e");
    let in_background = |line: &str| {
        let mut command = command(line);
        command.env("HIGHWATER_CLIENT_CONFIG", user.join("client.toml"));
        command.stdin(Stdio::piped()).stdout(Stdio::null());
        Running(command.spawn().unwrap())
    };
    let _member = in_background("consume orders --group billing -o start --commit each");
    let mut transaction = in_background("produce orders -K : --transaction import");
    writeln!(transaction.0.stdin.as_mut().unwrap(), "d:4").unwrap();
    let mut kcat = Command::new("kcat");
    kcat.current_dir(&user)
        .args(["-P", "-t", "single", "-b", &kafka]);
    for setting in [
        "security.protocol=ssl",
        "ssl.ca.location=nodes-ca.pem",
        "ssl.certificate.location=user.pem",
        "ssl.key.location=user.key",
    ] {
        kcat.args(["-X", setting]);
    }

    let mut without_value = expressions();
    let mut evaluate = || {
        without_value.retain(|expression| prometheus.query(expression).is_empty());
        without_value.iter().cloned().collect::<Vec<_>>()
    };
    until(|| {
        as_user(&user, "produce strict", b"hello\n").ok();
        run_command(&mut kcat, b"hello\n").ok();
        let mut missing = evaluate();
        missing.retain(|expression| !expression.contains("produce_refused"));
        missing
    });
    until(|| prometheus.firing().into_iter().collect());

    let pki_text = pki.to_str().unwrap();
    run_args(&["security", "renew", "--dir", pki_text, "--lifetime", "10d"]).ok();
    admin("security reload");
    admin("queue resume mail");
    prometheus.fires(&["certificate-expiring", "queue-abandoned"]);
    std::fs::write(pki.join("node-2/node.pem"), "").unwrap();
    as_user(&user, "security reload", b"");
    prometheus.fires(&["certificate-refused"]);
    cluster.kill(2).unwrap();
    prometheus.fires(&[
        "broker-unreachable",
        "broker-down",
        "under-replicated",
        "below-min-isr",
        "partition-offline",
    ]);
    let mut refused = in_background("produce strict");
    writeln!(refused.0.stdin.as_mut().unwrap(), "refused").unwrap();
    until(evaluate);
    cluster.kill(1).unwrap();
    prometheus.fires(&["no-controller", "broker-cut-off"]);

    let groups = prometheus.get("rules");
    for rule in groups["data"]["groups"][0]["rules"].as_array().unwrap() {
        assert_eq!(rule["health"], "ok", "{rule}");
        for alert in rule["alerts"].as_array().unwrap() {
            let summary = alert["annotations"]["summary"].as_str().unwrap();
            assert!(summary.ends_with(" (highwater)"), "{summary}");
        }
    }
}
