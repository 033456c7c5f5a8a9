//! Copies the ACLs of the source on request, and compares them. [`translate`] decides which are safe to copy.
//!
//! A permission that the source has revoked is deleted, whenever that was, because [`marks`] tell it from this cluster's own.

mod marks;
mod translate;

use std::collections::BTreeSet;
use std::time::Duration;

use highwater_client::{
    Acl, AclFilter, Admin, AdminError, Listener, ListenerSecurity, ResourceKind,
};
use highwater_kafka::error::codes;
use highwater_kafka::messages::describe_acls::DescribeAclsRequest;
use tokio::time::sleep;

use self::marks::{Marks, is_mark};
use self::translate::{Rules, Scope, Translated, topic_of, translate};
use super::compare::{Comparison, ask_if_known, check_code};
use super::findings::Kind;
use super::job::Job;
use super::settings::SourceSettings;
use super::{selects, target};
use crate::exit::{Exit, Failure};
use crate::pattern::Pattern;
use crate::source::{Cluster, DESCRIBE_CONFIGS_VERSION, Problem, settings_of};

/// The first version with prefixes.
const DESCRIBE_ACLS_VERSION: i16 = 1;
/// Every value, in a filter.
const ANY: i8 = 1;
const RULES_PER_REQUEST: usize = 1000;
const NO_AUTHORIZER: &str = "the source checks no ACLs, so it shows none";

/// `None` if the source has no authorizer. `mirrors` are topics that are known to be mirrors.
async fn read_source(
    admin: &Admin,
    cluster: &Cluster,
    patterns: &[Pattern],
    mirrors: &BTreeSet<String>,
) -> Result<Option<Translated>, Problem> {
    let (mut connection, source) = cluster.describe(None).await?;
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };
    let listed = ask_if_known(&mut connection, &request, DESCRIBE_ACLS_VERSION).await?;
    if listed.error_code == codes::SECURITY_DISABLED {
        return Ok(None);
    }
    check_code(listed.error_code, "Describe on the cluster")?;
    let theirs: BTreeSet<String> = source
        .topics
        .into_iter()
        .filter_map(|one| one.name)
        .collect();
    let sample = theirs
        .iter()
        .map(String::as_str)
        .find(|name| selects(patterns, name));
    let described = connection
        .ask(&settings_of(sample), DESCRIBE_CONFIGS_VERSION)
        .await?;
    let mut settings = described.results.into_iter();
    let (mut local_topics, mut namesakes) = (Vec::new(), Vec::new());
    for topic in admin.list_topics().await? {
        if !theirs.contains(&topic.name) {
            local_topics.push(topic.name);
        } else if !mirrors.contains(&topic.name) && !topic.name.starts_with("__") {
            namesakes.push(topic);
        }
    }
    // A topic with the same name need not have the same owner, unless it is internal.
    local_topics.extend(target::ordinary(admin, namesakes).await?);
    let scope = Scope {
        patterns,
        is_highwater: settings.any(|one| SourceSettings::new(one.configs).is_of_highwater()),
        local_topics,
    };
    let mut translated = translate(&listed.resources, &scope);
    translated.cluster_id = source.cluster_id.unwrap_or_default();
    Ok(Some(translated))
}

/// The rules of this cluster, and the marks of all sources.
async fn read_own(admin: &Admin) -> Result<(Rules, Vec<Acl>), AdminError> {
    let all = admin.describe_acls(AclFilter::ALL).await?;
    let (marks, own): (Vec<Acl>, Vec<Acl>) = all.into_iter().partition(is_mark);
    let own = own.into_iter().map(|acl| (acl.to_string(), acl));
    Ok((own.collect(), marks))
}

async fn delete(admin: &Admin, rules: &[Acl]) -> Result<(), AdminError> {
    for some in rules.chunks(RULES_PER_REQUEST) {
        let filters = some.iter().cloned().map(AclFilter::from);
        admin.delete_acls(filters).await?;
    }
    Ok(())
}

/// Makes the copied permissions this cluster's own once no mirror is left. Otherwise a later mirror would delete those of the
/// applications that have moved, if their former cluster was tidied up.
pub(super) async fn release(admin: &Admin) {
    let released = async {
        let (_, marks) = read_own(admin).await?;
        if marks.is_empty() {
            return Ok(());
        }
        let all = Vec::from_iter("*".parse::<Pattern>());
        let topics = target::select(admin, &all).await?;
        if topics.iter().any(|one| one.mirror_id.is_some()) {
            return Ok(());
        }
        delete(admin, &marks).await
    };
    // The user need not have any permission on rules, and a mark that stays grants nothing.
    let _: Result<(), AdminError> = Box::pin(released).await;
}

/// Describes the rules here that the source does not account for, except those that are only about other topics.
fn only_here(own: &Rules, source: &Translated, topics: &BTreeSet<String>) -> Vec<String> {
    let extra = own.iter().filter(|(text, acl)| {
        !source.rules.contains_key(*text)
            && !source.withheld.contains_key(*text)
            && (acl.resource != ResourceKind::Topic || topics.iter().any(|name| acl.covers(name)))
    });
    let lines = extra.map(|(text, _)| {
        format!("the ACL `{text}` holds here, but not like this in the source; `highwater acl delete` removes it")
    });
    lines.collect()
}

/// Copies ACLs, once or again and again.
pub(super) struct Copier<'a> {
    admin: &'a Admin,
    cluster: &'a Cluster,
    patterns: &'a [Pattern],
}

/// What the user should know about a copy.
#[derive(Debug, Default)]
pub(super) struct Copied {
    /// The rules that were asked for, and are left out or changed.
    pub(super) inexact: Vec<String>,
    pub(super) notes: Vec<String>,
}

impl<'a> Copier<'a> {
    pub(super) const fn new(
        admin: &'a Admin,
        cluster: &'a Cluster,
        patterns: &'a [Pattern],
    ) -> Self {
        Self {
            admin,
            cluster,
            patterns,
        }
    }

    /// `topics` must be mirrors. The notes name the rules for them that only this cluster has.
    pub(super) async fn copy(&self, topics: &BTreeSet<String>) -> Result<Copied, Failure> {
        let cluster = self.cluster;
        let copied = cluster.with_retries(Duration::ZERO, async || self.attempt(topics).await);
        copied.await.map_err(|mut why| {
            why.message = format!("the ACLs are not copied: {why}");
            why
        })
    }

    async fn attempt(&self, topics: &BTreeSet<String>) -> Result<Copied, Problem> {
        // First, so that a permission which another process has just copied does not look revoked.
        let (mut own, marks) = read_own(self.admin).await?;
        let Some(source) = read_source(self.admin, self.cluster, self.patterns, topics).await?
        else {
            return Ok(Copied {
                inexact: Vec::new(),
                notes: vec![NO_AUTHORIZER.to_owned()],
            });
        };
        let marks = Marks::new(&source.cluster_id, marks);
        let (found, mut revoked) = (marks.revoked(&source, &own), Vec::new());
        let permissions = found.iter().filter_map(|(_, acl)| acl.as_ref());
        let promoted = self.ordinary(permissions.filter_map(topic_of).collect());
        let promoted = promoted.await?;
        for (mark, permission) in &found {
            if let Some(acl) = permission
                && topic_of(acl).is_none_or(|topic| !promoted.contains(topic))
            {
                own.remove(&acl.to_string());
                revoked.push(acl.clone());
            }
            revoked.push(mark.clone());
        }
        delete(self.admin, &revoked).await?;
        let missing = marks.missing(&source, &own);
        for some in missing.chunks(RULES_PER_REQUEST) {
            self.admin.create_acls(some.iter().cloned()).await?;
        }
        Ok(Copied {
            inexact: source.inexact(&own),
            notes: only_here(&own, &source, topics),
        })
    }

    /// Those of the topics that are no mirrors here. The source has no say over a topic that was promoted.
    async fn ordinary(&self, names: BTreeSet<&str>) -> Result<BTreeSet<String>, AdminError> {
        if names.is_empty() {
            return Ok(BTreeSet::new());
        }
        let mut topics = self.admin.list_topics().await?;
        topics.retain(|topic| names.contains(topic.name.as_str()) && !topic.name.starts_with("__"));
        let ordinary = target::ordinary(self.admin, topics).await?;
        Ok(ordinary.into_iter().collect())
    }
}

/// Runs `work`, and copies ACLs before, during and after it.
pub(super) async fn around(
    job: &Job<'_>,
    work: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let copier = Copier::new(&job.admin, job.cluster, job.plan.topics);
    step(job, &copier).await;
    let follow = async {
        loop {
            sleep(job.plan.interval).await;
            step(job, &copier).await;
        }
    };
    tokio::select! { ended = work => ended?, () = follow => {} }
    step(job, &copier).await;
    // A step after the last promotion has made marks again.
    release(&job.admin).await;
    Ok(())
}

async fn step(job: &Job<'_>, copier: &Copier<'_>) {
    let topics: BTreeSet<String> = job.topics.borrow().keys().cloned().collect();
    match Box::pin(copier.copy(&topics)).await {
        Ok(copied) => {
            for note in copied.notes {
                job.note_once(&note);
            }
            for message in copied.inexact {
                job.fail(Failure::new(Exit::Findings, "AclNotCopied", message));
            }
        }
        Err(why) if why.exit == Exit::Timeout && job.plan.follows => {
            job.note_once(&format!("waiting: {why}"));
        }
        Err(why) => job.fail(why),
    }
}

pub(super) async fn compare(with: &Comparison<'_>) -> Result<(), Problem> {
    let report = |message: String| with.findings.differs(Kind::Acl, message);
    let source = read_source(with.admin, with.cluster, with.patterns, &BTreeSet::new()).await?;
    let brokers = with.admin.describe_cluster().await?.brokers;
    let mut listeners = brokers.iter().flat_map(|one| &one.listeners);
    // Only a broker that enforces rules refuses plain text.
    let is_open = listeners.any(|one| {
        one.name == Listener::CLIENTS
            && matches!(
                one.security,
                ListenerSecurity::Plaintext | ListenerSecurity::Either
            )
    });
    let Some(source) = source else {
        if !is_open {
            report(
                "the source checks no ACLs, but here every application needs a login and ACLs"
                    .to_owned(),
            );
        } else if with.args.acls {
            with.findings.cannot_check(Kind::Acl, "ACLs", NO_AUTHORIZER);
        }
        return Ok(());
    };
    if is_open {
        report("the source has ACLs turned on, but this cluster enforces none until its security.mode is on".to_owned());
    }
    let (own, _) = read_own(with.admin).await?;
    for message in source
        .inexact(&own)
        .into_iter()
        .chain(only_here(&own, &source, &with.topics))
    {
        with.findings.differs_in(with.args.acls, Kind::Acl, message);
    }
    if !with.args.acls {
        for text in source.rules.keys().filter(|text| !own.contains_key(*text)) {
            report(format!("the ACL `{text}` is not copied without --acls"));
        }
    }
    if with.is_planned() {
        for text in source
            .unselected
            .iter()
            .filter(|text| !own.contains_key(*text))
        {
            report(format!(
                "the ACL `{text}` is not copied: its topic is not selected"
            ));
        }
    }
    Ok(())
}
