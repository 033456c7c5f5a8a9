//! The files of a support bundle.
//!
//! No request here reads records or returns a secret. The text that applications commit with their offsets is left out
//! too, because it is their data.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use highwater_client::{
    AclFilter, Admin, AdminError, ConfigSource, ErrorCode, LoadQuery, NodeId, Timestamp,
    TopicDescription, moment,
};
use highwater_diagnosis::{Gap, Groups, Report, Scope, SnapshotTaker};
use highwater_protocol::messages::DescribeConfigsRequest;
use serde::Serialize;
use serde_json::{Value, json};

use crate::cluster::settings;

/// Topics in one request for their settings. The response has several kB for each.
const TOPICS_AT_ONCE: usize = 500;

const README: &str = "\
A support bundle of Highwater. It has no records, passwords, tokens or keys. It names topics, groups, users and hosts.

manifest.json          when it was made; the parts that are missing, and why
findings.json          the report of `highwater doctor`: read this first
cluster.json           the brokers
quorum.json            the metadata quorum
moves.json             moves of replicas
settings.json          the settings of all brokers; those in which they differ come first
topics.json            partitions with their leaders and replicas
topic-settings.json    the settings that topics have of their own
groups.json            consumer groups with their offsets
transactions.json      open transactions
acls.json, quotas.json permissions and quotas
brokers/N/load.json    the last hour of broker N in steps of 10 s, and its replicas
brokers/N/metrics.txt  its metrics
brokers/N/log.txt      the last MiB of its log since its start
";

/// The files by name, and the reason for each one that is missing.
#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) files: BTreeMap<String, Bytes>,
    pub(super) missing: BTreeMap<String, String>,
}

impl Contents {
    /// Asks for all parts at the same time, each within `timeout`.
    ///
    /// # Errors
    /// No broker describes the cluster. Any other part is only noted as missing.
    pub(super) async fn collect(
        admin: &Admin,
        now: Timestamp,
        timeout: Duration,
    ) -> Result<Self, AdminError> {
        let cluster = admin.describe_cluster().await?;
        let snapshot_taker = SnapshotTaker::new(admin.clone());
        let scope = Scope {
            deadline: timeout,
            ..Scope::EVERYTHING
        };
        let query = LoadQuery::new()
            .history(Duration::MAX)
            .recent(Duration::MAX)
            .metrics()
            .replicas();
        let (snapshot, loads, dumps, compared, acls, quotas) = tokio::join!(
            snapshot_taker.snapshot(&scope),
            admin.describe_loads(&cluster, &query, timeout),
            admin.dump_diagnostics(&cluster, timeout),
            admin.cluster_settings(&cluster, timeout),
            within(timeout, admin.describe_acls(AclFilter::ALL)),
            within(timeout, admin.describe_quotas()),
        );

        let mut contents = Self::default();
        contents.json("cluster.json", &cluster);
        contents.json("findings.json", &Report::of(&snapshot));
        contents.json("settings.json", &settings::to_json(&compared));
        for (node, error) in &compared.failed {
            contents.note(&format!("settings.json, broker {node}"), error);
        }
        contents.part("quorum.json", snapshot.quorum.as_ref());
        contents.part("moves.json", snapshot.moves.as_ref());
        contents.part("groups.json", snapshot.groups.as_ref().map(groups));
        let open = snapshot.transactions.as_ref().map(|all| &all.open);
        contents.part("transactions.json", open);
        if let Ok(all) = &snapshot.groups {
            contents.note_coordinators("groups.json", all.loading, &all.missing);
        }
        if let Ok(all) = &snapshot.transactions {
            contents.note_coordinators("transactions.json", all.loading, &all.missing);
        }
        contents.part("acls.json", acls);
        contents.part("quotas.json", quotas);
        contents.part("topics.json", snapshot.topics.as_deref().map(topics));
        if let Ok(topics) = &snapshot.topics {
            let own = within(timeout, topic_settings(admin, topics)).await;
            contents.part("topic-settings.json", own);
        }
        for (node, load) in loads {
            contents.part(&format!("brokers/{node}/load.json"), load);
        }
        for (node, dump) in dumps {
            let [log, metrics] =
                ["log.txt", "metrics.txt"].map(|file| format!("brokers/{node}/{file}"));
            let (files, missing) = (&mut contents.files, &mut contents.missing);
            match dump {
                Ok(dump) => files.extend([(log, dump.log), (metrics, dump.metrics)]),
                Err(error) => missing.extend([log, metrics].map(|name| (name, error.to_string()))),
            }
        }
        let manifest = json!({
            "created": moment::format_timestamp(now),
            "version": env!("CARGO_PKG_VERSION"),
            "cluster_id": cluster.cluster_id,
            "missing": contents.missing,
        });
        contents.json("manifest.json", &manifest);
        contents
            .files
            .insert("README.txt".to_owned(), README.into());
        Ok(contents)
    }

    fn part(&mut self, name: &str, part: Result<impl Serialize, impl Display>) {
        match part {
            Ok(value) => self.json(name, &value),
            Err(reason) => self.note(name, &reason),
        }
    }

    fn json(&mut self, name: &str, value: &impl Serialize) {
        match serde_json::to_string_pretty(value) {
            Ok(text) => drop(self.files.insert(name.to_owned(), (text + "\n").into())),
            Err(error) => self.note(name, &error),
        }
    }

    fn note_coordinators(&mut self, name: &str, loading: u32, silent: &[(NodeId, Gap)]) {
        if loading > 0 {
            let reason = format!("{loading} are loading");
            self.note(&format!("{name}, coordinators"), &reason);
        }
        for (node, gap) in silent {
            self.note(&format!("{name}, broker {node}"), gap);
        }
    }

    fn note(&mut self, name: &str, reason: &impl Display) {
        self.missing.insert(name.to_owned(), reason.to_string());
    }
}

async fn within<T>(
    timeout: Duration,
    requested: impl Future<Output = Result<T, AdminError>>,
) -> Result<T, String> {
    match tokio::time::timeout(timeout, requested).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no response within {timeout:?}")),
    }
}

fn topics(topics: &[TopicDescription]) -> Value {
    let topics = topics.iter();
    topics.map(|topic| json!({"name": topic.name, "id": topic.topic_id, "partitions": topic.partitions})).collect()
}

/// The own settings of each topic that has some, or the reason why the broker refuses to show them.
async fn topic_settings(
    admin: &Admin,
    topics: &[TopicDescription],
) -> Result<BTreeMap<String, Value>, AdminError> {
    let mut settings = BTreeMap::new();
    for some in topics.chunks(TOPICS_AT_ONCE) {
        let request = DescribeConfigsRequest {
            topics: some.iter().map(|topic| topic.name.clone()).collect(),
            keys: None,
        };
        for topic in admin.ask_any_broker(&request).await?.topics {
            let own = topic.configs.into_iter();
            let own = own.filter(|one| one.source == ConfigSource::Topic);
            let mut own: serde_json::Map<_, _> =
                own.map(|one| (one.key, one.value.into())).collect();
            if topic.error != ErrorCode::None {
                own.insert("error".to_owned(), topic.error.name().into());
            }
            if !own.is_empty() {
                settings.insert(topic.name, own.into());
            }
        }
    }
    Ok(settings)
}

fn groups(all: &Groups) -> Value {
    let groups = all.groups.iter().map(|group| {
        let positions = group.positions.iter().flatten().map(|at| {
            json!({
                "partition": at.partition.to_string(),
                "committed": at.committed,
                "committed_at": at.committed_at,
                "start": at.start,
                "end": at.end,
            })
        });
        json!({
            "name": group.name,
            "state": group.state,
            "engine": group.engine,
            "members": group.members,
            "coordinator": group.coordinator,
            "offsets": positions.collect::<Value>(),
            "error": group.positions.as_ref().err().map(ToString::to_string),
        })
    });
    groups.collect()
}
