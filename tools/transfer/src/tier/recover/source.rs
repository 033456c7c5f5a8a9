//! Finds one topic in the catalogs of a store. Over time, a name may have stood for several.

use std::collections::BTreeSet;

use futures_util::stream::{self, StreamExt as _};
use highwater_protocol::ids::{ClusterId, TopicId};
use highwater_protocol::messages::RESTORE_ID;
use highwater_tier::catalog::{self, Catalog, CatalogTopic, Listed};
use highwater_tier::recover;

use super::of_store;
use super::plan::{AT_ONCE, Plan};
use super::remote::Remote;
use crate::exit::{Exit, Failure};
use crate::moment::format_timestamp;
use crate::output::note;

/// A topic as the newest catalog that has it describes it.
pub(super) struct Source {
    pub(super) topic: CatalogTopic,
    /// The writer of that catalog.
    pub(super) cluster: ClusterId,
    /// No later catalog exists. Otherwise the topic may have been deleted, and a purge may be running.
    pub(super) is_current: bool,
}

/// The name that a topic had in its cluster. A catalog adds a suffix to that of a hidden topic if another topic has taken it.
pub(super) fn former_name(topic: &CatalogTopic) -> &str {
    let name = topic.name.as_str();
    match name.rsplit_once(".hidden-") {
        Some((former, suffix)) if topic.id.to_string().contains(suffix) => former,
        _ => name,
    }
}

fn is_meant(topic: &CatalogTopic, wanted: &str) -> bool {
    topic.name.as_str() == wanted || former_name(topic) == wanted || topic.id.to_string() == wanted
}

/// A topic, and the newest catalog that has it.
type Namesake = (Listed, Catalog, CatalogTopic);

async fn has_records(remote: &Remote, topic: &CatalogTopic) -> Result<bool, Failure> {
    for (key, known) in topic.keyed() {
        let found = recover::find(remote, topic, key, known)
            .await
            .map_err(of_store)?;
        if found.gives_up || !found.manifest.entries.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The first that has records in the store, or else the first. An application that creates a deleted topic again must not hide
/// its records, so the others that have some are named.
async fn choose(remote: &Remote, mut all: Vec<Namesake>) -> Result<Option<Namesake>, Failure> {
    if all.len() < 2 {
        return Ok(all.pop());
    }
    let mut chosen = None;
    for (at, (listed, _, topic)) in all.iter().enumerate() {
        if has_records(remote, topic).await? && *chosen.get_or_insert(at) != at {
            note(format_args!(
                "the store also has records of another topic {}, last seen at {}; `--topic {} --as NAME` recovers them",
                former_name(topic),
                format_timestamp(listed.written),
                topic.id
            ));
        }
    }
    Ok(Some(all.swap_remove(chosen.unwrap_or(0))))
}

/// Finds the newest topic with this name or id that has records, and begins a plan for it. Topics that are `in_use` come last.
pub(super) async fn find(
    remote: &Remote,
    wanted: &str,
    in_use: &BTreeSet<TopicId>,
) -> Result<(Source, Plan), Failure> {
    let all = catalog::list(remote).await.map_err(of_store)?;
    let (mut namesakes, mut warnings) = (Vec::<Namesake>::new(), Vec::new());
    // What `tier drop` has deleted stays deleted.
    let mut untiered = BTreeSet::new();
    let loads = Vec::from_iter(all.iter().rev().map(|listed| catalog::load(remote, listed)));
    let mut loaded = stream::iter(loads)
        .buffered(AT_ONCE)
        .zip(stream::iter(all.iter().rev()));
    while let Some((result, listed)) = loaded.next().await {
        let catalog = match result {
            Err(error) if error.is_damage() => {
                let skipped = format!("{} cannot be read, and is skipped", listed.name());
                if namesakes.iter().all(|one| in_use.contains(&one.2.id)) {
                    warnings.push(skipped);
                } else {
                    note(skipped);
                }
                continue;
            }
            other => other.map_err(of_store)?,
        };
        let meant = catalog.topics.iter().filter(|one| is_meant(one, wanted));
        untiered.extend(
            meant
                .clone()
                .filter(|one| !one.is_tiered())
                .map(|one| one.id),
        );
        // A locked topic is incomplete, and may be the work of an earlier run.
        let whole =
            meant.filter(|one| !untiered.contains(&one.id) && one.setting(RESTORE_ID).is_none());
        for topic in whole {
            if namesakes.iter().all(|one| one.2.id != topic.id) {
                namesakes.push((*listed, catalog.clone(), topic.clone()));
            }
        }
        if namesakes.iter().any(|one| one.2.id.to_string() == wanted) {
            break;
        }
    }
    drop(loaded);
    namesakes.sort_by_key(|one| in_use.contains(&one.2.id));
    let Some((listed, mut catalog, topic)) = choose(remote, namesakes).await? else {
        let message = match (all.is_empty(), untiered.is_empty()) {
            (true, _) => "the store has no catalog".to_owned(),
            (_, false) => {
                format!("topic {wanted:?} was not tiered, so the store lacks its records")
            }
            _ => format!("no intact catalog in the store has a complete topic {wanted:?}"),
        };
        return Err(Failure::new(Exit::NotFound, "no_such_topic", message)
            .hint("the store must be that of the topic's cluster, with the same prefix"));
    };
    catalog.topics = vec![topic.clone()];
    let source = Source {
        topic,
        cluster: listed.cluster,
        is_current: all.last() == Some(&listed),
    };
    let mut older = all;
    older.retain(|one| *one < listed && one.cluster == listed.cluster);
    Ok((source, Plan::new(remote, catalog, older, warnings).await?))
}
