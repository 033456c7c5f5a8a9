//! Reads all complete segments within `storage.scrub.interval`, to detect damage before the data is
//! needed.
//!
//! [`ScrubRound`] decides which segments are due; this module adds the time, a blocking thread and
//! a rate limit. The storage engine logs damage, and decides whether the log goes offline.

use std::sync::Arc;
use std::time::Duration;

use highwater_replica::panics::contain;
use highwater_storage::recovery::scrub;
use highwater_storage::{
    Engine, ScrubNext, ScrubRound, ScrubStep, SealedSegment, SegmentScrub, StorageError,
};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::warn;

use crate::resources::clock::Clock;
use crate::resources::spawn;
use crate::shared::Shared;
use crate::telemetry::metrics::Metrics;

/// Maximum interval at which the next due segment is determined.
const LOOK_INTERVAL: Duration = Duration::from_secs(60);
/// The segments are listed at most so often in a round. A list for each segment would make a round cost the square of their number.
const LISTS_PER_ROUND: u32 = 1000;
/// Minimum interval at which the progress of a round is stored for the next start.
const KEEP_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum size of one read, which limits how long the disk is busy.
const STEP_BYTES_MAX: u64 = 1 << 20;
/// Reads per second, unless they would exceed [`STEP_BYTES_MAX`].
const STEPS_A_SECOND: u64 = 8;

/// Runs until the broker stops. Returns at once if scrubbing is off.
pub(crate) async fn run(shared: Arc<Shared>) {
    let storage = &shared.config.storage;
    let Some(interval) = storage.scrub_interval else {
        return;
    };
    let scrubber = Scrubber {
        engine: Arc::clone(&shared.replicas.engine),
        metrics: Arc::clone(&shared.metrics),
        clock: Arc::clone(&shared.clock),
        interval_ms: i64::try_from(interval.as_millis()).unwrap_or(i64::MAX),
        rate: storage.scrub_rate.max(1),
    };
    drop(shared);
    scrubber.run().await;
}

struct Scrubber {
    engine: Arc<Engine>,
    metrics: Arc<Metrics>,
    clock: Arc<Clock>,
    interval_ms: i64,
    /// Bytes per second.
    rate: u64,
}

/// The sealed segments as of some time ago. Scrubbing skips those that are gone by now.
#[derive(Default)]
struct Listed {
    segments: Vec<SealedSegment>,
    at: Option<Instant>,
}

impl Scrubber {
    async fn run(self) {
        let now = self.clock.of_machine();
        let Some(mut round) = self
            .blocking(move |engine| scrub::saved_round(engine, now))
            .await
        else {
            return;
        };
        let mut kept_at = Instant::now();
        let mut listed = Listed::default();
        loop {
            if self.renew(&mut listed).await.is_none() {
                return;
            }
            let now = self.clock.of_machine();
            match round.next(&listed.segments, now, self.interval_ms) {
                ScrubNext::WaitUntil(then) => {
                    let wait = then.millis().saturating_sub(now.millis()).max(1);
                    let wait = Duration::from_millis(wait.unsigned_abs());
                    sleep(wait.min(LOOK_INTERVAL)).await;
                }
                ScrubNext::Scrub(segment) => {
                    if let Err(error) = self.scrub(segment).await {
                        warn!(%error, "cannot scrub a segment; the next round tries again");
                    }
                    round.on_done(segment.key);
                    if kept_at.elapsed() >= KEEP_INTERVAL {
                        self.keep(round).await;
                        kept_at = Instant::now();
                    }
                }
            }
        }
    }

    /// Lists the segments again if the list is old. `None` if the runtime ends.
    async fn renew(&self, listed: &mut Listed) -> Option<()> {
        let age_max = Duration::from_millis(self.interval_ms.unsigned_abs()) / LISTS_PER_ROUND;
        if listed.segments.is_empty() || listed.at.is_none_or(|at| at.elapsed() >= age_max) {
            listed.segments = self.blocking(scrub::all_sealed_segments).await?;
            listed.at = Some(Instant::now());
        }
        Some(())
    }

    /// Scrubs one segment. If that is not possible now, the next round tries again.
    async fn scrub(&self, segment: SealedSegment) -> Result<(), StorageError> {
        let began = Instant::now();
        let key = segment.key;
        let begun = self.blocking(move |engine| match scrub::log_of(engine, &key) {
            Some(log) => scrub::begin(&log, key.base),
            None => Ok(None),
        });
        let Some(mut scrub) = begun.await.transpose()?.flatten() else {
            return Ok(());
        };
        let step_bytes = (self.rate / STEPS_A_SECOND).clamp(1, STEP_BYTES_MAX);
        let mut read = 0;
        while let Some((step, rest)) = self.step(scrub, step_bytes).await {
            scrub = rest;
            match step? {
                ScrubStep::Read { bytes } => {
                    read += bytes;
                    self.metrics.scrubbed(bytes);
                    self.pause(began, read).await;
                }
                ScrubStep::Healthy { bytes } => {
                    self.metrics.scrubbed(bytes);
                    self.metrics.segment_scrubbed();
                    self.pause(began, read + bytes).await;
                    break;
                }
                // The storage engine has logged the damage.
                ScrubStep::Damaged(_) => {
                    self.metrics.segment_scrubbed();
                    self.metrics.segment_damaged();
                    break;
                }
                ScrubStep::Gone => break,
            }
        }
        Ok(())
    }

    async fn step(
        &self,
        mut scrub: SegmentScrub,
        bytes: u64,
    ) -> Option<(Result<ScrubStep, StorageError>, SegmentScrub)> {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        // Other brokers read the same damaged bytes. A panic that ended the process would end all of them.
        let step = self.blocking(move |_| contain(|| (scrub.step(bytes), scrub)).ok());
        step.await.flatten()
    }

    /// Waits until `bytes` may have been read since `began`.
    async fn pause(&self, began: Instant, read: u64) {
        let micros = u128::from(read) * 1_000_000 / u128::from(self.rate);
        let due = Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX));
        if let Some(at) = began.checked_add(due) {
            sleep_until(at).await;
        }
    }

    async fn keep(&self, round: ScrubRound) {
        let kept = self.blocking(move |engine| scrub::save_round(engine, &round));
        if let Some(Err(error)) = kept.await {
            warn!(%error, "cannot store the progress of scrubbing; a restart would begin the round again");
        }
    }

    /// Runs work on a blocking thread. `None` if the runtime ends.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Engine) -> T + Send + 'static,
    ) -> Option<T> {
        let engine = Arc::clone(&self.engine);
        let done = spawn::blocking(move || work(&engine)).await;
        done.ok()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;
    use std::path::Path;

    use highwater_protocol::batch_builder::BatchBuilder;
    use highwater_protocol::compression::Compression;
    use highwater_protocol::ids::{
        LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, TopicName,
    };
    use highwater_storage::data_dir::layout::{SegmentFileKind, segment_path};
    use highwater_storage::log::known_damage;
    use highwater_storage::recovery::scrub;
    use highwater_storage::{EngineOptions, Log, LogHealth, LogOptions, PartitionMeta};

    use super::*;
    use crate::access::tests::eventually;

    fn log(engine: &Arc<Engine>, partition: u32) -> Arc<Log> {
        let meta = PartitionMeta {
            topic_id: TopicId::from_bytes([6; 16]),
            topic: TopicName::new("old").unwrap(),
            partition: PartitionId::new(partition),
        };
        let log = engine.create_log(meta, LogOptions::default()).unwrap();
        let (epoch, time) = (LeaderEpoch::new(1), Timestamp::from_millis(1));
        for n in 0..3u8 {
            let mut builder = BatchBuilder::new(Compression::None, None);
            builder.push(time, None, Some(&[n; 3000]), &[]);
            log.append(&builder.build(), epoch, time).unwrap();
            log.roll().unwrap();
        }
        log
    }

    fn scrubber(engine: &Arc<Engine>, metrics: &Arc<Metrics>) -> Scrubber {
        Scrubber {
            engine: Arc::clone(engine),
            metrics: Arc::clone(metrics),
            clock: Arc::default(),
            interval_ms: 20,
            rate: 1 << 30,
        }
    }

    fn engine(dir: &Path) -> Arc<Engine> {
        Engine::open(dir, EngineOptions::default()).unwrap()
    }

    #[tokio::test]
    async fn a_damaged_log_goes_offline_and_scrubbing_of_the_healthy_log_continues() {
        let dir = tempfile::tempdir().unwrap();
        let engine = engine(dir.path());
        let (healthy, damaged) = (log(&engine, 0), log(&engine, 1));
        known_damage::set_has_other_copy(&damaged, true);
        eventually("seals", async || {
            scrub::all_sealed_segments(&engine).len() == 6
        })
        .await;
        let path = segment_path(damaged.dir(), Offset::new(1), SegmentFileKind::Log);
        let file = std::fs::OpenOptions::new().write(true).open(path).unwrap();
        file.write_all_at(b"?", 1000).unwrap();

        let metrics = Arc::new(Metrics::new());
        let task = tokio::spawn(scrubber(&engine, &metrics).run());
        let is_offline = async || matches!(damaged.health(), LogHealth::Offline(_));
        eventually("the damage is found", is_offline).await;
        let count = |name: &str| -> u64 {
            let text = metrics.render(Default::default());
            let start = format!("highwater_{name}_total ");
            let line = text.lines().find_map(|line| line.strip_prefix(&start));
            line.unwrap().parse().unwrap()
        };
        let segments = count("scrubbed_segments");
        let goes_on = async || count("scrubbed_segments") > segments + 6;
        eventually("rounds go on", goes_on).await;
        assert_eq!(count("scrub_damaged_segments"), 1);
        assert!(count("scrubbed_bytes") > 6 * 3000);
        assert!(matches!(healthy.health(), LogHealth::Online));
        assert_eq!(scrub::all_sealed_segments(&engine).len(), 3);
        task.abort();
        assert!(task.await.unwrap_err().is_cancelled());
        drop((healthy, damaged));
        engine.close().unwrap();
    }

    #[tokio::test]
    async fn the_scrubber_lists_the_segments_again_only_when_its_list_is_old() {
        let dir = tempfile::tempdir().unwrap();
        let engine = engine(dir.path());
        let mut scrubber = scrubber(&engine, &Arc::new(Metrics::new()));
        scrubber.interval_ms = 7 * 24 * 3_600_000;
        let mut listed = Listed::default();
        for partition in 0..2 {
            log(&engine, partition);
            let sealed = 3 * (partition as usize + 1);
            eventually("seals", async || {
                scrub::all_sealed_segments(&engine).len() == sealed
            })
            .await;
            scrubber.renew(&mut listed).await.unwrap();
            assert_eq!(listed.segments.len(), 3);
        }
        scrubber.interval_ms = 0;
        scrubber.renew(&mut listed).await.unwrap();
        assert_eq!(listed.segments.len(), 6);
        engine.close().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn the_scrubber_pauses_to_stay_within_its_read_rate() {
        let dir = tempfile::tempdir().unwrap();
        let engine = engine(dir.path());
        let metrics = Arc::new(Metrics::new());
        let mut scrubber = scrubber(&engine, &metrics);
        scrubber.rate = 1000;
        let began = Instant::now();
        scrubber.pause(began, 2500).await;
        assert!(began.elapsed() >= Duration::from_millis(2500));
        let before = Instant::now();
        scrubber.pause(began, 2500).await;
        assert_eq!(before.elapsed(), Duration::ZERO, "that time has passed");
    }
}
