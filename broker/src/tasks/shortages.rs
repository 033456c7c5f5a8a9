//! Measures the resources that the system limits, and names those that run out.

use std::collections::HashSet;
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use tracing::{info, warn};

use crate::resources::machine::{mappings_max, threads_of_groups};
use crate::resources::seldom::Seldom;
use crate::resources::spawn;
use crate::shared::Resources;
use crate::shared::Shared;
use crate::shared::replicas::Replicas;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::metrics::process;

const INTERVAL: Duration = Duration::from_secs(2);

/// A shortage begins at this part of a limit, like the finding `resource-short`.
const SHORT_FROM: f64 = 0.9;

/// It ends below this part, so that a use near the threshold does not fill the log.
const SHORT_UNTIL: f64 = 0.8;

/// How much of a resource is used, and its limit. `None` if it has no limit, or is not known.
type Usage = Option<(u64, u64)>;

#[derive(Default)]
struct Watch {
    short: HashSet<&'static str>,
    /// The kernel writes a line of text for each mapping, and there can be tens of thousands.
    count_of_mappings: Seldom<60>,
}

/// Runs until the broker stops.
pub(crate) async fn watch_resources(shared: Arc<Shared>) {
    let mut watch = Watch::default();
    loop {
        let shared = Arc::clone(&shared);
        let measured = spawn::blocking(move || {
            watch.measure(&shared.metrics, &shared.replicas, &shared.resources);
            watch
        });
        // It fails only if the runtime is stopping.
        let Ok(same) = measured.await else { return };
        watch = same;
        tokio::time::sleep(INTERVAL).await;
    }
}

impl Watch {
    fn measure(&mut self, metrics: &Metrics, replicas: &Replicas, resources: &Resources) {
        let limit = |resource| getrlimit(resource).current;
        let (threads, address_space) = process::threads_and_virtual_bytes().unzip();
        // The limit of the user also counts its other processes, which are not known here.
        let threads = threads_of_groups(Path::new("/"))
            .into_iter()
            .chain(threads.zip(limit(Resource::Nproc)))
            .min_by_key(|(used, most)| most.saturating_sub(*used));
        let memory = Some(resources.limits.machine.memory_bytes);
        let inodes = replicas.engine.disk().inodes(replicas.engine.dir());
        let inodes = inodes.map(|all| (all.total.saturating_sub(all.free), all.total));
        let descriptors = process::open_fds().zip(limit(Resource::Nofile));
        for (resource, usage) in [
            ("descriptors", descriptors),
            ("threads", threads),
            ("memory", process::unreclaimable_bytes().zip(memory)),
            ("address-space", address_space.zip(limit(Resource::As))),
            ("inodes", inodes),
        ] {
            self.report(metrics, resource, usage);
        }
        if self.count_of_mappings.is_due() {
            self.report(metrics, "mappings", mappings());
        }
        let waiting = replicas.partitions.waiting_count();
        metrics.resources().set_replicas_waiting(waiting);
    }

    fn report(&mut self, metrics: &Metrics, resource: &'static str, usage: Usage) {
        metrics.resources().set_usage(resource, usage);
        let Some((used, limit)) = usage else { return };
        let part = used as f64 / limit as f64;
        if part >= SHORT_FROM && self.short.insert(resource) {
            warn!(used, limit, "this broker is short of {resource}");
        } else if part < SHORT_UNTIL && self.short.remove(resource) {
            info!(used, limit, "this broker has enough {resource} again");
        }
    }
}

fn mappings() -> Usage {
    let list = BufReader::new(File::open("/proc/self/maps").ok()?);
    let count = list.split(b'\n').map_while(Result::ok).count();
    Some((count as u64, mappings_max()?))
}
