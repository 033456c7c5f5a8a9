//! Follows the schema registry of the source.

use std::collections::BTreeMap;

use highwater_protocol::schema_record::SCHEMA_IDS_SKIPPED;
use highwater_registry::Registry;
use highwater_schemas::rest;
use highwater_schemas::transfer::{Dump, import, key, load, raise, refresh};

use crate::{exit::Failure, mirror::job::Job, registry_failure::refused};

/// Copies what has changed since `done`. A refused version holds back only those that refer to it.
pub(super) async fn copy(url: &str, to: &Registry, done: &mut Dump) -> Result<(), rest::Failure> {
    let mut now = refresh(&Registry::at(url)?, done).await?;
    if now == *done {
        return Ok(());
    }
    raise(to, &now, SCHEMA_IDS_SKIPPED).await?;
    let old = BTreeMap::from_iter(done.versions.iter().map(|one| (key(one), one)));
    let (mut left, mut outcome) = (Vec::new(), Ok(()));
    let all = now.versions.iter();
    for one in all.filter(|one| old.get(&key(one)) != Some(one)) {
        let mut named = one.references.iter().flatten();
        if !named.any(|to| left.contains(&(to.subject.clone(), to.version))) {
            match import(to, one, false).await {
                Ok(_) => continue,
                Err(why) if why.status() == 422 => outcome = Err(why),
                Err(why) => return Err(why),
            }
        }
        left.push(key(one));
    }
    now.versions.retain(|one| !left.contains(&key(one)));
    (done.versions, done.state) = (std::mem::take(&mut now.versions), rest::State::default());
    let state = now.state.clone();
    // A source is often made read-only for the move, and its successor must not be.
    now.state.settings.iter_mut().for_each(|one| one.2 = None);
    load(to, &now, false).await?;
    outcome.map(|()| done.state = state)
}

/// Runs the job, and copies schemas before, during and after it.
pub(super) async fn around(job: &Job<'_>, url: Option<&str>, to: Registry) -> Result<(), Failure> {
    let mut done = Dump::default();
    let mut step = async || {
        let Some(url) = url else { return };
        if let Err(why) = copy(url, &to, &mut done).await {
            match why.status() {
                429 | 500.. if job.plan.follows => job.note_once(&format!("schemas wait: {why}")),
                _ => job.fail(refused(why).hint("the mirror goes on with all that it can copy")),
            }
        }
    };
    step().await;
    let follow = async {
        loop {
            tokio::time::sleep(job.plan.interval).await;
            step().await;
        }
    };
    tokio::select! { ended = job.run() => ended?, () = follow => {} }
    step().await;
    Ok(())
}
