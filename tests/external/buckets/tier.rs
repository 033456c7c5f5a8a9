//! A tiered topic outlasts faults of its store, and the loss of all data directories.

use highwater_client::{Admin, TierProblem};
use highwater_tests::cluster_process::ClusterProcess;
use highwater_tests::command_line::{Run, command_at, run_command};
use highwater_tests::embedded::client_at;
use highwater_tests::tier::{until_evicted, until_replicas};
use highwater_tests::waiting::retry;

use super::proxy::{Fault, Proxy, Way};
use super::servers::{KEY_ID, REGION, SECRET};

const FAULTS: [Fault; 3] = [Fault::Stall, Fault::Cut, Fault::Corrupt];
const RECORDS_AT_ONCE: u64 = 110;

#[tokio::main]
pub(super) async fn check(proxy: &Proxy) {
    let keys = tempfile::NamedTempFile::new().unwrap();
    let text = format!("AWS_ACCESS_KEY_ID={KEY_ID}\nAWS_SECRET_ACCESS_KEY={SECRET}\n");
    std::fs::write(&keys, text).unwrap();
    let settings = [
        "tier.store=s3://backups/tier",
        &format!("tier.endpoint=http://{}", proxy.address),
        &format!("tier.region={REGION}"),
        &format!("tier.credentials={}", keys.path().display()),
        "tier.timeout=2s",
        "tier.catalog.interval=1s",
    ];
    let cluster = ClusterProcess::start(3, &settings);
    let admin = client_at(cluster.seeds()).await.admin();
    let written = write_during_faults(&cluster, &admin, proxy).await;
    assert!(read_during(&cluster, proxy, Fault::Corrupt) == written);
    run(&cluster, "tier check --deep", "").ok();
    for log in (0..3).map(|index| cluster.log(index)) {
        assert!(!log.contains(SECRET) && !log.contains(KEY_ID));
    }

    drop(cluster);
    let mut cluster = ClusterProcess::start(1, &settings);
    proxy.respond_as_gateway("GET /backups/");
    retry("the lost cluster counts as gone", || {
        let recovery = run(&cluster, "tier recover", "");
        // It warns of the replicas that one broker cannot have.
        (recovery.status == 2).then_some(()).ok_or(recovery)
    });
    for fault in [Fault::Stall, Fault::Cut] {
        // Empties the cache.
        cluster.terminate(0);
        cluster.restart(0);
        assert!(read_during(&cluster, proxy, fault) == written);
    }
}

async fn write_during_faults(cluster: &ClusterProcess, admin: &Admin, proxy: &Proxy) -> String {
    let create = "topic create old -p 1 -r 3 -c tiered=on -c tier.upload.interval=100ms -c local.retention.ms=1s";
    run(cluster, create, "").ok();
    let (mut written, mut end) = (String::new(), 0);
    let mut write = || {
        let lines: Vec<_> = (end..end + RECORDS_AT_ONCE)
            .map(|n| format!("{n:010000}\n"))
            .collect();
        run(cluster, "produce old -z none", &lines.concat()).ok();
        written.extend(lines);
        end += RECORDS_AT_ONCE;
        end
    };
    // Nothing counts as stored while it comes back changed, and producers go on.
    proxy.plan(Way::Down, Fault::Corrupt, usize::MAX);
    write();
    until_replicas(admin, "old", |one| {
        !one.is_leader || one.problem == TierProblem::Store
    })
    .await;
    write();
    until_replicas(admin, "old", |one| {
        (one.stored_end.get(), one.local_start.get()) == (0, 0)
    })
    .await;
    for way in [Way::Up, Way::Down] {
        for fault in FAULTS {
            proxy.plan(way, fault, 1);
            let end = write();
            until_replicas(admin, "old", |one| one.stored_end.get() == end).await;
            assert!(proxy.is_done(), "{way:?} {fault:?}");
        }
    }
    until_evicted(admin, "old", end).await;
    written
}

fn read_during(cluster: &ClusterProcess, proxy: &Proxy, fault: Fault) -> String {
    proxy.plan(Way::Down, fault, 1);
    let read = run(cluster, "consume old -o start -e", "").ok();
    assert!(proxy.is_done(), "{fault:?}");
    read
}

#[track_caller]
fn run(cluster: &ClusterProcess, line: &str, input: &str) -> Run {
    run_command(
        &mut command_at(&cluster.seeds().join(","), line),
        input.as_bytes(),
    )
}
