//! One change of a cluster: its description, its validation, and its request.

use highwater_client::moment::format_timestamp;
use highwater_client::{Acl, Admin, AdminError, DeletedUser, NewTopic, Quota, Secret, UserChange};
use serde::Serialize;

use super::queues::QueueEdit;
use super::state::{Topic, quota_name, quota_value};
use crate::exit::Failure;

/// ACLs, quotas or deleted users in one request, within the limits of the brokers.
const BATCH_MAX: usize = 1000;

/// The setting that depends on the number of replicas.
pub(super) const ISR_MIN_KEY: &str = "min.insync.replicas";

#[derive(Debug)]
pub(super) enum Change {
    CreateTopic(String, Topic),
    AddPartitions { topic: String, from: u32, to: u32 },
    SetReplicas { topic: String, from: u16, to: u16 },
    Configure(String, Vec<Setting>),
    DeleteTopic(String),
    SetQueue(String, QueueEdit),
    DeleteQueue(String),
    CreateUser(String, UserEdit),
    AlterUser(String, UserEdit),
    DeleteUser(String),
    EndCertificates(DeletedUser),
    CreateAcl(Acl),
    DeleteAcl(Acl),
    SetQuota { from: Option<Quota>, to: Quota },
    DeleteQuota(Quota),
}

/// A change of the own value of a topic or a queue; `None` is the default.
#[derive(Debug)]
pub(super) struct Setting {
    pub(super) key: String,
    pub(super) from: Option<String>,
    pub(super) to: Option<String>,
}

/// The properties of a user that change.
#[derive(Debug)]
pub(super) struct UserEdit {
    pub(super) administrator: Option<bool>,
    pub(super) password: Option<Secret>,
}

/// A change for people and scripts. It has no secrets.
#[derive(Debug, Serialize)]
pub(super) struct Description {
    /// `create`, `update` or `delete`.
    pub(super) action: &'static str,
    /// `topic`, `queue`, `user`, `deleted-user`, `acl` or `quota`.
    pub(super) kind: &'static str,
    pub(super) name: String,
    pub(super) details: Vec<String>,
}

impl Change {
    pub(super) fn describe(&self) -> Description {
        let (action, kind, name, details) = match self {
            Self::CreateTopic(name, topic) => {
                let partitions = topic.partitions.map(|n| format!("partitions = {n}"));
                let replicas = topic.replicas.map(|n| format!("replicas = {n}"));
                let settings = topic.settings.iter().map(|(k, v)| format!("{k} = {v}"));
                let details = partitions.into_iter().chain(replicas).chain(settings);
                ("create", "topic", name.clone(), details.collect())
            }
            Self::AddPartitions { topic, from, to } => {
                let detail = format!("partitions: {from} -> {to} (keys move to other partitions)");
                ("update", "topic", topic.clone(), vec![detail])
            }
            Self::SetReplicas { topic, from, to } => {
                let effect = if from < to { "copied" } else { "deleted" };
                let detail = format!("replicas: {from} -> {to} (replicas are {effect})");
                ("update", "topic", topic.clone(), vec![detail])
            }
            Self::Configure(name, settings) => {
                let details = settings.iter().map(Setting::describe);
                ("update", "topic", name.clone(), details.collect())
            }
            Self::DeleteTopic(name) => {
                let details = vec!["with all records".to_owned()];
                ("delete", "topic", name.clone(), details)
            }
            Self::SetQueue(name, edit) => {
                let action = if edit.is_new { "create" } else { "update" };
                (action, "queue", name.clone(), edit.details())
            }
            Self::DeleteQueue(name) => ("delete", "queue", name.clone(), Vec::new()),
            Self::CreateUser(name, edit) => ("create", "user", name.clone(), edit.details()),
            Self::AlterUser(name, edit) => ("update", "user", name.clone(), edit.details()),
            Self::DeleteUser(name) => {
                let details = vec!["with its tokens, certificates and rights".to_owned()];
                ("delete", "user", name.clone(), details)
            }
            Self::EndCertificates(user) => {
                let at = format_timestamp(user.at);
                let detail = format!("its certificates that were issued until {at} end");
                ("create", "deleted-user", user.name.clone(), vec![detail])
            }
            Self::CreateAcl(acl) => ("create", "acl", acl.to_string(), Vec::new()),
            Self::DeleteAcl(acl) => ("delete", "acl", acl.to_string(), Vec::new()),
            Self::SetQuota { from, to } => match from {
                None => ("create", "quota", quota_name(to), vec![quota_value(to)]),
                Some(from) => {
                    let detail = format!("{} -> {}", quota_value(from), quota_value(to));
                    ("update", "quota", quota_name(to), vec![detail])
                }
            },
            Self::DeleteQuota(quota) => ("delete", "quota", quota_name(quota), Vec::new()),
        };
        Description {
            action,
            kind,
            name,
            details,
        }
    }

    /// Asks the controller whether it would make the change, if the request has a way to ask. It checks against the present
    /// state, so the part that depends on one of the `earlier` changes is left out.
    pub(super) async fn validate(&self, admin: &Admin, earlier: &[Self]) -> Result<(), Failure> {
        match self {
            Self::CreateTopic(name, topic) => {
                let topic = new_topic(name, topic).validate_only();
                admin.create_topic(topic).await?;
            }
            Self::AddPartitions { topic, to, .. } => admin.validate_partitions(topic, *to).await?,
            Self::SetReplicas { topic, from, to } => {
                let follows_minimum = matches!(earlier.last(), Some(Self::Configure(name, settings))
                    if name == topic && settings.iter().any(|one| one.key == ISR_MIN_KEY));
                let replicas = if follows_minimum { from } else { to };
                admin.validate_replicas(topic, *replicas).await?;
            }
            Self::Configure(name, settings) => {
                // Only the new partitions of the topic come between the two.
                let mut before = earlier.iter().rev().take(2);
                let follows_replicas = before
                    .any(|one| matches!(one, Self::SetReplicas { topic, .. } if topic == name));
                let pairs =
                    pairs(settings).filter(|(key, _)| !follows_replicas || *key != ISR_MIN_KEY);
                admin.validate_configs(name, pairs).await?;
            }
            Self::DeleteTopic(name) => admin.validate_deletion(name).await?,
            Self::SetQueue(name, edit) => edit.validate(admin, name, earlier).await?,
            _ => {}
        }
        Ok(())
    }
}

impl Setting {
    pub(super) fn describe(&self) -> String {
        let [from, to] = [&self.from, &self.to].map(|one| one.as_deref().unwrap_or("(default)"));
        format!("{}: {from} -> {to}", self.key)
    }
}

impl UserEdit {
    fn details(&self) -> Vec<String> {
        let administrator = self.administrator.map(|is| format!("administrator = {is}"));
        let password = self.password.as_ref().map(|_| "new password".to_owned());
        administrator.into_iter().chain(password).collect()
    }

    fn of(&self, name: &str) -> UserChange {
        let mut change = UserChange::new(name);
        if let Some(administrator) = self.administrator {
            change = change.administrator(administrator);
        }
        if let Some(password) = &self.password {
            change = change.password(password.clone());
        }
        change
    }
}

/// Makes the first change, and those after it that fit into the same request. Returns their number.
pub(super) async fn make_first(admin: &Admin, changes: &[Change]) -> Result<usize, AdminError> {
    let next = || changes.iter().take(BATCH_MAX);
    let Some(first) = changes.first() else {
        return Ok(0);
    };
    match first {
        Change::CreateTopic(name, topic) => drop(admin.create_topic(new_topic(name, topic)).await?),
        Change::AddPartitions { topic, to, .. } => admin.add_partitions(topic, *to).await?,
        Change::SetReplicas { topic, to, .. } => {
            admin.set_replicas(topic, *to).await?;
        }
        Change::Configure(name, settings) => admin.alter_configs(name, pairs(settings)).await?,
        Change::DeleteTopic(name) => admin.delete_topic(name).await?,
        Change::SetQueue(name, edit) => edit.make(admin, name).await?,
        Change::DeleteQueue(name) => admin.delete_queue(name).await?,
        Change::CreateUser(name, edit) => drop(admin.create_user(edit.of(name)).await?),
        Change::AlterUser(name, edit) => drop(admin.alter_user(edit.of(name)).await?),
        Change::DeleteUser(name) => drop(admin.delete_user(name).await?),
        Change::EndCertificates(_) => {
            let users = next().map_while(|change| match change {
                Change::EndCertificates(user) => Some(user.clone()),
                _ => None,
            });
            admin.end_certificates(users.clone().collect()).await?;
            return Ok(users.count());
        }
        Change::CreateAcl(_) => {
            let acls = next().map_while(|change| match change {
                Change::CreateAcl(acl) => Some(acl.clone()),
                _ => None,
            });
            admin.create_acls(acls.clone()).await?;
            return Ok(acls.count());
        }
        Change::DeleteAcl(_) => {
            let filters = next().map_while(|change| match change {
                Change::DeleteAcl(acl) => Some(acl.clone().into()),
                _ => None,
            });
            admin.delete_acls(filters.clone()).await?;
            return Ok(filters.count());
        }
        Change::SetQuota { .. } | Change::DeleteQuota(_) => {
            let quotas = next().map_while(|change| match change {
                Change::SetQuota { to, .. } => Some(to.clone()),
                Change::DeleteQuota(quota) => Some(Quota {
                    value: None,
                    ..quota.clone()
                }),
                _ => None,
            });
            admin.alter_quotas(quotas.clone()).await?;
            return Ok(quotas.count());
        }
    }
    Ok(1)
}

fn new_topic(name: &str, topic: &Topic) -> NewTopic {
    let mut new = NewTopic::new(name);
    if let Some(partitions) = topic.partitions {
        new = new.partitions(partitions);
    }
    if let Some(replicas) = topic.replicas {
        new = new.replicas(replicas);
    }
    let settings = topic.settings.iter();
    settings.fold(new, |new, (key, value)| new.config(key, value))
}

fn pairs(settings: &[Setting]) -> impl Iterator<Item = (&str, Option<&String>)> {
    settings
        .iter()
        .map(|one| (one.key.as_str(), one.to.as_ref()))
}
