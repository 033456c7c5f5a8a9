//! The sole right to change the marks of a queue, which a redrive or a discard holds while it runs.
//!
//! The holder is a member of the queue without topics. It begins only if it sees no other such member after it has joined.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{GroupEpoch, IncarnationId, Offset, TopicName};
use highwater_protocol::messages as m;
use highwater_protocol::units::format_duration;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::marks::{Marks, Progress, dead_letter_topic, too_old};
use super::selection::LetterSelection;
use super::walk::{Stretch, Walk};
use crate::admin::Admin;
use crate::admin::queues::{refused, settings_of};
use crate::coordinators::Coordinated;
use crate::error::AdminError;

/// Begins the member id of a redrive or a discard.
const MEMBER: &str = "redrive-";

pub(super) struct Claim<'a> {
    admin: &'a Admin,
    queue: &'a str,
    dead: TopicName,
    member: String,
    epoch: GroupEpoch,
    heartbeats: JoinHandle<()>,
    /// What the coordinator has for the dead-letter topic, unless somebody else has changed it.
    marks: BTreeMap<TopicPartition, Marks>,
    /// Whether the cluster stores marks, and not only positions.
    pub(super) can_mark: bool,
    /// The membership could not be confirmed, so nothing more may be changed.
    pub(super) is_lost: bool,
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.heartbeats.abort();
    }
}

impl<'a> Claim<'a> {
    /// Joins the queue, and begins a walk from the state that the queue has after that.
    pub(super) async fn take(
        admin: &'a Admin,
        queue: &'a str,
        selection: LetterSelection,
    ) -> Result<(Self, Walk<'a>, Vec<Stretch>), AdminError> {
        selection.check(queue)?;
        let stored = admin.queue_with_marks(queue).await?;
        let dead = dead_letter_topic(queue, &stored.definition)?;
        let can_mark = stored.handled.is_some();
        if !can_mark && !selection.is_all() {
            return Err(too_old(queue));
        }
        check_not_mirror(admin, queue, dead.as_str()).await?;
        let interval_ms = settings_of(queue, &stored.definition)?.heartbeat_ms;
        let member = format!("{MEMBER}{}", IncarnationId::random());
        check_alone(queue, &member, &stored)?;
        let epoch = attend(admin, queue, &member, Some(GroupEpoch::ZERO)).await?;
        let (sender, name, id) = (admin.clone(), queue.to_owned(), member.clone());
        let heartbeats = tokio::spawn(async move {
            loop {
                sleep(Duration::from_millis(interval_ms.into())).await;
                // Only `confirm` joins again. A member without topics gets the same epoch each time.
                let _ = attend(&sender, &name, &id, Some(epoch)).await;
            }
        });
        let mut claim = Self {
            admin,
            queue,
            dead,
            member,
            epoch,
            heartbeats,
            marks: BTreeMap::new(),
            can_mark,
            is_lost: false,
        };
        match claim.begin(selection).await {
            Ok((walk, stretches)) => Ok((claim, walk, stretches)),
            Err(error) => {
                claim.release().await;
                Err(error)
            }
        }
    }

    async fn begin(
        &mut self,
        selection: LetterSelection,
    ) -> Result<(Walk<'a>, Vec<Stretch>), AdminError> {
        let stored = self.admin.queue_with_marks(self.queue).await?;
        check_alone(self.queue, &self.member, &stored)?;
        let (walk, stretches) = Walk::begin(self.admin, self.queue, &stored, selection).await?;
        let mut all = Marks::by_partition(&stored);
        for Stretch { at, .. } in &stretches {
            self.marks.insert(*at, all.remove(at).unwrap_or_default());
        }
        Ok((walk, stretches))
    }

    /// Leaves the queue. If that fails, the member expires.
    pub(super) async fn release(self) {
        self.heartbeats.abort();
        let _ = attend(self.admin, self.queue, &self.member, None).await;
    }

    /// Makes sure that the claim still holds. The session may have expired, or a new coordinator may not know the member.
    pub(super) async fn confirm(&mut self) -> Result<(), AdminError> {
        let forgotten = [ErrorCode::UnknownMember, ErrorCode::FencedMemberEpoch].map(Some);
        let epoch = Some(self.epoch);
        let response = attend(self.admin, self.queue, &self.member, epoch).await;
        let result = match response {
            Err(error) if forgotten.contains(&error.broker_code()) => self.join_again().await,
            response => response.map(drop),
        };
        self.is_lost |= result.is_err();
        result
    }

    async fn join_again(&mut self) -> Result<(), AdminError> {
        // Joining would bring a deleted queue back, so the check also comes first.
        self.check_unchanged().await?;
        let joining = Some(GroupEpoch::ZERO);
        self.epoch = attend(self.admin, self.queue, &self.member, joining).await?;
        self.check_unchanged().await
    }

    async fn check_unchanged(&self) -> Result<(), AdminError> {
        let stored = self.admin.queue_with_marks(self.queue).await?;
        let dead = dead_letter_topic(self.queue, &stored.definition)?;
        check_alone(self.queue, &self.member, &stored)?;
        let (all, none) = (Marks::by_partition(&stored), Marks::default());
        let mut own = self.marks.iter();
        if dead == self.dead
            && own.all(|(at, marks)| marks.means_the_same_as(all.get(at).unwrap_or(&none)))
        {
            return Ok(());
        }
        let message = "the session with its coordinator was lost, and its pending dead letters have changed meanwhile: try again";
        Err(refused(self.queue, ErrorCode::PreconditionFailed, message))
    }

    /// Checks that the caller has the permission, and the coordinator the capacity, to store this.
    pub(super) async fn validate(&self, progress: &Progress) -> Result<(), AdminError> {
        let mut request = progress.request(self.queue);
        request.validate_only = true;
        self.admin.alter_marks(request).await
    }

    pub(super) async fn store(&mut self, progress: &Progress) -> Result<(), AdminError> {
        if progress.handled.is_empty() && progress.position == self.position(progress.at) {
            return Ok(());
        }
        // After another redrive, this would move the position backwards, which drops the marks.
        self.confirm().await?;
        self.admin.alter_marks(progress.request(self.queue)).await?;
        self.marks.entry(progress.at).or_default().apply(progress);
        Ok(())
    }

    fn position(&self, at: TopicPartition) -> Offset {
        self.marks.get(&at).map_or(Offset::ZERO, |one| one.position)
    }

    /// If the log of a stretch was cut, repairs the stored state and fails, so that the caller learns of it before any letter
    /// is handled a second time.
    pub(super) async fn repair(&mut self, stretch: &mut Stretch) -> Result<(), AdminError> {
        let (at, Some(cut)) = (stretch.at, stretch.cut.take()) else {
            return Ok(());
        };
        // The coordinator drops the marks when the position moves backwards, and makes the moves of a request in their order.
        let mut request = Progress::to(at, cut.position).request(self.queue);
        let next = Offset::MAX;
        let ahead = m::RedrivePosition { at, next };
        request.redriven.insert(0, ahead);
        self.confirm().await?;
        self.admin.alter_marks(request).await?;
        let mut marks = Marks::default();
        marks.apply(&Progress::to(at, cut.position));
        self.marks.insert(at, marks);
        Err(cut.error)
    }
}

fn check_alone(
    queue: &str,
    member: &str,
    stored: &m::DescribeQueueResponse,
) -> Result<(), AdminError> {
    let mut members = stored.members.iter().map(|one| &one.member_id);
    if members.any(|id| id.starts_with(MEMBER) && id != member) {
        let session_ms = settings_of(queue, &stored.definition)?.session_ms;
        let session = format_duration(Duration::from_millis(session_ms.into()));
        let message = format!(
            "another redrive is running, or was interrupted within the last {session} (session.timeout): try again later (a discard counts as a redrive)"
        );
        return Err(refused(queue, ErrorCode::Busy, &message));
    }
    Ok(())
}

/// The marks of a mirror are copied when it is promoted. Until then, letters that the source has discarded seem pending.
async fn check_not_mirror(admin: &Admin, queue: &str, dead: &str) -> Result<(), AdminError> {
    // A redrive does not need the permission DescribeConfigs, and the walk reports a missing topic.
    let ignored = [ErrorCode::NotAuthorized, ErrorCode::UnknownTopicOrPartition].map(Some);
    let settings = match admin.describe_configs(dead, Some(&[m::MIRROR_ID])).await {
        Err(error) if ignored.contains(&error.broker_code()) => return Ok(()),
        settings => settings?,
    };
    if settings.is_empty() {
        return Ok(());
    }
    let message = format!(
        "its dead-letter topic is still a mirror, whose letters may have been redriven or discarded in the source: promote {dead} first"
    );
    Err(refused(queue, ErrorCode::PreconditionFailed, &message))
}

/// Sends a heartbeat; without an epoch, the last one.
async fn attend(
    admin: &Admin,
    queue: &str,
    member: &str,
    epoch: Option<GroupEpoch>,
) -> Result<GroupEpoch, AdminError> {
    let request = || m::QueueHeartbeatRequest {
        queue: queue.to_owned(),
        member_id: member.to_owned(),
        epoch: epoch.unwrap_or(GroupEpoch::ZERO),
        is_leaving: epoch.is_none(),
        topics: Some(Vec::new()),
        rack: None,
    };
    let (core, subject) = (admin.core(), Coordinated::group(queue));
    let response = core.ask_coordinator(&subject, request, |_| None).await?;
    Ok(response.epoch)
}
