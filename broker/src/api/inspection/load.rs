//! Takes the steps of the load (`telemetry/load.rs`), and describes it.

use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::ids::Timestamp;
use highwater_protocol::limits::REPLICAS_PER_BROKER_MAX;
use highwater_protocol::messages::{
    CertificateExpiry, DescribeLoadRequest, DescribeLoadResponse, LOAD_STEP_MS,
};

use super::{inspect, scrape};
use crate::shared::Shared;
use crate::shared::security::Security;
use crate::telemetry::load::Sources;
use crate::telemetry::metrics::{Scrape, process};

/// The timer and the wall clock drift apart, so a step may end this much before its multiple of 10 s, in ms.
const EARLY_MS: i64 = 1000;

/// Takes the steps until the broker stops. They end at the same moments on all brokers, so that clients can add them up.
pub(crate) async fn run(shared: Arc<Shared>) {
    let step_ms = i64::from(LOAD_STEP_MS);
    let last_end = |now: i64| (now + EARLY_MS).div_euclid(step_ms) * step_ms;
    loop {
        let now = shared.clock.of_machine().millis();
        let wait_ms = last_end(now) + step_ms - now;
        tokio::time::sleep(Duration::from_millis(wait_ms.unsigned_abs())).await;
        let end = Timestamp::from_millis(last_end(shared.clock.of_machine().millis()));
        // It fails only if the runtime is stopping.
        let _ = inspect(Arc::clone(&shared), move |shared| step(shared, end)).await;
    }
}

/// The counters from which the load is computed.
fn sources(shared: &Shared) -> Sources<'_> {
    Sources {
        metrics: &shared.metrics,
        engine: &shared.replicas.engine,
        disk: &shared.replicas.disk,
    }
}

pub(crate) fn step(shared: &Shared, end: Timestamp) {
    shared.telemetry.load.step(sources(shared), end, || {
        scrape::counters(&shared.cluster, &shared.replicas)
    });
}

/// Answers a request, with all topics that it asks for: the caller removes those that the client may not see.
pub(crate) fn describe(shared: &Shared, request: &DescribeLoadRequest) -> DescribeLoadResponse {
    let (load, sources) = (&shared.telemetry.load, sources(shared));
    let figures = load.figures(sources, request, &shared.clock, || Scrape {
        is_brief: true,
        ..scrape::scrape(shared)
    });
    let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let descriptors = shared.resources.limits.machine.descriptors;
    DescribeLoadResponse {
        node_id: shared.cluster.node_id,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        uptime_ms: figures.uptime_ms,
        security_mode: shared.security.mode.as_str().to_owned(),
        listeners: shared.membership.listeners.clone(),
        is_loopback: load.is_loopback,
        certificates: certificates(&shared.security),
        disk_total_bytes: shared.replicas.disk.total_bytes(),
        disk_free_bytes_min: shared.config.storage.min_free_bytes,
        open_files: process::open_fds(),
        open_files_max: (descriptors != u64::MAX).then_some(descriptors),
        connections_max: count(shared.resources.limits.connections_max),
        replicas: count(figures.replicas),
        replicas_offline: count(shared.replicas.partitions.failed_count()),
        replicas_max: count(shared.resources.limits.memory.replicas_max)
            .min(REPLICAS_PER_BROKER_MAX),
        leaders: figures.leaders,
        current: figures.current,
        recent: figures.recent,
        total: figures.total,
        history: figures.history,
        apis: figures.apis,
        metrics: figures.metrics,
        topics: figures.topics,
    }
}

fn certificates(security: &Security) -> Vec<CertificateExpiry> {
    let Some(certificates) = &security.certificates else {
        return Vec::new();
    };
    let set = certificates.in_force();
    let expiries = set.tls.expiries.iter().map(|expiry| CertificateExpiry {
        certificate: expiry.role.to_owned(),
        expires: Timestamp::from_millis(expiry.at.saturating_mul(1000)),
    });
    expiries.collect()
}
