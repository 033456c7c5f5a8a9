//! Patterns of members with different permissions.

use highwater_protocol::messages::{
    Acl, AclOperation, GroupIntent, GroupSubscription, ResourceKind,
};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::random::Random;

use super::host::{Host, topic};
use super::readers::{GROUP, heartbeat, request, subscription};
use crate::groups::{GroupRequest, GroupSettings, MemberUser};

const USERS: [&str; 2] = ["ann", "bob"];

fn may_read(user: &str, topic: &str) -> Acl {
    Acl::allow(
        &format!("User:{user}"),
        AclOperation::Read,
        ResourceKind::Topic,
        topic,
    )
}

/// Each member has the name of its user, and joins if it has to. They send heartbeats for so many seconds.
fn beat(host: &mut Host, seconds: u32) {
    for _ in 0..seconds {
        for name in USERS {
            let mut beat = match host.member_epoch(GROUP, name) {
                Some(epoch) => heartbeat(name, GroupIntent::Stay, epoch),
                None => heartbeat(name, GroupIntent::Join, 0),
            };
            beat.wait_ms_max = 0;
            beat.subscription = Some(GroupSubscription {
                pattern: Some(".*".to_owned()),
                ..subscription(&[])
            });
            let (name, groups) = (name.into(), Vec::new());
            host.ask_now(GroupRequest::OfUser(
                MemberUser { name, groups },
                Box::new(request(beat)),
            ));
        }
        host.pass(1000);
    }
}

/// How many partitions of a topic each member shall own.
fn shares(host: &Host, name: &str) -> [usize; 2] {
    let targets = &host.groups.groups[GROUP].stored.targets;
    USERS.map(|user| {
        let target = targets.get(user).into_iter().flatten();
        target.filter(|at| at.topic_id == topic(name)).count()
    })
}

/// Both may read `eu`, only Bob may read `hr`, and nobody `secret`.
fn with_members() -> Host {
    let settings = GroupSettings {
        enforces_permissions: true,
        ..GroupSettings::default()
    };
    let mut host = Host::with(settings, &[("eu", 2), ("hr", 6), ("secret", 3)]);
    for (user, topic) in [("ann", "eu"), ("bob", "eu"), ("bob", "hr")] {
        let acl = may_read(user, topic);
        host.change(&MetadataRecord::AclAdded { acl });
    }
    beat(&mut host, 2);
    host
}

#[test]
fn a_pattern_matches_only_the_topics_that_its_member_may_describe() {
    let mut host = with_members();
    let all = |host: &Host| ["eu", "hr", "secret"].map(|name| shares(host, name));
    assert_eq!(all(&host), [[2, 0], [0, 6], [0, 0]]);
    let (given, withdrawn) = (may_read("ann", "secret"), may_read("ann", "eu"));
    host.change(&MetadataRecord::AclRemoved { acl: withdrawn });
    beat(&mut host, 62);
    assert_eq!(all(&host), [[0, 2], [0, 6], [0, 0]]);
    host.change(&MetadataRecord::AclAdded { acl: given });
    beat(&mut host, 62);
    assert_eq!(all(&host), [[0, 2], [0, 6], [3, 0]]);
}

#[test]
fn a_new_coordinator_assigns_no_topic_by_a_pattern_before_it_knows_the_user() {
    let mut host = with_members();
    let epoch = host.describe(GROUP).epoch;
    host.fail_over(&mut Random::new(1));
    host.pass(1000);
    assert_eq!(host.describe(GROUP).epoch, epoch);
    host.create_topic("new", 4);
    let acl = may_read("bob", "new");
    host.change(&MetadataRecord::AclAdded { acl });
    host.pass(1000);
    assert_eq!(shares(&host, "new"), [0, 0]);
    beat(&mut host, 1);
    assert_eq!(
        [shares(&host, "new"), shares(&host, "secret")],
        [[0, 4], [0, 0]]
    );
}
