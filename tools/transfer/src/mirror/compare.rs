//! Compares all that an application can observe, besides records, with the source: at the end of a promotion, or in a dry run.
//!
//! It changes nothing and never fails, because it uses permissions that a mirror does not need. What it cannot read is a finding too.

mod cluster;
mod groups;
mod topics;

use std::collections::BTreeSet;
use std::time::Duration;

use highwater_client::{Acl, Admin};
use highwater_kafka::api::Request;
use highwater_kafka::error::codes;

use super::findings::{Findings, Kind};
use super::settings::SettingsArgs;
use super::{GroupsArgs, acls, schemas};
use crate::exit::{Exit, Failure};
use crate::pattern::Pattern;
use crate::source::connection::Connection;
use crate::source::{Cluster, Problem, explain};

/// Lists leave out what the user may not describe. A denial for this name shows that the user may not describe every name.
const ANY_NAME: &str = Acl::ANY_ENDING;

/// What is compared with the source.
#[derive(Debug, Clone, Copy)]
pub(super) enum Stage<'a> {
    /// What a run with these options and a promotion would make.
    Planned {
        settings: &'a SettingsArgs,
        replicas: Option<u16>,
    },
    /// Complete mirrors.
    Copied,
}

pub(super) struct Comparison<'a> {
    pub(super) admin: &'a Admin,
    pub(super) cluster: &'a Cluster,
    pub(super) stage: Stage<'a>,
    pub(super) patterns: &'a [Pattern],
    /// The topics that move.
    pub(super) topics: BTreeSet<String>,
    pub(super) args: &'a GroupsArgs,
    pub(super) findings: &'a Findings,
}

impl Comparison<'_> {
    /// The parts run side by side, so a source that is lost costs one time limit.
    pub(super) async fn run(&self) {
        tokio::join!(
            self.part(Kind::Topic, "topics and their settings", async || {
                topics::compare(self).await
            }),
            self.part(Kind::Group, "groups", async || groups::compare(self).await),
            self.part(Kind::Queue, "queues", async || groups::plan_queues(self)
                .await),
            self.part(Kind::Schema, "schemas", async || schemas::look_for(self)
                .await),
            self.part(Kind::Acl, "ACLs", async || acls::compare(self).await),
            self.part(Kind::Setting, "the settings of brokers", async || {
                cluster::settings(self).await
            }),
            self.part(Kind::Quota, "quotas", async || cluster::quotas(self).await),
            self.part(Kind::User, "users", async || cluster::users(self).await),
            self.part(Kind::TransactionalId, "transactional ids", async || {
                cluster::transactions(self).await
            }),
        );
    }

    async fn part(&self, kind: Kind, what: &str, look: impl AsyncFnMut() -> Result<(), Problem>) {
        let looked = Box::pin(self.cluster.with_retries(Duration::ZERO, look));
        if let Err(why) = looked.await {
            self.findings.cannot_check(kind, what, &why.message);
        }
    }

    /// Notes a lasting failure to look at one item, so that the others are still compared.
    fn excuse(&self, kind: Kind, what: &str, looked: Result<(), Problem>) -> Result<(), Problem> {
        if let Err(Problem::Final(why)) = &looked {
            self.findings.cannot_check(kind, what, &why.message);
            return Ok(());
        }
        looked
    }

    pub(super) const fn is_planned(&self) -> bool {
        matches!(self.stage, Stage::Planned { .. })
    }
}

/// Sends a request that not every source knows.
pub(super) async fn ask_if_known<R: Request>(
    connection: &mut Connection,
    request: &R,
    version: i16,
) -> Result<R::Response, Problem> {
    if !connection.supports::<R>(version) {
        return Err(Failure::error("the source has no request that lists them").into());
    }
    connection.ask(request, version).await
}

/// Checks the error code of a request that needs `right` in the source.
pub(super) fn check_code(code: i16, right: &str) -> Result<(), Problem> {
    match code {
        codes::NONE => Ok(()),
        codes::CLUSTER_AUTHORIZATION_FAILED
        | codes::GROUP_AUTHORIZATION_FAILED
        | codes::TOPIC_AUTHORIZATION_FAILED => {
            let message = format!("the user needs {right} in the source");
            Err(Failure::new(Exit::Denied, "NotAuthorized", message).into())
        }
        codes::COORDINATOR_LOAD_IN_PROGRESS
        | codes::COORDINATOR_NOT_AVAILABLE
        | codes::NOT_COORDINATOR
        | codes::UNKNOWN_TOPIC_OR_PARTITION => Err(Problem::Passing(explain(code))),
        code => Err(Failure::error(format!("the source refuses: {}", explain(code))).into()),
    }
}
