//! Compares topics and their settings, and finds out what the source hides from the user.

use std::collections::BTreeMap;

use highwater_client::NewTopic;
use highwater_config::MIRROR_ID;
use highwater_kafka::error::codes;
use highwater_kafka::messages::describe_configs::DescribeConfigsResult;
use highwater_kafka::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseTopic,
};

use super::{ANY_NAME, Comparison, Stage, check_code};
use crate::exit::Failure;
use crate::mirror::findings::Kind;
use crate::mirror::hidden::{METADATA_WITH_PERMISSIONS, NO_PERMISSIONS};
use crate::mirror::settings::{SettingsArgs, SourceSettings};
use crate::mirror::target;
use crate::pattern::Pattern;
use crate::source::connection::Connection;
use crate::source::{DESCRIBE_CONFIGS_VERSION, Problem, settings_of};

/// The bit of Read in the permissions that Kafka reports.
const MAY_READ: i32 = 1 << 3;

pub(super) async fn compare(with: &Comparison<'_>) -> Result<(), Problem> {
    let names: Vec<String> = with.topics.iter().cloned().collect();
    let (mut connection, source) = with.cluster.describe(Some(names.as_slice())).await?;
    check_permissions(with, &mut connection).await?;
    let request = settings_of(names.iter().map(String::as_str));
    let described = connection
        .ask(&request, DESCRIBE_CONFIGS_VERSION)
        .await?
        .results;
    let originals = source
        .topics
        .iter()
        .filter_map(|one| Some((one.name.as_deref()?, one)));
    let originals: BTreeMap<_, _> = originals.collect();
    // A setting of the source's brokers differs in every topic alike.
    let mut topics_by_difference = BTreeMap::<String, Vec<&str>>::new();
    for found in &described {
        let name = found.resource_name.as_str();
        let Some(topic) = originals.get(name).copied() else {
            continue;
        };
        let original = Original {
            name,
            cluster: &source,
            topic,
        };
        match original.differences(with, found).await {
            Ok(differences) => {
                for how in differences {
                    topics_by_difference.entry(how).or_default().push(name);
                }
            }
            Err(problem) => with.excuse(
                Kind::Setting,
                &format!("the settings of topic {name}"),
                Err(problem),
            )?,
        }
    }
    for (how, topics) in topics_by_difference {
        with.findings
            .differs(Kind::Setting, format!("topic {}: {how}", topics.join(", ")));
    }
    Ok(())
}

async fn check_permissions(
    with: &Comparison<'_>,
    connection: &mut Connection,
) -> Result<(), Problem> {
    let patterns = with.patterns.iter().filter(|one| one.name().is_none());
    let everything = with.is_planned().then(|| ANY_NAME.to_owned());
    let lists = patterns.map(Pattern::covering_name).chain(everything);
    let names = with.topics.iter().cloned().chain(lists);
    let topics = names.map(|name| MetadataRequestTopic {
        name: Some(name),
        ..MetadataRequestTopic::default()
    });
    let request = MetadataRequest {
        topics: Some(topics.collect()),
        allow_auto_topic_creation: false,
        include_cluster_authorized_operations: true,
        include_topic_authorized_operations: true,
    };
    let response = connection.ask(&request, METADATA_WITH_PERMISSIONS).await?;
    if response.cluster_authorized_operations == NO_PERMISSIONS {
        let why = "without Describe on the cluster, the source lists only those that the user may describe";
        with.findings
            .cannot_check(Kind::Group, "hidden groups and queues", why);
    }
    for topic in response.topics {
        let (name, permissions) = (
            topic.name.unwrap_or_default(),
            topic.topic_authorized_operations,
        );
        if topic.error_code == codes::TOPIC_AUTHORIZATION_FAILED && !with.topics.contains(&name) {
            let why = "the user needs Describe on all topics in the source";
            with.findings
                .cannot_check(Kind::Topic, "hidden topics", why);
        } else if with.is_planned()
            && with.topics.contains(&name)
            && permissions > NO_PERMISSIONS
            && permissions & MAY_READ == 0
        {
            let message =
                format!("topic {name} cannot be copied: the user needs Read on it in the source");
            with.findings.differs(Kind::Topic, message);
        }
    }
    Ok(())
}

/// A topic of the source.
struct Original<'a> {
    name: &'a str,
    cluster: &'a MetadataResponse,
    topic: &'a MetadataResponseTopic,
}

impl Original<'_> {
    async fn differences(
        &self,
        with: &Comparison<'_>,
        found: &DescribeConfigsResult,
    ) -> Result<Vec<String>, Problem> {
        check_code(found.error_code, "DescribeConfigs on the topic")?;
        let source = SourceSettings::new(found.configs.clone());
        let Stage::Planned { settings, replicas } = with.stage else {
            let present = with.admin.describe_configs(self.name, None).await?;
            let copy = with.admin.describe_topic(self.name).await?;
            let mut differences = source.unlike_copy(&present);
            differences.extend(self.fewer_replicas(copy.replication_factor()));
            return Ok(differences);
        };
        match self.plan(with, &source, settings, replicas).await {
            Err(Problem::Final(why)) => {
                with.findings.differs(
                    Kind::Topic,
                    format!("topic {} cannot be copied: {why}", self.name),
                );
                Ok(source.unlike_plan(&BTreeMap::new(), &settings.names()?))
            }
            planned => planned,
        }
    }

    /// Asks this cluster whether it would take the copy, and returns how that would differ.
    async fn plan(
        &self,
        with: &Comparison<'_>,
        source: &SourceSettings,
        args: &SettingsArgs,
        replicas: Option<u16>,
    ) -> Result<Vec<String>, Problem> {
        let kept = args.names()?;
        let settings = args.of_copy(self.name, source, &kept)?.into_iter();
        let settings: BTreeMap<_, _> = settings
            .filter_map(|(key, value)| Some((key, value?)))
            .collect();
        let mut differences = source.unlike_plan(&settings, &kept);
        let partitions = self.topic.partitions.len();
        let replicas = if let Some(found) = target::find(with.admin, self.name).await? {
            if !found
                .mirror_id
                .is_some_and(|id| target::is_source(id, self.cluster, self.topic))
            {
                return Err(Failure::error(
                    "a topic of its name exists here, and is not its mirror",
                )
                .into());
            }
            if found.topic.partitions.len() > partitions {
                return Err(Failure::error("its mirror has more partitions").into());
            }
            let changes = settings.into_iter().map(|(key, value)| (key, Some(value)));
            with.admin.validate_configs(self.name, changes).await?;
            found.topic.replication_factor()
        } else {
            let id = target::mirror_id(self.cluster, self.topic);
            let mut new = NewTopic::new(self.name)
                .partitions(partitions as u32)
                .config(MIRROR_ID, id.to_string());
            for (key, value) in settings {
                new = new.config(key, value);
            }
            if let Some(replicas) = replicas {
                new = new.replicas(replicas);
            }
            with.admin.create_topic(new.validate_only()).await?.replicas
        };
        differences.extend(self.fewer_replicas(replicas));
        Ok(differences)
    }

    fn fewer_replicas(&self, here: u16) -> Option<String> {
        let there = self
            .topic
            .partitions
            .iter()
            .map(|one| one.replica_nodes.len())
            .min()?;
        (usize::from(here) < there)
            .then(|| format!("a partition has {there} replicas in the source, and {here} here"))
    }
}
