//! Keeps the queues of a running mirror up to date, so that a forced promotion has them.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use highwater_client::{AdminError, ConfigSource, PartitionName};

use super::{Move, not_copied};
use crate::backup::queues::{Locked, Queue};
use crate::backup::retention::{self, RETENTION};
use crate::exit::{Exit, Failure};
use crate::mirror::checkpoint::Stop;
use crate::mirror::job::Job;
use crate::source::Problem;

/// A queue as this run has last copied it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::mirror) struct Written {
    /// All that the source has shown of it, as JSON.
    state: String,
    starts: BTreeMap<PartitionName, u64>,
}

/// Copies the queues that the last look at the groups has seen. `has_all` says that it has missed none.
pub(in crate::mirror) async fn follow(job: &Job<'_>, has_all: bool) -> Result<(), Problem> {
    let (partitions, mut mirrors) = (job.all_partitions(), Locked::new());
    for of_topic in partitions.chunk_by(|a, b| a.name.topic == b.name.topic) {
        let ends = of_topic.iter().map(|one| one.standing.borrow().copied);
        if let Some(ends) = ends.collect::<Option<Vec<u64>>>() {
            let target = &of_topic[0].topic.target;
            mirrors.insert(target.name.as_str(), (target, ends));
        }
    }
    let moving = Move {
        admin: &job.admin,
        cluster: job.cluster,
        native: &job.native,
        unreached: OnceCell::new(),
        mirrors,
        groups: job.plan.groups,
    };
    let (names, mut is_whole) = (job.groups.borrow().queues.clone(), has_all);
    for name in names.iter().filter(|name| moving.selects(name)) {
        match moving.follow(job, name).await {
            Ok(()) => {}
            Err(why) if why.exit == Exit::Timeout => return Err(Problem::OfTarget(why)),
            Err(why) => {
                job.open_gap(Stop::QueueMissing, not_copied(name, &why));
                is_whole = false;
            }
        }
    }
    if is_whole {
        job.close_gap(Stop::QueueMissing);
    }
    Ok(())
}

/// Lifts the retention of the queue's mirrors that have set what their sources inherit. Only an inherited one waits for jobs.
async fn spare_jobs(job: &Job<'_>, queue: &Queue) -> Result<(), AdminError> {
    let (definition, topics) = (queue.definition(), job.topics.borrow().clone());
    let letters = definition.parse().ok().and_then(|it| it.dead_letters);
    for (name, topic) in &topics {
        if !queue.uses(name) && letters.as_ref().is_none_or(|one| one.as_str() != name) {
            continue;
        }
        let inherited = topic.settings.borrow().retention_sparing_jobs();
        let applied = topic.applied.borrow().clone();
        let is_chosen = applied.is_some_and(|it| it.kept.contains(RETENTION));
        let Some(inherited) = inherited.filter(|_| !is_chosen) else {
            continue;
        };
        let present = job.admin.describe_configs(name, Some(&[RETENTION])).await?;
        let mut own = present
            .iter()
            .filter(|one| one.source == ConfigSource::Topic);
        if own.any(|one| one.value == inherited)
            && let (value, Some(warning)) = retention::choose(name, &inherited, None, true)
        {
            job.admin.alter_configs(name, [(RETENTION, value)]).await?;
            job.note_once(&warning);
        }
    }
    Ok(())
}

impl Move<'_> {
    async fn follow(&self, job: &Job<'_>, name: &str) -> Result<(), Failure> {
        let starts = self.progress(name).await?.starts.into_iter();
        let starts = starts.filter_map(|(at, start)| {
            let start = start.min(self.end(&at)?);
            Some((at, start))
        });
        let starts: BTreeMap<PartitionName, u64> = starts.collect();
        if starts.is_empty() {
            return Ok(());
        }
        let mut queue = self.read(name, &starts).await?;
        Box::pin(spare_jobs(job, &queue)).await?;
        let state = serde_json::to_string(&queue).unwrap_or_default();
        let now = Written { state, starts };
        let last = job.queues.borrow().get(name).cloned();
        if let Some(own) = self.own(name, &queue.definition(), &now.starts).await? {
            if !own.members.is_empty() {
                let note = format!("queue {name:?} has workers here, so it keeps its own position");
                job.note_once(&note);
                return Ok(());
            }
            if last.as_ref() == Some(&now) {
                return Ok(());
            }
            let mut movable = now.starts.clone();
            self.reconcile(&own, &mut movable);
            for (at, start) in &now.starts {
                let position = self.position(&own, at);
                // Nobody has worked here since, so the queue also follows a reset of its source to an earlier offset.
                let is_untouched = last
                    .as_ref()
                    .is_some_and(|last| last.starts.get(at).copied() == position);
                let is_current = self.native.get().is_none() && position == Some(*start);
                if is_current || !(is_untouched || movable.contains_key(at)) {
                    queue.leave_out(at);
                }
            }
        }
        let stored = queue.store(self.admin, &self.mirrors, self.cluster.retry_timeout);
        for remark in stored.await? {
            job.note_once(&format!("queue {name:?} {remark}"));
        }
        job.queues.borrow_mut().insert(name.to_owned(), now);
        Ok(())
    }
}
