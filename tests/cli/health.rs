//! `highwater health`, as the health check of a container runs it.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;

use highwater_tests::command_line::{Broker, highwater, run, run_command};

use crate::output::Outcome as _;

#[test]
fn the_health_command_succeeds_against_a_running_broker() {
    let broker = Broker::start();
    let url = format!("http://{}/readyz", broker.admin);
    run(&format!("health --url {url}")).ok_with("serving");
}

#[test]
fn the_health_command_defaults_to_the_configured_admin_listener() {
    let broker = Broker::start();
    let (_, port) = broker.admin.rsplit_once(':').unwrap();
    let mut health = highwater();
    health
        .arg("health")
        .env("HIGHWATER_ADMIN_LISTEN", format!("0.0.0.0:{port}"));
    run_command(&mut health, b"").ok();
    health.env("HIGHWATER_ADMIN_LISTEN", "off");
    run_command(&mut health, b"").fails_with(1, "admin endpoint is off");
}

#[test]
fn health_fails_on_an_http_error_a_timeout_or_a_refused_connection() {
    let broker = Broker::start();
    let missing = format!("http://{}/nothing", broker.admin);
    run(&format!("health --url {missing}")).fails_with(1, "404");

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/readyz", listener.local_addr().unwrap());
    // The kernel accepts the connection, but no process responds.
    run(&format!("health --url {url} --timeout 100ms")).fails_with(3, "no response");

    let recovering = std::thread::spawn(move || {
        let (_unanswered, _) = listener.accept().unwrap();
        let (mut stream, _) = listener.accept().unwrap();
        let mut request = [0; 1024];
        let length = stream.read(&mut request).unwrap();
        stream
            .write_all(b"HTTP/1.1 503 Service Unavailable\r\n\r\n{\"status\":\"recovering\"}")
            .unwrap();
        String::from_utf8_lossy(&request[..length]).into_owned()
    });
    run(&format!("health --url {url}")).fails_with(1, "recovering");
    let request = recovering.join().unwrap();
    assert!(request.starts_with("GET /readyz HTTP/1.1\r\n"), "{request}");

    // The listener is closed now.
    run(&format!("health --url {url}")).fails(1);
    run("health --url nonsense").fails(64);
}
