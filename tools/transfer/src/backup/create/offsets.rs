//! Makes the offsets of groups fit the transactions that a backup has.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_protocol::group_record::TopicPartition;

use super::rounds::{Parts, ended};
use super::{CreateArgs, Readers, Source};
use crate::backup::cut::last_commits;
use crate::backup::groups;
use crate::backup::late_offsets::{LOG, Search, Window};
use crate::backup::manifest::Position;
use crate::exit::Failure;

impl Readers<'_> {
    /// Adds the offsets of the transactions that have ended since the groups were read. Returns a warning if that is not possible.
    pub(super) async fn fit_offsets(
        &self,
        sources: &mut [Source],
        parts: &Parts,
        window: &Window,
        args: &CreateArgs,
        retry_timeout: Duration,
    ) -> Result<Option<String>, Failure> {
        let ids = sources.iter().map(|one| one.description.topic_id);
        let indexes: BTreeMap<_, usize> = ids.zip(0..).collect();
        let last = last_commits(&ended(parts));
        let search = Search {
            admin: self.admin,
            last: &last,
            is_wanted: |group: &str, at: TopicPartition| {
                indexes.contains_key(&at.topic_id) && args.groups.fits(group)
            },
            retry_timeout: self.transaction_wait.max(retry_timeout),
        };
        let Some(mut late) = search.run(window).await? else {
            let entries = sources.iter().map(|source| &source.entry);
            let changed = groups::changed(self.admin, entries, &args.groups, retry_timeout).await?;
            let remedy =
                format!("to find the right offsets, the user needs Read on the topic {LOG}");
            return Ok(warning(&changed, &remedy));
        };
        for ((group, at), value) in late.offsets {
            let (topic, partition) = (indexes[&at.topic_id], at.partition.get());
            let part = parts.get(&(topic, partition as usize));
            let (Some(part), Some(offset)) = (part, value.position()) else {
                continue;
            };
            // It has read a transaction that is left out. That one would be repeated, and so would the records that follow from it.
            let (offset, ledger) = (offset.get(), &part.capture.ledger);
            let is_ahead = offset > part.capture.position() || ledger.is_open_below(offset);
            if is_ahead && ledger.has_transactions() {
                late.doubtful.insert(group.clone());
            }
            let positions = sources[topic].entry.groups.entry(group).or_default();
            positions.retain(|one| one.partition != partition);
            let index = positions.partition_point(|one| one.partition < partition);
            let position = Position {
                partition,
                offset,
                metadata: value.metadata,
            };
            positions.insert(index, position);
        }
        Ok(warning(&late.doubtful, "make another backup"))
    }
}

fn warning(groups: &BTreeSet<String>, remedy: &str) -> Option<String> {
    let names = Vec::from_iter(groups.iter().map(|name| format!("{name:?}"))).join(", ");
    (!groups.is_empty()).then(|| {
        format!(
            "after a restore, these groups may repeat transactions whose records the backup has: {names}; {remedy}"
        )
    })
}
