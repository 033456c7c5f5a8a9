//! Compares the fetches and look-ups of the tiered partition with those of its plain twin.

use std::sync::Arc;

use highwater_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use highwater_protocol::messages::{
    FetchPartition, FetchPartitionResult, FetchRequest, FetchTopic, Isolation,
};
use highwater_replica::fetch::{Fetches, TierRead, TierReads};
use highwater_replica::partition::Partition;
use highwater_replica::test_replica::key;

use super::Model;
use crate::testing::{Fixture, run};
use crate::{Cache, Hit, Host, Reader, Wanted};

const ROUND_TRIPS_MAX: usize = 200;

/// A partition as its consumers see it.
#[derive(Debug)]
struct Served<'a> {
    fixture: &'a Fixture,
    cache: &'a Cache,
}

impl TierReads for Served<'_> {
    fn read(
        &self,
        partition: &Arc<Partition>,
        offset: Offset,
        bytes_max: usize,
        reader: u64,
    ) -> TierRead {
        let it = self.fixture;
        self.cache.read(
            &it.manifests,
            partition,
            offset,
            bytes_max,
            reader,
            it.host.moment(),
        )
    }
}

impl Served<'_> {
    /// Runs loads until there is a result.
    fn loaded<T>(&self, ask: impl Fn() -> Option<T>) -> T {
        let it = self.fixture;
        for _ in 0..ROUND_TRIPS_MAX {
            if let Some(result) = ask() {
                return result;
            }
            for load in self.cache.take_loads(it.host.moment()) {
                run(self.cache.load(&*it.host, &it.manifests, load)).unwrap();
            }
        }
        panic!("the cache never has the result");
    }

    fn fetch(&self, offset: Offset, isolation: Isolation, bytes_max: u32) -> FetchPartitionResult {
        let (topic_id, partition) = key();
        let fetches = Fetches {
            tier: Some(self),
            ..self.fixture.replica.fetches()
        };
        self.loaded(|| {
            let requested = FetchPartition {
                partition,
                leader_epoch: None,
                offset,
                last_epoch: None,
                durable_end: None,
                log_start: None,
                bytes_max,
                clean_end: None,
            };
            let request = FetchRequest {
                replica: None,
                wait_ms_max: 0,
                bytes_min: 1,
                bytes_max,
                isolation,
                topics: vec![FetchTopic {
                    topic_id,
                    partitions: vec![requested],
                }],
                ..FetchRequest::default()
            };
            let mut fetch = fetches.begin(request, self.fixture.host.moment()).unwrap();
            if fetch.is_loading() {
                return None;
            }
            fetch.bring_in();
            let mut response = fetch.finish(fetches.sessions);
            Some(response.topics.remove(0).partitions.remove(0))
        })
    }

    fn find(&self, wanted: Wanted, from: Offset) -> Option<Hit> {
        let (it, partition) = (self.fixture, self.fixture.partition());
        let reader = Reader {
            partition,
            id: 1,
            now: it.host.moment(),
        };
        let (from, local_start) = (from.max(partition.log_start()), partition.log().log_start());
        let stored = self.loaded(|| {
            self.cache
                .look_up(&it.manifests, reader, wanted, from..local_start)
                .ok()
        });
        wanted.finish_in_log(partition, from, stored).unwrap()
    }
}

impl Model {
    /// Asks for every offset and time, or for a sample of them.
    pub(super) fn compare_responses(&mut self, asks_all: bool) {
        let kept = self.offsets();
        // With one offset out of range on each side.
        let mut offsets: Vec<u64> =
            (kept.start.get().saturating_sub(1)..=kept.end.get() + 1).collect();
        let mut times: Vec<i64> = self
            .written
            .iter()
            .flat_map(|batch| [batch.time_ms, batch.time_ms + 1])
            .collect();
        offsets.retain(|offset| asks_all || *offset == kept.start.get() || self.random.one_in(30));
        times.retain(|_| asks_all || self.random.one_in(30));

        let [tiered, twin] = [&self.tiered, &self.twin].map(|fixture| Served {
            fixture,
            cache: &self.cache,
        });
        let compare_look_up = |wanted: Wanted, from: Offset| {
            assert_eq!(
                tiered.find(wanted, from),
                twin.find(wanted, from),
                "{wanted:?} from {from}"
            );
        };
        for offset in offsets.into_iter().map(Offset::new) {
            for isolation in [Isolation::ReadCommitted, Isolation::ReadUncommitted] {
                let one = tiered.fetch(offset, isolation, 1);
                assert_eq!(
                    one,
                    twin.fetch(offset, isolation, 1),
                    "{isolation:?} at {offset}"
                );
                // A longer read may end early, with a block or a segment. The twin has only one segment.
                let many = tiered.fetch(offset, isolation, 1000);
                let bytes = many.records.len().max(1) as u32;
                assert_eq!(
                    many,
                    twin.fetch(offset, isolation, bytes),
                    "{isolation:?} from {offset}"
                );
            }
            compare_look_up(Wanted::First, offset);
        }
        for time in times {
            compare_look_up(Wanted::At(Timestamp::from_millis(time)), Offset::ZERO);
        }
        compare_look_up(Wanted::Newest, Offset::ZERO);
        assert_eq!(
            twin.find(Wanted::Newest, Offset::ZERO).is_none(),
            kept.is_empty()
        );
        self.compare_epochs();
    }

    fn compare_epochs(&self) {
        let (it, twin) = (&self.tiered, self.twin.replica.log());
        let served = Served {
            fixture: it,
            cache: &self.cache,
        };
        let reader = Reader {
            partition: it.partition(),
            id: 1,
            now: it.host.moment(),
        };
        for epoch in (0..=self.epoch + 1).map(LeaderEpoch::new) {
            let end = served.loaded(|| self.cache.end_of_epoch(&it.manifests, reader, epoch).ok());
            assert_eq!(end, twin.end_offset_for(epoch), "{epoch:?}");
        }
        let Some(manifest) = it.manifests.cached(it.partition()) else {
            return;
        };
        let kept = self.offsets();
        for offset in (kept.start.get()..kept.end.get()).map(Offset::new) {
            if let Some(epoch) = manifest.epoch_at(offset) {
                assert_eq!(Some(epoch), twin.epoch_at(offset), "at {offset}");
            }
        }
    }
}
