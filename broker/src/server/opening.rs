//! Opens the data directory: lock, identity, recovery of partitions. This blocks.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_config::{BrokerConfig, ConfigErrors, SecurityMode};
use highwater_protocol::ids::QuorumGeneration;
use highwater_protocol::messages::{Listener, ListenerSecurity};
use highwater_quorum::{
    RAFT_TOPIC, Trust, check_files, floor_path, is_raft, open_log, raft_dir, raft_partition,
};
use highwater_replica::reconcile::OpenedPartition;
use highwater_replica::topic_settings::TopicSettings;
use highwater_storage::data_dir::pinned::{PinnedDir, reach};
use highwater_storage::data_dir::{ballast, links, modes};
use highwater_storage::{
    Engine, EngineOptions, Log, LogOptions, OpenError, OpenedLog, PartitionMeta, RecoveryProgress,
    RecoveryReport,
};
use tracing::{error, info, warn};

use crate::cluster::identity::{Identity, Stage};
use crate::membership::identity_repair::{NotMended, mend_identity, remedy};
use crate::membership::stale_copy;
use crate::resources::machine::{Machine, mapped_segments_max, mappings_max};
use crate::resources::memory::Memory;
use crate::server::StartError;
use crate::shared::readiness::{Phase, Readiness};

/// A locked and open data directory, with its identity.
#[derive(Debug)]
pub(crate) struct Directory {
    pub(crate) engine: Arc<Engine>,
    /// `None` if the directory does not belong to a cluster yet.
    pub(crate) identity: Option<Identity>,
    /// How far the metadata log can be trusted.
    pub(crate) trust: Trust,
}

impl Directory {
    /// Locks the directory, which [`pin`] has created, and reads its identity.
    pub(crate) fn open(config: &BrokerConfig) -> Result<Self, StartError> {
        let data_dir = &config.data_dir;
        // This goes on if the start is aborted.
        let _pinned = reach(data_dir);
        // Opening the engine writes to the directory, after which an older build may no longer read it.
        if let Some(own) = Identity::load(data_dir, config.node_id)? {
            let checked = check_files(&raft_dir(data_dir, own.quorum), &remedy(config));
            checked.map_err(StartError::Quorum)?;
        }
        stale_copy::check(data_dir).map_err(StartError::Register)?;
        ballast::release_if_full(data_dir);
        mend_identity(config).map_err(|error| match error {
            NotMended::Storage(source) => storage_error(config, source),
            NotMended::Identity(error) => StartError::Identity(error),
            NotMended::Refused(reason) => StartError::Quorum(reason),
        })?;
        let engine = Engine::open(data_dir, engine_options(config));
        let engine = engine.map_err(|source| storage_error(config, source))?;
        // Read after the lock, so that two simultaneous first starts cannot choose different
        // identities.
        let identity = Identity::load(data_dir, config.node_id)?;
        let generation = identity.map_or(QuorumGeneration::ZERO, |own| own.quorum);
        let (opened, trust) = open_log(&engine, &raft_dir(data_dir, generation), generation);
        let directory = Self {
            engine,
            identity,
            trust,
        };
        directory.check_metadata_log(config, generation, opened)?;
        Ok(directory)
    }

    /// Checks the metadata log. A broker without it no longer knows its votes, and must not vote
    /// again.
    fn check_metadata_log(
        &self,
        config: &BrokerConfig,
        generation: QuorumGeneration,
        opened: Option<OpenedLog>,
    ) -> Result<(), StartError> {
        let raft = raft_partition(generation);
        // The other brokers wait for this one's quorum node, so the directories of partitions are read only if needed.
        let mut partitions = 0;
        if opened.is_none() {
            let replayed = self.engine.replay_journal();
            replayed.map_err(|source| storage_error(config, source))?;
            // Opens no log: recovery may cut the metadata log, and only `open_log` records that.
            let found = self.engine.open_logs(&|_| None, &|_| {});
            partitions = found.iter().filter(|one| one.meta.is_some()).count();
        }
        match opened.map(|opened| opened.result) {
            Some(Ok(_)) => Ok(()),
            Some(Err(damage @ (OpenError::Damaged(_) | OpenError::KnownDamage { .. }))) => Err(
                StartError::Quorum(format!("the metadata log is {damage}. {}", remedy(config))),
            ),
            Some(Err(source)) => Err(storage_error(config, source)),
            // A node that rejoins has a floor in the place of its log.
            None if reach(floor_path(&raft_dir(&config.data_dir, generation))).exists() => Ok(()),
            None if self.identity.is_some_and(|own| own.stage == Stage::Member) => {
                Err(StartError::Quorum(format!(
                    "the metadata log {} is missing, or its partition.toml or the file `identity` is damaged. {}",
                    config.data_dir.join(raft.dir_name()).display(),
                    remedy(config)
                )))
            }
            // The log of a recovered quorum does not exist at the first start, although the node's
            // partitions do.
            None if partitions > 0 && generation.number() == 0 => Err(StartError::Quorum(format!(
                "{} has {partitions} partition directories, but no metadata log; restore the whole directory, or use an empty one",
                config.data_dir.display()
            ))),
            None => Ok(()),
        }
    }
}

/// Creates the data directory if it is missing, pins it in `pinned`, and closes it to other users. If an earlier attempt has
/// done that, this one must have the same directory.
pub(crate) fn pin(config: &BrokerConfig, pinned: &OnceLock<PinnedDir>) -> Result<(), StartError> {
    let data_dir = &config.data_dir;
    if pinned.get().is_some_and(PinnedDir::is_displaced) {
        return Err(StartError::Displaced(data_dir.clone()));
    }
    links::check(data_dir, RAFT_TOPIC).map_err(|source| storage_error(config, source))?;
    if pinned.get().is_none() {
        let opened = std::fs::create_dir_all(data_dir).and_then(|()| PinnedDir::open(data_dir));
        let opened = opened.map_err(|source| StartError::DataDir {
            path: data_dir.clone(),
            source,
        })?;
        pinned.get_or_init(|| opened);
        // Some file systems have no modes, which is no reason not to start.
        if let Err(error) = modes::close_to_others(data_dir) {
            warn!(dir = %data_dir.display(), %error, "other users may be able to read the records");
        }
    }
    Ok(())
}

/// The error of a data directory that cannot be opened.
pub(crate) fn storage_error(config: &BrokerConfig, source: OpenError) -> StartError {
    let path = config.data_dir.clone();
    StartError::Storage { path, source }
}

/// Checks that a broker which other machines can reach has a `security.mode`, and that no listener's name promises more.
///
/// # Errors
/// As [`BrokerConfig::check_listener_names`] and [`BrokerConfig::check_mode_is_chosen`].
pub fn check_security_mode(config: &BrokerConfig) -> Result<(), ConfigErrors> {
    config.check_listener_names()?;
    config.check_mode_is_chosen()
}

/// Opens the logs of all partitions. `image` has the topic settings; it may be outdated, and the
/// first image after the registration corrects them.
///
/// # Errors
/// The journal cannot be replayed, or a log cannot be opened because the disk is full or file descriptors are used up.
/// This ends the start: the broker would otherwise report intact replicas as damaged, and if all disks fill up at the
/// same time, no replica could lead any more.
pub(crate) fn open_partitions(
    engine: &Engine,
    settings: &TopicSettings,
    image: &ClusterImage,
    readiness: &Readiness,
) -> Result<Vec<OpenedPartition>, OpenError> {
    let began = Instant::now();
    // `open_logs` would report a failure like a stray directory, which is only logged.
    engine.replay_journal()?;
    let options_for = |meta: &PartitionMeta| -> Option<LogOptions> {
        (!is_raft(meta)).then(|| settings.options_at_start(image, meta.topic_id))
    };
    let last_line = parking_lot::Mutex::new(Instant::now());
    let progress = |progress: RecoveryProgress| {
        let (done, total) = (progress.logs_done, progress.logs_total);
        readiness.set(Phase::Recovering {
            partitions_done: done,
            partitions_total: total,
        });
        let mut last_line = last_line.lock();
        if last_line.elapsed().as_secs() >= 1 {
            *last_line = Instant::now();
            info!(done, total, "recovering partitions");
        }
    };
    let mut opened = Vec::new();
    for found in engine.open_logs(&options_for, &progress) {
        match found.meta {
            Some(meta) if is_raft(&meta) => {}
            Some(_) if found.result.as_ref().is_err_and(OpenError::is_transient) => {
                return found.result.map(|_| Vec::new());
            }
            Some(meta) => opened.push(opened_partition(meta, found.result)),
            None => {
                let error = found.result.err().map(|error| error.to_string());
                error!(dir = %found.path.display(), error, "ignored a directory that is not a usable partition");
            }
        }
    }
    if !opened.is_empty() {
        info!(
            partitions = opened.len(),
            clean = engine.was_clean(),
            took_ms = began.elapsed().as_millis() as u64,
            "partitions opened"
        );
    }
    Ok(opened)
}

/// The address that a broker which listens on `address` advertises to clients, and to brokers without certificates.
pub(crate) fn advertised(config: &BrokerConfig, address: SocketAddr) -> Listener {
    let advertised = config.advertised_listen.as_deref();
    let (host, port) = reachable(&config.listen, advertised, address);
    Listener {
        security: security_for_clients(config),
        ..Listener::for_clients(host, port)
    }
}

/// The protection of the listeners for clients.
pub(crate) fn security_for_clients(config: &BrokerConfig) -> ListenerSecurity {
    match config.security_mode() {
        SecurityMode::Off => ListenerSecurity::Plaintext,
        SecurityMode::Permissive => ListenerSecurity::Either,
        SecurityMode::On => ListenerSecurity::Tls,
    }
}

/// The listener for brokers, which is bound to `address`. `clients` is the listener for clients.
pub(crate) fn advertised_to_brokers(
    config: &BrokerConfig,
    address: SocketAddr,
    clients: &Listener,
) -> Listener {
    let advertised = config.tls.broker_advertised.as_deref();
    let (mut host, port) = reachable(&config.broker_listen(), advertised, address);
    let has_own_host = config.tls.broker_listen.is_some() && !address.ip().is_unspecified();
    if advertised.is_none() && !has_own_host {
        host.clone_from(&clients.host);
    }
    Listener {
        name: Listener::BROKERS.to_owned(),
        host,
        port,
        security: ListenerSecurity::MutualTls,
    }
}

/// Where clients reach a socket that is bound to `address`, from the configured addresses to listen on and to advertise.
pub(crate) fn reachable(
    listen: &str,
    advertised: Option<&str>,
    address: SocketAddr,
) -> (String, u16) {
    let advertised = advertised
        .and_then(|listen| listen.rsplit_once(':'))
        .and_then(|(host, port)| Some((host.to_owned(), port.parse().ok()?)));
    advertised.unwrap_or_else(|| {
        let host = match listen.rsplit_once(':') {
            // Prefer the configured text, for example a host name, to the address that it resolved
            // to.
            Some((host, _)) if !address.ip().is_unspecified() => host.to_owned(),
            _ => address.ip().to_string(),
        };
        (host.trim_matches(['[', ']']).to_owned(), address.port())
    })
}

type Opened = Result<(Arc<Log>, RecoveryReport), OpenError>;

fn opened_partition(meta: PartitionMeta, result: Opened) -> OpenedPartition {
    let log = match result {
        Ok((log, report)) => {
            if report.cut_bytes > 0 {
                warn!(
                    topic = %meta.topic, partition = %meta.partition,
                    bytes = report.cut_bytes, end = %log.end(),
                    "removed an incomplete batch at the end of the log; it was never durable"
                );
            }
            Ok(log)
        }
        Err(error) => {
            error!(topic = %meta.topic, partition = %meta.partition, %error, "partition is offline");
            Err(Arc::from(error.to_string()))
        }
    };
    OpenedPartition { meta, log }
}

fn engine_options(config: &BrokerConfig) -> EngineOptions {
    let storage = &config.storage;
    let (machine, defaults) = (Machine::take(), EngineOptions::default());
    let memory = Memory::of(machine.memory_bytes, config);
    EngineOptions {
        flush_threads: storage.flush_threads,
        segment_threads: highwater_config::machine_scale(),
        recovery_threads: storage.recovery_threads.unwrap_or(0),
        mapped_segments_max: mapped_segments_max(storage.mapped_segments_max, mappings_max()),
        mapped_memory_max: memory.mapped_bytes,
        open_segments_max: machine.open_segments_max(),
        descriptors_max: machine.segment_descriptors_max(),
        logs_max: machine.logs_max(),
        producers_max: memory.producers_max,
        prefault_ahead_bytes: storage.prefault_ahead_bytes,
        journal_bytes: storage.journal_bytes.unwrap_or(0),
        journal_linger_max: config.storage.journal_linger_max,
        ..defaults
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dangling_symlink_in_the_data_directory_fails_startup_before_any_write() {
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("raft");
        std::os::unix::fs::symlink(dir.path().join("unmounted"), &link).unwrap();
        for data_dir in [dir.path().to_owned(), link.clone()] {
            let config = BrokerConfig {
                data_dir,
                ..BrokerConfig::default()
            };
            let error = pin(&config, &OnceLock::new()).unwrap_err().to_string();
            let expected = format!("{}: it is a symbolic link", link.display());
            assert!(error.contains(&expected), "{error}");
        }
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
