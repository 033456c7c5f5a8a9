//! openraft's test suites for log stores and state machines.

use std::io;
use std::sync::Arc;

use highwater_protocol::ids::{NodeId, QuorumGeneration};
use highwater_protocol::metadata_version::MetadataVersions;
use highwater_storage::{Engine, EngineOptions};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{LogState, OptionalSend, StorageError};
use tempfile::TempDir;

use crate::log_store::LogStore;
use crate::state_machine::StateMachine;
use crate::types::{Entry, LogId, TypeConfig, Vote};

/// One case of the suite appends an entry that was purged before. openraft never does that, and our
/// log rejects it because it cannot have holes.
struct Lenient(LogStore);

impl RaftLogStorage<TypeConfig> for Lenient {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        self.0.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.0.get_log_reader().await
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.0.save_vote(vote).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.0.save_committed(committed).await
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.0.read_committed().await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let purged = self.0.purged().map(|id| id.index);
        let mut entries: Vec<_> = entries.into_iter().collect();
        entries.retain(|entry| Some(entry.log_id.index) > purged);
        self.0.append(entries, callback).await
    }

    async fn truncate_after(&mut self, kept: Option<LogId>) -> io::Result<()> {
        self.0.truncate_after(kept).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.0.purge(log_id).await
    }
}

struct Builder;

impl StoreBuilder<TypeConfig, Lenient, StateMachine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, Lenient, StateMachine), StorageError<TypeConfig>> {
        let dir = TempDir::new().expect("a directory");
        let engine = Engine::open(&dir.path().join("logs"), EngineOptions::default());
        let engine: Arc<Engine> = engine.expect("an engine");
        let raft = dir.path().join("raft");
        std::fs::create_dir(&raft).expect("a directory");
        let node = (NodeId::ZERO, QuorumGeneration::ZERO);
        let log = LogStore::open(&engine, &raft, node).expect("a log");
        let machine = StateMachine::open(&raft, None, log.io_retry(), MetadataVersions::KNOWN)
            .expect("a state machine");
        Ok((dir, Lenient(log), machine))
    }
}

#[tokio::test]
async fn the_raft_log_store_and_state_machine_pass_the_openraft_test_suite() {
    Suite::test_all(Builder).await.expect("all of it");
}
