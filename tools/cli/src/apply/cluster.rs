//! Reads the present state from a cluster.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use highwater_client::{
    AclFilter, Admin, AdminError, Client, ConnectError, Credentials, ErrorCode, ScramHash, Secret,
    Timestamp, TopicDescription,
};
use highwater_protocol::messages::AUTO_REPLICAS;

use super::state::{State, Topic, User};
use super::topic_settings;
use crate::client_failure::if_allowed;
use crate::exit::Failure;
use crate::options::ConnectArgs;
use crate::output;

/// Requests for settings that are in flight at the same time.
const AT_ONCE: usize = 16;

/// All that the caller may describe, except queues.
pub(super) async fn everything(admin: &Admin) -> Result<State, Failure> {
    let mut topics = topics(admin, |_| true, TopicDescription::replication_factor).await?;
    leave_growth_open(admin, &mut topics).await?;
    let topics = Some(topics);
    let Some(users) = if_allowed(admin.list_users().await)? else {
        output::note("users, ACLs and quotas are left out: they need Describe on the cluster");
        return Ok(State {
            topics,
            ..State::default()
        });
    };
    let users = users
        .into_iter()
        .map(|one| (one.name, User::new(one.administrator, None)));
    Ok(State {
        topics,
        queues: None,
        users: Some(users.collect()),
        deleted_users: Some(deleted_users(admin).await?),
        acls: Some(admin.describe_acls(AclFilter::ALL).await?),
        quotas: Some(admin.describe_quotas().await?.quotas),
    })
}

/// Removes the number of replicas from the topics that still grow. A declared number would keep a copy from growing, and would
/// shrink the topic itself once it has grown.
async fn leave_growth_open(
    admin: &Admin,
    topics: &mut BTreeMap<String, Topic>,
) -> Result<(), AdminError> {
    let looks = stream::iter(topics).map(async |(name, topic)| {
        let growth = admin.describe_configs(name, Some(&[AUTO_REPLICAS])).await?;
        topic.replicas = topic.replicas.filter(|_| growth.is_empty());
        Ok::<_, AdminError>(())
    });
    looks.buffer_unordered(AT_ONCE).try_collect().await
}

/// All that a plan for `declared` needs.
pub(super) async fn compare(
    admin: &Admin,
    connect: &ConnectArgs,
    declared: &State,
) -> Result<State, Failure> {
    let mut present = State::default();
    if let Some(declared) = &declared.topics {
        let is_declared = |name: &str| declared.contains_key(name);
        present.topics = Some(topics(admin, is_declared, replicas_reached).await?);
    }
    if let Some(declared) = &declared.queues {
        let (queues, true) = super::queues::of_cluster(admin, declared).await? else {
            return Err(Failure::error(
                "not all queues can be read; nothing was changed",
            ));
        };
        present.queues = Some(queues);
    }
    // A plan for ACLs has to know whether the caller is an administrator.
    if declared.users.is_some() || declared.acls.is_some() {
        let mut users = BTreeMap::new();
        for user in admin.list_users().await? {
            let wanted = declared.users.as_ref().and_then(|all| all.get(&user.name));
            let mut password = None;
            if let Some(wanted) = wanted.and_then(|wanted| wanted.password.as_ref())
                && let Some(stored) = user.passwords.first()
                && logs_in(connect, &user.name, stored.hash, wanted).await?
            {
                password = Some(wanted.clone());
            }
            users.insert(user.name, User::new(user.administrator, password));
        }
        present.users = Some(users);
    }
    if declared.deleted_users.is_some() {
        present.deleted_users = Some(deleted_users(admin).await?);
    }
    if declared.acls.is_some() {
        present.acls = Some(admin.describe_acls(AclFilter::ALL).await?);
    }
    if declared.quotas.is_some() {
        present.quotas = Some(admin.describe_quotas().await?.quotas);
    }
    Ok(present)
}

async fn deleted_users(admin: &Admin) -> Result<BTreeMap<String, Timestamp>, AdminError> {
    let users = admin.list_deleted_users().await?.into_iter();
    Ok(users.map(|one| (one.name, one.at)).collect())
}

/// The replication factor; while a partition is being moved to that number, the number that it comes from. So a run
/// after an interrupted one waits for the rest.
fn replicas_reached(topic: &TopicDescription) -> u16 {
    let factor = topic.replication_factor();
    let partitions = topic.partitions.iter();
    let mut before = partitions
        .filter(|one| one.replicas_after_move() == usize::from(factor))
        .filter_map(|one| u16::try_from(one.replicas_before_move()).ok());
    before.find(|count| *count != factor).unwrap_or(factor)
}

async fn topics(
    admin: &Admin,
    needs_settings: impl Fn(&str) -> bool,
    replicas: fn(&TopicDescription) -> u16,
) -> Result<BTreeMap<String, Topic>, AdminError> {
    let read = async |topic: TopicDescription| {
        let mut settings = BTreeMap::new();
        if needs_settings(&topic.name) {
            settings = topic_settings::of_cluster(admin, &topic.name).await?;
        }
        let found = Topic {
            partitions: u32::try_from(topic.partitions.len()).ok(),
            replicas: Some(replicas(&topic)),
            settings,
        };
        Ok((topic.name, found))
    };
    let topics = stream::iter(admin.list_topics().await?);
    topics.map(read).buffered(AT_ONCE).try_collect().await
}

/// Whether a user has this password. Brokers never reveal their keys, so only a login can tell.
async fn logs_in(
    connect: &ConnectArgs,
    user: &str,
    hash: ScramHash,
    password: &Secret,
) -> Result<bool, Failure> {
    let mut config = connect.config()?;
    config.credentials = Some(Credentials::scram(hash, user, password.clone()));
    let began = Instant::now();
    loop {
        let builder = Client::builder().config(config.clone());
        match builder.client_name("highwater-cli").connect().await {
            Ok(_) => return Ok(true),
            Err(ConnectError::Refused {
                code: ErrorCode::AuthenticationFailed,
                ..
            }) => return Ok(false),
            // After ten failed logins, a broker checks only one a second.
            Err(error) if error.is_retriable() && began.elapsed() < connect.timeout => {
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
            Err(error) => {
                let failure = Failure::from(error);
                let message = format!("cannot check the password of {user}: {failure}");
                return Err(Failure { message, ..failure });
            }
        }
    }
}
