//! Starts the admin endpoint and the listener of the schema registry.

use std::io::ErrorKind;
use std::sync::Arc;

use highwater_config::{AdminConfig, BrokerConfig};
use highwater_security::hosts::AllowedHosts;
use rustix::process::{Resource, getrlimit};
use tokio::sync::Semaphore;
use tracing::warn;

use super::{StartError, bind, listen_error};
use crate::admin::backend::Backend;
use crate::admin::schemas::{MEMORY_BYTES, Registry};
use crate::admin::{AdminServer, Site};
use crate::auth::certificates::Certificates;

/// Returns them in that order. The registry binds last: its default port yields to every configured listener.
pub(super) async fn start(
    config: &BrokerConfig,
    backend: &Arc<Backend>,
    certificates: Option<Arc<Certificates>>,
) -> Result<[Option<AdminServer>; 2], StartError> {
    let mut admin = None;
    if let Some(listen) = &config.admin.listen {
        let (listener, at) = bind(config, "admin.listen", listen).await?;
        let own = with_own_hosts(config, listen);
        let site = Site::admin(Arc::clone(backend) as Arc<_>, &own, at.ip());
        let server = AdminServer::start(listener, site, &own, certificates.clone());
        admin = Some(server.map_err(listen_error("admin.listen", listen))?);
    }
    let Some(listen) = &config.schemas.listen else {
        return Ok([admin, None]);
    };
    let (listener, at) = match bind(config, "schemas.listen", listen).await {
        Err(StartError::Listen { source, .. })
            if source.kind() == ErrorKind::AddrInUse
                && config.schemas.listen == BrokerConfig::default().schemas.listen =>
        {
            warn!(
                "the schema registry's port, {listen}, is in use; set schemas.listen to another port, or to off"
            );
            return Ok([admin, None]);
        }
        bound => bound?,
    };
    let mut own = with_own_hosts(config, listen);
    // Every application is a client, but the logs need file descriptors, too.
    let descriptors = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    own.connections_max = (descriptors / 32).clamp(8, 1024) as usize;
    let site = Site::Schemas(Arc::new(Registry {
        backend: Arc::clone(backend),
        hosts: AllowedHosts::new([own.hosts.clone(), config.hosts()].concat(), at.ip()),
        memory: Arc::new(Semaphore::new(MEMORY_BYTES)),
    }));
    let server = AdminServer::start(listener, site, &own, certificates);
    let server = server.map_err(listen_error("schemas.listen", listen))?;
    Ok([admin, Some(server)])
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
