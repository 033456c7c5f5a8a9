//! What a recovery brings back, and what it lacks.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use highwater_protocol::ids::{ClusterId, PartitionId, TopicId};
use highwater_protocol::messages::{RESTORE_ID, RecoveryStep};
use highwater_schemas::transfer::Dump;
use highwater_tier::catalog::{self, Catalog, CatalogTopic, Listed};
use highwater_tier::recover::{Found, Positions, find};
use highwater_tier::{TierError, schemas};
use serde_json::json;

use super::remote::Remote;
use super::{RecoverArgs, of_store};
use crate::connect::Session;
use crate::exit::{Exit, Failure, Outcome};
use crate::moment::format_timestamp;
use crate::output::{Table, bytes, count, printable};

/// Fewer than a broker accepts.
pub(super) const AT_ONCE: usize = 8;

pub(super) struct Plan {
    pub(super) catalog: Catalog,
    pub(super) schemas: Option<Dump>,
    /// The earlier catalogs of the same cluster, oldest first.
    older: Vec<Listed>,
    brokers: u16,
    /// The number of replicas of each topic that gets this cluster's default.
    pub(super) grown: RefCell<BTreeMap<TopicId, u16>>,
    pub(super) found: BTreeMap<(TopicId, PartitionId), Found>,
    pub(super) positions: Positions,
    pub(super) warnings: Vec<String>,
}

/// Removes catalogs from the end of the list until one verifies.
async fn next(
    remote: &Remote,
    listed: &mut Vec<Listed>,
    warnings: &mut Vec<String>,
) -> Result<Option<(Catalog, ClusterId)>, Failure> {
    while let Some(one) = listed.pop() {
        match catalog::load(remote, &one).await {
            Ok(catalog) => {
                listed.retain(|older| older.cluster == one.cluster);
                return Ok(Some((catalog, one.cluster)));
            }
            Err(error) if error.is_damage() => {
                warnings.push(format!("{} cannot be read, and is skipped", one.name()));
            }
            Err(error) => return Err(of_store(error)),
        }
    }
    Ok(None)
}

impl Plan {
    /// Reads the newest catalog that the cluster `own` has not written.
    pub(super) async fn read(remote: &Remote, own: Option<ClusterId>) -> Result<Self, Failure> {
        let (mut older, mut warnings) =
            (catalog::list(remote).await.map_err(of_store)?, Vec::new());
        older.retain(|one| Some(one.cluster) != own);
        let (catalog, lost) = next(remote, &mut older, &mut warnings)
            .await?
            .ok_or_else(|| {
                Failure::new(
                    Exit::NotFound,
                    "no_catalog",
                    "the store has no intact catalog of another cluster",
                )
                .hint("tier.store must be that of the lost cluster, with the same prefix")
            })?;
        let mut plan = Self::new(remote, catalog, older, warnings).await?;
        plan.read_schemas(remote, lost).await?;
        Ok(plan)
    }

    pub(super) async fn read_schemas(
        &mut self,
        remote: &Remote,
        lost: ClusterId,
    ) -> Result<(), Failure> {
        let (catalog, warnings) = (&self.catalog, &mut self.warnings);
        let (json, damaged) = schemas::read(remote, lost).await.map_err(of_store)?;
        let mut schemas: Option<Dump> = json.and_then(|json| serde_json::from_slice(&json).ok());
        warnings.extend(damaged);
        let saved = schemas.as_ref().map_or(1, |dump| dump.state.next_id);
        if let Some(next) = catalog.schema_id_next.filter(|next| *next > saved) {
            warnings.push(format!("the store lacks any schemas from id {saved} on"));
            schemas.get_or_insert_default().state.next_id = next;
        }
        self.schemas = schemas;
        Ok(())
    }

    /// A plan with the topics of this catalog, and nothing else yet.
    pub(super) async fn new(
        remote: &Remote,
        catalog: Catalog,
        older: Vec<Listed>,
        warnings: Vec<String>,
    ) -> Result<Self, Failure> {
        // A broker that is restarting gets its replicas too.
        let brokers = remote.admin.describe_cluster().await?.brokers;
        let lasting = brokers
            .iter()
            .filter(|one| !one.version.is_empty() && !one.draining);
        Ok(Self {
            schemas: None,
            catalog,
            older,
            brokers: u16::try_from(lasting.count()).unwrap_or(u16::MAX),
            grown: RefCell::default(),
            found: BTreeMap::new(),
            positions: Positions::default(),
            warnings,
        })
    }

    pub(super) fn replicas(&self, topic: &CatalogTopic) -> u16 {
        let grown = self.grown.borrow().get(&topic.id).copied();
        grown.unwrap_or(topic.replicas.min(self.brokers))
    }

    /// Finds the pointers, and the offsets of groups.
    pub(super) async fn list_store(
        &mut self,
        remote: &Remote,
        args: &RecoverArgs,
    ) -> Result<(), Failure> {
        self.find_pointers(remote, false).await?;
        self.find_strangers(remote).await;
        self.find_positions(remote, args.newest_offsets).await?;
        self.warn_of_positions();
        Ok(())
    }

    /// Keeps the entries of manifests only for compacted topics, unless `keeps_entries`.
    pub(super) async fn find_pointers(
        &mut self,
        remote: &Remote,
        keeps_entries: bool,
    ) -> Result<(), Failure> {
        let searches = self.catalog.topics.iter().flat_map(|topic| {
            topic.keyed().map(move |(key, known)| async move {
                let mut found = find(remote, topic, key, known).await?;
                if !found.pointer.is_copy && !keeps_entries {
                    found.manifest.entries = Vec::new();
                }
                Ok::<_, TierError>((key, found))
            })
        });
        let found = stream::iter(searches).buffer_unordered(AT_ONCE);
        self.found = found.try_collect().await.map_err(of_store)?;
        for topic in &self.catalog.topics {
            let (name, replicas) = (&topic.name, self.replicas(topic));
            if !topic.is_tiered() {
                self.warnings
                    .push(format!("topic {name} was not tiered, and is empty"));
            }
            if topic.setting("tiered") == Some("paused")
                && !(self.catalog.groups.is_empty() && self.catalog.queues.is_empty())
            {
                self.warnings.push(format!("topic {name} was paused, so groups may skip work whose results were written to it"));
            }
            if replicas < topic.replicas {
                let (now, before) = (count(replicas.into(), "replica"), topic.replicas);
                self.warnings.push(format!(
                    "topic {name} has {now} instead of {before}, for lack of brokers"
                ));
            }
            if topic.setting(RESTORE_ID).is_some() {
                self.warnings.push(format!(
                    "topic {name} was being restored from a backup, and stays locked"
                ));
            }
            for (key, _) in topic.keyed() {
                let own = self.found[&key].warnings.iter();
                self.warnings
                    .extend(own.map(|warning| format!("{name}/{} {warning}", key.1)));
            }
        }
        Ok(())
    }

    async fn find_strangers(&mut self, remote: &Remote) {
        let tiered = self.catalog.topics.iter().filter(|topic| topic.is_tiered());
        let known: BTreeSet<_> = tiered.map(|topic| topic.id.to_string()).collect();
        match remote.ask(RecoveryStep::ListTopics, "", 0..0).await {
            Ok(listed) => {
                for one in listed
                    .objects
                    .iter()
                    .filter(|one| !known.contains(&one.name))
                {
                    let is_deleted = one
                        .name
                        .parse()
                        .is_ok_and(|id| self.catalog.purges.contains(&id));
                    let whose = if is_deleted {
                        "a deleted topic"
                    } else {
                        "no tiered topic of the catalog"
                    };
                    self.warnings.push(format!(
                        "{} below {}/ belong to {whose}",
                        bytes(one.bytes),
                        one.name
                    ));
                }
            }
            Err(error) => self.warnings.push(format!(
                "the store was not searched for unknown topics: {error}"
            )),
        }
    }

    pub(super) async fn find_positions(
        &mut self,
        remote: &Remote,
        takes_newest: bool,
    ) -> Result<(), Failure> {
        let positions = &mut self.positions;
        let mut is_done = positions.rewind(&self.catalog, &self.found);
        while !(is_done || takes_newest && positions.has_all_groups)
            && let Some((older, _)) = next(remote, &mut self.older, &mut self.warnings).await?
        {
            is_done = positions.rewind(&older, &self.found);
        }
        Ok(())
    }

    pub(super) fn warn_of_positions(&mut self) {
        let positions = &self.positions;
        if !positions.has_all_groups {
            self.warnings.push(
                "no catalog has all groups and queues, so some may lack their offsets".to_owned(),
            );
        }
        let ahead = positions
            .all
            .iter()
            .filter(|(_, position)| !position.is_covered);
        for group in ahead.map(|((group, _), _)| group).collect::<BTreeSet<_>>() {
            self.warnings.push(format!(
                "group {group:?} may skip work whose results were not uploaded"
            ));
        }
        for (queue, _) in positions.queues.values().filter(|(_, covered)| !covered) {
            let name = &queue.name;
            self.warnings.push(format!(
                "queue {name:?} may skip work whose results were not uploaded"
            ));
        }
    }

    pub(super) fn report(&self, args: &RecoverArgs, session: &Session) -> Outcome {
        let (catalog, positions) = (&self.catalog, &self.positions.all);
        let groups: BTreeSet<_> = positions.keys().map(|(group, _)| group).collect();
        let queues = Vec::from_iter(self.positions.queues.keys());
        let as_of = positions.values().map(|position| position.written).min();
        let topics = catalog.topics.iter().map(|topic| {
            let partitions = topic.keyed().map(|(key, _)| {
                let pointer = &self.found[&key].pointer;
                json!({ "partition": key.1, "start": pointer.start, "end": pointer.end, "bytes": pointer.bytes })
            });
            json!({
                "name": topic.name, "topic_id": topic.id, "replicas": self.replicas(topic),
                "partitions": partitions.collect::<Vec<_>>(),
            })
        });
        let schemas = self.schemas.as_ref().map_or(0, |dump| dump.versions.len());
        let value = json!({
            "recovered": !args.dry_run, "catalog_time": catalog.written, "topics": topics.collect::<Vec<_>>(),
            "groups": groups, "queues": queues, "schemas": schemas, "offsets_time": as_of, "warnings": self.warnings,
        });
        let stored = |topic: &CatalogTopic| {
            let sizes = topic.keyed().map(|(key, _)| self.found[&key].pointer.bytes);
            bytes(sizes.fold(0, u64::saturating_add))
        };
        let rows = Table::of(&catalog.topics[..])
            .text("TOPIC", |topic| topic.name.to_string())
            .number("PARTITIONS", |topic| topic.partitions.len().to_string())
            .number("STORED", |topic| stored(topic));
        let mut readers = count(groups.len() as u64, "group");
        if !queues.is_empty() {
            readers = format!("{readers} and {}", count(queues.len() as u64, "queue"));
        }
        let left_out = match args.topic {
            Some(_) => "Access rules, quotas and other topics' schemas are left out.",
            None => "Passwords and tokens are not in the store.",
        };
        let mut text = format!(
            "{rows}\n{} {} as of {}, and {} as of {}\n\
             Partitions end at their last uploads, so a transaction may be there in part. {left_out}\n",
            if args.dry_run {
                "would recover"
            } else {
                "recovered"
            },
            count(catalog.topics.len() as u64, "topic"),
            format_timestamp(catalog.written),
            readers,
            format_timestamp(as_of.unwrap_or(catalog.written)),
        );
        if schemas > 0 {
            let verb = if args.topic.is_some() { "gains" } else { "has" };
            text += &format!("The registry {verb} {}.\n", count(schemas as u64, "schema"));
        }
        for warning in &self.warnings {
            text += &format!("warning: {}\n", printable(warning));
        }
        session.reply(&value, &text)?;
        Ok(Exit::ok_or_findings(self.warnings.is_empty()))
    }
}
