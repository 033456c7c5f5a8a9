//! Compares what belongs to a whole cluster, and is never copied: settings of brokers, quotas, users and transactional ids.

use std::collections::{BTreeMap, BTreeSet};

use highwater_client::{Quota, QuotaEntity, QuotaLimit};
use highwater_config::kafka::from_native;
use highwater_kafka::error::codes;
use highwater_kafka::messages::describe_client_quotas::DescribeClientQuotasRequest;
use highwater_kafka::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use highwater_kafka::messages::describe_transactions::DescribeTransactionsRequest;
use highwater_kafka::messages::describe_user_scram_credentials::DescribeUserScramCredentialsRequest;
use highwater_kafka::messages::list_transactions::ListTransactionsRequest;

use super::{ANY_NAME, Comparison, ask_if_known, check_code};
use crate::mirror::findings::Kind;
use crate::output::text_or;
use crate::source::{DESCRIBE_CONFIGS_VERSION, Problem};

/// The type of resource in `DescribeConfigs`.
const BROKER_RESOURCE: i8 = 4;
const FIRST_VERSION: i16 = 0;

/// Kafka's name and ours for the settings that applications notice, and that no topic can replace.
const BROKER_SETTINGS: [(&str, &str); 5] = [
    ("auto.create.topics.enable", "kafka.auto.create.topics"),
    ("num.partitions", "num.partitions"),
    ("offsets.retention.minutes", "offsets.retention"),
    ("transaction.max.timeout.ms", "transaction.max.timeout"),
    (
        "transactional.id.expiration.ms",
        "transactional.id.expiration",
    ),
];

/// Compares one broker of the source with all of this cluster.
pub(super) async fn settings(with: &Comparison<'_>) -> Result<(), Problem> {
    let (_, source) = with.cluster.describe(Some(&[])).await?;
    let Some(broker) = source.brokers.first() else {
        return Err(Problem::Passing("it lists no broker".to_owned()));
    };
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: BROKER_RESOURCE,
            resource_name: broker.node_id.to_string(),
            configuration_keys: None,
        }],
        ..DescribeConfigsRequest::default()
    };
    let address = format!("{}:{}", broker.host, broker.port);
    let mut connection = with.cluster.connect(&address).await?;
    let mut theirs = BTreeMap::new();
    for found in connection
        .ask(&request, DESCRIBE_CONFIGS_VERSION)
        .await?
        .results
    {
        check_code(found.error_code, "DescribeConfigs on the cluster")?;
        theirs.extend(
            found
                .configs
                .into_iter()
                .filter_map(|one| Some((one.name, one.value?))),
        );
    }
    let own = with.admin.describe_cluster().await?;
    let mut own = with
        .admin
        .cluster_settings(&own, with.cluster.retry_timeout)
        .await;
    if own.settings.is_empty()
        && let Some((_, error)) = own.failed.pop()
    {
        return Err(error.into());
    }
    for (name, key) in BROKER_SETTINGS {
        let Some(there) = theirs.get(name) else {
            continue;
        };
        let wanted = match there.parse::<u64>() {
            Ok(minutes) if name.ends_with(".minutes") => minutes.saturating_mul(60_000).to_string(),
            _ => there.to_ascii_lowercase(),
        };
        let setting = own.settings.iter().filter(|one| one.key == key);
        for here in setting.flat_map(|one| &one.values) {
            if from_native(key, &here.value) != wanted {
                let message = format!(
                    "the brokers have {name}={there} in the source, and {key}={} here",
                    here.value
                );
                with.findings.differs(Kind::Setting, message);
            }
        }
    }
    Ok(())
}

pub(super) async fn quotas(with: &Comparison<'_>) -> Result<(), Problem> {
    let (mut connection, _) = with.cluster.describe(Some(&[])).await?;
    let request = DescribeClientQuotasRequest::default();
    let listed = ask_if_known(&mut connection, &request, FIRST_VERSION).await?;
    check_code(
        listed.error_code,
        "Describe and DescribeConfigs on the cluster",
    )?;
    let mut theirs = BTreeMap::new();
    for entry in listed.entries.unwrap_or_default() {
        let parts = entry.entity.iter();
        let parts: Vec<_> = parts
            .map(|one| entity(&one.entity_type, one.entity_name.as_deref()))
            .collect();
        for one in entry.values {
            theirs.insert(
                format!("{} of {}", one.key, parts.join(" with ")),
                one.value,
            );
        }
    }
    let own = with.admin.describe_quotas().await?.quotas;
    let own: BTreeMap<String, f64> = own.iter().filter_map(in_kafkas_terms).collect();
    for name in theirs.keys().chain(own.keys()) {
        let [there, here] = [&theirs, &own].map(|side| text_or(side.get(name), "not set"));
        if there != here {
            let message = format!("the quota {name} is {there} in the source, and {here} here");
            with.findings.differs(Kind::Quota, message);
        }
    }
    Ok(())
}

fn entity(kind: &str, name: Option<&str>) -> String {
    match name {
        Some(name) => format!("{kind} {name:?}"),
        None => format!("each {kind}"),
    }
}

/// The name and the value of a quota that Kafka's protocol can show.
fn in_kafkas_terms(quota: &Quota) -> Option<(String, f64)> {
    let kind = match quota.entity {
        QuotaEntity::User => "user",
        QuotaEntity::Client => "client-id",
        QuotaEntity::Address => "ip",
        QuotaEntity::TopicPrefix => return None,
    };
    let (key, seconds) = match quota.limit {
        QuotaLimit::ProduceBytes => ("producer_byte_rate", 1.0),
        QuotaLimit::FetchBytes => ("consumer_byte_rate", 1.0),
        QuotaLimit::NewConnections => ("connection_creation_rate", 1.0),
        QuotaLimit::NewPartitions => ("controller_mutation_rate", 60.0),
        _ => return None,
    };
    let name = format!("{key} of {}", entity(kind, quota.name.as_deref()));
    Some((name, quota.value? as f64 / seconds))
}

pub(super) async fn users(with: &Comparison<'_>) -> Result<(), Problem> {
    let (mut connection, _) = with.cluster.describe(Some(&[])).await?;
    let request = DescribeUserScramCredentialsRequest { users: None };
    let listed = ask_if_known(&mut connection, &request, FIRST_VERSION).await?;
    check_code(listed.error_code, "Describe on the cluster")?;
    if listed.results.is_empty() {
        return Ok(());
    }
    let own = with.admin.list_users().await?.into_iter();
    let own: BTreeSet<String> = own
        .filter(|one| !one.passwords.is_empty())
        .map(|one| one.name)
        .collect();
    for one in listed.results.iter().filter(|one| !own.contains(&one.user)) {
        let message = format!(
            "user {:?} has a password only in the source; see `highwater user create`",
            one.user
        );
        with.findings.differs(Kind::User, message);
    }
    Ok(())
}

pub(super) async fn transactions(with: &Comparison<'_>) -> Result<(), Problem> {
    let (mut first, source) = with.cluster.describe(Some(&[])).await?;
    let (request, mut ids) = (ListTransactionsRequest::default(), BTreeSet::new());
    for broker in &source.brokers {
        let address = format!("{}:{}", broker.host, broker.port);
        let mut connection = with.cluster.connect(&address).await?;
        let listed = ask_if_known(&mut connection, &request, FIRST_VERSION).await?;
        check_code(listed.error_code, "Describe on the transactional ids")?;
        ids.extend(
            listed
                .transaction_states
                .iter()
                .map(|one| format!("{:?}", one.transactional_id)),
        );
    }
    if !ids.is_empty() {
        let message = format!(
            "these transactional ids start anew here, and fence no producer that still uses the source: {}",
            Vec::from_iter(ids).join(", ")
        );
        with.findings.differs(Kind::TransactionalId, message);
    }
    let request = DescribeTransactionsRequest {
        transactional_ids: vec![ANY_NAME.to_owned()],
    };
    let described = ask_if_known(&mut first, &request, FIRST_VERSION).await?;
    let mut states = described.transaction_states.iter();
    if states.any(|one| one.error_code == codes::TRANSACTIONAL_ID_AUTHORIZATION_FAILED) {
        let why = "the user needs Describe on all of them in the source";
        with.findings
            .cannot_check(Kind::TransactionalId, "hidden transactional ids", why);
    }
    Ok(())
}
