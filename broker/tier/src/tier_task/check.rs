//! Finds missing and damaged objects, and replaces them: from the local log, or with gaps if the operator gives them up.
//!
//! A piece is replaced as a whole. So giving it up leaves a gap for all its records that are not local, even those in intact
//! blocks. A lost head or page is rebuilt from memory or by `salvage`, and the copy of a compacted topic is written anew.

use std::ops::Range;

use highwater_protocol::codec::Reserved;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::{
    CheckTierRequest, TierAction, TierCheck, TierFault, TierFaultKind, TierObject,
};
use highwater_replica::api_error::ApiError;

use super::attempt::Attempt;
use super::salvage::salvage;
use super::{Conditions, Step, TierTask, View, millis};
use crate::error::TierError;
use crate::host::Host;
use crate::listing::Listing;
use crate::load::{
    Trailer, discover, load_head, load_manifest, resolve, unless_lost, verify_piece,
};
use crate::manifest::{Entry, Manifest};
use crate::manifests::Manifests;
use crate::names;

mod readable;

/// One request reads or repairs up to this many pieces, and the bytes of a few full ones.
const PIECES_MAX: u64 = 32;
const FULL_PIECES_MAX: u64 = 2;
const UNKNOWN_NAMES_MAX: usize = 100;

fn fault(kind: TierFaultKind, name: String, offsets: Range<Offset>) -> TierFault {
    TierFault {
        kind,
        name,
        first: offsets.start,
        end: offsets.end,
        is_repaired: false,
    }
}

fn gap_fault(gap: &Entry) -> TierFault {
    fault(TierFaultKind::Gap, String::new(), gap.first..gap.end)
}

/// Any other error ends the check: it says nothing about the object.
fn fault_of(error: TierError, offsets: Range<Offset>) -> Result<TierFault, TierError> {
    match error {
        TierError::Missing { name } => Ok(fault(TierFaultKind::Missing, name, offsets)),
        TierError::Damaged { name, .. } => Ok(fault(TierFaultKind::Damaged, name, offsets)),
        other => Err(other),
    }
}

/// A check under way.
struct Check<'a, H> {
    tier_task: &'a TierTask,
    host: &'a H,
    manifests: &'a Manifests,
    request: &'a CheckTierRequest,
    view: View,
    listing: Listing,
    found: TierCheck,
    /// The first so many faults are of the manifest and its pages.
    manifest_faults: usize,
    /// The entries without a good piece, in order. Their faults come next.
    broken: Vec<Entry>,
    /// The gaps of a salvaged manifest that nobody has agreed to.
    holes: Vec<Entry>,
    /// The pieces of which only the name and the size were compared.
    unread: Vec<TierObject>,
}

impl TierTask {
    /// Checks the stored records from an offset on, as far as one request may take, and repairs them if asked to.
    ///
    /// # Errors
    /// This replica does not lead, or the store or the controller fails.
    pub async fn check(
        &self,
        host: &impl Host,
        manifests: &Manifests,
        request: &CheckTierRequest,
    ) -> Result<TierCheck, ApiError> {
        let not_leader = || {
            TierError::refused(
                ErrorCode::NotLeader,
                "this broker does not lead the partition",
            )
        };
        let view = self.view();
        view.term().ok_or_else(not_leader)?;
        // In another cluster's store, or in an empty one, everything would seem lost.
        host.confirm_owner().await.map_err(TierError::from)?;
        let is_audited = self.state.lock().manifest(&view).is_some();
        let repairs = request.action != TierAction::Check;
        if repairs && self.is_locked() {
            let message =
                "the topic is being restored or recovered: repair it when that is complete";
            return Err(TierError::refused(ErrorCode::InvalidRequest, message).into());
        }
        let _turn = match repairs || !is_audited {
            true => Some(self.turn.lock().await),
            false => None,
        };
        let mut audit = Ok(());
        if !is_audited && self.may_audit(&view) {
            audit = self.audit(host, manifests).await;
            self.note(Step::Audit, audit.clone(), host.moment());
        }
        let view = self.view();
        let term = view.term().ok_or_else(not_leader)?;
        let mut found = TierCheck {
            objects: 0,
            bytes: 0,
            faults: Vec::new(),
            next: None,
            reserved: Reserved,
        };
        let conflict = self.state.lock().conflict(&view);
        if let Some(message) = conflict {
            let is_repaired = request.action == TierAction::UseStore;
            if is_repaired && !self.use_store(host, term).await? {
                return Err(TierError::refused(ErrorCode::InvalidRequest, &message).into());
            }
            let name = names::prefix(self.partition.key());
            let conflict = fault(
                TierFaultKind::Conflict,
                name,
                view.pointer.start..view.pointer.end,
            );
            found.faults.push(TierFault {
                is_repaired,
                ..conflict
            });
            return Ok(found);
        }
        let listing = match repairs {
            true => Listing::thorough(host, self.partition.key()).await?,
            false => Listing::of(host, self.partition.key()).await?,
        };
        if let Some(head) = view.head().filter(|_| request.from == Offset::ZERO) {
            readable::require(host, self.partition.key(), &[head]).await?;
        }
        unless_lost(audit)?;
        let check = Check {
            tier_task: self,
            host,
            manifests,
            request,
            view,
            listing,
            found,
            manifest_faults: 0,
            broken: Vec::new(),
            holes: Vec::new(),
            unread: Vec::new(),
        };
        Ok(check.run().await?)
    }

    /// Reads a lost object again: it may have been put back, or the fault may have been on the way.
    pub(super) async fn recheck(&self, host: &impl Host) -> Result<(), TierError> {
        let view = self.view();
        let manifest = self
            .state
            .lock()
            .manifest(&view)
            .ok_or_else(TierError::overtaken)?;
        let Some(object) = self.state.lock().lost.first().copied() else {
            return Ok(());
        };
        let is_meant = |entry: &&Entry| entry.object() == Some(object);
        let mut is_back = true;
        if let Some(entry) = manifest
            .entries_from(view.pointer.start)
            .iter()
            .find(is_meant)
        {
            is_back = unless_lost(verify_piece(host, self.partition.key(), entry).await)?.is_some();
        }
        let has_entries =
            view.head() == Some(object) || manifest.pages.iter().any(|page| is_meant(&page));
        if has_entries && let Some(place) = &view.pointer.manifest {
            let loaded = unless_lost(load_manifest(host, self.partition.key(), place).await)?;
            is_back &= loaded.is_some_and(|loaded| !loaded.entries.iter().any(Entry::is_page));
        }
        let mut state = self.state.lock();
        if is_back {
            state.lost.remove(&object);
        }
        if is_back && has_entries {
            // An audit without the manifest has taken its pieces for dead.
            state.audited = None;
        }
        if !is_back || has_entries {
            state.recheck_at = Some(
                host.moment()
                    .plus_millis(millis(self.limits.sweep_delay) / 12),
            );
        }
        Ok(())
    }
}

impl<H: Host> Check<'_, H> {
    async fn run(mut self) -> Result<TierCheck, TierError> {
        let manifest = self.manifest().await?;
        self.manifest_faults = self.found.faults.len();
        self.pieces(&manifest).await?;
        let (tier_task, key) = (self.tier_task, self.tier_task.partition.key());
        let (latest, repairs) = (tier_task.view(), self.request.action != TierAction::Check);
        if latest.term() != self.view.term() && !self.found.faults.is_empty() {
            // Rounds go on beside a check, and what they replace is swept.
            let newer = tier_task
                .state
                .lock()
                .manifest(&latest)
                .filter(|_| !repairs);
            let live = latest.live(&*newer.ok_or_else(TierError::overtaken)?);
            let counts = |fault: &TierFault| {
                names::parse(key, &fault.name).is_none_or(|object| live.contains(&object))
            };
            self.found.faults.retain(counts);
        }
        for fault in &self.found.faults {
            tier_task
                .state
                .lock()
                .lost
                .extend(names::parse(key, &fault.name));
        }
        readable::require(self.host, key, &self.unread).await?;
        if repairs && !self.found.faults.is_empty() {
            if self.view.pointer.is_copy {
                self.replace_copy().await?;
            } else {
                self.repair(manifest).await?;
            }
        }
        // Each further request would salvage the manifest again. It must be repaired first.
        let is_open = self.manifest_faults > 0
            && self
                .found
                .faults
                .first()
                .is_some_and(|first| !first.is_repaired);
        if is_open && self.manifests.of(key, &self.view.pointer).is_none() {
            self.found.next = None;
        }
        if self.request.from == Offset::ZERO {
            for name in self.listing.unknown.into_iter().take(UNKNOWN_NAMES_MAX) {
                self.found.faults.push(fault(
                    TierFaultKind::Unknown,
                    name,
                    Offset::ZERO..Offset::ZERO,
                ));
            }
        }
        Ok(self.found)
    }

    /// Reads the manifest from the store. If it is lost, returns the one in memory, or what can be salvaged.
    async fn manifest(&mut self) -> Result<Manifest, TierError> {
        let (host, key, pointer) = (
            self.host,
            self.tier_task.partition.key(),
            &self.view.pointer,
        );
        let known = self
            .manifests
            .of(key, pointer)
            .map(|known| Manifest::clone(&known));
        let is_first = self.request.from == Offset::ZERO;
        let Some(place) = pointer
            .manifest
            .as_ref()
            .filter(|_| is_first || known.is_none())
        else {
            return Ok(known.unwrap_or_default());
        };
        let head = match self.view.confirm_head(host, &self.listing).await {
            Ok(()) => load_head(host, key, place).await,
            Err(error) => Err(error),
        };
        let (mut errors, rest) = match head {
            Ok(mut head) => (resolve(host, key, &mut head, None).await?, Some(head)),
            Err(error) => (vec![error], None),
        };
        // A recovery has no pointer, and finds the manifest by the footer.
        let size = self.listing.sizes.get(&place.object);
        if let (Some(_), Some(&size)) = (&rest, size)
            && discover::<Manifest>(host, key, (place.object, size), Trailer::Manifest)
                .await?
                .is_none()
        {
            let name = names::name(key, place.object);
            errors.push(TierError::Damaged {
                name,
                reason: "its footer is wrong",
            });
        }
        for error in errors {
            self.found
                .faults
                .push(fault_of(error, pointer.start..pointer.end)?);
        }
        if let Some(rest) = rest.as_ref().filter(|_| is_first) {
            let is_piece = rest.entries.last().and_then(Entry::object) == Some(place.object);
            self.found.objects += rest.pages.len() as u64 + u64::from(!is_piece);
        }
        if known.is_some() || self.found.faults.is_empty() || pointer.is_copy {
            return Ok(known.or(rest).unwrap_or_default());
        }
        let (salvaged, holes) = salvage(host, key, &self.listing, pointer, rest).await?;
        self.holes = holes;
        Ok(salvaged)
    }

    async fn pieces(&mut self, manifest: &Manifest) -> Result<(), TierError> {
        let tier_task = self.tier_task;
        let budget = FULL_PIECES_MAX * tier_task.limits.piece_bytes;
        let mut spent = 0;
        for entry in manifest.entries_from(self.request.from.max(self.view.pointer.start)) {
            if spent >= budget || self.unread.len() >= readable::OBJECTS_MAX {
                self.found.next.get_or_insert(entry.first);
                // One round must deal with all holes, or the rest would pass for gaps that were given up.
                if !self.holes.contains(entry) {
                    continue;
                }
            }
            let mut reads = false;
            let fault = if let Some(object) = entry.object() {
                self.found.objects += 1;
                self.found.bytes += entry.bytes;
                reads = self.request.deep || tier_task.state.lock().lost.contains(&object);
                let mut result = self
                    .listing
                    .confirm(self.host, object, entry.object_bytes())
                    .await;
                if reads && result.is_ok() {
                    result = verify_piece(self.host, tier_task.partition.key(), entry).await;
                }
                match &result {
                    // A piece that cannot be read must not stop the repair of others.
                    Ok(()) if !reads && self.request.action == TierAction::Check => {
                        self.unread.push(object);
                    }
                    Err(TierError::Store(_)) => {
                        readable::require(self.host, tier_task.partition.key(), &[object]).await?;
                    }
                    _ => {}
                }
                result
                    .err()
                    .map(|error| fault_of(error, entry.first..entry.end))
                    .transpose()?
            } else {
                Some(gap_fault(entry))
            };
            if reads || fault.is_some() {
                spent += entry.bytes.max(budget / PIECES_MAX);
            }
            if let Some(fault) = fault {
                self.found.faults.push(fault);
                self.broken.push(*entry);
            }
        }
        Ok(())
    }

    async fn replace_copy(&mut self) -> Result<(), TierError> {
        self.tier_task
            .round(self.host, self.manifests, Conditions::default())
            .await?;
        if self.tier_task.state.lock().lost.is_empty() {
            self.found.next = None;
            for fault in &mut self.found.faults {
                fault.is_repaired = true;
            }
        }
        Ok(())
    }

    async fn repair(&mut self, mut manifest: Manifest) -> Result<(), TierError> {
        let (view, gives_up) = (&self.view, self.request.action == TierAction::GiveUp);
        let start = view.pointer.start;
        let is_local = |entry: &Entry| entry.first.max(start) >= view.local_start;
        if !gives_up && !self.holes.iter().all(is_local) {
            return Ok(());
        }
        manifest.trim(start);
        manifest.last_epoch = view.pointer.last_epoch;
        let attempt = Attempt::new(self.tier_task, self.host, view)?;
        let (of_manifest, of_pieces) = self.found.faults.split_at_mut(self.manifest_faults);
        for (entry, fault) in self.broken.iter().zip(of_pieces) {
            let is_new_loss = entry.piece.is_some() || self.holes.contains(entry);
            if !(is_local(entry) || (gives_up && is_new_loss)) {
                continue;
            }
            let first = entry.first.max(start);
            let from = view.local_start.clamp(first, entry.end);
            if from < entry.end && entry.end > self.tier_task.partition.last_stable() {
                return Err(TierError::overtaken());
            }
            let at = manifest.entries.partition_point(|one| one.end < entry.end);
            let gap =
                (first < from).then(|| Entry::gap(first, from, manifest.entries[..at].last()));
            let pieces = attempt
                .upload(attempt.take(from..entry.end, usize::MAX).await?)
                .await?;
            if let Some(last) = pieces.last().filter(|last| last.entry.end == manifest.end) {
                manifest.last_crc = last.last_crc;
            }
            manifest.entries.splice(
                at..=at,
                gap.into_iter()
                    .chain(pieces.iter().map(|piece| piece.entry)),
            );
            manifest.pages.retain(|page| page.end <= entry.first);
            fault.is_repaired = true;
        }
        for fault in of_manifest {
            fault.is_repaired = true;
        }
        if self.found.faults.iter().any(|fault| fault.is_repaired) {
            attempt
                .publish(self.manifests, manifest, None, true)
                .await?;
            self.tier_task.state.lock().failures.clear();
        }
        Ok(())
    }
}
