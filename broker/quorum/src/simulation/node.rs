//! A simulated node: its data directory, and its process while it runs.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;
use futures_util::future::BoxFuture;
use highwater_protocol::api::Api;
use highwater_protocol::ids::{ClusterId, NodeId, Offset, QuorumGeneration};
use highwater_protocol::messages::{RaftLogId, RaftProbeRequest};
use highwater_protocol::metadata_version::MetadataVersions;
use highwater_replica::api_error::ApiError;
use highwater_storage::{Background, Engine, EngineOptions};
use highwater_transport::{Connection, RequestError};
use tempfile::TempDir;

use super::lockstep::Lockstep;
use super::machine::{Machine, decode, encode};
use super::network::{Content, Packet};
use super::{Stop, TIMEOUT};
use crate::{
    Connections, Quorum, QuorumOptions, Trust, open_log, raft_log_options, raft_partition,
    write_floor,
};

pub(super) struct Node {
    pub(super) process: Option<Process>,
    pub(super) machine: Arc<Machine>,
    /// Also the number of the connections of its present process.
    pub(super) starts: u64,
    snapshot_entries: u64,
    dir: TempDir,
}

pub(super) struct Process {
    pub(super) runtime: Lockstep,
    pub(super) quorum: Arc<Quorum>,
    engine: Arc<Engine>,
    pub(super) is_paused: bool,
    /// The time by which its clock jumps when it resumes.
    missed: Duration,
    age: Duration,
    trust: Trust,
}

#[derive(Debug)]
struct NoSockets;

impl Connections for NoSockets {
    fn to(&self, _: NodeId, _: Duration) -> BoxFuture<'_, Result<Arc<Connection>, RequestError>> {
        unreachable!("a simulated node calls through its machine")
    }
}

impl Node {
    pub(super) fn new(id: u32, snapshot_entries: u64, random: Rng) -> Self {
        // The syncs of a real disk would take most of the time.
        let dir = TempDir::new_in("/dev/shm").or_else(|_| TempDir::new());
        Self {
            process: None,
            machine: Machine::new(id, random),
            starts: 0,
            snapshot_entries,
            dir: dir.unwrap(),
        }
    }

    pub(super) fn raft_dir(&self) -> PathBuf {
        self.dir.path().join("raft")
    }

    fn open_engine(&self) -> Arc<Engine> {
        let options = EngineOptions {
            background: Background::Manual,
            recovery_threads: 1,
            ..EngineOptions::default()
        };
        Engine::open(self.dir.path(), options).unwrap()
    }

    pub(super) fn start(&mut self) -> Result<Trust, Stop> {
        let id = self.machine.id;
        let engine = self.open_engine();
        let (opened, trust) = open_log(&engine, &self.raft_dir(), QuorumGeneration::ZERO);
        if let Some(opened) = opened {
            opened.result.unwrap();
        }
        let options = QuorumOptions {
            node: NodeId::new(id),
            cluster: ClusterId::from_bytes([1; 16]),
            engine: Arc::clone(&engine),
            generation: QuorumGeneration::ZERO,
            dir: self.raft_dir(),
            connections: Arc::new(NoSockets),
            election_timeout: TIMEOUT,
            trust,
            cut_wait: None,
            expects_voters: true,
            snapshot_entries: self.snapshot_entries,
            metadata_versions: MetadataVersions::KNOWN,
        };
        let runtime = Lockstep::new(&self.machine);
        let quorum = runtime.run(Quorum::start(options));
        let quorum = quorum
            .map_err(|error| Stop::Violation(format!("node {id} does not start: {error}")))?;
        let trust = if quorum.log.lacks_committed() {
            Trust::Cut
        } else {
            trust
        };
        let resigning = Arc::clone(&quorum);
        runtime.spawn(async move { resigning.resign().await });
        self.starts += 1;
        self.process = Some(Process {
            runtime,
            quorum,
            engine,
            is_paused: false,
            missed: Duration::ZERO,
            age: Duration::ZERO,
            trust,
        });
        Ok(trust)
    }

    /// Ends the process at once. Writes that wait for the disk are lost whole, and the next start has no proof.
    pub(super) fn crash(&mut self) {
        self.process = None;
    }

    pub(super) fn stop(&mut self) {
        if let Some(process) = self.process.take() {
            process.runtime.run(process.quorum.shutdown());
            process.engine.close().unwrap();
        }
    }

    /// Crashes, and loses up to `count` entries that the disk had reported as synced, but none up to the index `kept`.
    /// With `leaves_trace`, the file with the commit index may show the loss.
    pub(super) fn lose_entries(&mut self, count: u64, kept: u64, leaves_trace: bool) {
        self.crash();
        let engine = self.open_engine();
        let partition = raft_partition(QuorumGeneration::ZERO);
        let Some(opened) = engine.open_log(&partition, &raft_log_options()) else {
            return;
        };
        let (log, _) = opened.result.unwrap();
        let end = Offset::new(log.end().get().saturating_sub(count).max(kept + 1));
        log.truncate_suffix(end.clamp(log.log_start(), log.end()))
            .unwrap();
        if !leaves_trace {
            fs::write(self.raft_dir().join("committed"), []).unwrap();
        }
    }

    /// Crashes, and is left with the directory that `highwater quorum rejoin` makes.
    pub(super) fn lose_everything(&mut self, floor: &RaftLogId) {
        self.crash();
        fs::remove_dir_all(self.dir.path()).unwrap();
        drop(self.open_engine());
        fs::create_dir(self.raft_dir()).unwrap();
        write_floor(&self.raft_dir(), floor).unwrap();
    }

    /// Hands a packet to the process. A paused one handles it when it resumes.
    pub(super) fn receive(&self, packet: Packet, connection: u64) {
        let Some(process) = &self.process else {
            return self.machine.sent.lock().extend(packet.rejection());
        };
        match packet.content {
            // The caller may have given up.
            Content::Response(response, caller) => drop(caller.send(response)),
            Content::Request(body, caller) => {
                let (quorum, machine) = (Arc::clone(&process.quorum), Arc::clone(&self.machine));
                let (from, api) = (packet.from, packet.api);
                process.runtime.spawn(async move {
                    let response = serve(&quorum, Some(connection), api, body).await;
                    let response = response.map_err(|ApiError { code, message }| {
                        RequestError::Refused { code, message }
                    });
                    machine.send(from, api, Content::Response(response, caller));
                });
            }
        }
    }
}

impl Process {
    pub(super) fn advance(&mut self, time: Duration) {
        self.age += time;
        if self.is_paused {
            self.missed += time;
            return;
        }
        let missed = std::mem::take(&mut self.missed);
        self.runtime.run(async {
            if !missed.is_zero() {
                tokio::time::advance(missed).await;
            }
            tokio::time::sleep(time).await;
        });
    }

    /// Whether it has waited for one more voter as long as the manual promises.
    pub(super) fn has_kept_its_promise(&self) -> bool {
        match self.trust {
            Trust::Proven => self.age >= TIMEOUT * 2,
            Trust::Unproven => self.age >= TIMEOUT * 6,
            Trust::Cut => false,
        }
    }

    /// The rest of its wait for one more voter; `None` once it has caught up.
    pub(super) fn wait_left(&self) -> Option<Duration> {
        self.runtime.look(|| self.quorum.proof.wait_left())
    }
}

async fn serve(
    quorum: &Quorum,
    connection: Option<u64>,
    api: Api,
    body: Bytes,
) -> Result<Bytes, ApiError> {
    Ok(match api {
        Api::RaftAppend => encode(
            api,
            &quorum.on_append_over(connection, decode(api, body)).await?,
        ),
        Api::RaftSnapshot => encode(
            api,
            &quorum
                .on_snapshot_over(connection, decode(api, body))
                .await?,
        ),
        Api::RaftVote => encode(api, &quorum.on_vote(decode(api, body)).await?),
        Api::RaftResign => encode(api, &quorum.on_resign(&decode(api, body))?),
        Api::RaftProbe => {
            let request: RaftProbeRequest = decode(api, body);
            encode(api, &quorum.on_probe(&request)?)
        }
        other => unreachable!("the quorum does not send {other}"),
    })
}
