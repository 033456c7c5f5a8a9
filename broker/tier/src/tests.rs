//! A tier task on a real log, with a store in memory.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_config::Tiered;
use highwater_protocol::codec::Reserved;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::{CheckTierRequest, TierAction, TierFaultKind, TierProblem};
use highwater_replica::test_replica::key;

use crate::testing::{Fixture, HOUR, MINUTE, run};
use crate::{Conditions, Host, TierError, names, newest_manifest};

mod audits;
mod copies;
mod evidence;
mod flushes;
mod model;
mod objects;
mod queues;
mod reads;
mod recoveries;
mod repairs;
mod retention;
mod rounds;
mod schemas;

impl Fixture {
    fn uploaded(batches: usize) -> Self {
        let fixture = Self::new();
        fixture.append(batches);
        fixture.upload();
        fixture
    }

    /// An empty log on the same store.
    fn successor(&self) -> Self {
        Self::with(Arc::clone(&self.host), self.limits)
    }

    fn end(&self) -> u64 {
        self.pointer().end.get()
    }

    fn local_start(&self) -> u64 {
        self.replica.log().log_start().get()
    }

    fn problem(&self) -> TierProblem {
        self.tier_task.status().problem
    }

    fn names(&self) -> BTreeSet<String> {
        self.host.world().objects.keys().cloned().collect()
    }

    fn head(&self) -> String {
        names::name(key(), self.pointer().manifest.unwrap().object)
    }

    fn piece(&self, number: usize) -> String {
        names::name(key(), self.manifest().entries[number].object().unwrap())
    }

    fn lose(&self, name: &str) {
        self.host.world().objects.remove(name).unwrap();
    }

    #[track_caller]
    fn assert_stores_log(&self) {
        assert!(
            self.stored().unwrap() == self.replica.bytes(),
            "{:?}",
            self.tier_task.status()
        );
    }

    /// After some hours, the store has exactly what the pointer leads to.
    #[track_caller]
    fn assert_swept(&self) {
        (0..4).for_each(|_| self.wait(HOUR));
        let manifest = self.manifest();
        let live = manifest.objects().map(|object| names::name(key(), object));
        assert_eq!(self.names(), live.chain([self.head()]).collect());
    }

    /// The kinds of all faults, and whether they were repaired.
    fn check(&self, deep: bool, action: TierAction) -> Vec<(TierFaultKind, bool)> {
        let (mut faults, mut next) = (Vec::new(), Some(Offset::ZERO));
        while let Some(from) = next {
            let (topic_id, partition) = key();
            let request = CheckTierRequest {
                topic_id,
                partition,
                from,
                deep,
                action,
                reserved: Reserved,
            };
            let found = run(self.tier_task.check(&*self.host, &self.manifests, &request)).unwrap();
            faults.extend(
                found
                    .faults
                    .iter()
                    .map(|fault| (fault.kind, fault.is_repaired)),
            );
            next = found.next;
        }
        faults
    }
}
