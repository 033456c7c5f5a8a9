//! Backups and tiered topics in the buckets of real S3 servers, behind a faulty network. `.ci/buckets` installs the servers.

mod proxy;
mod servers;
mod tier;

use std::process::Command;

use highwater_tests::command_line::{Broker, Run, run_command, signal, wait};
use highwater_tests::waiting::until;
use rustix::process::Signal;

use self::proxy::{Fault, Proxy, Way};
use self::servers::{KEY_ID, REGION, SECRET, Server};

#[test]
fn backups_and_tiered_topics_work_with_the_garage_s3_server() {
    let server = Server::garage();
    let scene = check(&server);
    // Garage accepts any KMS key, and ignores it.
    scene.refuses(
        "create s3://backups/kms --topic small --store-kms-key any",
        1,
        "SSE-KMS",
    );
    scene.refuses("show s3://backups/kms", 5, "no backup");
}

#[test]
fn backups_and_tiered_topics_work_with_seaweedfs() {
    check(&Server::seaweedfs());
}

fn check(server: &Server) -> Scene {
    let scene = Scene {
        broker: Broker::start(),
        proxy: Proxy::start(server.address),
    };
    // The large one needs two files.
    for (topic, count) in [("small", 30), ("large", 1900)] {
        scene.broker.run(&format!("topic create {topic} -p 1")).ok();
        let lines: Vec<_> = (0..count).map(|n| format!("{n:010000}\n")).collect();
        let produce = format!("produce {topic} -z none");
        scene.broker.run_with(&produce, lines.concat()).ok();
    }
    // First, because it has the long time limit: SeaweedFS holds writes back for about 15 s after its start.
    scene.round_trip();
    scene.mistakes();
    scene.check_gateway_responses();
    scene.passing_faults();
    scene.failures_leave_nothing();
    tier::check(&scene.proxy);
    scene
}

struct Scene {
    broker: Broker,
    proxy: Proxy,
}

impl Scene {
    fn command(&self, line: &str) -> Command {
        let mut command = self.broker.command(&format!("backup {line}"));
        command
            .arg(format!("--store-endpoint=http://{}", self.proxy.address))
            .env("AWS_ACCESS_KEY_ID", KEY_ID)
            .env("AWS_SECRET_ACCESS_KEY", SECRET)
            .env("AWS_REGION", REGION)
            .env_remove("AWS_SESSION_TOKEN")
            .env_remove("AWS_CA_BUNDLE");
        command
    }

    #[track_caller]
    fn backup(&self, line: &str) -> Run {
        let run = run_command(&mut self.command(line), b"");
        let printed = format!("{run:?}");
        assert!(!printed.contains(SECRET) && !printed.contains(KEY_ID));
        run
    }

    #[track_caller]
    fn refuses(&self, line: &str, status: i32, reason: &str) {
        let message = self.backup(line).fails(status);
        assert!(message.contains(reason), "{message}");
    }

    fn round_trip(&self) {
        // With characters that a signature must escape.
        let url = "s3://backups/all/t=12:00+ä";
        let created = self.backup(&format!("create {url} -o json")).json();
        for verb in ["show", "verify"] {
            assert_eq!(
                self.backup(&format!("{verb} {url}/ -o json")).json(),
                created
            );
        }
        self.backup(&format!("restore {url} --topic large --as copy"))
            .ok();
        let [original, copy] = ["large", "copy"].map(|topic| {
            let consume = format!("consume {topic} -o start -e -f %o:%v,");
            self.broker.run(&consume).ok()
        });
        assert!(copy.len() > 16 << 20 && copy == original);
    }

    fn mistakes(&self) {
        self.refuses("create s3://backups/all", 1, "replaces nothing");
        self.refuses("verify s3://backups/all", 2, "not a complete backup");
        self.refuses("verify s3://backups/al", 5, "no backup");
        self.refuses("verify s3://missing/all", 5, "NoSuchBucket");
        let mut denied = self.command("create s3://backups/denied");
        let denied = run_command(denied.env("AWS_SECRET_ACCESS_KEY", "wrong"), b"");
        assert!(!denied.fails(4).contains(KEY_ID));
    }

    fn check_gateway_responses(&self) {
        for (request, line) in [
            ("PUT /backups/", "create s3://backups/gateway --topic small"),
            ("GET /backups?", "create s3://backups/listed --topic small"),
            ("GET /backups/", "verify s3://backups/gateway"),
        ] {
            self.proxy.respond_as_gateway(request);
            self.backup(&format!("{line} --timeout 2s")).ok();
            assert!(self.proxy.is_done(), "{request}");
        }
    }

    fn passing_faults(&self) {
        for way in [Way::Up, Way::Down] {
            for fault in [Fault::Stall, Fault::Cut, Fault::Corrupt] {
                let url = format!("s3://backups/{way:?}-{fault:?}");
                let create = format!("create {url} --topic small --timeout 2s");
                self.proxy.plan(way, fault, 1);
                let run = self.backup(&create);
                assert!(self.proxy.is_done(), "{url}: {run:?}");
                run.ok();
                self.backup(&format!("verify {url}")).ok();
            }
        }
        self.proxy.plan(Way::Down, Fault::Corrupt, 1);
        self.backup("verify s3://backups/Up-Cut").ok();
        assert!(self.proxy.is_done());
        self.proxy.plan(Way::Down, Fault::Corrupt, usize::MAX);
        self.refuses("restore s3://backups/Up-Cut --as bad", 1, "checksum");
    }

    fn failures_leave_nothing(&self) {
        let create = "create s3://backups/failed --topic small";
        self.proxy.plan(Way::Down, Fault::Corrupt, usize::MAX);
        self.refuses(create, 1, "other bytes than were written");

        self.proxy.plan(Way::Down, Fault::Stall, 1);
        let mut stalled = self.command(create).spawn().unwrap();
        until("the backup stalls", || self.proxy.is_done());
        self.refuses(create, 1, "replaces nothing");
        self.refuses("verify s3://backups/failed", 2, "not a complete backup");
        signal(&stalled, Signal::INT);
        assert_eq!(wait(&mut stalled).code(), Some(130));
        self.refuses("show s3://backups/failed", 5, "no backup");
    }
}
