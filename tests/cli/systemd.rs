//! What a broker reports to systemd.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::{Child, Stdio};
use std::time::Duration;

use highwater_tests::command_line::{highwater, signal, wait};
use rustix::process::Signal;
use tempfile::TempDir;

/// A broker, and the socket to which it reports.
struct Service {
    socket: UnixDatagram,
    broker: Child,
    _dir: TempDir,
}

impl Service {
    /// With `is_abstract`, the socket has a name in the abstract namespace instead of a path.
    fn start(is_abstract: bool, args: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = format!("{}/notify", dir.path().display());
        let (address, name) = match is_abstract {
            true => (SocketAddr::from_abstract_name(&path), format!("@{path}")),
            false => (SocketAddr::from_pathname(&path), path),
        };
        let socket = UnixDatagram::bind_addr(&address.unwrap()).unwrap();
        let deadline = Duration::from_secs(60);
        socket.set_read_timeout(Some(deadline)).unwrap();
        let broker = highwater()
            .args(["broker", "--listen", "127.0.0.1:0", "--admin", "off"])
            .args(["--set", "log.level=error", "--set", "kafka.listeners=off"])
            .args(["--set", "schemas.listen=off"])
            .args(args)
            .env("HIGHWATER_DATA_DIR", dir.path().join("data"))
            .env("NOTIFY_SOCKET", name)
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        Self {
            socket,
            broker,
            _dir: dir,
        }
    }

    fn report(&self) -> String {
        let mut report = [0; 4096];
        let length = self.socket.recv(&mut report).unwrap();
        String::from_utf8(report[..length].to_vec()).unwrap()
    }

    #[track_caller]
    fn expect(&self, start: &str) {
        let report = self.report();
        assert!(report.starts_with(start), "{report}");
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.broker.kill();
        let _ = self.broker.wait();
    }
}

#[test]
fn a_broker_notifies_systemd_of_readiness_reload_and_shutdown() {
    let mut service = Service::start(false, &["--set", "shutdown.timeout=10m"]);
    let mut reports = std::iter::repeat_with(|| service.report());
    let ready = reports.find(|report| !report.starts_with("EXTEND_TIMEOUT_USEC="));
    let ready = ready.unwrap();
    let (_, address) = ready
        .split_once("READY=1\nSTATUS=Broker 1 serves on ")
        .unwrap();
    highwater_tests::command_line::run(&format!("topic create t -b {address}")).ok();

    // This broker has no certificates. Outside of systemd, the signal would end it.
    signal(&service.broker, Signal::HUP);
    service.expect("RELOADING=1\nMONOTONIC_USEC=");
    service.expect("READY=1\n");

    signal(&service.broker, Signal::TERM);
    service.expect("STOPPING=1\nEXTEND_TIMEOUT_USEC=660000000\n");
    assert!(wait(&mut service.broker).success());
}

#[test]
fn a_slow_startup_extends_the_systemd_timeout_without_reporting_ready() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let seed = silent.local_addr().unwrap().to_string();
    let service = Service::start(true, &["--seed", &seed]);
    service.expect("EXTEND_TIMEOUT_USEC=60000000\n");
    service.expect("EXTEND_TIMEOUT_USEC=60000000\n");
}
