//! What holds for the groups of a shard after every step (`docs/internals/INVARIANTS-CLIENTS.md`). The random histories of this
//! crate and the simulation check it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Groups;
use super::stored::{StoredGroup, owned_by};

/// A broken rule, and how.
pub type Inconsistency = (&'static str, String);

impl Groups {
    /// Checks the members and owners of all groups.
    ///
    /// # Errors
    /// - G1: a partition is owned by one member at most.
    /// - G2: the owners and the totals are those that follow from the members.
    /// - G3: member epoch ≤ target epoch ≤ group epoch.
    pub fn check(&self) -> Result<(), Inconsistency> {
        let mut groups = self.groups.values();
        groups.try_for_each(|group| {
            let rebalance = group.live.rebalance.as_ref();
            if rebalance.is_some_and(|rebalance| !rebalance.is_consistent(&group.stored)) {
                return Err(("G2", format!("wrong totals in {rebalance:?}")));
            }
            check_one(&group.stored)
        })
    }

    /// Compares the groups with those of a machine that was loaded from the log, or from a part that compaction has left.
    ///
    /// # Errors
    /// G6: the groups are the same.
    pub fn check_loaded(&self, loaded: &Self) -> Result<(), Inconsistency> {
        let stored = |groups: &Self| -> Vec<_> {
            let all = groups.groups.iter();
            let all = all.filter(|(_, group)| !group.stored.is_empty());
            all.map(|(id, _)| Arc::clone(id)).collect()
        };
        let (here, there) = (stored(self), stored(loaded));
        if here != there {
            return Err(("G6", format!("{here:?} are {there:?} after a load")));
        }
        if !self.queues.has_stored_as(&loaded.queues) {
            return Err(("G6", "the queues differ after a load".to_owned()));
        }
        for id in here {
            let (here, there) = (&self.groups[&id].stored, &loaded.groups[&id].stored);
            if here != there {
                return Err(("G6", format!("{id}: {here:?} is {there:?} after a load")));
            }
        }
        Ok(())
    }
}

fn check_one(stored: &StoredGroup) -> Result<(), Inconsistency> {
    let mut owners = BTreeMap::new();
    for (id, member) in &stored.members {
        for owned in owned_by(member) {
            if let Some(other) = owners.insert(owned.at, id) {
                let what = format!("{:?} belongs to {other} and {id}", owned.at);
                return Err(("G1", what));
            }
            let owner = stored.owner(owned.at);
            if owner != Some(id) {
                let what = format!("{id} owns {:?}, the owner is {owner:?}", owned.at);
                return Err(("G2", what));
            }
        }
        let epochs = stored.value.as_ref();
        let epochs = epochs.map(|value| (value.target_epoch, value.epoch));
        if !epochs.is_some_and(|(target, epoch)| member.epoch <= target && target <= epoch) {
            let what = format!("{id} is in epoch {}, its group in {epochs:?}", member.epoch);
            return Err(("G3", what));
        }
    }
    if stored.owner_count() != owners.len() {
        return Err(("G2", format!("other owners than {owners:?}")));
    }
    Ok(())
}
