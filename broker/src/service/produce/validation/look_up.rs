//! Asks the registry for the versions of a topic's subjects, and for their schemas.
//!
//! A look-up is about a topic, not about an id, and all requests that wait share it. So the load on the registry does not depend
//! on what producers send. It runs in a task of its own, and is not lost when a request stops waiting.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use highwater_replica::panics::contain;
use highwater_schemas::rest::{Api, Entry, Failure, Reference, STATE, State, escape};
use highwater_schemas::{Referenced, Schema};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use uuid::Uuid;

use super::validator::Part;
use crate::resources::spawn;
use crate::service::own_registry::OwnRegistry;
use crate::shared::Shared;
use crate::shared::demanded_schemas::{DemandingTopic, Knowledge, Subjects, Versions};

/// How long a request waits for the registry. Its connection stands still meanwhile.
pub(super) const TIME_LIMIT: Duration = Duration::from_secs(2);
/// The age at which versions are looked up again in the background.
const REFRESH_AGE: Duration = Duration::from_secs(5);
/// The age at which batches wait for that look-up. It bounds the time for which a deleted version passes.
const AGE_MAX: Duration = Duration::from_secs(10);
/// The least time between two look-ups for a topic.
const INTERVAL_MIN: Duration = Duration::from_millis(50);

/// The subjects by which batches may pass without a wait: recent ones, or any while the registry is away.
pub(super) fn usable(shared: &Arc<Shared>, topic: &Arc<DemandingTopic>) -> Option<Arc<Subjects>> {
    let known = topic.known();
    let age = known.as_of.map_or(Duration::MAX, |time| time.elapsed());
    if age >= REFRESH_AGE && known.looking_since.is_none() {
        begin(shared, topic);
    }
    let is_overdue = |since: Instant| since.elapsed() >= TIME_LIMIT;
    let is_away = known.has_failed || known.looking_since.is_some_and(is_overdue);
    (age < AGE_MAX || is_away).then_some(known.subjects)
}

/// Waits until the topic's subjects are known as of `time`. Returns whether they are.
pub(super) async fn catch_up(
    shared: &Arc<Shared>,
    topic: &Arc<DemandingTopic>,
    time: Instant,
    deadline: Instant,
) -> bool {
    let mut changes = topic.knowledge.subscribe();
    while topic.known().as_of < Some(time) {
        // Nobody waits for a look-up that is overdue, or every retry would hold up its connection again.
        let deadline = deadline.min(begin(shared, topic) + TIME_LIMIT);
        if timeout_at(deadline, changes.changed()).await.is_err() {
            return false;
        }
    }
    true
}

/// Begins a look-up unless one is under way. Returns since when it is.
fn begin(shared: &Arc<Shared>, topic: &Arc<DemandingTopic>) -> Instant {
    let (mut since, mut is_new) = (Instant::now(), false);
    topic.knowledge.send_if_modified(|known| {
        is_new = known.looking_since.is_none();
        since = *known.looking_since.get_or_insert(since);
        // Only the end of a look-up wakes those who wait.
        false
    });
    if is_new {
        spawn::here(look_up(Arc::clone(shared), Arc::clone(topic)));
    }
    since
}

async fn look_up(shared: Arc<Shared>, topic: Arc<DemandingTopic>) {
    let before = topic.known();
    if before.has_failed {
        sleep(INTERVAL_MIN).await;
    } else if let Some(last) = before.as_of {
        sleep_until(last + INTERVAL_MIN).await;
    }
    let _turn = shared.coordinators.demanded_schemas.calls.acquire().await;
    shared.metrics.validation().look_ups.inc();
    let as_of = Some(Instant::now());
    let registry = OwnRegistry::of(&shared);
    let response = subjects(&registry, topic.name.as_str(), &before.subjects).await;
    let after = match response {
        Ok(subjects) => Knowledge {
            subjects,
            as_of,
            looking_since: None,
            has_failed: false,
        },
        Err(error) => {
            if !before.has_failed {
                tracing::warn!(topic = %topic.name, %error, "cannot look up the schemas of a topic; only known ids pass");
            }
            Knowledge {
                looking_since: None,
                has_failed: true,
                ..before
            }
        }
    };
    topic.knowledge.send_replace(after);
}

/// Takes one call if the registry has not changed. Otherwise every version is read, because its number may have been reused.
async fn subjects(
    registry: &OwnRegistry,
    topic: &str,
    before: &Arc<Subjects>,
) -> Result<Arc<Subjects>, Failure> {
    let revision = registry.get::<State>(STATE).await?.revision;
    if revision == before.revision {
        return Ok(Arc::clone(before));
    }
    let key = versions(registry, &Part::Key.subject(topic)).await?;
    let value = versions(registry, &Part::Value.subject(topic)).await?;
    Ok(Arc::new(Subjects {
        revision,
        key,
        value,
    }))
}

async fn versions(registry: &OwnRegistry, subject: &str) -> Result<Versions, Failure> {
    let path = format!("/subjects/{}/versions", escape(subject));
    let numbers = if_found(registry.get::<Vec<u32>>(&path).await)?;
    let mut versions = Versions::default();
    for number in numbers.unwrap_or_default() {
        // It may have been deleted since the list was made.
        let entry = if_found(registry.get::<Entry>(&format!("{path}/{number}")).await)?;
        if let Some(Entry {
            id: Some(id), guid, ..
        }) = entry
        {
            let id = id.cast_unsigned();
            let guid = guid.and_then(|text| Uuid::parse_str(&text).ok());
            versions.ids.insert(id);
            versions.ids_by_guid.extend(guid.map(|guid| (guid, id)));
        }
    }
    Ok(versions)
}

fn if_found<T>(response: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match response {
        Err(failure) if failure.status() == 404 => Ok(None),
        response => response.map(Some),
    }
}

/// Brings a schema into the cache of parsed ones.
pub(super) async fn load(
    shared: &Arc<Shared>,
    topic: &DemandingTopic,
    id: u32,
) -> Result<(), Failure> {
    let loading = Arc::clone(&topic.loading).lock_owned().await;
    let shared = Arc::clone(shared);
    let task = spawn::returning(&Handle::current(), async move {
        let _loading = loading;
        let demanded = &shared.coordinators.demanded_schemas;
        let is_missing = demanded.parsed.lock().get(id).is_none();
        if is_missing {
            let _turn = demanded.calls.acquire().await;
            let memory_bytes = shared.resources.limits.memory.piece_bytes_max;
            let schema = fetch(&OwnRegistry::of(&shared), id, memory_bytes).await?;
            demanded.parsed.lock().insert(id, schema);
        }
        Ok::<(), Failure>(())
    });
    task.await.map_err(internal)?
}

async fn fetch(registry: &OwnRegistry, id: u32, memory_bytes: usize) -> Result<Schema, Failure> {
    let entry: Entry = registry.get(&format!("/schemas/ids/{id}")).await?;
    let kind = entry.kind()?;
    let texts = referenced(registry, &entry).await?;
    let parsed = spawn::blocking(move || {
        let references: Vec<Referenced<'_>> = texts
            .iter()
            .map(|one| (one.name.as_str(), one.text.as_str()))
            .collect();
        contain(|| {
            // A schema that does not compile is kept too, and refuses each record with the reason.
            Schema::parse(kind, &entry.schema, &references).inspect(|schema| {
                let _ = schema.compile(memory_bytes);
            })
        })
    });
    match parsed.await {
        Ok(Ok(schema)) => schema.map_err(internal),
        _ => Err(internal("its parser has failed")),
    }
}

/// A schema under the name that another one has for it.
struct NamedText {
    name: String,
    text: String,
}

/// All that a schema refers to, each after what it refers to itself. The registry has limited their number and size.
async fn referenced(registry: &OwnRegistry, root: &Entry) -> Result<Vec<NamedText>, Failure> {
    enum Step {
        Fetch(Reference),
        Add(NamedText),
    }
    fn fetches(entry: &Entry) -> Vec<Step> {
        let references = entry.references.iter().flatten();
        references.rev().cloned().map(Step::Fetch).collect()
    }
    let (mut steps, mut seen, mut texts) = (fetches(root), HashSet::new(), Vec::new());
    while let Some(step) = steps.pop() {
        match step {
            Step::Add(text) => texts.push(text),
            Step::Fetch(reference) => {
                // As in the registry: of several versions with one name, the root's own counts, or else the first.
                let mut of_root = root.references.as_deref().unwrap_or_default().iter();
                let own = of_root.find(|own| own.name == reference.name).cloned();
                let Reference {
                    name,
                    subject,
                    version,
                } = own.unwrap_or(reference);
                if seen.insert(name.clone()) {
                    let subject = escape(&subject);
                    let path = format!("/subjects/{subject}/versions/{version}?deleted=true");
                    let entry: Entry = registry.get(&path).await?;
                    let first = fetches(&entry);
                    let text = entry.schema;
                    steps.push(Step::Add(NamedText { name, text }));
                    steps.extend(first);
                }
            }
        }
    }
    Ok(texts)
}

fn internal(reason: impl std::fmt::Display) -> Failure {
    Failure::new(50001, reason)
}
