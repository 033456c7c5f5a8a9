//! Brings the queues of the source along: in each round of a run, and once more in a promotion. A queue of a Highwater keeps what
//! it keeps in a backup. A share group of Kafka continues at its first unfinished record, so it may repeat jobs, but
//! skips none.

mod following;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_client::{Admin, PartitionName};
use highwater_protocol::messages::{
    AlterQueueRequest, ConfigChange, DescribeQueueResponse, QueueAction, QueueDefinition,
};
use highwater_protocol::queue_settings::QueueStart;
use highwater_tier::queues::have_same_order;

pub(super) use self::following::{Written, follow};
use super::share_groups::{self, Progress};
use super::{native, target};
use crate::backup::patiently;
use crate::backup::queues::{Locked, Queue, existing, is_blank};
use crate::exit::{Exit, Failure};
use crate::pattern::Pattern;
use crate::source::Cluster;

/// The code of the failure for a queue that has not begun in any topic, and so has no jobs.
const NO_POSITION: &str = "NoPosition";

const LEAVE_OUT: &str = "--groups=PATTERN or --no-groups leaves the queue out";

/// The only remark about a copy that is as in the source.
const IS_PAUSED: &str = "is paused, as in the source; `highwater queue resume` lets it run";

/// The failure to copy a queue that the user has not left out.
fn not_copied(name: &str, why: &Failure) -> Failure {
    let message = format!("queue {name:?} cannot be copied: {why}");
    Failure::new(why.exit, "QueueMissing", message).hint(LEAVE_OUT)
}

/// The remark for a queue that exists here, and is not as in the source.
fn other_settings(original: &QueueDefinition, in_force: &QueueDefinition) -> Option<String> {
    let assignments = |queue: &QueueDefinition| -> BTreeSet<String> {
        queue
            .values()
            .map(|(key, value)| format!("{key}={value}"))
            .collect()
    };
    let mut lost = Vec::from_iter(&assignments(original) - &assignments(in_force));
    if in_force.is_paused && !original.is_paused {
        lost.push("no known pause".to_owned());
    }
    (!lost.is_empty()).then(|| {
        format!(
            "keeps its own settings here; in the source it has {}",
            lost.join(", ")
        )
    })
}

/// What has become of the queues of the source.
#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) copied: Vec<String>,
    pub(super) left_behind: Vec<String>,
    pub(super) warnings: BTreeSet<String>,
    /// Whether a warning is about a queue that the user has not left out, and that is not as in the source.
    pub(super) is_inexact: bool,
}

/// A copy of queues to mirrors, which are not writable yet.
pub(super) struct Move<'a> {
    pub(super) admin: &'a Admin,
    pub(super) cluster: &'a Cluster,
    /// The same source, over Highwater's own protocol. Unless the user has named it, the first queue that needs it connects.
    pub(super) native: &'a OnceCell<Admin>,
    /// Why that has failed, so that no further queue waits for it.
    pub(super) unreached: OnceCell<Failure>,
    pub(super) mirrors: Locked<'a>,
    pub(super) groups: Option<&'a Pattern>,
}

impl Move<'_> {
    /// Copies those of the queues that read a mirror. `names` are the queues that the copy of groups has seen.
    pub(super) async fn run(&self, mut names: BTreeSet<String>) -> Result<Report, Failure> {
        let mut report = Report::default();
        if self.groups.is_none() {
            match share_groups::list(self.cluster).await {
                Ok(listed) => names = listed,
                Err(problem) => {
                    let why = problem.into_failure();
                    let warning = format!("if the source has queues, they are left behind: {why}");
                    report.warnings.insert(warning);
                }
            }
        }
        for name in names {
            let remarks = match self.bring(&name).await {
                Ok(None) => continue,
                Ok(Some(remarks)) => {
                    report.copied.push(name.clone());
                    remarks
                }
                Err(why) if self.selects(&name) && why.code != NO_POSITION => {
                    return Err(not_copied(&name, &why));
                }
                Err(why) => {
                    report.left_behind.push(name.clone());
                    vec![format!("is left behind: {why}")]
                }
            };
            report.is_inexact |= self.selects(&name) && remarks.iter().any(|one| one != IS_PAUSED);
            let warnings = remarks.iter().map(|text| format!("queue {name:?} {text}"));
            report.warnings.extend(warnings);
        }
        Ok(report)
    }

    /// Returns what the user should know about the copy, or `None` if the queue reads only other topics.
    async fn bring(&self, name: &str) -> Result<Option<Vec<String>>, Failure> {
        let progress = self.progress(name).await?;
        if progress.starts.is_empty() {
            let message = "the source shows no position of it in any topic";
            return Err(Failure::new(Exit::Error, NO_POSITION, message));
        }
        let starts = progress.starts.iter();
        let places: Vec<_> = starts
            .filter(|(at, _)| self.end(at).is_some())
            .map(|(at, start)| format!("offset {start} of {at}"))
            .collect();
        if places.is_empty() {
            return self.copy_letters(name).await;
        }
        if !self.selects(name) {
            return Err(Failure::error(format!(
                "--groups or --no-groups leaves it out; before its workers start, create it here and reset it to {}",
                places.join(", ")
            )));
        }
        self.copy(name, &progress).await.map(Some)
    }

    async fn progress(&self, name: &str) -> Result<Progress, Failure> {
        let read = async || share_groups::progress(self.cluster, name).await;
        self.cluster.with_retries(Duration::ZERO, read).await
    }

    /// Whether a topic of this cluster is a mirror, also one that is not being copied.
    async fn is_mirror(&self, topic: &str) -> Result<bool, Failure> {
        if self.mirrors.contains_key(topic) {
            return Ok(true);
        }
        let found = target::find(self.admin, topic).await?;
        Ok(found.is_some_and(|found| found.mirror_id.is_some()))
    }

    /// The queue in this cluster. One that reads only mirrors is a copy, and first gets the settings of the `original`.
    async fn own(
        &self,
        name: &str,
        original: &QueueDefinition,
        starts: &BTreeMap<PartitionName, u64>,
    ) -> Result<Option<DescribeQueueResponse>, Failure> {
        let retry_timeout = self.cluster.retry_timeout;
        let Some(mut own) = patiently(retry_timeout, || existing(self.admin, name)).await? else {
            return Ok(None);
        };
        for topic in &own.topics {
            if !self.is_mirror(topic.as_str()).await? {
                return Ok(Some(own));
            }
        }
        let mut request = AlterQueueRequest::new(name, QueueAction::Change);
        // While it is ahead, only its own `start` tells whether it has passed the records in between.
        let mut starts = starts.iter();
        let is_ahead = starts.any(|(at, start)| self.position(&own, at) > Some(*start));
        for (key, value) in original.values() {
            if is_ahead && (key, value) == ("start", "earliest") {
                continue;
            }
            if !own.definition.values().any(|one| one == (key, value)) {
                let (key, value) = (key.to_owned(), Some(value.to_owned()));
                request.settings.push(ConfigChange { key, value });
            }
        }
        // Kafka's protocol does not show a pause.
        if self.native.get().is_some() && own.definition.is_paused != original.is_paused {
            request.is_paused = Some(original.is_paused);
        }
        if !request.settings.is_empty() || request.is_paused.is_some() {
            let change = || self.admin.alter_queue(request.clone());
            own.definition = patiently(retry_timeout, change).await?;
        }
        Ok(Some(own))
    }

    fn selects(&self, name: &str) -> bool {
        self.groups.is_some_and(|pattern| pattern.fits(name))
    }

    /// Keeps the redriven and discarded letters of a dead-letter topic that is promoted without the queue's topics.
    async fn copy_letters(&self, name: &str) -> Result<Option<Vec<String>>, Failure> {
        if !self.selects(name) {
            return Ok(None);
        }
        if self.native.get().is_none() {
            let Ok((definition, true)) = self.shown(name).await else {
                return Ok(None);
            };
            let topic = definition.parse().ok().and_then(|it| it.dead_letters);
            if topic.is_none_or(|topic| !self.mirrors.contains_key(topic.as_str())) {
                return Ok(None);
            }
        }
        let source = self.highwater(name).await?;
        let Some(queue) = native::read_queue(source, name, &self.mirrors).await? else {
            return Ok(None);
        };
        let stored = queue.store(self.admin, &self.mirrors, self.cluster.retry_timeout);
        Ok(Some(stored.await?))
    }

    /// The settings that Kafka's protocol shows, and whether the source is a Highwater.
    async fn shown(&self, name: &str) -> Result<(QueueDefinition, bool), Failure> {
        let read = async || share_groups::definition(self.cluster, name).await;
        self.cluster.with_retries(Duration::ZERO, read).await
    }

    /// A source that is known to be a Highwater, over its own protocol.
    async fn highwater(&self, name: &str) -> Result<&Admin, Failure> {
        if let Some(source) = self.native.get() {
            return Ok(source);
        }
        if let Some(why) = self.unreached.get() {
            return Err(why.clone());
        }
        match Box::pin(native::find(self.cluster, name)).await {
            Ok(source) => Ok(self.native.get_or_init(|| source)),
            Err(why) => Err(self.unreached.get_or_init(|| why).clone()),
        }
    }

    /// All that the source knows of a queue.
    async fn read(
        &self,
        name: &str,
        starts: &BTreeMap<PartitionName, u64>,
    ) -> Result<Queue, Failure> {
        if self.native.get().is_none() {
            let (definition, is_highwater) = self.shown(name).await?;
            if !is_highwater {
                return Ok(Queue::starting_at(name, &definition, starts));
            }
        }
        let source = self.highwater(name).await?;
        let queue = native::read_queue(source, name, &self.mirrors).await?;
        queue.ok_or_else(|| Failure::error("the source no longer shows it"))
    }

    /// Carries a pause over to a queue that exists here. A new queue gets the pause with its settings.
    async fn keep_pause(&self, name: &str, exists: bool) -> Result<String, Failure> {
        if exists {
            let mut request = AlterQueueRequest::new(name, QueueAction::Change);
            request.is_paused = Some(true);
            let pause = || self.admin.alter_queue(request.clone());
            patiently(self.cluster.retry_timeout, pause).await?;
        }
        Ok(IS_PAUSED.to_owned())
    }

    async fn copy(&self, name: &str, progress: &Progress) -> Result<Vec<String>, Failure> {
        let mut starts = progress.starts.clone();
        starts.retain(|at, _| self.end(at).is_some());
        let mut queue = self.read(name, &starts).await?;
        let (definition, retry_timeout) = (queue.definition(), self.cluster.retry_timeout);
        let own = self.own(name, &definition, &starts).await?;
        let mut remarks = Vec::new();
        if let Some(own) = &own {
            remarks.extend(self.reconcile(own, &mut starts));
        }
        for at in progress
            .starts
            .keys()
            .filter(|at| !starts.contains_key(*at))
        {
            queue.leave_out(at);
        }
        let kept = own.as_ref().filter(|own| !is_blank(name, own));
        // Before the queue gets the topics, because mirrors can be read.
        if definition.is_paused {
            remarks.push(self.keep_pause(name, kept.is_some()).await?);
        }
        remarks.extend(
            queue
                .store(self.admin, &self.mirrors, retry_timeout)
                .await?,
        );
        let in_force = kept.map_or(&definition, |own| &own.definition);
        remarks.extend(other_settings(&definition, in_force));
        let is_exact = self.native.get().is_some() && have_same_order(&definition, in_force);
        if self.native.get().is_some() && !is_exact {
            let remark = "has another `order` here, so its jobs lose their attempts and back-offs";
            remarks.push(remark.to_owned());
        }
        let repeated = starts.iter().filter_map(|(at, start)| {
            let offsets = self.end(at)?.checked_sub(*start)?;
            offsets.checked_sub(*progress.lags.get(at)?)
        });
        let repeated = repeated.fold(0, u64::saturating_add);
        if repeated > 0 && !is_exact {
            remarks.push(format!(
                "repeats up to {repeated} of its finished jobs, because they follow an unfinished one"
            ));
        }
        if progress.has_workers {
            remarks.push("still has workers in the source, whose jobs run here again".to_owned());
        }
        let topics: BTreeSet<&str> = progress.starts.keys().map(|at| at.topic.as_str()).collect();
        for topic in topics {
            if self.mirrors.contains_key(topic) {
                continue;
            }
            let mut known = own.iter().flat_map(|own| &own.topics);
            if !known.any(|one| one.as_str() == topic) {
                remarks.push(format!(
                    "leaves its jobs in topic {topic} behind, until that is mirrored and promoted"
                ));
            } else if self.is_mirror(topic).await? {
                remarks.push(format!(
                    "also reads the mirror {topic}, whose jobs run twice if it has workers in both clusters"
                ));
            }
        }
        remarks.extend(self.check_dead_letters(name, &definition, in_force).await);
        Ok(remarks)
    }

    /// The end of a partition, if it belongs to one of the mirrors.
    fn end(&self, at: &PartitionName) -> Option<u64> {
        let (_, ends) = self.mirrors.get(at.topic.as_str())?;
        ends.get(at.partition.get() as usize).copied()
    }

    /// The first unfinished offset of this cluster's queue in a partition of a mirror.
    fn position(&self, own: &DescribeQueueResponse, at: &PartitionName) -> Option<u64> {
        let (topic, _) = self.mirrors.get(at.topic.as_str())?;
        let wanted = (topic.topic_id, at.partition);
        let mut partitions = own.partitions.iter();
        let found = partitions.find(|one| (one.at.topic_id, one.at.partition) == wanted)?;
        Some(found.first_unfinished.get())
    }

    /// Decides about the partitions in which this cluster's queue is ahead. One that starts at the earliest record has passed
    /// the records in between, so it stays. Any other may have begun after them, so it goes back.
    fn reconcile(
        &self,
        own: &DescribeQueueResponse,
        starts: &mut BTreeMap<PartitionName, u64>,
    ) -> Option<String> {
        let is_ahead = |at: &PartitionName, start: u64| self.position(own, at) > Some(start);
        if !starts.iter().any(|(at, start)| is_ahead(at, *start)) {
            return None;
        }
        let settings = own.definition.parse();
        let remark = if settings.is_ok_and(|settings| settings.start == QueueStart::Earliest) {
            starts.retain(|at, start| !is_ahead(at, *start));
            "keeps a later position than it has in the source"
        } else {
            "goes back to its position in the source, and repeats the jobs that it has done here"
        };
        Some(remark.to_owned())
    }

    /// The remark for a queue whose dead-letter topic `here` is an ordinary one, unless the source is known to have no letters.
    async fn letters_left_behind(
        &self,
        name: &str,
        original: &QueueDefinition,
        here: &str,
    ) -> Option<String> {
        let there = original.parse().ok()?.dead_letters?;
        if let Some(source) = self.native.get()
            && matches!(
                native::may_have_letters(source, name, there.as_str()).await,
                Ok(false)
            )
        {
            return None;
        }
        Some(format!(
            "leaves behind any dead letters that are only in the source, because topic {here} is not a mirror here: \
             compare the letters of both clusters, and redrive and finish the missing jobs in the source"
        ))
    }

    /// A missing dead-letter topic is not created, because the letters of the source could then no longer be mirrored.
    async fn check_dead_letters(
        &self,
        name: &str,
        original: &QueueDefinition,
        in_force: &QueueDefinition,
    ) -> Option<String> {
        let topic = in_force.parse().ok()?.dead_letters?;
        if let Some((_, ends)) = self.mirrors.get(topic.as_str()) {
            let remark = format!(
                "does not know which letters in {topic} were redriven or discarded in the source, so its next redrive takes all"
            );
            let is_unknown = self.native.get().is_none() && ends.iter().any(|end| *end > 0);
            return is_unknown.then_some(remark);
        }
        let remedy = match target::find(self.admin, topic.as_str()).await {
            Ok(Some(found)) if found.mirror_id.is_none() => {
                return self
                    .letters_left_behind(name, original, topic.as_str())
                    .await;
            }
            Ok(Some(_)) => "promote that mirror too",
            Ok(None) => "mirror and promote that topic too, or create it",
            Err(_) => "check that it exists here",
        };
        Some(format!(
            "needs topic {topic} for its dead letters: {remedy}"
        ))
    }
}
