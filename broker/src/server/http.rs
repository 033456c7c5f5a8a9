//! Starts the admin endpoint, and the HTTP listeners of the schema registry and of producers.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use highwater_config::{AdminConfig, BrokerConfig, SecurityMode};
use highwater_security::hosts::AllowedHosts;
use rustix::process::{Resource, getrlimit};
use tokio::sync::Semaphore;
use tracing::{error, warn};

use super::ports::{Bound, bind};
use super::{Ending, RunningBroker, StartError};
use crate::admin::backend::Backend;
use crate::admin::produce::{Crowd, Gateway};
use crate::admin::schemas::Registry;
use crate::admin::{AdminServer, Site};
use crate::auth::certificates::Certificates;
use crate::net::network_thread::NetworkThread;
use crate::resources::machine::{Machine, cores};
use crate::resources::memory::Memory;
use crate::resources::spawn::Threads;

/// Threads on which the passwords and the schemas of producers are checked.
const BLOCKING_THREADS_MAX: usize = 4;
/// Time for which a stop waits for these threads.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The listeners for applications. They stop before the admin endpoint.
pub(super) struct Services {
    schemas: Option<AdminServer>,
    produce: Option<(AdminServer, Threads)>,
    /// Their ports, which are closed at first.
    pub(super) ports: Vec<Bound>,
}

/// Where the [`Services`] listen.
#[derive(Debug, Clone, Copy)]
pub(super) struct Addresses {
    pub(super) schemas: Option<SocketAddr>,
    produce: Option<SocketAddr>,
}

impl Services {
    pub(super) fn addresses(&self) -> Addresses {
        Addresses {
            schemas: self.schemas.as_ref().map(AdminServer::address),
            produce: self.produce.as_ref().map(|(server, _)| server.address()),
        }
    }

    pub(super) async fn stop(self, ending: Ending) {
        let (produce, threads) = self.produce.unzip();
        for server in [produce, self.schemas] {
            if let Some(server) = server.filter(|_| ending == Ending::Orderly) {
                server.shutdown().await;
            }
        }
        // Their tasks would keep the data directory locked.
        if let Some(threads) = threads
            && threads.stop(STOP_TIMEOUT).await.is_err()
        {
            error!("the threads of http.listen could not be stopped");
        }
    }
}

impl RunningBroker {
    /// The URL at which this broker takes records over HTTP, unless `http.listen` is off.
    #[must_use]
    pub fn http_url(&self) -> Option<String> {
        Some(self.url_of(self.started.services.produce?))
    }

    pub(super) fn url_of(&self, address: SocketAddr) -> String {
        let is_closed = self.started.shared.security.mode == SecurityMode::On;
        let scheme = if is_closed { "https" } else { "http" };
        format!("{scheme}://{address}")
    }
}

/// The registry binds last: its default port yields to every configured listener.
pub(super) async fn start(
    config: &BrokerConfig,
    backend: &Arc<Backend>,
    certificates: Option<Arc<Certificates>>,
) -> Result<(Option<AdminServer>, Services), StartError> {
    let mut admin = None;
    if let Some(listen) = &config.admin.listen {
        let bound = bind(config, "admin.listen", listen).await?;
        bound.open()?;
        let at = bound.port.address();
        let own = with_own_hosts(config, listen);
        let site = Site::admin(Arc::clone(backend) as Arc<_>, &own, at.ip());
        let server = AdminServer::start(bound.port, site, &own, certificates.clone());
        admin = Some(server);
    }
    let mut ports = Vec::new();
    let produce = start_produce(config, backend, certificates.clone(), &mut ports).await?;
    let schemas = start_schemas(config, backend, certificates, &mut ports).await?;
    let services = Services {
        schemas,
        produce,
        ports,
    };
    Ok((admin, services))
}

/// Stops the listeners of a broker whose start has failed.
pub(super) async fn stop(admin: Option<AdminServer>, services: Services) {
    services.stop(Ending::Orderly).await;
    if let Some(admin) = admin {
        admin.shutdown().await;
    }
}

/// It has threads of its own, so that records delay neither health checks nor new connections.
async fn start_produce(
    config: &BrokerConfig,
    backend: &Arc<Backend>,
    certificates: Option<Arc<Certificates>>,
    ports: &mut Vec<Bound>,
) -> Result<Option<(AdminServer, Threads)>, StartError> {
    let Some(listen) = &config.http.listen else {
        return Ok(None);
    };
    let bound = bind(config, "http.listen", listen).await?;
    ports.push(bound.clone());
    let (own, hosts) = for_applications(config, listen, bound.port.address());
    let crowd = Crowd::new(own.connections_max, config.network.connections_per_ip_max);
    let gateway = Gateway::new(Arc::clone(backend), hosts, crowd);
    let workers = NetworkThread::count(config, cores());
    let threads =
        Threads::start("hw-http", workers, BLOCKING_THREADS_MAX).map_err(StartError::Thread)?;
    let server = {
        let _runtime = threads.handle().enter();
        let site = Site::Produce(Arc::new(gateway));
        AdminServer::start(bound.port, site, &own, certificates)
    };
    Ok(Some((server, threads)))
}

async fn start_schemas(
    config: &BrokerConfig,
    backend: &Arc<Backend>,
    certificates: Option<Arc<Certificates>>,
    ports: &mut Vec<Bound>,
) -> Result<Option<AdminServer>, StartError> {
    let Some(listen) = &config.schemas.listen else {
        return Ok(None);
    };
    let bound = match bind(config, "schemas.listen", listen).await {
        Err(StartError::Listen { source, .. })
            if source.kind() == ErrorKind::AddrInUse
                && config.schemas.listen == BrokerConfig::default().schemas.listen =>
        {
            warn!(
                "the schema registry's port, {listen}, is in use; set schemas.listen to another port, or to off"
            );
            return Ok(None);
        }
        bound => bound?,
    };
    ports.push(bound.clone());
    let (own, hosts) = for_applications(config, listen, bound.port.address());
    let memory_bytes = Memory::of(Machine::take().memory_bytes, config).registry_request_bytes;
    let site = Site::Schemas(Arc::new(Registry {
        backend: Arc::clone(backend),
        hosts,
        memory: Arc::new(Semaphore::new(memory_bytes)),
        memory_bytes,
    }));
    let server = AdminServer::start(bound.port, site, &own, certificates);
    Ok(Some(server))
}

/// The limits and the host names of a listener for applications.
fn for_applications(
    config: &BrokerConfig,
    listen: &str,
    at: SocketAddr,
) -> (AdminConfig, AllowedHosts) {
    let mut own = with_own_hosts(config, listen);
    // Every application is a client, but the logs need file descriptors, too.
    let descriptors = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    own.connections_max = (descriptors / 32).clamp(8, 1024) as usize;
    let hosts = AllowedHosts::new([own.hosts.clone(), config.hosts()].concat(), at.ip());
    (own, hosts)
}

/// The addresses of this broker are also valid host names for its endpoints.
fn with_own_hosts(config: &BrokerConfig, listen: &str) -> AdminConfig {
    let mut admin = config.admin.clone();
    let own = [Some(listen), config.advertised_listen.as_deref()].into_iter();
    let hosts = own.flatten().filter_map(|address| address.rsplit_once(':'));
    admin.hosts.extend(hosts.map(|(host, _)| host.to_owned()));
    let machine = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let names = machine.split_whitespace();
    admin.hosts.extend(names.map(str::to_owned));
    admin
}
